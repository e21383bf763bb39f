//! Dumps, base backups and copied files have pyql's marks, but do not replace their originals.

use std::process::Command;

use pyql_fixtures::Postgres;

use super::proxy::{NAMES, Server, directly, insert, with_port};
use super::{Kind, output, refused};
use crate::harness::agent::Agent;
use crate::harness::group::PASSWORD;
use crate::harness::proxied::{Proxied, release_command};
use crate::harness::query::{answer, becomes, run};
use crate::harness::sampling::rotate;
use crate::harness::testbed::Testbed;
use crate::harness::tests;
use crate::harness::wait::eventually;

const INIT: &str = "--action=init";

/// Dumps the database `from` into the new database `to`, and returns its URL.
pub(super) async fn dump(server: &Server, from: &str, to: &str) -> String {
    let url = server.create(to).await;
    let original = format!("{}{from}", &url[..=url.rfind('/').expect("it has a path")]);
    match server {
        Server::Postgres(_) => {
            let [pg_dump, psql] = ["pg_dump", "psql"].map(Postgres::program);
            let script = r#""$0" "$2" | "$1" -q -v ON_ERROR_STOP=1 "$3""#;
            let mut shell = Command::new("sh");
            shell.args(["-c", script]).args([pg_dump, psql]);
            output(shell.args([&original, &url])).expect("it is restored");
        }
        Server::Mysql(mysql) => {
            let script = output(mysql.client("mariadb-dump").args(["--hex-blob", from]));
            mysql.run(to, &script.expect("it is dumped"));
        }
        Server::Files(_) => {
            let vacuum = format!("VACUUM INTO '{}'", &url["sqlite:".len()..]);
            directly(&format!("{original}.db"), &vacuum).await;
            directly(&url, "PRAGMA journal_mode = WAL").await;
        }
    }
    url
}

/// Refuses or allows new connections to a database on a server.
async fn set_reachable(server: &Server, name: &str, is_reachable: bool) {
    match server {
        Server::Postgres(server) => {
            let url = format!("postgres://test@127.0.0.1:{}/postgres", server.port);
            let sql = format!("ALTER DATABASE {name} ALLOW_CONNECTIONS {is_reachable}");
            directly(&url, &sql).await;
        }
        Server::Mysql(mysql) if is_reachable => {
            let sql = format!("GRANT ALL ON {name}.* TO app@'127.0.0.1'");
            mysql.run("mysql", &sql);
        }
        Server::Mysql(mysql) => {
            let sql = format!("REVOKE ALL ON {name}.* FROM app@'127.0.0.1'");
            mysql.run("mysql", &sql);
        }
        Server::Files(_) => {}
    }
}

async fn says(proxy: &Proxied, text: &str) {
    eventually(text, async || proxy.log.text().contains(text)).await;
}

pub(super) fn doctor(proxy: &Proxied) -> Result<String, String> {
    let url = format!("--url=127.0.0.1:{}", proxy.http);
    let arguments = ["doctor", &url, "--user=admin", "--password", PASSWORD];
    output(Command::new(crate::program()).args(arguments))
}

/// The flag with which a refusal lets the owner decide.
fn decision(refusal: &str) -> String {
    let (_, rest) = refusal.rsplit_once("--rejoin ").expect(refusal);
    format!("--rejoin={}", &rest[..9])
}

