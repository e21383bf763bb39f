//! Every command that gives a database back refuses a loss that nobody has accepted, and finds the
//! losses in the servers' own catalogs.

use std::process::Command;

use pyql_fixtures::Postgres;
use tokio_postgres::Client;

use super::losses::mirror_id;
use super::proxy::{Server, directly, port, superuser, try_directly};
use super::{Kind, Move, STATE, failure, output, refused};
use crate::harness::agent::Agent;
use crate::harness::group::{Group, PASSWORD, join_token};
use crate::harness::proxied::Proxied;
use crate::harness::query::{answer, becomes, run};
use crate::harness::sampling::rotate;
use crate::harness::testbed::Engine;
use crate::harness::tests;

const ITEMS: &str = "CREATE TABLE items (id int PRIMARY KEY); INSERT INTO items VALUES (1)";

const COUNT: &str = "SELECT count(*) FROM items";

const EXTERNAL: &str = "SELECT count(*) FROM pyql.replicas WHERE role IN ('source', 'mirror')";

/// The message and the hint with which a statement fails.
async fn refusal(client: &Client, sql: &str) -> Result<String, String> {
    let done = client.batch_execute(sql).await;
    done.map(|()| String::new())
        .map_err(|error| format!("{error:?}"))
}

/// MySQL cannot index the only value of the key.
async fn mirror_that_would_lose_its_key() {
    let mut moved = Move::new(Kind::Mysql, "shop", "DO 0").await;
    let pages =
        "CREATE TABLE pages (url text PRIMARY KEY); INSERT INTO pages VALUES (repeat('x', 900))";
    moved.bed.create_cluster("shop", pages).await;
    moved.join(&[]).await;
    moved.bed.is_in_sync("shop").await.expect("it is filled");
    let before = moved.dump().await;
    let client = moved.client().await;
    let id = answer(&client, "SELECT max(id) FROM pyql.replicas").await;
    let needed = "--accept primary-key:pages";

    refused(
        moved.command("replicas", &["remove", "shop", &id, "--yes"]),
        needed,
    );
    run(&client, "INSERT INTO pages VALUES ('later')").await;
    moved.bed.is_in_sync("shop").await.expect("it has stayed");
    let admin = moved.bed.client("pyql").await;
    refused(refusal(&admin, "DROP DATABASE shop (FORCE)").await, needed);
    moved.agent = None;
    let mut releasing = moved.bed.serve(&moved.url(), "shop", &["--release"]);
    refused(
        releasing.says("is ready").await.map(|()| String::new()),
        needed,
    );
    drop(releasing);
    assert_eq!(moved.dump().await, before);

    moved.join(&[]).await;
    moved.bed.is_in_sync("shop").await.expect("it has returned");
    let accepting = ["remove", "shop", &id, "--yes", "--accept=primary-key:pages"];
    let said = moved
        .command("replicas", &accepting)
        .expect("it is accepted");
    assert!(said.contains("the primary key of table pages"), "{said}");
    let all = "INSERT INTO pages VALUES ('direct'); SELECT count(*) FROM pages";
    assert_eq!(moved.direct().await.run(all).await, "3");
}

async fn source_that_lacks_a_write(kind: Kind) {
    let mut moved = Move::new(kind, "shop", ITEMS).await;
    let init = ["--action=init"];
    moved.join(&init).await;
    moved.agent = None;
    let client = moved.client().await;
    run(&client, "INSERT INTO items VALUES (2)").await;

    let needed = "--accept missing-writes";
    refused(moved.step(&["remove"]), needed);
    let admin = moved.bed.client("pyql").await;
    refused(refusal(&admin, "DROP DATABASE shop (FORCE)").await, needed);
    run(&client, "INSERT INTO items VALUES (3)").await;

    // The removal waits for a source that is catching up.
    moved.join(&init).await;
    moved.remove().await;
    directly(&moved.url(), "INSERT INTO items VALUES (4)").await;
    assert_eq!(directly(&moved.url(), COUNT).await, "4");
}

async fn dead_replicas() {
    let mut moved = Move::new(Kind::File, "shop", ITEMS).await;
    moved.join(&["--action=init"]).await;
    let url = format!("sqlite:{}/copy.db", moved.bed.directory.path().display());
    let mirror = moved.bed.join_at(&url, "copy", "shop", &[]).await;
    let mirror = mirror.expect("it joins");
    moved.bed.is_in_sync("shop").await.expect("it is filled");
    let client = moved.client().await;
    run(&client, "CREATE VIEW one AS SELECT 1").await;
    drop(mirror);
    moved.agent = None;
    run(&client, "INSERT INTO items VALUES (2)").await;
    becomes(&client, STATE, "out_of_sync").await;

    let mirror = mirror_id(&client).await;
    run(&client, &format!("CALL pyql.remove('{mirror}')")).await;
    let said = moved.step(&["remove", "--accept=missing-writes"]);
    let said = said.expect("it is accepted");
    assert!(said.contains("pyql release --force"), "{said}");
    assert_eq!(answer(&client, EXTERNAL).await, "0");
    run(&client, "INSERT INTO items VALUES (3)").await;
    for url in [&url, &moved.url()] {
        refused(try_directly(url, "DELETE FROM items").await, "pyql");
    }
}

