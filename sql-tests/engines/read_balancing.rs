//! Which replica answers a read: the node's own or a joined database, by load and weights.

use futures::future::join_all;
use pyql_fixtures::Postgres;
use serde_json::json;
use tokio_postgres::Client;

use crate::harness::agent::Agent;
use crate::harness::group::{Group, PASSWORD, join_token};
use crate::harness::query::{answer, becomes, check, run};
use crate::harness::sandbox;
use crate::harness::testbed::{Engine, Testbed};
use crate::harness::wait::eventually;

const NUMBERS: &str = "CREATE TABLE numbers (n int PRIMARY KEY);
    INSERT INTO numbers SELECT generate_series(1, 1000)";

const LONG_ANSWER: &str = "1000";

const WEIGHTS: &str = "SELECT weight FROM pyql.replicas ORDER BY id";
const HAVE_ANSWERED: &str = "SELECT reads > 0 FROM pyql.replicas ORDER BY id";

/// The node has replica 1, the database that brought the table 2, and two empty ones 3 and 4.
pub(crate) async fn reads_spread() -> Vec<String> {
    let testbed = Testbed::start().await;
    testbed.create("shop", NUMBERS).await;
    let _source = testbed
        .join("shop", &["--action=init"])
        .await
        .expect("it joins");
    let join = async |name| testbed.join_new(Engine::Postgres, name, "shop", &[]).await;
    let agents = [join("third").await, join("fourth").await].map(|agent| agent.expect("it joins"));
    let mut wrong: Vec<_> = testbed.is_in_sync("shop").await.err().into_iter().collect();
    let client = testbed.client("shop").await;
    let ids = answer(&client, "SELECT id FROM pyql.replicas ORDER BY id").await;
    let ids: Vec<&str> = ids.split(' ').collect();
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let long = format!(
        "SELECT count(DISTINCT a.n) FROM numbers a, numbers b WHERE b.n <= {cpus} + 2 AND a.n + b.n > 1"
    );
    let long = long.as_str();
    check(&client, &[(long, LONG_ANSWER); 2], &mut wrong).await;
    check(&client, &[(HAVE_ANSWERED, "t f f f")], &mut wrong).await;
    let clients = join_all((0..cpus + 4).map(|_| testbed.client("shop"))).await;
    eventually("both mirrors help the busy node", async || {
        for found in join_all(clients.iter().map(|client| answer(client, long))).await {
            assert_eq!(found, LONG_ANSWER);
        }
        answer(&client, HAVE_ANSWERED).await.ends_with("t t")
    })
    .await;

    wrong.extend(weights_are_set(&testbed, &client, &ids).await);
    let of_mirrors = "FROM pyql.replicas WHERE weight = 1000";
    eventually("the mirrors get the short reads", async || {
        let before = answer(&client, &format!("SELECT sum(reads) {of_mirrors}")).await;
        for n in 1..=10 {
            run(&client, &format!("SELECT n FROM numbers WHERE n = {n}")).await;
            run(
                &client,
                &format!("SELECT n FROM numbers WHERE n > {n} LIMIT 1"),
            )
            .await;
        }
        let added = format!("SELECT sum(reads) - {before} {of_mirrors}");
        answer(&client, &added).await == "20"
    })
    .await;
    let explained = answer(&client, &format!("EXPLAIN ANALYZE {long}")).await;
    let expected = [
        "Reason: it was drawn by weight",
        "weight 1000",
        "Answered by",
    ];
    if !expected.iter().all(|text| explained.contains(text)) {
        wrong.push(explained);
    }
    let series = format!(
        "pyql_replica_reads_total{{replica=\"{}\",kind=\"whole\"}}",
        ids[2]
    );
    if testbed.node.metric(&series).await.unwrap_or(0) == 0 {
        wrong.push(format!("{series} is not counted"));
    }

    // A database that is silent or gone costs a retry.
    let [silent, gone] = agents;
    silent.signal("-STOP");
    drop(gone);
    check(&client, &[(long, LONG_ANSWER); 3], &mut wrong).await;
    check(&client, &[(HAVE_ANSWERED, "t f t t")], &mut wrong).await;
    wrong
}

