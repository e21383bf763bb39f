//! The archive: a lost group comes back whole, and damage is noticed.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::{BANK, Tool, databases, demo, dumped, is_consistent};
use crate::harness::agent::Agent;
use crate::harness::group::{Group, PASSWORD, join_token};
use crate::harness::query::{answer, becomes, run};
use crate::harness::sandbox::{Sandbox, has_logged};
use crate::harness::wait::eventually;

pub(super) const KEY: &str = "a key of more than thirty-two characters";

pub(crate) const ARCHIVE: &str = "--from store --key-file key";

const GROUP: &str = "
    CREATE ROLE readers; CREATE USER app PASSWORD 'the old one' IN ROLE readers CONNECTION LIMIT 9;
    CREATE USER ann PASSWORD 'secret1234' NOCREATEDB; ALTER ROLE app SET DateStyle = german;
    GRANT CONNECT ON DATABASE company TO readers; GRANT SHARE ON DATABASE company TO ann";

/// What a restore must bring back besides the contents of the data clusters.
const CATALOG: &str = "
    SELECT name, owner, access, voters, read_replicas FROM pyql.clusters WHERE name <> 'pyql' ORDER BY 1;
    SELECT datname, datcollate FROM pg_database ORDER BY 1;
    SELECT rolname, rolcanlogin, rolcreatedb, rolconnlimit FROM pg_roles ORDER BY 1";

/// A directory with a key, in which the store is to be.
pub(crate) fn directory() -> Arc<tempfile::TempDir> {
    let directory = crate::directory();
    std::fs::write(directory.path().join("key"), KEY).expect("it can be written");
    Arc::new(directory)
}

pub(crate) fn flags(directory: &Path, more: &[&str]) -> Vec<String> {
    let directory = directory.display();
    let own = [
        format!("--archive={directory}/store"),
        format!("--archive-key-file={directory}/key"),
        "--archive-log-every=200ms".to_owned(),
    ];
    own.into_iter()
        .chain(more.iter().map(|flag| (*flag).to_owned()))
        .collect()
}

/// Starts a group of one node that has only its admin.
pub(super) fn founder(data: &Path, more: &[String]) -> Sandbox {
    let founds = [
        "--peer=127.0.0.1:0",
        "--init",
        &format!("--admin-password={PASSWORD}"),
    ];
    Sandbox::node(data, &[&founds.map(str::to_owned), more].concat())
}

pub(crate) fn tool(directory: &Arc<tempfile::TempDir>, node: &Sandbox) -> Tool {
    let variables = Vec::new();
    let directory = directory.clone();
    Tool {
        variables,
        directory,
    }
    .on(node, "admin", PASSWORD)
}

pub(super) async fn as_admin(node: &Sandbox, database: &str) -> tokio_postgres::Client {
    let login = node.client_as("admin", PASSWORD, database).await;
    login.expect("the admin can log in")
}

/// Waits until the nodes have had nothing to archive for two seconds. A leader needs up to 1.5 s
/// to notice that a backup is due, as after a restore.
pub(crate) async fn is_archived(nodes: &[Sandbox]) {
    eventually("the archive", async || {
        for _ in 0..8 {
            tokio::time::sleep(Duration::from_millis(250)).await;
            for node in nodes {
                let page = node.metrics().await;
                let names = [
                    "archive_lag_seconds",
                    "backup_overdue_seconds",
                    "archive_failing",
                ];
                if !names
                    .iter()
                    .all(|name| page.contains(&format!("\npyql_{name} 0.0\n")))
                {
                    return false;
                }
            }
        }
        true
    })
    .await;
}

/// Also waits for the heartbeats which say that the archive is complete up to now.
async fn is_covered(directory: &Arc<tempfile::TempDir>, nodes: &[Sandbox]) {
    is_archived(nodes).await;
    let restore = format!("archive restore {ARCHIVE} --replace --dry-run");
    tool(directory, &nodes[0]).says(&restore, "nothing was changed");
}

pub(super) async fn now(client: &tokio_postgres::Client) -> String {
    answer(client, "SELECT clock_timestamp()").await
}

/// The files below a directory whose names begin with a word.
pub(super) fn files(directory: &Path, word: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.path().is_dir() {
            found.extend(files(&entry.path(), word));
        } else if entry.file_name().to_string_lossy().starts_with(word) {
            found.push(entry.path());
        }
    }
    found.sort();
    found
}

/// Makes a path a link to a neighbour, in one step.
pub(super) fn point_to(path: &Path, neighbour: &str) {
    let link = path.with_extension("new");
    std::os::unix::fs::symlink(neighbour, &link).expect("it is new");
    std::fs::rename(link, path).expect("it can be moved");
}