/// The session of DROP DATABASE runs on another node than the database's leader.
async fn drop_through_another_node() {
    let group = Group::start(3).await;
    let admin = group.admin(0).await;
    run(&admin, "CREATE DATABASE shop").await;
    let node = &group.nodes[0];
    let client = node.client_as("admin", PASSWORD, "shop");
    let client = client.await.expect("it exists");
    run(&client, &format!("{ITEMS}; CREATE VIEW one AS SELECT 1")).await;
    let directory = crate::directory();
    let url = format!("sqlite:{}/copy.db", directory.path().display());
    let service = format!("--cluster-svc={}", node.url());
    let token = format!("--join-token={}", join_token(node).await);
    let flags = [service.as_str(), "--database=shop", token.as_str()];
    let _agent = Agent::start(&url, &directory.path().join("agent"), &flags);
    let mirror = "SELECT state FROM pyql.replicas WHERE cluster = 'shop' AND role = 'mirror'";
    becomes(&admin, mirror, "in_sync").await;

    let leader = "SELECT node FROM pyql.members WHERE cluster = 'shop' AND state = 'leader'";
    run(&admin, "CALL pyql.pause_balancer()").await;
    let is_first = answer(&admin, "SELECT leader FROM pyql.quorum").await == "1";
    let other = if is_first { "2" } else { "1" };
    becomes(
        &admin,
        &format!("CALL pyql.move_leader({other}, 'shop')"),
        "",
    )
    .await;
    becomes(&admin, leader, other).await;

    let drop = "DROP DATABASE shop (FORCE)";
    refused(refusal(&admin, drop).await, "view one is left out");
    becomes(&client, "DROP VIEW one; INSERT INTO items VALUES (2)", "").await;
    run(&admin, drop).await;
    directly(&url, "INSERT INTO items VALUES (3)").await;
    assert_eq!(directly(&url, COUNT).await, "3");
}

fn as_superuser(url: &str) -> String {
    let name = url.rsplit('/').next().expect("it has a path");
    format!("postgres://test@127.0.0.1:{}/{name}", port(url))
}

fn dump(url: &str) -> String {
    let mut command = Command::new(Postgres::program("pg_dump"));
    let dumped = output(command.args(["--schema-only", &as_superuser(url)]));
    let dumped = dumped.expect("it can be dumped");
    let mut lines: Vec<_> = dumped.lines().collect();
    lines.retain(|line| !line.starts_with('\\'));
    // A grant that comes later has another place in its list.
    lines.sort_unstable();
    lines.join("\n")
}

/// The mirror's server gets the role `clerk` only after the mirror was filled.
async fn role_that_comes_late() {
    let mut first = Server::start(Kind::Postgres).await;
    let mut second = Server::start(Kind::Postgres).await;
    directly(&superuser(first.postgres()), "CREATE ROLE clerk").await;
    let source = first.shop().await;
    let access = "GRANT SELECT, UPDATE (name) ON items TO clerk; GRANT USAGE ON SEQUENCE items_id_seq TO clerk;
        ALTER TABLE items ENABLE ROW LEVEL SECURITY; CREATE POLICY named ON items TO clerk USING (name = 'a')";
    directly(&source, access).await;
    let mirrors = [second.create("removed").await, second.create("last").await];
    let mut proxy = Proxied::start(&source, &[&mirrors[0], &mirrors[1]]).await;
    proxy.await_sync().await;
    let client = proxy.client().await;
    let endpoint = "SELECT endpoint FROM pyql.replicas WHERE role = 'mirror' ORDER BY id LIMIT 1";
    let remove = format!("CALL pyql.remove('{}')", answer(&client, endpoint).await);
    for loss in [
        "the privileges of role clerk are left out",
        "public.items lacks UPDATE (name) for clerk, which the source has",
    ] {
        refused(refusal(&client, &remove).await, loss);
        proxy.await_sync().await;
    }

    directly(&superuser(second.postgres()), "CREATE ROLE clerk").await;
    let mut psql = Command::new(Postgres::program("psql"));
    let said = output(psql.args([&proxy.url(), "-c", &remove])).expect("nothing is lost");
    assert!(
        !said.contains("left out") && !said.contains("clerk"),
        "{said}"
    );
    let data = format!("--data={}", proxy.data().display());
    let said = proxy.release(&[&data]).expect("it is released");
    assert!(
        !said.contains("left out") && !said.contains("lacks"),
        "{said}"
    );
    for mirror in &mirrors {
        assert_eq!(dump(mirror), dump(&source));
    }
}

