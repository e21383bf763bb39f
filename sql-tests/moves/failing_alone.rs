//! A statement that the server refuses fails alone. If all writes fail, the status says so.

use std::process::Command;

use super::proxy::{NAMES, Server, directly, insert, superuser};
use super::{Kind, output};
use crate::cluster::storage::full_disk::{Mounted, fill};
use crate::harness::group::PASSWORD;
use crate::harness::proxied::Proxied;
use crate::harness::query::{answer, becomes, run};
use crate::harness::sampling::rotate;
use crate::harness::sandbox::http;
use crate::harness::testbed::Testbed;
use crate::harness::tests;
use crate::harness::wait::eventually;

const STATES: &str = "SELECT state FROM pyql.replicas";

/// Makes a PostgreSQL source refuse every write.
const FAILING_POSTGRES: &str =
    "CREATE FUNCTION failing() RETURNS bool LANGUAGE plpgsql AS $$ BEGIN RAISE USING ERRCODE = '53200'; END $$;
    ALTER TABLE pyql.source ADD CONSTRAINT failing CHECK (failing()) NOT VALID";

/// Returns the report of `pyql doctor`, as an error if it has a finding about the database.
pub(super) fn doctor(proxy: &Proxied) -> Result<String, String> {
    let mut command = Command::new(crate::program());
    command.arg("doctor");
    command.env("PYQL_URL", format!("http://127.0.0.1:{}", proxy.http));
    command.envs([("PYQL_USER", "admin"), ("PYQL_PASSWORD", PASSWORD)]);
    // The machine of the tests may be short of disk space or memory.
    output(&mut command).or_else(|report| {
        let is_fine = |line: &str| line.starts_with("ok") && line.contains(" in sync");
        if report.lines().any(is_fine) {
            Ok(report)
        } else {
            Err(report)
        }
    })
}

/// Waits until `pyql doctor` fails with a text.
pub(super) async fn doctor_reports(proxy: &Proxied, text: &str) {
    eventually(text, async || match doctor(proxy) {
        Err(report) if report.contains(text) => Ok(()),
        Ok(report) | Err(report) => Err(report),
    })
    .await;
}

pub(super) async fn readiness(proxy: &Proxied) -> u16 {
    let url = format!("http://127.0.0.1:{}/cluster/pyql/ready", proxy.http);
    let answer = http().get(url).send().await;
    answer.expect("it answers").status().as_u16()
}

async fn start(server: &Server, source: &str, has_mirror: bool) -> Proxied {
    if has_mirror {
        Proxied::start(source, &[&server.create("copy").await]).await
    } else {
        Proxied::start(source, &[]).await
    }
}

async fn published_without_a_key(has_mirror: bool) {
    let server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    directly(
        &source,
        "CREATE TABLE log (n int); INSERT INTO log VALUES (1)",
    )
    .await;
    let proxy = start(&server, &source, has_mirror).await;
    let client = proxy.client().await;
    let in_sync = answer(&client, STATES).await;
    directly(&source, "CREATE PUBLICATION changes FOR TABLE log").await;
    for sql in ["UPDATE log SET n = 2", "DELETE FROM log"] {
        assert_eq!(answer(&client, sql).await, "55000", "{sql}");
        run(&client, "INSERT INTO log VALUES (1)").await;
    }
    assert_eq!(answer(&client, STATES).await, in_sync);
    assert_eq!(directly(&source, "SELECT n FROM log").await, "1 1 1");
}

/// The agent cannot switch off a foreign key that the owner adds from a table of their own.
async fn cascade_of_the_owner() {
    let mut server = Server::start(Kind::Postgres).await;
    let revoke = "REVOKE SET ON PARAMETER session_replication_role FROM app";
    directly(&superuser(server.postgres()), revoke).await;
    let source = server.shop().await;
    directly(&source, "CREATE TABLE other (id int PRIMARY KEY)").await;
    let mut proxy = start(&server, &source, false).await;
    let own = "CREATE TABLE own (item int REFERENCES items ON DELETE CASCADE); INSERT INTO own VALUES (1)";
    directly(&source, own).await;
    let client = proxy.client().await;
    assert_eq!(
        answer(&client, "UPDATE items SET name = 'b'").await,
        "23000"
    );
    assert!(answer(&client, "DELETE FROM items").await.starts_with("23"));
    run(&client, "INSERT INTO other VALUES (1)").await;
    assert_eq!(answer(&client, STATES).await, "in_sync");
    assert_eq!(directly(&source, "SELECT item FROM own").await, "1");

    let restrict =
        "ALTER TABLE own DROP CONSTRAINT own_item_fkey, ADD FOREIGN KEY (item) REFERENCES items";
    directly(&source, restrict).await;
    proxy.restart().await;
    let client = proxy.client().await;
    becomes(&client, "UPDATE items SET name = 'b'", "").await;
    assert_eq!(answer(&client, "DELETE FROM items").await, "23503");
    assert_eq!(directly(&source, NAMES).await, "b");
}

