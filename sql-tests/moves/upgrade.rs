//! A node, a source and a mirror are upgraded one by one from the release in `PYQL_PREVIOUS`.

use std::process::Command;

use pyql_catalog::group::Format;
use tokio_postgres::Client;

use super::direct::Direct;
use super::{Kind, Move, PHASE, failure, refused};
use crate::backup::Tool;
use crate::cluster::upgrades::register_absent;
use crate::harness::agent::Agent;
use crate::harness::group::{PASSWORD, join_token};
use crate::harness::query::{answer, becomes, run};
use crate::harness::sandbox::{Sandbox, ServerLog, has_logged};
use crate::harness::wait::eventually;
use crate::harness::{replicas, tests};

const TABLES: &str =
    "CREATE TABLE items (id int PRIMARY KEY, name varchar(20) UNIQUE, price decimal(6, 2));
    CREATE TABLE notes (item int); CREATE VIEW cheap AS SELECT id FROM items WHERE price < 9";

const TOTALS: &str = "SELECT count(*), max(id) FROM cheap JOIN notes ON item = id";
const NATIVE: &str = "CALL pyql.set_native_mode(true)";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Process {
    Node,
    Source,
    Mirror,
    SecondMirror,
}

struct Upgrade {
    moved: Move,
    previous: String,
    /// The flags with which the source joins.
    flags: &'static [&'static str],
    mirror_url: String,
    mirror: Option<Agent>,
    rows: usize,
}

async fn revocation_survives() {
    let mut upgrade = Upgrade::start(Kind::Postgres, super::FOLLOW).await;
    let grant = "GRANT SELECT ON items, notes TO PUBLIC";
    upgrade.moved.direct().await.run(grant).await;
    upgrade.moved.followed("").await;
    // Privileges can only be changed while pyql serves.
    for sql in [
        "CALL pyql.cutover()",
        "REVOKE ALL ON items FROM PUBLIC",
        "CALL pyql.cutback()",
    ] {
        run(&upgrade.in_sync().await, sql).await;
    }
    for process in [Process::Node, Process::Source] {
        upgrade.upgrade(process).await;
    }
    upgrade
        .moved
        .direct()
        .await
        .run("CREATE TABLE later ()")
        .await;
    let granted = "SELECT has_table_privilege('public', t, 'SELECT') FROM unnest('{items,notes}'::text[]) AS t";
    becomes(&upgrade.moved.client().await, granted, "f t").await;
}

