//! Everything in a source's catalog is carried or named.

mod closure;
mod roles;
mod views;

use super::{FOLLOW, Kind, Move, failure, refused};
use crate::harness::query::{answer, check, run};
use crate::harness::sampling::rotate;
use crate::harness::tests;

/// The parts that a report lacks, followed by the report if there are any.
fn missing(report: &str, parts: &[&str]) -> Vec<String> {
    let absent = parts.iter().filter(|part| !report.contains(**part));
    let mut wrong: Vec<_> = absent.map(|part| format!("not named: {part}")).collect();
    if !wrong.is_empty() {
        wrong.push(report.to_owned());
    }
    wrong
}

/// What the doctor says about `objects.sql`.
const NAMED: [&str; 13] = [
    "triggers: 1",
    "access method pile is not carried",
    "cast from date to real is not carried",
    "event trigger watch is not carried",
    "operator public.===(integer,integer) is not carried",
    "publication news is not carried",
    "server far is not carried",
    "user mapping for app on server far is not carried",
    "setting transform_null_equals is not carried",
    "setting work_mem is ignored",
    "function shop.deep() is limited",
    "trigger indirect of table shop.events is not carried",
    "trigger rare of table shop.events is not carried",
];

async fn objects_and_settings() -> Vec<String> {
    let mut moved = Move::new(Kind::Postgres, "shop", "").await;
    let server = moved.bed.database("shop").await;
    run(&server, include_str!("objects.sql")).await;
    run(&server, "ALTER SYSTEM SET intervalstyle = iso_8601").await;
    let settings = "SELECT pg_reload_conf(); ALTER DATABASE shop SET timezone = 'Asia/Tokyo';
        ALTER ROLE app SET search_path = shop, public; ALTER DATABASE shop SET app.region = 'sesame';
        ALTER DATABASE shop SET work_mem = '1MB'; ALTER DATABASE shop SET transform_null_equals = on";
    run(&server, settings).await;
    let report = moved.doctor().expect("nothing is refused").replace('"', "");
    let mut wrong = missing(&report, &NAMED);
    wrong.extend((report.contains("sound") || report.contains("sesame")).then_some(report));

    moved.join(FOLLOW).await;
    assert_eq!(moved.followed("SHOW app.region").await, "sesame");
    run(&server, "ALTER DATABASE shop RESET app.region").await;
    let client = moved.client().await;
    refused(
        failure(&client, "CALL pyql.cutover()").await,
        "trigger rare",
    );
    run(&client, "CALL pyql.cutover(accept => '{source-rules}')").await;
    let expected = [
        (
            "INSERT INTO events (at) VALUES ('2024-01-01 09:00'); TABLE log",
            "5",
        ),
        (
            "SELECT interval '1 day', current_setting('app.region', true)",
            "P1D NULL",
        ),
        (
            "SELECT obj_description('shop'::regnamespace, 'pg_namespace')",
            "all of it",
        ),
        (
            "SELECT reloptions FROM pg_class WHERE relname = 'events'",
            "{fillfactor=70}",
        ),
    ];
    check(&moved.client().await, &expected, &mut wrong).await;
    let stored = [("SELECT at FROM shop.events", "2024-01-01 00:00:00+00")];
    check(&server, &stored, &mut wrong).await;
    wrong
}