/// The disk of the table `large` has room for small writes only. This needs the right to mount one.
async fn full_disk(kind: Kind, has_mirror: bool) {
    let directory = crate::directory();
    let Some(disk) = Mounted::new(directory.path()) else {
        return crate::left_out("a source's full disk, because no file system can be mounted");
    };
    let mut server = Server::start(kind).await;
    let source = server.shop().await;
    let space = directory.path().join("space");
    let space = space.display();
    let table = "CREATE TABLE large (id int PRIMARY KEY, filler text)";
    if let Server::Mysql(server) = &server {
        server.run("shop", &format!("{table} DATA DIRECTORY = '{space}'"));
    } else {
        let admin = superuser(server.postgres());
        let made = format!("COPY (SELECT WHERE false) TO PROGRAM 'mkdir {space}'");
        directly(&admin, &made).await;
        let small = format!("CREATE TABLESPACE small OWNER app LOCATION '{space}'");
        directly(&admin, &small).await;
        directly(&source, &format!("{table} TABLESPACE small")).await;
    }
    let proxy = start(&server, &source, has_mirror).await;
    let client = proxy.client().await;
    fill(&directory.path().join("filling"));

    // A mirror has room, and takes the place of the source.
    let load = "INSERT INTO large SELECT i, repeat('x', 1000) FROM generate_series(1, 1000) AS i";
    let (state, rows) = if has_mirror {
        ("", "1000")
    } else {
        ("53100", "0")
    };
    assert_eq!(answer(&client, load).await, state);
    run(&client, &insert("b")).await;
    let finding = if has_mirror {
        "not in sync"
    } else {
        "full disk"
    };
    doctor_reports(&proxy, finding).await;
    assert_eq!(readiness(&proxy).await, 200);

    disk.grow();
    proxy.await_sync().await;
    assert_eq!(directly(&source, "SELECT count(*) FROM large").await, rows);
    assert_eq!(directly(&source, NAMES).await, "a b");
}

/// The only server answers, but accepts no write at all.
async fn failing_server(kind: Kind) {
    let server = Server::start(kind).await;
    let source = server.shop().await;
    let proxy = start(&server, &source, false).await;
    let client = proxy.client().await;
    let [broken, fixed] = match kind {
        Kind::Postgres => [
            FAILING_POSTGRES,
            "ALTER TABLE pyql.source DROP CONSTRAINT failing",
        ],
        _ => [
            "CREATE TRIGGER failing BEFORE UPDATE ON _pyql_source FOR EACH ROW SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = 1041",
            "DROP TRIGGER failing",
        ],
    };
    directly(&source, broken).await;
    assert_eq!(answer(&client, &insert("b")).await, "08007");
    assert_eq!(answer(&client, &insert("never")).await, "57P03");
    assert_eq!(answer(&client, STATES).await, "failing");
    assert_eq!(readiness(&proxy).await, 400);
    doctor_reports(&proxy, "is failing").await;

    directly(&source, fixed).await;
    becomes(&client, STATES, "in_sync").await;
    eventually("it is ready", async || readiness(&proxy).await == 200).await;
    eventually("the doctor finds nothing", async || doctor(&proxy)).await;
    assert_eq!(answer(&client, NAMES).await, "a b");
}

/// Unlike a proxy, a node serves other databases and its peers, so it must stay in its load balancer.
async fn node_beside_a_failing_server() {
    let bed = Testbed::start().await;
    let source = bed
        .create("shop", "CREATE TABLE t (id int PRIMARY KEY)")
        .await;
    let agent = bed.join("shop", &["--action=init", "--no-embedded"]).await;
    let _agent = agent.expect("it joins");
    let client = bed.client("shop").await;
    becomes(&client, STATES, "in_sync").await;
    becomes(&client, "INSERT INTO t VALUES (1)", "").await;
    run(&source, FAILING_POSTGRES).await;
    assert_eq!(answer(&client, "INSERT INTO t VALUES (2)").await, "08007");
    becomes(&client, STATES, "failing").await;
    let url = format!("{}/cluster/pyql/ready", bed.node.url());
    let ready = http().get(url).send().await.expect("it answers");
    assert_eq!(ready.status().as_u16(), 200);
}

tests! {
    #![ignore = "run by ./test"]
    published_table_without_a_key_fails_alone: published_without_a_key(false).await,
    published_table_without_a_key_fails_alone_with_a_mirror: published_without_a_key(true).await,
    write_that_would_cascade_to_the_owner_fails_alone: cascade_of_the_owner().await,
    insert_beyond_the_free_disk_fails_alone: rotate(Kind::SERVERS, async |kind| full_disk(kind, false).await),
    insert_beyond_the_free_disk_goes_to_the_mirror: rotate(Kind::SERVERS, async |kind| full_disk(kind, true).await),
    status_shows_a_server_that_takes_no_writes: rotate(Kind::SERVERS, failing_server),
    node_stays_ready_while_its_only_server_takes_no_writes: node_beside_a_failing_server().await,
}
