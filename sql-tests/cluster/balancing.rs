//! How reads spread over the embedded replicas, by load, by weight, and from a node without one.
//!
//! A lease may run out on a busy machine, and then another replica rightly answers. So counts are
//! repeated until they fit, but a wrong row fails at once.

use std::ops::RangeInclusive;

use futures::future::join_all;
use tokio_postgres::Client;

use super::transactions::{CASES, CREATE};
use crate::harness::group::Group;
use crate::harness::query::{answer, becomes, run};
use crate::harness::sandbox::{Sandbox, http};
use crate::harness::wait::eventually;

const TABLES: &str = "CREATE TABLE counter (id int PRIMARY KEY, n int);
    INSERT INTO counter VALUES (1, 0);
    CREATE TABLE items (id int PRIMARY KEY, tenant int);
    INSERT INTO items SELECT n, (n > 200)::int FROM generate_series(1, 500) n;
    ALTER TABLE items ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
    CREATE POLICY own ON items USING (tenant = current_setting('app.tenant')::int)";

const POINT: &str = "SELECT n FROM counter WHERE id = 1";
const RAISE: &str = "UPDATE counter SET n = n + 1 WHERE id = 1 RETURNING n";

/// The database `shop` on three of four nodes.
struct Shop {
    /// The leader, two followers, and the node without a replica.
    group: Group,
    owner: Client,
}

async fn connect(node: &Sandbox) -> Client {
    let login = node.client_as("demo", "demo1234", "shop").await;
    login.expect("the owner can log in")
}

impl Shop {
    async fn start() -> Shop {
        let mut group = Group::start(4).await;
        let admin = group.admin(0).await;
        run(&admin, "CALL pyql.pause_balancer()").await;
        run(&admin, "CREATE DATABASE shop OWNER demo").await;
        let members = "FROM pyql.members WHERE cluster = 'shop' ORDER BY state DESC";
        becomes(
            &admin,
            &format!("SELECT state {members}"),
            "leader follower follower",
        )
        .await;
        let order = answer(&admin, &format!("SELECT node {members}")).await;
        let mut nodes: Vec<_> = ('1'..).zip(group.nodes.drain(..)).collect();
        nodes.sort_by_key(|(id, _)| order.find(*id).unwrap_or(usize::MAX));
        group.nodes.extend(nodes.into_iter().map(|node| node.1));
        let owner = connect(&group.nodes[0]).await;
        run(&owner, &format!("{TABLES}; {CREATE}")).await;
        Shop { group, owner }
    }

    async fn replicas(&self, column: &str) -> Vec<u64> {
        let sql = format!("SELECT {column} FROM pyql.replicas WHERE cluster = 'shop' ORDER BY id");
        let found = answer(&self.owner, &sql).await;
        found
            .split(' ')
            .map(|number| number.parse().expect("it is a number"))
            .collect()
    }

    /// Repeats a load until the reads of the replicas, by id, fit.
    async fn spreads(&self, what: &str, load: impl AsyncFn(), fits: impl Fn(&[u64]) -> bool) {
        eventually(what, async || {
            let before = self.replicas("reads").await;
            load().await;
            let after = self.replicas("reads").await;
            let reads: Vec<_> = after
                .iter()
                .zip(before)
                .map(|(now, then)| now - then)
                .collect();
            if fits(&reads) {
                Ok(())
            } else {
                Err(format!("{reads:?}"))
            }
        })
        .await;
    }

    /// Reads a row `count` times, and writes it before every fifth read.
    async fn read_latest(&self, client: &Client, count: usize) {
        for _ in 0..count / 5 {
            let written = answer(&self.owner, RAISE).await;
            for _ in 0..5 {
                assert_eq!(answer(client, POINT).await, written);
            }
        }
    }

    async fn set_weights(&self, weights: [u32; 3]) {
        for (id, weight) in self.replicas("id").await.into_iter().zip(weights) {
            run(
                &self.owner,
                &format!("CALL pyql.set_replica_weight({id}, {weight})"),
            )
            .await;
        }
    }
}

fn each(range: RangeInclusive<u64>) -> impl Fn(&[u64]) -> bool {
    move |reads| reads.iter().all(|count| range.contains(count))
}

fn on_one_replica(reads: &[u64]) -> bool {
    reads.iter().filter(|count| **count > 0).count() == 1
}

async fn rest_reads(node: &Sandbox, count: usize) {
    let http = http();
    let url = format!("{}/cluster/shop/table/counter/1", node.url());
    for _ in 0..count {
        let sent = http
            .get(&url)
            .basic_auth("demo", Some("demo1234"))
            .send()
            .await;
        assert_eq!(sent.expect("the node answers").status(), 200);
    }
}

/// Lets all clients run a costly query under row-level security, for tenants in turn.
async fn costly_reads(clients: &[Client]) {
    join_all(clients.iter().map(async |client| {
        for (tenant, highest) in [(0, "200"), (1, "500")] {
            run(
                client,
                &format!("BEGIN; SELECT set_config('app.tenant', '{tenant}', true)"),
            )
            .await;
            // More CPUs need more clients, whose queries must still overlap.
            let times = clients.len().max(8);
            let query = format!(
                "SELECT max(id) FROM items, generate_series(1, {times}) n WHERE id + n > 0; END"
            );
            assert_eq!(answer(client, &query).await, highest);
        }
    }))
    .await;
}