/// Moves money through a node until it is stopped, whatever fails.
async fn transfer(client: tokio_postgres::Client, stop: Arc<AtomicBool>) {
    while !stop.load(Ordering::Relaxed) && !client.is_closed() {
        answer(&client, "CALL transfer()").await;
    }
}

/// Fills a group with users, data clusters and a joined database.
pub(crate) async fn populate(group: &mut Group, directory: &Path) -> Agent {
    let admin = group.admin(0).await;
    for sql in GROUP.split(';') {
        run(&admin, sql).await;
    }
    run(
        &admin,
        "CREATE DATABASE words OWNER ann LOCALE 'sv_SE.UTF-8'",
    )
    .await;
    run(&admin, "CALL pyql.set_placement(1, 1, database => 'words')").await;
    let company = demo(&group.nodes[0], "company").await;
    run(
        &company,
        &format!("{BANK}; GRANT SELECT ON accounts TO readers"),
    )
    .await;
    let url = group.nodes[0].url();
    let token = join_token(&group.nodes[0]).await;
    let joins = [
        "--cluster-svc",
        &url,
        "--database",
        "demo/company",
        "--join-token",
        &token,
    ];
    let file = format!("sqlite:{}", directory.join("joined.db").display());
    let agent = Agent::start(&file, &directory.join("agent"), &joins);
    group.replicas += 1;
    group.is_whole().await;
    agent
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn lost_cluster_is_recovered_to_a_point_in_time() {
    let directory = directory();
    let flags = flags(
        directory.path(),
        &["--backup-every=8s", "--transaction-memory=64kB"],
    );
    let mut group = Group::start_with(3, &flags).await;
    let agent = populate(&mut group, directory.path()).await;
    let stop = Arc::new(AtomicBool::new(false));
    let load = tokio::spawn(transfer(
        demo(&group.nodes[2], "company").await,
        stop.clone(),
    ));
    let words = group.nodes[1]
        .client_as("ann", PASSWORD, "words")
        .await
        .expect("she owns it");
    run(
        &words,
        "CREATE TABLE w (id serial PRIMARY KEY, word text UNIQUE)",
    )
    .await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    group.nodes[0].kill();
    group.nodes[0].restart();
    group.is_whole().await;
    run(
        &words,
        "INSERT INTO w (word) SELECT repeat('ö', 500) || n FROM generate_series(1, 3000) AS n",
    )
    .await;
    let company = demo(&group.nodes[1], "company").await;
    let under_load = now(&company).await;
    stop.store(true, Ordering::Relaxed);
    load.await.expect("it does not panic");

    let dump = dumped(&group.nodes[1], "company");
    let catalog = answer(&group.admin(1).await, CATALOG).await;
    let before = now(&company).await;
    run(
        &company,
        "DROP TABLE audit; UPDATE accounts SET balance = 0",
    )
    .await;
    run(
        &group.admin(1).await,
        "ALTER USER app PASSWORD 'a later one'",
    )
    .await;
    is_covered(&directory, &group.nodes).await;
    drop((group, agent));

    let node = founder(&directory.path().join("new"), &flags);
    let tool = tool(&directory, &node);
    let restore = format!("archive restore {ARCHIVE}");
    tool.says(&format!("archive verify {ARCHIVE}"), "intact");
    tool.says(
        &format!("{restore} --at '{before}'"),
        "had external replicas",
    );
    assert_eq!(dumped(&node, "company"), dump);
    assert_eq!(
        answer(&as_admin(&node, "pyql").await, CATALOG).await,
        catalog
    );
    users_have_their_access(&node).await;
    further_restores(&tool, node, [&under_load, &before]).await;
}

async fn users_have_their_access(node: &Sandbox) {
    let app = node
        .client_as("app", "the old one", "company")
        .await
        .expect("it has its old password");
    assert_eq!(
        answer(&app, "SELECT sum(balance), date '2026-03-01' FROM accounts").await,
        "200 01.03.2026"
    );
    assert_eq!(answer(&app, "SELECT * FROM audit").await, "42501");
    let words = node
        .client_as("ann", PASSWORD, "words")
        .await
        .expect("she owns it");
    let next =
        "INSERT INTO w (word) VALUES ('z') RETURNING id > 3000; SELECT count(*), min(word) FROM w";
    assert_eq!(answer(&words, next).await, "t 3001 z");
}

/// Restores into a group that has come back, and has an archive of its own in the same store.
async fn further_restores(tool: &Tool, node: Sandbox, [under_load, before]: [&str; 2]) {
    let restore = format!("archive restore {ARCHIVE}");
    tool.fails(&format!("{restore} --at '{before}'"), "already exists");
    tool.says(
        &format!("{restore} --at '{before}' --resume"),
        "keeps its contents",
    );
    tool.says(
        &format!("{restore} --database demo/company --as busy --at '{under_load}'"),
        "demo/busy has",
    );
    assert_eq!(is_consistent(&demo(&node, "busy").await).await, "200 t t t");
    is_archived(std::slice::from_ref(&node)).await;
    tool.fails(
        &format!("{restore} --database demo/company --as last"),
        "--archive-id",
    );
    let choices = tool.fails(&format!("{restore} --replace"), "--archive-id");
    let lost = super::mistakes::group_in(&choices, "another");
    tool.says(
        &format!("{restore} --replace --archive-id {lost}"),
        "demo/company has",
    );
    let company = demo(&node, "company").await;
    assert_eq!(
        answer(&company, "SELECT sum(balance) FROM accounts").await,
        "0"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn archive_is_encrypted_and_damage_is_detected() {
    let directory = directory();
    let store = directory.path().join("store");
    let nodes = [founder(
        &directory.path().join("data"),
        &flags(directory.path(), &["--transaction-memory=64kB"]),
    )];
    let node = &nodes[0];
    let admin = as_admin(&nodes[0], "pyql").await;
    run(&admin, "CREATE USER demo PASSWORD 'demo1234'").await;
    is_archived(&nodes).await;
    run(&admin, "CREATE DATABASE shop OWNER demo").await;
    let shop = demo(node, "shop").await;
    for sql in [
        "CREATE TABLE t (a text)",
        "INSERT INTO t SELECT repeat('x', 1000) FROM generate_series(1, 2000)",
        "INSERT INTO t VALUES ('last')",
    ] {
        is_archived(&nodes).await;
        run(&shop, sql).await;
    }
    is_archived(&nodes).await;
    let tool = tool(&directory, node);
    let restore = format!("archive restore {ARCHIVE} --database demo/shop --as copy");
    let verify = format!("archive verify {ARCHIVE}");
    tool.on(node, "demo", "demo1234").fails(&restore, "42501");
    tool.fails(&restore.replace("demo/", ""), "The archive has demo/shop");
    std::fs::write(tool.path("other"), KEY.to_uppercase()).expect("it can be written");
    for action in ["list", "verify", "restore"] {
        tool.fails(
            &format!("archive {action} --from store --key-file other"),
            "another key",
        );
    }
    for kind in ["catalog", "backup", "copy", "log", "chunk"] {
        let file = files(&store, kind)
            .pop()
            .expect("there is one of each kind");
        let intact = std::fs::read(&file).expect("it can be read");
        let mut changed = intact.clone();
        changed[intact.len() - 20] ^= 1;
        std::fs::write(&file, changed).expect("it can be written");
        tool.fails(&verify, "was changed");
        tool.fails(&restore, "was changed");
        std::fs::write(&file, intact).expect("it can be written");
    }
    missing_files_are_noticed(&tool, &store, &restore);
    assert_eq!(databases(&admin).await, "shop");
    let before = now(&shop).await;
    drop(shop);
    the_owner_is_the_same_role(&tool, &nodes, &before).await;

    // The catalog of that moment.
    let moment = format!("SELECT (extract(epoch FROM timestamptz '{before}') * 1e6)::bigint");
    let moment = OsString::from(format!("catalog-{}", answer(&admin, &moment).await));
    let mut catalogs = files(&store, "catalog");
    let last = catalogs
        .iter()
        .rposition(|path| path.file_name() <= Some(&moment));
    std::fs::remove_file(catalogs.remove(last.expect("it is archived"))).expect("it exists");
    tool.fails(&verify, "is missing");
    tool.fails(&format!("{restore}_4 --at '{before}'"), "is missing");
}

fn missing_files_are_noticed(tool: &Tool, store: &Path, restore: &str) {
    let verify = format!("archive verify {ARCHIVE}");
    let without = |path: &Path, check: &dyn Fn()| {
        std::fs::rename(path, tool.path("aside")).expect("it can be moved");
        check();
        std::fs::rename(tool.path("aside"), path).expect("it can be moved");
    };
    let segments = files(store, "log");
    without(&segments[segments.len() - 2], &|| {
        tool.fails(&verify, "demo/shop has a gap");
        tool.fails(restore, "has a gap");
        tool.says(&format!("archive list {ARCHIVE}"), "some");
    });
    let catalogs = files(store, "catalog").remove(0).with_file_name("");
    for (path, message) in [
        (&segments[0], "has a gap"),
        (&files(store, "backup")[0], "demo/shop has no backup"),
        (&files(store, "group")[0], "is missing"),
        (&catalogs, "is empty"),
    ] {
        without(path, &|| drop(tool.fails(&verify, message)));
    }
    tool.says(&verify, "intact");
}

/// A restore follows a role that was renamed, and gives nothing to one that has taken its name.
async fn the_owner_is_the_same_role(tool: &Tool, [node]: &[Sandbox; 1], before: &str) {
    let admin = as_admin(node, "pyql").await;
    let restore = format!("archive restore {ARCHIVE} --at '{before}' --database demo/shop --as");
    run(&admin, "ALTER USER demo RENAME TO former").await;
    run(&admin, "CREATE USER demo PASSWORD 'demo1234'").await;
    tool.says(&format!("{restore} copy_1"), "former/copy_1 has");
    assert!(node.client_as("demo", "demo1234", "copy_1").await.is_err());

    // A role that was dropped on purpose does not get its login back.
    for sql in [
        "DROP DATABASE shop WITH (FORCE)",
        "DROP DATABASE copy_1",
        "DROP USER former",
    ] {
        run(&admin, sql).await;
    }
    tool.says(&format!("{restore} copy_2"), "returns without login");
    assert!(node.client_as("demo", "demo1234", "copy_2").await.is_err());
    let owner = "SELECT rolname ~ '^demo_.{8}$', rolcanlogin FROM pg_roles, pyql.clusters
        WHERE rolname = owner AND name = 'copy_2'";
    assert_eq!(answer(&admin, owner).await, "t f");
    run(&admin, "GRANT SHARE ON DATABASE copy_2 TO admin").await;
    let copy = as_admin(node, "copy_2").await;
    assert_eq!(answer(&copy, "SELECT count(*) FROM t").await, "2001");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn archive_catches_up_after_a_failure_and_expires() {
    let directory = directory();
    let store = directory.path().join("store");
    let data = directory.path().join("data");
    std::fs::create_dir(directory.path().join("disk")).expect("it is new");
    point_to(&store, "disk");
    // It was closed before the archive began.
    let mut plain = founder(&data, &["--close-after=1s".to_owned()]);
    run(&as_admin(&plain, "pyql").await, "CREATE DATABASE shop").await;
    run(
        &as_admin(&plain, "shop").await,
        "CREATE TABLE t AS SELECT 1 AS a",
    )
    .await;
    eventually("the closure", async || {
        plain.metric("pyql_clusters_open").await == Some(0)
    })
    .await;
    assert!(plain.terminate());
    let nodes = [founder(
        &data,
        &flags(
            directory.path(),
            &["--backup-every=3s", "--archive-keep=4s"],
        ),
    )];
    eventually("a backup", async || !files(&store, "backup").is_empty()).await;
    let first = files(&store, "backup").remove(0);

    let tool = tool(&directory, &nodes[0]);
    let shop = as_admin(&nodes[0], "shop").await;
    point_to(&store, "key");
    run(&shop, "INSERT INTO t VALUES (2)").await;
    eventually("the warning", async || has_logged("archiving fails")).await;
    tool.fails("doctor", "cannot archive");
    becomes(
        &shop,
        "SELECT note IS NULL FROM pyql.jobs WHERE kind = 'archive_log'",
        "f",
    )
    .await;
    point_to(&store, "disk");
    eventually("the first backup to expire", async || !first.exists()).await;
    is_archived(&nodes).await;
    // The store loses everything.
    std::fs::create_dir(directory.path().join("empty")).expect("it is new");
    point_to(&store, "empty");
    let has = |word| !files(&store, word).is_empty();
    eventually("a new archive", async || has("backup") && has("catalog")).await;
    tool.says(
        &format!("archive restore {ARCHIVE} --database shop --as copy"),
        "admin/copy has",
    );
    assert_eq!(
        answer(&as_admin(&nodes[0], "copy").await, "SELECT sum(a) FROM t").await,
        "3"
    );

    drop(shop);
    let admin = as_admin(&nodes[0], "pyql").await;
    run(&admin, "DROP DATABASE shop WITH (FORCE)").await;
    let folder = first
        .parent()
        .and_then(Path::parent)
        .expect("it is in the data cluster's folder");
    eventually("the dropped database to expire", async || !folder.exists()).await;
}