async fn text_ranges() -> Vec<String> {
    let moved = Move::new(Kind::Postgres, "parts", "").await;
    // The doctor only reads the catalog, so the machine need not have the locale.
    let tables = "CREATE COLLATION english FROM \"C\"; SET ROLE app;
        CREATE TABLE by_column (name text COLLATE english) PARTITION BY RANGE (name);
        CREATE TABLE by_key (name text) PARTITION BY RANGE (name COLLATE english);
        CREATE TABLE by_bytes (name text COLLATE english) PARTITION BY RANGE (name COLLATE \"C\"); RESET ROLE;
        UPDATE pg_collation SET collcollate = 'en_US.UTF-8', collctype = 'en_US.UTF-8' WHERE collname = 'english'";
    run(&moved.bed.database("parts").await, tables).await;
    let report = moved.doctor().expect_err("two tables are refused");
    assert!(!report.contains("by_bytes: it is partitioned"), "{report}");
    missing(
        &report,
        &[
            "by_column: it is partitioned by ranges",
            "by_key: it is partitioned by ranges",
        ],
    )
}

async fn generated_in_partition() -> Vec<String> {
    let moved = Move::new(Kind::Postgres, "parts", "").await;
    // Only PostgreSQL 16 and later let a statement give a partition its own expression.
    let tables = "SET ROLE app; CREATE TABLE whole (k int, g int GENERATED ALWAYS AS (k * 2) STORED) PARTITION BY LIST (k);
        CREATE TABLE alike PARTITION OF whole FOR VALUES IN (1); CREATE TABLE unlike PARTITION OF whole DEFAULT;
        CREATE TABLE model (k int, g int GENERATED ALWAYS AS (k * 3) STORED); RESET ROLE;
        UPDATE pg_attrdef SET adbin = (SELECT adbin FROM pg_attrdef WHERE adrelid = 'model'::regclass) WHERE adrelid = 'unlike'::regclass";
    run(&moved.bed.database("parts").await, tables).await;
    let report = moved.doctor().expect_err("a partition is refused");
    assert!(!report.contains("alike: pyql's copy"), "{report}");
    missing(&report, &["its own expression for generated column g"])
}

async fn settings_of_mysql() -> Vec<String> {
    let table = "CREATE TABLE events (id int PRIMARY KEY, at timestamp NULL) MAX_ROWS = 9";
    let mut moved = Move::new(Kind::Mysql, "shop", table).await;
    let settings = "SET GLOBAL time_zone = '+05:30', GLOBAL auto_increment_increment = 2, GLOBAL sql_mode = ''";
    moved.bed.mysql().run("shop", settings);
    let report = moved.doctor().expect("nothing is refused");
    moved.join(&["--action=init"]).await;
    let insert = "INSERT INTO events VALUES (1, '2024-01-01 09:00') RETURNING at";
    assert_eq!(
        answer(&moved.client().await, insert).await,
        "2024-01-01 09:00:00+05:30"
    );
    let stored = moved.direct().await.run("SELECT at FROM events").await;
    assert_eq!(stored, "2024-01-01 09:00:00");
    missing(
        &report,
        &[
            "setting auto_increment_increment",
            "setting sql_mode",
            "max_rows=9",
            "'app'@",
        ],
    )
}

async fn pragmas_of_sqlite() -> Vec<String> {
    let script = "CREATE TABLE t (id int PRIMARY KEY); PRAGMA user_version = 7";
    let report = Move::new(Kind::File, "shop", script).await.doctor();
    missing(
        &report.expect("nothing is refused"),
        &["user_version = 7 is not carried"],
    )
}

tests! {
    #![ignore = "run by ./test"]
    import_carries_or_names_objects_and_settings: objects_and_settings().await,
    import_refuses_text_ranges_in_a_libc_locale: text_ranges().await,
    import_refuses_a_partition_that_generates_other_values: generated_in_partition().await,
    import_carries_the_time_zone_of_mysql: settings_of_mysql().await,
    import_names_the_pragmas_of_sqlite: pragmas_of_sqlite().await,
    import_carries_roles_owners_and_grants: roles::roles().await,
    import_gives_its_user_no_new_privilege: roles::ordinary_importer().await,
    proxy_user_keeps_its_roles_and_settings: roles::behind_the_proxy().await,
    materialized_views_follow_refreshes_and_are_released: views::refreshes().await,
    materialized_views_keep_their_rows_without_a_copy: views::without_copy().await,
    imported_tables_are_a_closed_set: rotate(Kind::ALL, closure::closure),
}