/// Gives the last two replicas the weight 1000, over SQL and over REST.
async fn weights_are_set(testbed: &Testbed, client: &Client, ids: &[&str]) -> Vec<String> {
    let set = |id: &str, weight: &str| format!("CALL pyql.set_replica_weight({id}, {weight})");
    let mut wrong = Vec::new();
    let steps = [
        (WEIGHTS, "1 0 1 1"),
        (&set(ids[2], "1001"), "22023"),
        (&set(ids[2], "-1"), "22023"),
        (&set(ids[2], "NULL"), "22004"),
        (&set("99", "1"), "42704"),
        (&set(ids[2], "1000"), ""),
    ];
    check(client, &steps, &mut wrong).await;
    let endpoint = format!("SELECT endpoint FROM pyql.replicas WHERE id = {}", ids[3]);
    let endpoint = answer(client, &endpoint).await;
    let url = format!(
        "{}/cluster/shop/endpoint/{endpoint}/weight",
        testbed.node.url()
    );
    for (weight, status) in [(json!(1.5), 400), (json!(1001), 400), (json!(1000), 200)] {
        let request = sandbox::http()
            .post(&url)
            .basic_auth("admin", Some(PASSWORD));
        let answered = request.json(&json!({ "weight": weight })).send().await;
        let found = answered.expect("the node answers").status();
        if found != status {
            wrong.push(format!("the weight {weight} over REST: {found}"));
        }
    }
    check(client, &[(WEIGHTS, "1 0 1000 1000")], &mut wrong).await;
    wrong
}

/// Without replicas on the nodes, a follower reads the joined databases itself. It does so neither
/// with outdated privileges nor from a database that was removed.
pub(crate) async fn followers_read_joined_databases() -> Vec<String> {
    let group = Group::start(3).await;
    let server = Postgres::start();
    let directory = crate::directory();
    let url = group.nodes[0].url();
    let token = join_token(&group.nodes[0]).await;
    let join = |database: &str| {
        let flags = [
            "--cluster-svc",
            &url,
            "--database",
            "demo/company",
            "--join-token",
            &token,
        ];
        let flags = [&flags[..], &["--no-embedded"]].concat();
        let location = Engine::Postgres.url(server.port, database);
        Agent::start(&location, &directory.path().join(database), &flags)
    };
    let states = "SELECT engine || ' ' || state FROM pyql.replicas";
    let leader = group.nodes[0].client().await;
    let _first = join("postgres");
    becomes(&leader, states, "postgres in_sync").await;
    run(&leader, NUMBERS).await;
    run(&group.admin(0).await, "CREATE USER eve PASSWORD 'eve12345'").await;
    run(&leader, "GRANT SHARE ON DATABASE company TO eve").await;

    let node = &group.nodes[1];
    let follower = node.client().await;
    let eve = node.client_as("eve", "eve12345", "company").await;
    let eve = eve.expect("she has access");
    let mut wrong = Vec::new();
    let highest = "SELECT max(n) FROM numbers";
    for n in 1001..1050 {
        run(&leader, &format!("INSERT INTO numbers VALUES ({n})")).await;
        let by_key = format!("SELECT n FROM numbers WHERE n = {n}");
        let n = n.to_string();
        check(&follower, &[(&by_key, &n), (highest, &n)], &mut wrong).await;
    }
    if node.metric("pyql_follower_reads_total").await < Some(50) {
        wrong.push("the follower has relayed most reads".to_owned());
    }
    let counted = "SELECT reads >= 98 FROM pyql.replicas";
    check(&leader, &[(counted, "t")], &mut wrong).await;

    // The statements wait at the follower while it misses the change.
    let missing = async |change: &str, client: &Client| {
        run(client, highest).await;
        node.signal("-STOP");
        for statement in change.split(';') {
            run(&leader, statement).await;
        }
        tokio::join!(answer(client, highest), async { node.signal("-CONT") }).0
    };
    let found = missing("REVOKE SHARE ON DATABASE company FROM eve", &eve).await;
    if found != "42501" {
        wrong.push(format!("a read after the revocation: {found}"));
    }
    let first = answer(&leader, "SELECT endpoint FROM pyql.replicas").await;
    let _second = join("template1");
    becomes(&leader, states, "postgres in_sync postgres in_sync").await;
    let change = format!("CALL pyql.remove('{first}'); INSERT INTO numbers VALUES (2000)");
    let found = missing(&change, &follower).await;
    if found != "2000" {
        wrong.push(format!("a read after the removal: {found}"));
    }
    wrong
}
