//! Upgrades of a node with a source and a mirror, and of a proxy. The processes of the previous release
//! are upgraded one by one, and those of 0.5.0 all at once.

use std::process::Command;
use std::time::Duration;

use tokio_postgres::Client;
use tokio_util::sync::CancellationToken;

use super::direct::Direct;
use super::proxy::{Server, directly};
use super::{FOLLOW, Kind, Move, PHASE, STATE, failure, output, refused};
use crate::cluster::upgrades::{
    assert_no_divergence, oldest_program, previous_program, release_of,
};
use crate::harness::agent::Agent;
use crate::harness::group::{PASSWORD, join_token};
use crate::harness::proxied::Proxied;
use crate::harness::query::{answer, becomes, run};
use crate::harness::sandbox::{Sandbox, ServerLog, has_logged};
use crate::harness::tests;
use crate::harness::wait::eventually;
use crate::transparency::case_file::Engine;

const TABLES: &str =
    "CREATE TABLE items (id int PRIMARY KEY, name varchar(20) UNIQUE, price decimal(6, 2));
    CREATE TABLE notes (item int); CREATE VIEW cheap AS SELECT id FROM items WHERE price < 9;
    CREATE TABLE written (id int PRIMARY KEY); INSERT INTO written VALUES (0);
    CREATE VIEW positive AS SELECT id FROM written WHERE id > 0";

const OLD_MANAGED: &str = "has managed tables of pyql 0.5.0";

const TOTALS: &str = "SELECT count(*), max(id) FROM cheap JOIN notes ON item = id";

/// The oids of a table and a view that no test changes. Another import would give them new oids.
const OIDS: &str = "SELECT 'written'::regclass::oid, 'positive'::regclass::oid";

/// Makes the view `cheap` return no rows.
const CHANGE_VIEW: &str =
    "DROP VIEW cheap; CREATE VIEW cheap AS SELECT id FROM items WHERE price > 9";

/// What this version says about a PostgreSQL mirror of 0.5.0.
const OLD_MIRROR: &str = "was filled by pyql 0.5.0";

/// The advice for a process of 0.5.0 that meets this version.
const THE_WAY: &str = "or upgrade them to 0.6.0 first";

/// The pause between two writes during the upgrade of a process.
const PAUSE: Duration = Duration::from_millis(50);

const NODE_FIRST: [Process; 3] = [Process::Node, Process::Source, Process::Mirror];
const NODE_LAST: [Process; 3] = [Process::Mirror, Process::Source, Process::Node];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Process {
    Node,
    Source,
    Mirror,
}

struct Upgrade {
    moved: Move,
    /// The flags with which the source joins.
    flags: &'static [&'static str],
    mirror_flags: &'static [&'static str],
    mirror_url: String,
    mirror: Option<Agent>,
    rows: usize,
    /// The keys that the table `written` must have.
    acknowledged: Vec<usize>,
}

async fn revocation_survives() {
    let mut upgrade = Upgrade::start(&oldest_program(), Kind::Postgres, FOLLOW).await;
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
    upgrade.upgrade_from_0_5().await;
    upgrade
        .moved
        .direct()
        .await
        .run("CREATE TABLE later ()")
        .await;
    let granted = "SELECT has_table_privilege('public', t, 'SELECT') FROM unnest('{items,notes}'::text[]) AS t";
    becomes(&upgrade.moved.client().await, granted, "f t").await;
}

/// A column that 0.5.0 has imported as text is not copied again. A partition that it has given the
/// column order of its parent is.
async fn old_forms_are_followed() {
    let mut upgrade = Upgrade::start(&oldest_program(), Kind::Postgres, FOLLOW).await;
    let mut source = upgrade.moved.direct().await;
    let tables =
        "CREATE TABLE shapes (id int PRIMARY KEY, b box); INSERT INTO shapes VALUES (1, '1,1,0,0');
        CREATE TABLE p (id int, v int) PARTITION BY RANGE (id); CREATE TABLE part (v int, id int);
        ALTER TABLE p ATTACH PARTITION part DEFAULT; INSERT INTO part VALUES (100, 1)";
    source.run(tables).await;
    let oid = "SELECT 'shapes'::regclass::oid";
    let before = upgrade.moved.followed(oid).await;
    upgrade.upgrade_from_0_5().await;
    source
        .run("ALTER TABLE shapes ADD n int; INSERT INTO shapes VALUES (2, '2,2,0,0')")
        .await;
    let client = upgrade.in_sync().await;
    for step in ["cutover", "cutback", "cutover"] {
        run(&client, &format!("CALL pyql.{step}()")).await;
        let boxes = answer(&client, "SELECT b FROM shapes ORDER BY b").await;
        assert_eq!(boxes, "(1,1),(0,0) (2,2),(0,0)");
        assert_eq!(answer(&client, "SELECT * FROM part").await, "100 1");
        assert_eq!(answer(&client, oid).await, before);
    }
}