async fn load_and_weights_decide(shop: &Shop, node: &Sandbox) {
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let clients = join_all((0..cpus + 6).map(|_| connect(node))).await;
    let alone = async || costly_reads(&clients[..1]).await;
    shop.spreads("an idle node keeps its reads", alone, on_one_replica)
        .await;
    let points = async || drop(join_all(clients.iter().map(|client| run(client, POINT))).await);
    shop.spreads("cheap reads stay", points, on_one_replica)
        .await;
    let busy = async || costly_reads(&clients).await;
    shop.spreads("a busy node gets help", &busy, each(2..=u64::MAX))
        .await;
    for spared in [0_usize, 1, 2] {
        shop.set_weights([0, 1, 2].map(|replica| u32::from(replica != spared)))
            .await;
        shop.spreads("weight 0 is spared", &busy, |reads| reads[spared] == 0)
            .await;
    }
    shop.set_weights([0, 1, 3]).await;
    let by_weight = |reads: &[u64]| matches!(reads, [0, 6..=14, 26..=34]);
    let sql = async || shop.read_latest(&clients[0], 40).await;
    shop.spreads("SQL obeys weights", sql, by_weight).await;
    shop.spreads(
        "REST obeys weights",
        async || rest_reads(node, 40).await,
        by_weight,
    )
    .await;
    shop.set_weights([0; 3]).await;
    shop.read_latest(&clients[0], 5).await;
    shop.set_weights([1; 3]).await;
}

async fn members_share_equally(shop: &Shop, node: &Sandbox) {
    let client = connect(node).await;
    shop.spreads(
        "queries",
        async || shop.read_latest(&client, 30).await,
        each(10..=10),
    )
    .await;
    let prepared = client.prepare(POINT).await.expect("it is valid");
    let blocks = async || {
        for _ in 0..6 {
            run(&client, "BEGIN").await;
            client
                .query_one(&prepared, &[])
                .await
                .expect("each member knows it");
            client.query_one(POINT, &[]).await.expect("it is valid");
            run(&client, "COMMIT").await;
        }
    };
    shop.spreads("transactions", blocks, each(4..=4)).await;
    shop.spreads("REST", async || rest_reads(node, 90).await, each(24..=36))
        .await;
    let large = "SELECT repeat('x', 999) FROM generate_series(1, 3000)";
    for _ in 0..3 {
        assert_eq!(answer(&client, large).await.len(), 2_999_999);
    }
    // The last case counts the nodes. Each case is repeated, since the members take turns.
    for (requests, expected) in &CASES[..CASES.len() - 1] {
        for _ in 0..3 {
            let mut found = Vec::new();
            for request in requests.split('|') {
                found.push(answer(&client, request).await);
            }
            found.retain(|reads| !reads.is_empty());
            assert_eq!(found.join(" "), expected[3..], "{requests}");
            for _ in 0..3 {
                run(&client, POINT).await;
            }
        }
    }
}

/// Returns a client of the node without a replica, whose open block runs on the first follower.
async fn begin_on_member(shop: &Shop, begin: &str) -> Client {
    let client = connect(&shop.group.nodes[3]).await;
    let answered = || shop.group.nodes[1].metric("pyql_follower_reads_total");
    eventually("it is the member's turn", async || {
        let before = answered().await;
        run(&client, begin).await;
        let is_there = answered().await > before;
        if !is_there {
            run(&client, "ROLLBACK").await;
        }
        is_there
    })
    .await;
    client
}

async fn blocks_on_a_member_behave_as_local_blocks(shop: &Shop) {
    let before = answer(&shop.owner, POINT).await;
    let begin = format!("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; {POINT}");
    let client = begin_on_member(shop, &begin).await;
    run(&shop.owner, RAISE).await;
    let at_leader = format!("{POINT} AND random() < 2");
    assert_eq!(answer(&client, &at_leader).await, before);

    let client = begin_on_member(shop, "BEGIN; SELECT 1").await;
    let endless = "SELECT count(*) FROM generate_series(1, 1000000) a, generate_series(1, 1000000) b WHERE a + b > 0";
    let cancel = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE state = 'active' AND query LIKE 'SELECT count%'";
    let (cancelled, ()) = tokio::join!(answer(&client, endless), becomes(&shop.owner, cancel, "t"));
    assert_eq!(cancelled, "57014");
}

async fn a_member_is_lost_and_another_is_added(shop: &mut Shop) {
    let begin = "BEGIN; SELECT set_config('app.tenant', '1', true)";
    let client = begin_on_member(shop, begin).await;
    let stale = begin_on_member(shop, begin).await;
    let member = &shop.group.nodes[1];
    member.signal("-STOP");
    assert_eq!(
        answer(&client, "SELECT count(*) FROM items; END").await,
        "300"
    );
    let written = answer(&shop.owner, RAISE).await;
    member.signal("-CONT");
    assert_eq!(answer(&stale, POINT).await, written);
    drop(stale);

    run(&shop.owner, "CALL pyql.set_placement(read_replicas => 1)").await;
    eventually("an open session uses its node's new replica", async || {
        let answered = || shop.group.nodes[3].metric("pyql_follower_reads_total");
        let before = answered().await;
        assert_eq!(answer(&client, POINT).await, written);
        answered().await > before
    })
    .await;
    shop.set_weights([1000; 3]).await;
    shop.group.nodes[2].kill();
    for _ in 0..20 {
        assert_eq!(answer(&client, POINT).await, written);
    }
}

pub(crate) async fn members_balance_reads() {
    let shop = Shop::start().await;
    load_and_weights_decide(&shop, &shop.group.nodes[0]).await;
    load_and_weights_decide(&shop, &shop.group.nodes[1]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn node_without_a_replica_spreads_its_reads() {
    let mut shop = Shop::start().await;
    members_share_equally(&shop, &shop.group.nodes[3]).await;
    blocks_on_a_member_behave_as_local_blocks(&shop).await;
    a_member_is_lost_and_another_is_added(&mut shop).await;
}