impl Upgrade {
    async fn start(kind: Kind, flags: &'static [&'static str]) -> Upgrade {
        let previous = std::env::var("PYQL_PREVIOUS");
        let previous = previous.unwrap_or_else(|_| pyql_fixtures::skip("PYQL_PREVIOUS is not set"));
        let mut moved = Move::new(kind, "copy", "SELECT 1").await;
        let mirror_url = moved.url();
        moved.create("shop", TABLES).await;
        let founds =
            ["--peer=127.0.0.1:0", "--init", "--admin-password", PASSWORD].map(str::to_owned);
        let data = moved.bed.directory.path().join("previous");
        moved.bed.node = Sandbox::node_after(&format!("exec '{previous}' \"$@\""), &data, &founds);
        moved.bed.token = join_token(&moved.bed.node).await;
        let mut upgrade = Upgrade {
            moved,
            previous: previous.clone(),
            flags,
            mirror_url,
            mirror: None,
            rows: 0,
        };
        for process in [Process::Source, Process::Mirror] {
            upgrade
                .start_agent(process, &previous)
                .await
                .expect("it joins");
        }
        upgrade
    }

    async fn start_agent(&mut self, process: Process, program: &str) -> Result<(), String> {
        let (url, flags, slot) = match process {
            Process::Source => (self.moved.url(), self.flags, &mut self.moved.agent),
            _ => (self.mirror_url.clone(), &self.flags[..0], &mut self.mirror),
        };
        *slot = None;
        let (bed, log) = (&self.moved.bed, ServerLog::create());
        let child = Command::new(program)
            .args(["rest", "--http=127.0.0.1:0", "--cluster=shop", "--db", &url])
            .args([
                "--cluster-svc",
                &bed.node.url(),
                "--join-token",
                &bed.token,
                "--data",
            ])
            .arg(bed.directory.path().join(format!("{process:?}")))
            .args(flags)
            .stdout(log.writer())
            .stderr(log.writer())
            .spawn()
            .expect("pyql starts");
        slot.insert(Agent { child, log }).says("It joined").await
    }

    async fn upgrade(&mut self, process: Process) {
        if process == Process::Node {
            assert!(self.moved.bed.node.terminate(), "it stops cleanly");
            self.moved.bed.node.restart_after(":");
        } else {
            self.start_agent(process, crate::program())
                .await
                .expect("it joins again");
        }
    }

    async fn in_sync(&self) -> Client {
        let client = self.moved.client().await;
        let behind =
            "SELECT state, reason FROM pyql.replicas WHERE state NOT IN ('in_sync', 'followed')";
        becomes(&client, behind, "").await;
        client
    }

    /// Changes the schema and rows, and reads from each replica.
    async fn work(&mut self) {
        self.rows += 1;
        let (n, client) = (self.rows, self.in_sync().await);
        let is_following = answer(&client, PHASE)
            .await
            .split(' ')
            .any(|it| it != "serving");
        for sql in [
            format!("ALTER TABLE items ADD c{n} int"),
            format!("CREATE INDEX by_c{n} ON items (c{n})"),
            format!(
                "INSERT INTO items (id, name, price) VALUES ({n}, 'n{n}', 1); INSERT INTO notes VALUES ({n})"
            ),
            "UPDATE items SET price = price + 0.5".to_owned(),
        ] {
            if is_following {
                self.moved.direct().await.run(&sql).await;
            } else {
                run(&client, &sql).await;
            }
        }
        if is_following {
            becomes(&client, "CALL pyql.catch_up()", "").await;
        }
        let client = self.in_sync().await;
        run(&client, "CALL pyql.verify()").await;
        for id in answer(
            &client,
            "SELECT id FROM pyql.replicas WHERE state = 'in_sync'",
        )
        .await
        .split(' ')
        {
            let sql = format!(
                "SET pyql.replica = {id}; {TOTALS}; SELECT price FROM items WHERE id = {n}"
            );
            assert_eq!(
                answer(&client, &sql).await,
                format!("{n} {n} 1.50"),
                "{sql}"
            );
        }
        let mut mirror = Direct::open(&self.mirror_url).await.expect("it serves");
        assert_eq!(
            mirror.run("SELECT count(*) FROM items").await,
            n.to_string()
        );
        refused(mirror.answer("DELETE FROM notes").await, "replica");
    }

    async fn give_back(&self) {
        for sign in ["imported again", "quarantine", "differ from the others"] {
            assert!(!has_logged(sign), "{sign}");
        }
        self.moved.remove().await;
        self.moved.direct().await.run("DELETE FROM notes").await;
        assert!(!self.moved.dump().await.contains("pyql"));
    }
}

async fn serving(kind: Kind, order: [Process; 3]) {
    let mut upgrade = Upgrade::start(kind, &["--action=init", "--no-embedded"]).await;
    for process in order {
        let client = upgrade.in_sync().await;
        let pushed = "SELECT sum(whole_reads) FROM pyql.replicas";
        let before = answer(&client, pushed).await;
        upgrade.work().await;
        for new in [
            NATIVE,
            "CREATE EXTENSION ltree",
            "CREATE INDEX ON items (hashint4(id))",
        ] {
            assert!(
                failure(&client, new).await.is_err(),
                "{process:?} is too old for {new}"
            );
        }
        // An agent runs the queries of an older node, and refuses those of a newer node.
        // On a server, reads by key count too.
        let are_refused = kind == Kind::File && order == NODE_FIRST && process == Process::Source;
        assert_eq!(
            answer(&client, pushed).await == before,
            are_refused,
            "before {process:?}"
        );
        upgrade.upgrade(process).await;
    }
    if kind == Kind::Postgres {
        becomes(&upgrade.in_sync().await, NATIVE, "").await;
        let previous = upgrade.previous.clone();
        let downgraded = upgrade.start_agent(Process::Mirror, &previous).await;
        let mode = answer(
            &upgrade.moved.client().await,
            "SELECT enabled FROM pyql.native_mode",
        )
        .await;
        assert!(
            downgraded.is_err() || mode == "f",
            "an old agent serves in native mode"
        );
        upgrade.upgrade(Process::Mirror).await;
    }
    upgrade.work().await;
    upgrade.give_back().await;
}