/// Both sources have managed tables in the old form, so both are removed, and come back as mirrors.
async fn two_sources() {
    const OTHER: &str = "CREATE TABLE tags (id serial PRIMARY KEY, name text NOT NULL UNIQUE); INSERT INTO tags (name) VALUES ('a')";
    let oldest = oldest_program();
    let mut upgrade = Upgrade::start(&oldest, Kind::Postgres, &["--action=init"]).await;
    remove_mirror(&upgrade.in_sync().await, &upgrade.mirror_url).await;
    upgrade.use_as_mirror("other", OTHER).await;
    upgrade.mirror_flags = upgrade.flags;
    upgrade.forget_agent(Process::Mirror);
    upgrade
        .start_agent(Process::Mirror, &oldest)
        .await
        .expect("it joins");
    let writes = "CREATE TABLE links (tag int REFERENCES tags, n int CHECK (n > 0)); INSERT INTO links VALUES (1, 1)";
    run(&upgrade.in_sync().await, writes).await;

    let both = [Process::Source, Process::Mirror];
    for (process, url) in both
        .into_iter()
        .zip([upgrade.moved.url(), upgrade.mirror_url.clone()])
    {
        let checked = output(Command::new(crate::program()).args(["doctor", "--db", &url]));
        refused(checked, OLD_MANAGED);
        let refusal = upgrade.start_agent(process, crate::program()).await;
        assert!(refusal.is_err_and(|said| said.contains(OLD_MANAGED)));
        upgrade
            .start_agent(process, &oldest)
            .await
            .expect("the source is unchanged");
    }
    let client = upgrade.in_sync().await;
    for endpoint in answer(&client, "SELECT endpoint FROM pyql.source")
        .await
        .split(' ')
    {
        run(&client, &format!("CALL pyql.remove('{endpoint}')")).await;
    }
    upgrade.upgrade(Process::Node).await;
    upgrade.flags = &["--replace", "--tables="];
    upgrade.mirror_flags = upgrade.flags;
    for process in both {
        upgrade.forget_agent(process);
        upgrade
            .start_agent(process, crate::program())
            .await
            .expect("it joins as a mirror");
    }
    run(
        &upgrade.in_sync().await,
        "INSERT INTO tags (name) VALUES ('b')",
    )
    .await;
    let kept = "SELECT (SELECT count(*) FROM written), (SELECT count(*) FROM tags), (SELECT n FROM links), \
        (SELECT count(*) FROM pg_constraint WHERE conrelid IN ('tags'::regclass, 'links'::regclass) AND contype IN ('p', 'u', 'c'))";
    for url in [upgrade.moved.url(), upgrade.mirror_url.clone()] {
        assert_eq!(directly(&url, kept).await, "1 2 1 3");
    }
}