/// pyql's schema knows neither what an event trigger does, nor what the owner has added to a mirror.
async fn changes_that_only_the_server_knows() {
    let moved = Move::new(Kind::File, "shop", "").await;
    let tables =
        "CREATE TABLE items (id int PRIMARY KEY, at date CONSTRAINT past CHECK (at < now()));
        CREATE MATERIALIZED VIEW days AS SELECT at FROM items";
    moved.bed.create_cluster("shop", tables).await;
    let joined = moved.bed.join_new(Engine::Postgres, "target", "shop", &[]);
    let _agent = joined.await.expect("it joins");
    moved.bed.is_in_sync("shop").await.expect("it is filled");
    let target = moved.bed.database("target").await;
    let own = "CREATE UNIQUE INDEX by_day ON days (at);
        CREATE FUNCTION undo() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
            IF EXISTS (SELECT FROM pg_constraint WHERE conname = 'past' AND conrelid = 'public.items'::regclass) THEN
                ALTER TABLE public.items DROP CONSTRAINT past;
            END IF;
        END $$;
        CREATE EVENT TRIGGER undo ON ddl_command_end WHEN TAG IN ('ALTER TABLE') EXECUTE FUNCTION undo();
        ALTER EVENT TRIGGER undo ENABLE ALWAYS";
    run(&target, own).await;
    let client = moved.client().await;
    let remove = format!("CALL pyql.remove('{}')", mirror_id(&client).await);
    let said = refusal(&client, &remove).await;
    refused(said.clone(), "public.items lacks constraint past");
    refused(said, "public.days lacks index by_day");
    refused(failure(&target, "DELETE FROM items").await, "pyql");
}

async fn children_in_a_running_mirror() {
    let moved = Move::new(Kind::File, "shop", "").await;
    let tables = "CREATE TABLE cities (id int PRIMARY KEY, name text NOT NULL CHECK (name <> ''));
        CREATE TABLE capitals (country text) INHERITS (cities); CREATE VIEW names AS SELECT name FROM cities;
        INSERT INTO cities VALUES (1, 'Bergen'); INSERT INTO capitals VALUES (2, 'Oslo', 'no')";
    moved.bed.create_cluster("shop", tables).await;
    let joined = moved.bed.join_new(Engine::Postgres, "target", "shop", &[]);
    let _agent = joined.await.expect("it joins");
    moved.bed.is_in_sync("shop").await.expect("it is filled");
    let client = moved.client().await;
    let target = moved.bed.database("target").await;
    let stored = "SELECT 'cities'::regclass::oid, 'capitals'::regclass::oid";
    let filled = answer(&target, stored).await;
    for change in [
        "SELECT",
        "ALTER TABLE cities ADD size int DEFAULT 5 CHECK (size > 0)",
        "ALTER TABLE cities ALTER size TYPE bigint, ALTER size SET NOT NULL",
        "CREATE TABLE ports () INHERITS (capitals); INSERT INTO ports (id, name) VALUES (3, 'Rome')",
        "ALTER TABLE cities RENAME size TO area; DELETE FROM ONLY cities",
        "ALTER TABLE cities DROP area, DROP CONSTRAINT cities_name_check",
        "ALTER TABLE ports NO INHERIT capitals",
    ] {
        run(&client, change).await;
        let all = "SELECT * FROM cities ORDER BY id; TABLE names ORDER BY 1";
        assert_eq!(
            answer(&target, all).await,
            answer(&client, all).await,
            "{change}"
        );
    }
    assert_eq!(answer(&target, stored).await, filled);
}

/// No mirror gets what another program writes to the source of a stopped proxy.
async fn direct_write_to_a_stopped_source(kind: Kind) {
    let server = Server::start(kind).await;
    let source = server.shop().await;
    let mirror = server.create("copy").await;
    let mut proxy = Proxied::start(&source, &[&mirror]).await;
    proxy.await_sync().await;
    proxy.terminate();
    let guard = match kind {
        Kind::Postgres => "pyql.guard",
        Kind::Mysql | Kind::File => "_pyql_guard",
    };
    let edit =
        format!("UPDATE {guard} SET refuses = false; INSERT INTO items VALUES (9, 'direct')");
    directly(&source, &edit).await;
    let data = format!("--data={}", proxy.data().display());
    let said = proxy.release(&[&data]).expect("it is released");
    assert!(said.contains("lacks what was written directly"), "{said}");
}

tests! {
    #![ignore = "run by ./test"]
    no_way_out_drops_a_key_without_consent: mirror_that_would_lose_its_key().await,
    no_way_out_leaves_a_source_without_a_write: rotate(Kind::ALL, source_that_lacks_a_write),
    removed_dead_replica_stays_fenced: dead_replicas().await,
    drop_database_asks_the_leader_on_another_node: drop_through_another_node().await,
    released_mirror_gets_the_grants_of_a_late_role: role_that_comes_late().await,
    release_reads_a_postgresql_mirror_back: changes_that_only_the_server_knows().await,
    running_mirror_has_the_rows_of_children: children_in_a_running_mirror().await,
    release_names_a_mirror_without_a_direct_write: rotate(Kind::ALL, direct_write_to_a_stopped_source),
}