async fn following(kind: Kind) {
    let mut upgrade = Upgrade::start(kind, super::FOLLOW).await;
    for process in NODE_FIRST {
        upgrade.work().await;
        upgrade.upgrade(process).await;
    }
    upgrade.work().await;
    run(&upgrade.in_sync().await, "CALL pyql.cutover()").await;
    upgrade.work().await;
    upgrade.give_back().await;
}

async fn second_source() {
    let mut upgrade = Upgrade::start(Kind::File, &["--action=init"]).await;
    upgrade
        .moved
        .bed
        .create_file("more", "CREATE TABLE more (n int)");
    let url = format!("sqlite:{}", upgrade.moved.bed.file("more").display());
    let join = async |upgrade: &Upgrade| {
        upgrade.in_sync().await;
        upgrade
            .moved
            .bed
            .join_at(&url, "more", "shop", &["--action=init"])
            .await
    };
    upgrade.upgrade(Process::Node).await;
    for process in [Process::Source, Process::Mirror] {
        refused(join(&upgrade).await.map(|it| it.log.text()), "upgrade");
        upgrade.upgrade(process).await;
    }
    let _more = eventually("it joins", async || join(&upgrade).await).await;
    upgrade.work().await;
    let previous = upgrade.previous.clone();
    assert!(
        upgrade
            .start_agent(Process::Source, &previous)
            .await
            .is_err()
    );
}

const NODE_FIRST: [Process; 3] = [Process::Node, Process::Source, Process::Mirror];
const NODE_LAST: [Process; 3] = [Process::Mirror, Process::Source, Process::Node];

/// A source of the previous release gets a second shard, once its agent is upgraded.
async fn second_shard(kind: Kind) {
    let mut upgrade = Upgrade::start(kind, &["--action=init", "--tables=items,notes"]).await;
    upgrade
        .moved
        .direct()
        .await
        .run("CREATE TABLE events (id int PRIMARY KEY)")
        .await;
    upgrade.upgrade(Process::Node).await;
    let (url, flags) = (upgrade.moved.url(), ["--action=init", "--tables=events"]);
    let early = upgrade
        .moved
        .bed
        .join_at(&url, "events", "events", &flags)
        .await;
    refused(early.map(|_| String::new()), "is a replica of data cluster");
    upgrade.upgrade(Process::Source).await;
    let joined = upgrade
        .moved
        .bed
        .join_at(&url, "events", "events", &flags)
        .await;
    let _agent = joined.expect("it can join");
    upgrade.work().await;
    let previous = upgrade.previous.clone();
    let downgraded = upgrade.start_agent(Process::Source, &previous).await;
    refused(downgraded.map(|()| String::new()), "holds no uuid");
}

/// A node of the previous release keeps restores and imports from creating what it cannot apply.
async fn new_features() {
    const REFUSAL: &str = "once all nodes are upgraded";
    let mut upgrade = Upgrade::start(Kind::Postgres, super::FOLLOW).await;
    upgrade.work().await;
    let (status, text) = register_absent(&upgrade.moved.bed.node, Format::OLDEST.0).await;
    assert_eq!(status, 200, "{text}");
    for process in NODE_FIRST {
        upgrade.upgrade(process).await;
    }
    let sandbox = Sandbox::start();
    let (client, tool) = (
        sandbox.client().await,
        Tool::new(&sandbox, "demo", "demo1234"),
    );
    let target = tool.on(&upgrade.moved.bed.node, "admin", PASSWORD);
    for (number, sql) in [
        "CREATE TABLE t () INHERITS (stocks)",
        "DROP TABLE t, stocks CASCADE; CREATE TABLE t (a text CHECK (a IS JSON))",
        "DROP TABLE t; CREATE TABLE t (a jsonb); CREATE INDEX ON t (json_value(a, '$.b'))",
        "DROP TABLE t; CREATE EXTENSION vector",
    ]
    .into_iter()
    .enumerate()
    {
        run(&client, sql).await;
        tool.backup(&format!("store{number}"));
        target.fails(
            &format!("restore --from store{number} --cluster copy --no-owner"),
            REFUSAL,
        );
    }
    upgrade
        .moved
        .direct()
        .await
        .run("CREATE EXTENSION ltree; ALTER TABLE items ADD path ltree")
        .await;
    eventually("the import is refused", async || has_logged(REFUSAL)).await;
}