async fn dumps_as_mirrors(kind: Kind) {
    let server = Server::start(kind).await;
    let source = server.shop().await;
    let mirror = server.create("mirror").await;
    let mut proxy = Proxied::start(&source, &[&mirror]).await;
    proxy.terminate();
    let seed = dump(&server, "shop", "seed").await;
    let second = dump(&server, "mirror", "second").await;
    proxy.databases.push(format!("--mirror={seed}"));
    proxy.databases.push(format!("--mirror={second}"));
    for name in ["shop", "mirror"] {
        set_reachable(&server, name, false).await;
    }
    proxy.restart().await;
    says(&proxy, "is a copy of the source").await;
    says(&proxy, "is a copy of the mirror").await;
    for name in ["shop", "mirror"] {
        set_reachable(&server, name, true).await;
    }
    let client = proxy.client().await;
    let states = "SELECT state FROM pyql.replicas";
    becomes(&client, &insert("b"), "").await;
    becomes(&client, states, "in_sync in_sync").await;
    for (url, names) in [
        (&source, "a b"),
        (&mirror, "a b"),
        (&seed, "a"),
        (&second, "a"),
    ] {
        assert_eq!(directly(url, NAMES).await, names, "{url}");
    }
    refused(doctor(&proxy), "is a copy of the source");

    // The steps that the error names turn the dumps into mirrors, and do not end the proxy.
    proxy.terminate();
    let data = format!("--data={}", proxy.data().display());
    for url in [&seed, &second] {
        release_command(&["--force", "--db", url, &data]).expect("it is released");
    }
    proxy.databases.push("--replace".to_owned());
    proxy.restart().await;
    let client = proxy.client().await;
    becomes(&client, states, "in_sync in_sync in_sync in_sync").await;
    run(&client, &insert("c")).await;
    for url in [&source, &mirror, &seed, &second] {
        assert_eq!(directly(url, NAMES).await, "a b c", "{url}");
    }
}

/// The proxy is restarted with the URL of a standby, before and after its promotion.
async fn standby_behind_the_proxy() {
    let mut server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    let mut proxy = Proxied::start(&source, &[]).await;
    let standby = server.postgres().standby();
    let promoted = with_port(&source, standby.port);
    run(&proxy.client().await, &insert("b")).await;
    eventually("the standby follows", async || {
        directly(&promoted, NAMES).await == "a b"
    })
    .await;
    proxy.terminate();
    server.postgres().stop("-INT").await;
    proxy.databases[0] = format!("--db={promoted}");
    proxy.restart().await;
    says(&proxy, "promote this server first").await;
    refused(doctor(&proxy), "it is read-only");
    promote(&standby).await;
    proxy.restart().await;
    becomes(&proxy.client().await, &insert("c"), "").await;
    assert_eq!(directly(&promoted, NAMES).await, "a b c");

    // The old primary does not take its place back.
    server.postgres().wait();
    proxy.databases.push(format!("--mirror={source}"));
    proxy.restart().await;
    says(&proxy, "is a copy of the source").await;
    becomes(&proxy.client().await, &insert("d"), "").await;
    assert_eq!(directly(&promoted, NAMES).await, "a b c d");
    assert_eq!(directly(&source, NAMES).await, "a b");
}

async fn promote(standby: &Postgres) {
    let url = format!("postgres://test@127.0.0.1:{}/postgres", standby.port);
    assert_eq!(directly(&url, "SELECT pg_promote()").await, "t");
}

/// Copies of a SQLite file are given as `--db`.
async fn copies_as_source() {
    let server = Server::start(Kind::File).await;
    let source = server.shop().await;
    let mirror = server.create("mirror").await;
    let mut proxy = Proxied::start(&source, &[&mirror]).await;
    run(&proxy.client().await, &insert("b")).await;
    proxy.terminate();
    let changed = dump(&server, "shop", "changed").await;
    let current = dump(&server, "shop", "current").await;
    let edit = "UPDATE _pyql_guard SET refuses = false; DELETE FROM items; UPDATE _pyql_guard SET refuses = true";
    directly(&changed, edit).await;
    proxy.databases[0] = format!("--db={changed}");
    proxy.restart().await;
    says(&proxy, "it was changed directly").await;
    becomes(&proxy.client().await, &insert("c"), "").await;

    // The log continues from the other copy, which so gets the last write.
    proxy.databases[0] = format!("--db={current}");
    proxy.restart().await;
    eventually("the copy catches up", async || {
        directly(&current, NAMES).await == "a b c"
    })
    .await;
    assert_eq!(directly(&source, NAMES).await, "a b");
}

