//! Migrations of a MySQL source meet the server's settings, other programs' locks, and readers.

use pyql_fixtures::Mysql;

use super::direct::Direct;
use crate::harness::proxied::Proxied;
use crate::harness::query::{answer, run};
use crate::harness::tests;

const TABLES: &str = "CREATE TABLE a (id int PRIMARY KEY, n int NOT NULL, x int); CREATE TABLE b (id int PRIMARY KEY);
    INSERT INTO a VALUES (1, 2, 3)";

const STATES: &str = "SELECT state FROM pyql.replicas";

async fn folded_names() {
    let server = Mysql::with(&["--lower-case-table-names=1".to_owned()]);
    server.create("shop", TABLES);
    let proxy = Proxied::start(&server.url("shop"), &[]).await;
    let client = proxy.client().await;
    for sql in [
        r#"CREATE TABLE "Post" (id int)"#,
        r#"ALTER TABLE b RENAME TO "Post""#,
    ] {
        assert_eq!(answer(&client, sql).await, "0A000");
    }
    run(
        &client,
        "CREATE TABLE post (a int REFERENCES a); INSERT INTO post VALUES (1)",
    )
    .await;
    assert_eq!(answer(&client, STATES).await, "in_sync");
}

async fn strict_server() {
    let options = [
        "--log-bin",
        "--enforce-gtid-consistency=ON",
        "--gtid-mode=ON",
        "--sql-require-primary-key=ON",
        "--log-bin-trust-function-creators=ON",
    ];
    let server = Mysql::version_8_with(&options.map(str::to_owned));
    server.create("shop", &format!("{TABLES}; ALTER TABLE b ENGINE = MyISAM"));
    let said = Proxied::try_start(&server.url("shop"), &[], &[])
        .await
        .err();
    assert!(
        said.as_ref()
            .is_some_and(|said| said.contains("ALTER TABLE `b` ENGINE = InnoDB")),
        "{said:?}"
    );

    server.run("shop", "ALTER TABLE b ENGINE = InnoDB");
    let proxy = Proxied::start(&server.url("shop"), &[]).await;
    let client = proxy.client().await;
    assert_eq!(
        answer(&client, "ALTER TABLE a DROP x; CREATE TABLE c (id int)").await,
        "55000"
    );
    run(
        &client,
        "CREATE TABLE c (id int); ALTER TABLE c ADD PRIMARY KEY (id)",
    )
    .await;
    run(
        &client,
        "ALTER TABLE a DROP id, ADD PRIMARY KEY (n); ALTER TABLE a ADD u uuid NOT NULL DEFAULT gen_random_uuid()",
    )
    .await;
    run(&client, "ALTER TABLE a ALTER x TYPE text").await;
    assert_eq!(
        server.run("shop", "SELECT n, x, length(u) FROM a"),
        "2 3 36"
    );
}

async fn locks_and_readers() {
    let server = Mysql::start();
    server.create(
        "shop",
        &format!("{TABLES}; INSERT INTO a SELECT seq, seq, 0 FROM seq_2_to_9000"),
    );
    let proxy = Proxied::start(&server.url("shop"), &[]).await;
    let client = proxy.client().await;
    let reader = proxy.client().await;
    let before = server.run("shop", "SHOW CREATE TABLE a; CHECKSUM TABLE a");
    let mut report = Direct::open(&server.url("shop"))
        .await
        .expect("the server serves");

    let migrating = async {
        let migration = "ALTER TABLE a DROP x, ALTER n TYPE text; ALTER TABLE b ADD y int";
        report.run("BEGIN; SELECT * FROM b").await;
        assert_eq!(answer(&client, migration).await, "55P03");
        assert_eq!(
            server.run("shop", "SHOW CREATE TABLE a; CHECKSUM TABLE a"),
            before
        );
        report.run("COMMIT").await;
        run(&client, migration).await;
    };
    let reading = async {
        loop {
            run(&reader, "SELECT * FROM a WHERE id = 1").await;
            assert_eq!(answer(&reader, "SELECT n FROM a WHERE id < 2").await, "2");
        }
    };
    tokio::select! {
        () = migrating => {}
        () = reading => {}
    }
    assert_eq!(
        server.run("shop", "SELECT count(*) FROM a WHERE n = id"),
        "8999"
    );
    assert_eq!(answer(&client, STATES).await, "in_sync");
}

tests! {
    #![ignore = "run by ./test"]
    table_names_that_the_server_would_fold_are_refused: folded_names().await,
    locked_migration_is_undone_while_readers_go_on: locks_and_readers().await,
}

tests! {
    #![ignore = "run by ./test all"]
    mysql_8_migrates_with_gtids_and_required_keys_nightly: strict_server().await,
}
