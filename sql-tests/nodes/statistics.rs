//! ANALYZE reaches the replicas of all nodes.

use super::labelled::Nodes;
use super::values;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn analyze_renews_the_statistics_of_every_node() {
    let nodes = Nodes::start(3, &["a"]).await;
    let clients = futures::future::join_all([1, 2, 3].map(|id| nodes.client(id, "a"))).await;
    for (change, estimate) in [
        (
            "INSERT INTO t SELECT g % 2, g FROM generate_series(1, 500) g",
            "rows=25",
        ),
        ("UPDATE t SET writer = 1", "rows=50"),
    ] {
        assert_eq!(values(&clients[0], change).await, "");
        assert_eq!(values(&clients[1], "ANALYZE t").await, "");
        for replica in values(&clients[0], "SELECT id FROM pyql.replicas")
            .await
            .split(' ')
        {
            let explain =
                format!("SET pyql.replica = {replica}; EXPLAIN SELECT * FROM t WHERE writer = 1");
            let plan = values(&clients[0], &explain).await;
            assert!(plan.contains(estimate), "{plan}");
        }
    }
}
