//! `CREATE DATABASE … TEMPLATE`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::join_all;

use super::{BANK, admin, databases, demo, dumped, is_consistent, transfer};
use crate::harness::group::Group;
use crate::harness::query::{answer, becomes, run};
use crate::harness::sandbox::Sandbox;

const LARGE: &str =
    "CREATE TABLE large AS SELECT g, repeat('x', 100) FROM generate_series(1, 200000) g";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn database_under_load_is_cloned_through_a_follower() {
    let group = Group::start(3).await;
    let node = &group.nodes[2];
    let stop = Arc::new(AtomicBool::new(false));
    // The client, its session and the template are on three nodes.
    let admin = group.admin(0).await;
    run(&admin, "CALL pyql.move_leader(2, 'company')").await;
    becomes(
        &admin,
        "SELECT node FROM pyql.members WHERE cluster = 'company' AND state = 'leader'",
        "2",
    )
    .await;
    let company = node.client().await;
    run(&company, BANK).await;
    let load = tokio::spawn(transfer(node.client().await, stop.clone()));
    let has_transfers = "SELECT count(*) > 10 FROM transfers";
    becomes(&company, has_transfers, "t").await;
    // Django sends this.
    let clone = r#"CREATE DATABASE "company_1" WITH TEMPLATE "company""#;
    let system = demo(node, "postgres").await;
    run(&system, clone).await;
    stop.store(true, Ordering::Relaxed);
    load.await.expect("the writer notices nothing");
    assert_eq!(answer(&system, clone).await, "42P04");
    let copy = demo(node, "company_1").await;
    assert_eq!(answer(&copy, has_transfers).await, "t");
    run(&copy, "CALL transfer()").await;
    assert_eq!(is_consistent(&copy).await, "200 t t t");
    run(&copy, "CREATE DATABASE company_2 TEMPLATE = 'company_1'").await;
    assert_eq!(dumped(node, "company_2"), dumped(node, "company_1"));
    assert_eq!(databases(&system).await, "company company_1 company_2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn clones_obey_privileges_and_quotas() {
    let sandbox = Sandbox::start();
    let admin = admin(&sandbox, "pyql").await;
    let owner = demo(&sandbox, "pyql").await;
    run(&admin, "CREATE USER guest CREATEDB PASSWORD 'guest1234'").await;
    let guest = sandbox.client_as("guest", "guest1234", "pyql").await;
    let guest = guest.expect("it can log in");
    let clone = "CREATE DATABASE copy TEMPLATE company";
    assert_eq!(answer(&guest, clone).await, "3D000");
    run(&owner, "GRANT CONNECT ON DATABASE company TO guest").await;
    assert_eq!(answer(&guest, clone).await, "42501");
    assert_eq!(
        answer(&owner, &format!("{clone} OWNER guest")).await,
        "42501"
    );
    assert_eq!(
        answer(&owner, &format!("{clone} LOCALE 'en_US.UTF-8'")).await,
        "22023"
    );
    run(&owner, "SET default_transaction_read_only = on").await;
    for sql in [clone, "DROP DATABASE company"] {
        assert_eq!(answer(&owner, sql).await, "25006");
    }
    run(&owner, "RESET ALL").await;
    let function = "CREATE FUNCTION f() RETURNS int LANGUAGE sql SECURITY DEFINER AS 'SELECT 1'";
    run(&sandbox.client().await, function).await;
    assert_eq!(answer(&admin, clone).await, "42501");
    for limit in ["databases_per_user", "storage_bytes_per_user"] {
        run(&admin, &format!("CALL pyql.set_limit('{limit}', 1)")).await;
        assert_eq!(answer(&owner, clone).await, "53400", "{limit}");
        assert_eq!(databases(&owner).await, "company");
        run(&admin, &format!("CALL pyql.set_limit('{limit}', NULL)")).await;
    }
    // More clones than a user may have jobs wait for their turn.
    join_all((1..=5).map(async |number| {
        let sql = format!("CREATE DATABASE c{number} TEMPLATE company");
        run(&demo(&sandbox, "pyql").await, &sql).await;
    }))
    .await;
    assert_eq!(databases(&owner).await, "c1 c2 c3 c4 c5 company");
    assert_eq!(databases(&guest).await, "company");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test all"]
async fn interrupted_clone_leaves_nothing_nightly() {
    let data = crate::directory();
    let mut sandbox = Sandbox::on(data.path());
    let company = sandbox.client().await;
    run(&company, LARGE).await;
    for kills in [false, true] {
        let client = demo(&sandbox, "pyql").await;
        let process = answer(&client, "SELECT pg_backend_pid()").await;
        let cloning = client.batch_execute("CREATE DATABASE copy TEMPLATE company");
        let (cloned, ()) = tokio::join!(cloning, async {
            let progress = "SELECT note FROM pyql.jobs WHERE kind = 'clone' AND done < total";
            becomes(&company, progress, "copy: loading").await;
            if kills {
                sandbox.kill();
                sandbox.restart();
            } else {
                run(&company, &format!("SELECT pg_cancel_backend({process})")).await;
            }
        });
        cloned.expect_err("it was interrupted");
        let left = "SELECT name FROM pyql.clusters WHERE name <> 'pyql' UNION ALL SELECT note FROM pyql.jobs WHERE kind = 'clone'";
        becomes(&demo(&sandbox, "pyql").await, left, "company").await;
    }
}