async fn refusal(bed: &Testbed, url: &str, directory: &str, flags: &[&str]) -> String {
    let joined = bed.join_at(url, directory, "shop", flags).await;
    joined.err().expect("the copy is refused")
}

async fn joined(bed: &Testbed, url: &str, directory: &str, flags: &[&str]) -> Agent {
    let agent = bed.join_at(url, directory, "shop", flags).await;
    let agent = agent.unwrap_or_else(|said| panic!("{said}"));
    bed.is_in_sync("shop").await.expect("it catches up");
    agent
}

async fn dump_behind_an_agent(kind: Kind) {
    let bed = Testbed::start().await;
    let server = Server::start(kind).await;
    let source = server.shop().await;
    let agent = joined(&bed, &source, "first", &[INIT]).await;
    let client = bed.client("shop").await;
    let copy = dump(&server, "shop", "copy").await;
    let is_refused = async |flags: &[&str]| {
        let said = refusal(&bed, &copy, "copy", flags).await;
        assert!(said.contains("is a copy of the source"), "{said}");
        said
    };
    is_refused(&[]).await;
    drop(agent);
    is_refused(&["--replace"]).await;
    let code = decision(&is_refused(&[INIT]).await);

    // A rescheduled pod has another address, and has lost its directory.
    let agent = joined(&bed, &source, "rescheduled", &[INIT]).await;
    run(&client, &insert("b")).await;
    becomes(&client, super::STATE, "in_sync").await;
    assert_eq!(directly(&copy, NAMES).await, "a");
    let said = refusal(&bed, &copy, "copy", &[&code]).await;
    assert!(said.contains("serves this database already"), "{said}");

    // The owner decides for the copy, and then for the original. Each code works once.
    drop(agent);
    let agent = joined(&bed, &copy, "copy", &[&code]).await;
    eventually("the copy catches up", async || {
        directly(&copy, NAMES).await == "a b"
    })
    .await;
    drop(agent);
    let back = decision(&refusal(&bed, &source, "rescheduled", &[INIT]).await);
    drop(joined(&bed, &source, "rescheduled", &[&back]).await);
    is_refused(&[&code]).await;
    assert_eq!(answer(&client, NAMES).await, "a b");
}

async fn standby_behind_an_agent() {
    let bed = Testbed::start().await;
    let mut server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    drop(joined(&bed, &source, "first", &[INIT]).await);

    // Another URL of the same database needs no decision.
    let alias = source.replace("127.0.0.1", "localhost");
    drop(joined(&bed, &alias, "alias", &[]).await);
    let standby = server.postgres().standby();
    let promoted = with_port(&source, standby.port);
    server.postgres().stop("-INT").await;
    let client = bed.client("shop").await;
    run(&client, &insert("b")).await;
    let said = refusal(&bed, &promoted, "standby", &[INIT]).await;
    assert!(said.contains("it is read-only"), "{said}");
    promote(&standby).await;
    let said = refusal(&bed, &promoted, "standby", &[]).await;
    assert!(said.contains("is a copy of the source"), "{said}");
    let _agent = joined(&bed, &promoted, "standby", &[INIT]).await;
    assert_eq!(directly(&promoted, NAMES).await, "a b");
}

tests! {
    #![ignore = "run by ./test"]
    dump_as_a_mirror_replaces_no_replica: rotate(Kind::ALL, dumps_as_mirrors),
    dump_behind_an_agent_replaces_the_source_only_by_consent: rotate(Kind::ALL, dump_behind_an_agent),
    copy_as_the_source_of_a_proxy_must_continue_the_log: copies_as_source().await,
    standby_replaces_the_source_of_a_proxy_once_it_is_promoted: standby_behind_the_proxy().await,
    standby_behind_a_new_agent_replaces_the_source_once_it_is_promoted: standby_behind_an_agent().await,
}