/// Files keep the old format while a node of the previous release is a member. After that, an agent
/// of that release can still load a copy of them.
async fn file_formats(kind: Kind) {
    let mut upgrade = Upgrade::start(kind, &["--action=init"]).await;
    let (status, text) = register_absent(&upgrade.moved.bed.node, Format::OLDEST.0).await;
    assert_eq!(status, 200, "{text}");
    upgrade.upgrade(Process::Node).await;
    let client = upgrade.in_sync().await;
    run(&client, "CREATE DATABASE later").await;
    let clients = [client, upgrade.moved.bed.client("later").await];
    let on_both = async |sql: &str| {
        for client in &clients {
            run(client, sql).await;
        }
    };
    on_both("CREATE TABLE wide (id varchar(20) PRIMARY KEY, body text)").await;
    // A new replica would replay fewer entries.
    for n in 0..100 {
        on_both(&format!(
            "INSERT INTO wide VALUES ('{n}', repeat('x', 30000))"
        ))
        .await;
    }
    upgrade.work().await;
    let data = upgrade.moved.bed.node.data().to_owned();
    let has_heap = |number| {
        let file = replicas::open_sealing(&replicas::file(&data, number));
        file.execute_batch("SELECT _pyql_rowid FROM wide LIMIT 0")
            .is_ok()
    };
    assert_eq!([0, 1].map(has_heap), [false; 2]);
    run(&clients[0], "CALL pyql.remove_node(2)").await;
    let count = "SELECT count(*) FROM wide";
    eventually("both files are converted", async || {
        on_both(count).await;
        [0, 1].map(has_heap) == [true; 2]
    })
    .await;
    let (source, _first) = (upgrade.moved.agent.take(), upgrade.mirror.take());
    upgrade.moved.create("second", "SELECT 1").await;
    upgrade.mirror_url = upgrade.moved.url();
    (upgrade.moved.name, upgrade.moved.agent) = ("shop", source);
    let previous = upgrade.previous.clone();
    let joined = upgrade.start_agent(Process::SecondMirror, &previous).await;
    joined.expect("it joins");
    upgrade.work().await;
    let mut mirror = Direct::open(&upgrade.mirror_url).await.expect("it serves");
    assert_eq!(mirror.run(count).await, "100");
}

tests! {
    #![ignore = "run by ./test all"]
    upgrade_keeps_a_revocation_from_public_nightly: revocation_survives().await,
    upgraded_source_gets_a_second_shard_nightly: second_shard(Kind::Postgres).await,
    postgresql_serves_through_an_upgrade_nightly: serving(Kind::Postgres, NODE_FIRST).await,
    mysql_serves_through_an_upgrade_nightly: serving(Kind::Mysql, NODE_FIRST).await,
    sqlite_serves_through_an_upgrade_nightly: serving(Kind::File, NODE_FIRST).await,
    upgraded_agents_serve_an_older_node_nightly: serving(Kind::Postgres, NODE_LAST).await,
    postgresql_is_followed_through_an_upgrade_nightly: following(Kind::Postgres).await,
    mysql_is_followed_through_an_upgrade_nightly: following(Kind::Mysql).await,
    restores_and_imports_wait_for_the_upgrade_nightly: new_features().await,
    old_sqlite_agent_loads_a_converted_file_nightly: file_formats(Kind::File).await,
    old_postgresql_agent_loads_a_converted_file_nightly: file_formats(Kind::Postgres).await,
    second_source_waits_for_the_upgrade_nightly: second_source().await,
}