impl Upgrade {
    async fn start(program: &str, kind: Kind, flags: &'static [&'static str]) -> Upgrade {
        let mut moved = Move::new(kind, "copy", "SELECT 1").await;
        let mirror_url = moved.url();
        moved.create("shop", TABLES).await;
        let founds =
            ["--peer=127.0.0.1:0", "--init", "--admin-password", PASSWORD].map(str::to_owned);
        let data = moved.bed.directory.path().join("previous");
        moved.bed.node = Sandbox::node_after(&release_of(program), &data, &founds);
        moved.bed.token = join_token(&moved.bed.node).await;
        let mut upgrade = Upgrade {
            moved,
            flags,
            mirror_flags: &[],
            mirror_url,
            mirror: None,
            rows: 0,
            acknowledged: vec![0],
        };
        for process in [Process::Source, Process::Mirror] {
            upgrade
                .start_agent(process, program)
                .await
                .expect("it joins");
        }
        upgrade
    }

    async fn start_agent(&mut self, process: Process, program: &str) -> Result<(), String> {
        self.spawn_agent(process, program).says("It joined").await
    }

    fn spawn_agent(&mut self, process: Process, program: &str) -> &mut Agent {
        let (url, flags, slot) = match process {
            Process::Source => (self.moved.url(), self.flags, &mut self.moved.agent),
            _ => (self.mirror_url.clone(), self.mirror_flags, &mut self.mirror),
        };
        *slot = None;
        let bed = &self.moved.bed;
        let log = ServerLog::create();
        let child = Command::new(program)
            .args(["agent", "--http=127.0.0.1:0", "--db", &url])
            .args([
                "--cluster-svc",
                &bed.node.url(),
                "--join-token",
                &bed.token,
                "--data",
            ])
            .arg(bed.directory.path().join(format!("{process:?}")))
            .args(flags)
            .env("PYQL_CLUSTER_NAME", "shop")
            .stdout(log.writer())
            .stderr(log.writer())
            .spawn()
            .expect("pyql starts");
        slot.insert(Agent { child, log })
    }

    /// Creates the database that the second agent gets at its next start.
    async fn use_as_mirror(&mut self, name: &'static str, sql: &str) {
        let source = (self.moved.name, self.moved.agent.take());
        self.moved.create(name, sql).await;
        self.mirror_url = self.moved.url();
        (self.moved.name, self.moved.agent) = source;
    }

    /// Stops an agent, and removes its directory.
    fn forget_agent(&mut self, process: Process) {
        match process {
            Process::Source => self.moved.agent = None,
            _ => self.mirror = None,
        }
        let data = self.moved.bed.directory.path().join(format!("{process:?}"));
        std::fs::remove_dir_all(data).expect("the agent has a directory");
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

    /// Stops all processes of 0.5.0, and starts them with this version.
    async fn upgrade_from_0_5(&mut self) {
        if self.moved.kind == Kind::Postgres {
            self.remove_old_mirror().await;
        }
        (self.moved.agent, self.mirror) = (None, None);
        for process in NODE_FIRST {
            self.upgrade(process).await;
        }
    }

    /// This version refuses a PostgreSQL mirror of 0.5.0, so an empty database takes its place.
    async fn remove_old_mirror(&mut self) {
        let check = ["doctor", "--db", &self.mirror_url];
        refused(
            output(Command::new(crate::program()).args(check)),
            OLD_MIRROR,
        );
        let refusal = self.start_agent(Process::Mirror, crate::program()).await;
        assert!(refusal.is_err_and(|said| said.contains(OLD_MIRROR)));
        let oldest = self.start_agent(Process::Mirror, &oldest_program()).await;
        oldest.expect("the mirror is unchanged");
        remove_mirror(&self.in_sync().await, &self.mirror_url).await;
        self.forget_agent(Process::Mirror);
        self.use_as_mirror("second_copy", "SELECT 1").await;
    }

    /// Upgrades a process while the application writes, through pyql or to the followed source.
    async fn upgrade_under_load(&mut self, process: Process) {
        let url = if is_following(&self.in_sync().await).await {
            self.moved.url()
        } else {
            let port = self.moved.bed.node.pg;
            format!("postgres://admin:{PASSWORD}@127.0.0.1:{port}/shop")
        };
        let mut application = Direct::open(&url).await.expect("it serves");
        let insert = |id: usize| format!("INSERT INTO written VALUES ({id})");
        let mut id = self.rows * 1_000_000;
        application.run(&insert(id)).await;
        let stop = CancellationToken::new();
        let guard = stop.clone().drop_guard();
        let writing = tokio::spawn(async move {
            let mut acknowledged = vec![id];
            while !stop.is_cancelled() {
                id += 1;
                // Writes fail while the only node restarts.
                if application.answer(&insert(id)).await.is_ok() {
                    acknowledged.push(id);
                }
                tokio::time::sleep(PAUSE).await;
            }
            acknowledged
        });
        self.upgrade(process).await;
        self.in_sync().await;
        drop(guard);
        self.acknowledged
            .extend(writing.await.expect("the writer does not panic"));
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
        let n = self.rows;
        let client = self.in_sync().await;
        let is_following = is_following(&client).await;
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
        let keys: Vec<String> = self.acknowledged.iter().map(usize::to_string).collect();
        let written = format!(
            "SELECT count(*) FROM written WHERE id IN ({})",
            keys.join(", ")
        );
        for id in answer(
            &client,
            "SELECT id FROM pyql.replicas WHERE state = 'in_sync'",
        )
        .await
        .split(' ')
        {
            let sql = format!(
                "SET pyql.replica = {id}; {TOTALS}; SELECT price FROM items WHERE id = {n}; {written}"
            );
            assert_eq!(
                answer(&client, &sql).await,
                format!("{n} {n} 1.50 {}", keys.len()),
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
        self.moved.remove().await;
        self.moved.direct().await.run("DELETE FROM notes").await;
        assert!(!self.moved.dump().await.contains("pyql"));
    }
}

/// Removes the PostgreSQL replica that has joined last.
async fn remove_mirror(client: &Client, url: &str) {
    let last =
        "SELECT endpoint FROM pyql.replicas WHERE engine = 'postgres' ORDER BY id DESC LIMIT 1";
    let endpoint = answer(client, last).await;
    run(client, &format!("CALL pyql.remove('{endpoint}')")).await;
    eventually("the mirror is released", async || {
        directly(url, "SELECT to_regclass('pyql.position') IS NULL").await == "t"
    })
    .await;
}

async fn is_following(client: &Client) -> bool {
    answer(client, PHASE).await != "serving"
}

/// Checks that pyql has not taken the upgrade for a change of the source.
async fn assert_undisturbed(client: &Client, oids: &str) {
    run(client, "CALL pyql.verify()").await;
    assert_eq!(answer(client, OIDS).await, oids);
    for sign in [
        "imported again",
        "direct changes of the source",
        "quarantine",
        "differ from the others",
    ] {
        assert!(!has_logged(sign), "{sign}");
    }
}

/// Starts the previous release, upgrades its processes in an order, and works after each of them.
async fn upgraded(kind: Kind, flags: &'static [&'static str], order: [Process; 3]) -> Upgrade {
    let mut upgrade = Upgrade::start(&previous_program(), kind, flags).await;
    upgrade.work().await;
    let oids = answer(&upgrade.in_sync().await, OIDS).await;
    for process in order {
        upgrade.upgrade_under_load(process).await;
        let client = upgrade.in_sync().await;
        let pushed = "SELECT sum(whole_reads) FROM pyql.replicas";
        let before = answer(&client, pushed).await;
        upgrade.work().await;
        // An agent runs the queries of an older node, and refuses those of a newer node.
        // On a server, reads by key count too.
        let are_refused = kind == Kind::File && order == NODE_FIRST && process == Process::Node;
        assert_eq!(
            answer(&client, pushed).await == before,
            are_refused,
            "after {process:?}"
        );
        assert_undisturbed(&client, &oids).await;
    }
    assert_no_divergence(&upgrade.moved.bed.node).await;
    upgrade
}

async fn serving(kind: Kind, order: [Process; 3]) {
    let upgrade = upgraded(kind, &["--action=init", "--no-embedded"], order).await;
    upgrade.give_back().await;
}

/// A cluster of 0.5.0 has its rows only in a source and a mirror.
async fn stopped(kind: Kind) {
    let flags = &["--action=init", "--no-embedded"];
    let mut upgrade = Upgrade::start(&oldest_program(), kind, flags).await;
    upgrade.work().await;
    let oids = answer(&upgrade.in_sync().await, OIDS).await;
    upgrade.upgrade_from_0_5().await;
    upgrade.work().await;
    assert_undisturbed(&upgrade.in_sync().await, &oids).await;
    upgrade.give_back().await;
}

/// An agent and a node refuse each other if one runs 0.5.0, and the source needs no repair afterwards.
async fn beside_0_5(kind: Kind) {
    let oldest = oldest_program();
    let mut upgrade = Upgrade::start(&oldest, kind, &["--action=init"]).await;
    upgrade.work().await;
    let oids = answer(&upgrade.in_sync().await, OIDS).await;
    let refusal = upgrade.start_agent(Process::Source, crate::program()).await;
    assert!(refusal.is_err_and(|said| said.contains(THE_WAY)));
    let back = upgrade.start_agent(Process::Source, &oldest).await;
    back.expect("the source is unchanged");
    upgrade.work().await;

    upgrade.upgrade(Process::Node).await;
    let client = upgrade.moved.client().await;
    becomes(&client, "INSERT INTO written VALUES (-1)", "").await;
    // The mirror's reason is public, and only the owner sees that of the source.
    for reasons in ["reason FROM pyql.replicas", "error FROM pyql.source"] {
        let absent = format!(
            "SELECT count(*) FROM (SELECT {reasons}) r (text) WHERE text LIKE '%{THE_WAY}%'"
        );
        becomes(&client, &absent, "1").await;
    }
    let late = "SELECT count(*) FROM written WHERE id = -1";
    assert_eq!(upgrade.moved.direct().await.run(late).await, "0");
    let old_agent = upgrade.spawn_agent(Process::Source, &oldest);
    old_agent.says(THE_WAY).await.expect("it is refused");

    upgrade.upgrade(Process::Source).await;
    upgrade.upgrade(Process::Mirror).await;
    upgrade.work().await;
    assert_eq!(upgrade.moved.direct().await.run(late).await, "1");
    assert_undisturbed(&upgrade.in_sync().await, &oids).await;
}

async fn following(kind: Kind, order: [Process; 3]) {
    let mut upgrade = upgraded(kind, FOLLOW, order).await;
    let client = upgrade.in_sync().await;
    let mut source = upgrade.moved.direct().await;
    let count = "SELECT count(*) FROM cheap";
    source.run(CHANGE_VIEW).await;
    becomes(&client, count, "0").await;
    source.run(&CHANGE_VIEW.replace('>', "<")).await;
    becomes(&client, count, &upgrade.rows.to_string()).await;

    run(&client, "CALL pyql.cutover()").await;
    upgrade.work().await;
    upgrade.give_back().await;
}

async fn proxy(engine: Engine, of_mirror: Option<Engine>) {
    proxy_of(&previous_program(), engine, of_mirror).await;
}

async fn proxy_of_0_5(engine: Engine, of_mirror: Option<Engine>) {
    proxy_of(&oldest_program(), engine, of_mirror).await;
}

/// The directory of a proxy is used by this version, which still notices direct changes.
async fn proxy_of(program: &str, engine: Engine, of_mirror: Option<Engine>) {
    let server = Server::start_engine(engine).await;
    let other = match of_mirror {
        Some(of_mirror) if of_mirror != engine => Some(Server::start_engine(of_mirror).await),
        _ => None,
    };
    let mirror_server = other.as_ref().unwrap_or(&server);
    let has_mirror = of_mirror.is_some();
    let source = server.create("shop").await;
    directly(&source, TABLES).await;
    let mut mirror = mirror_server.create("copy").await;
    let mirrors: &[&str] = if has_mirror { &[&mirror] } else { &[] };
    let started = Proxied::try_start_program(program, &source, mirrors, &[]).await;
    let mut proxy = started.expect("the earlier release starts");
    let client = proxy.client().await;
    run(&client, "INSERT INTO items VALUES (1, 'a', 1)").await;
    let oids = answer(&client, OIDS).await;

    if of_mirror == Some(Engine::Postgres) && program == oldest_program() {
        // The operator has skipped a step, and follows the advice.
        let refusal = proxy.try_restart().await;
        assert!(refusal.is_err_and(|said| said.contains(OLD_MIRROR)));
        let restarted = proxy.try_restart_as(program).await;
        restarted.expect("the earlier release still opens the directory");
        proxy.await_sync().await;
        remove_mirror(&proxy.client().await, &mirror).await;
        mirror = mirror_server.create("second_copy").await;
        proxy.databases[1] = format!("--mirror={mirror}");
    }
    proxy.restart().await;
    proxy.await_sync().await;
    let client = proxy.client().await;
    run(&client, "ALTER TABLE items ADD more int").await;
    run(&client, "INSERT INTO items VALUES (2, 'b', 1, 7)").await;
    proxy.await_sync().await;
    let totals = "SELECT count(*), sum(more) FROM items";
    assert_eq!(directly(&source, totals).await, "2 7");
    if has_mirror {
        assert_eq!(directly(&mirror, totals).await, "2 7");
    }
    assert_undisturbed(&client, &oids).await;

    directly(&source, CHANGE_VIEW).await;
    eventually("the changed view is reported", async || {
        let verified = failure(&client, "CALL pyql.verify()").await;
        verified.is_err_and(|error| error.contains("cheap"))
    })
    .await;
    directly(&source, "ALTER TABLE notes ADD extra int").await;
    if has_mirror {
        becomes(&client, STATE, "quarantined").await;
    } else {
        // The only replica is imported again, but not its unchanged objects.
        becomes(&client, "SELECT count(extra) FROM notes", "0").await;
        becomes(&client, OIDS, &oids).await;
    }
}

tests! {
    #![ignore = "run by ./test all"]
    upgrade_keeps_a_revocation_from_public_nightly: revocation_survives().await,
    upgrade_keeps_following_unknown_types_as_text_nightly: old_forms_are_followed().await,
    postgresql_serves_with_the_node_upgraded_first_nightly: serving(Kind::Postgres, NODE_FIRST).await,
    postgresql_serves_with_the_agents_upgraded_first_nightly: serving(Kind::Postgres, NODE_LAST).await,
    mysql_serves_with_the_node_upgraded_first_nightly: serving(Kind::Mysql, NODE_FIRST).await,
    mysql_serves_with_the_agents_upgraded_first_nightly: serving(Kind::Mysql, NODE_LAST).await,
    sqlite_serves_with_the_node_upgraded_first_nightly: serving(Kind::File, NODE_FIRST).await,
    sqlite_serves_with_the_agents_upgraded_first_nightly: serving(Kind::File, NODE_LAST).await,
    postgresql_is_followed_with_the_node_upgraded_first_nightly: following(Kind::Postgres, NODE_FIRST).await,
    mysql_is_followed_with_the_node_upgraded_first_nightly: following(Kind::Mysql, NODE_FIRST).await,
    mysql_is_followed_with_the_agents_upgraded_first_nightly: following(Kind::Mysql, NODE_LAST).await,
    proxy_of_postgresql_with_a_mirror_is_upgraded_nightly: proxy(Engine::Postgres, Some(Engine::Postgres)).await,
    proxy_with_a_mirror_on_another_engine_is_upgraded_nightly: proxy(Engine::Postgres, Some(Engine::MariaDb)).await,
    two_postgresql_sources_come_back_as_mirrors_nightly: two_sources().await,
    proxy_of_mysql_is_upgraded_nightly: proxy(Engine::MariaDb, None).await,
    proxy_of_mysql_8_is_upgraded_nightly: proxy(Engine::Mysql, None).await,
    proxy_of_sqlite_is_upgraded_nightly: proxy(Engine::Sqlite, None).await,
    proxy_of_0_5_opens_with_postgresql_nightly: proxy_of_0_5(Engine::Postgres, Some(Engine::Postgres)).await,
    proxy_of_0_5_opens_with_mysql_nightly: proxy_of_0_5(Engine::MariaDb, None).await,
    proxy_of_0_5_opens_with_sqlite_nightly: proxy_of_0_5(Engine::Sqlite, None).await,
    stopped_agents_of_0_5_keep_postgresql_nightly: stopped(Kind::Postgres).await,
    stopped_agents_of_0_5_keep_mysql_nightly: stopped(Kind::Mysql).await,
    stopped_agents_of_0_5_keep_sqlite_nightly: stopped(Kind::File).await,
    agents_and_nodes_refuse_0_5_beside_mysql_nightly: beside_0_5(Kind::Mysql).await,
    agents_and_nodes_refuse_0_5_beside_sqlite_nightly: beside_0_5(Kind::File).await,
}
