//! What operators see of a group: relations, REST, `pyql status` and metrics.

use std::process::Command;

use pyql_fixtures::require;
use serde_json::{Value as Json, json};

use super::{leader, status, values};
use crate::harness::group::{Group, PASSWORD};
use crate::harness::query::becomes;
use crate::harness::sandbox::{Sandbox, http};
use crate::harness::wait::eventually;

const DASHBOARD: &str = include_str!("../../k8s/monitoring/dashboard.json");
const ALERTS: &str = include_str!("../../k8s/monitoring/alerts.yaml");

const ADMIN: [&str; 4] = ["--user", "admin", "--password", PASSWORD];

const WAITS: &str = "SELECT w.waits_for, h.user_name, h.state, h.tables FROM pyql.transactions w
    JOIN pyql.transactions h ON h.cluster = w.cluster AND h.session = ANY (w.blocked_by) ORDER BY 1";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn views_and_metrics_show_cluster_state() {
    let mut group = Group::start(3).await;
    let admin = group.admin(0).await;
    for user in ["guest", "stranger"] {
        assert_eq!(
            values(&admin, &format!("CREATE USER {user} PASSWORD '{PASSWORD}'")).await,
            ""
        );
    }
    assert_eq!(
        values(&admin, "GRANT SHARE ON DATABASE company TO guest").await,
        ""
    );
    becomes(
        &admin,
        "SELECT voters, reached, needed FROM pyql.quorum",
        "3 3 2",
    )
    .await;
    becomes(
        &admin,
        "SELECT count(lease_seconds) FROM pyql.replicas",
        "3",
    )
    .await;
    waits_are_shown(&group).await;
    metrics_exist(&group.nodes[leader(&group).await]).await;
    losses_are_shown(&mut group).await;
}

async fn get(node: &Sandbox, path: &str, user: &str) -> Json {
    let request = http()
        .get(format!("{}{path}", node.url()))
        .basic_auth(user, Some(PASSWORD));
    request
        .send()
        .await
        .expect("it answers")
        .json()
        .await
        .expect("it is JSON")
}

pub(super) async fn metric_becomes(node: &Sandbox, name: &str, is_right: impl Fn(u64) -> bool) {
    eventually(name, async || match node.metric(name).await {
        Some(value) if is_right(value) => Ok(()),
        found => Err(format!("{found:?}")),
    })
    .await;
}

async fn waits_are_shown(group: &Group) {
    let node = &group.nodes[1];
    let admin = group.admin(2).await;
    let holder = node.client().await;
    let hold = "BEGIN; UPDATE employees SET name = 'x' WHERE id = 1000; LOCK TABLE stocks; SELECT pg_advisory_xact_lock(7)";
    holder.batch_execute(hold).await.expect("nothing is locked");
    let mut waiting = Vec::new();
    for sql in ["SELECT pg_advisory_xact_lock(7)", "DELETE FROM stocks"] {
        let client = group.nodes[0].client().await;
        waiting.push(tokio::spawn(async move {
            client.batch_execute(sql).await.is_ok()
        }));
    }
    let request = http().post(format!(
        "{}/cluster/company/table/employees/1000",
        node.url()
    ));
    let sent = request
        .basic_auth("demo", Some("demo1234"))
        .json(&json!({"name": "y"}))
        .send();
    waiting.push(tokio::spawn(async {
        sent.await
            .is_ok_and(|response| response.status().is_success())
    }));
    let expected = ["advisory lock", "row", "table stocks"]
        .map(|lock| format!("{lock} demo idle in transaction {{employees,stocks}}"))
        .join(" ");
    becomes(&admin, WAITS, &expected).await;
    let pid = values(
        &admin,
        "SELECT pid FROM pyql.transactions WHERE waits_for IS NULL AND seconds BETWEEN 0 AND 600",
    )
    .await;
    assert_eq!(pid, values(&holder, "SELECT pg_backend_pid()").await);

    others_see_less(node, &expected).await;
    let shown = status(&node.url(), &ADMIN).expect("it has a quorum");
    println!("{shown}");
    for text in ["BLOCKED BY", "table stocks", "compact_log", "2 needed"] {
        assert!(shown.contains(text), "{text}");
    }
    let leading = &group.nodes[leader(group).await];
    assert_eq!(leading.metric("pyql_lock_waits").await, Some(3));
    assert_eq!(
        leading
            .metric("pyql_sessions{state=\"idle in transaction\"}")
            .await,
        Some(1)
    );
    holder.batch_execute("COMMIT").await.expect("it commits");
    for waiter in waiting {
        assert!(waiter.await.expect("it does not panic"));
    }
    becomes(&admin, "SELECT count(*) FROM pyql.transactions", "0").await;
}

async fn others_see_less(node: &Sandbox, expected: &str) {
    let guest = node
        .client_as("guest", PASSWORD, "company")
        .await
        .expect("it has access");
    assert_eq!(
        values(&guest, WAITS).await,
        expected.replace("demo", "NULL")
    );
    assert_eq!(
        values(
            &guest,
            "SELECT kind FROM pyql.jobs WHERE replica IS NULL ORDER BY 1"
        )
        .await,
        "compact_log compare"
    );
    let seen = get(node, "/pyql/status", "stranger").await;
    for relation in ["transactions", "jobs", "replicas"] {
        assert_eq!(seen[relation], json!([]), "{seen}");
    }
}

/// Every metric that the files name exists, and the manual names all.
async fn metrics_exist(leader: &Sandbox) {
    let client = leader.client().await;
    values(&client, &format!("{} SELECT 1 / 0", "SELECT 1;".repeat(31))).await;
    assert_eq!(
        leader.metric("pyql_sql_errors_total{kind=\"data\"}").await,
        Some(1)
    );
    assert!(
        leader
            .metric("pyql_statement_seconds_count{kind=\"query\"}")
            .await
            >= Some(31)
    );
    let page = leader.metrics().await;
    assert!(!page.contains("company") && !page.contains("demo"));
    serde_json::from_str::<Json>(DASHBOARD).expect("it is JSON");
    let names = |text: &str| -> Vec<String> {
        let words =
            text.split(|character: char| !character.is_ascii_alphanumeric() && character != '_');
        words
            .filter(|word| word.starts_with("pyql_"))
            .map(str::to_owned)
            .collect()
    };
    let served = names(&page);
    for name in [DASHBOARD, ALERTS].map(names).concat() {
        assert!(served.contains(&name), "{name} does not exist");
    }
}

async fn losses_are_shown(group: &mut Group) {
    let first = leader(group).await;
    let second = (first + 1) % 3;
    let last = (first + 2) % 3;
    group.nodes[first].kill();
    let node = &group.nodes[last];
    metric_becomes(node, "pyql_leader_changes_total", |value| value > 0).await;
    metric_becomes(node, "pyql_nodes_missing", |value| value == 1).await;
    let repairs = "SELECT cluster, state FROM pyql.jobs WHERE kind = 'repair'";
    becomes(&group.admin(last).await, repairs, "company queued").await;
    let jobs = get(node, "/cluster/pyql/table/jobs", "admin")
        .await
        .to_string();
    assert!(
        ["table_sync_run", "compare", "compact_log"]
            .iter()
            .all(|job| jobs.contains(job)),
        "{jobs}"
    );
    let quorum = get(node, "/cluster/pyql/table/quorum", "admin").await;
    assert_eq!(
        quorum["data"][first].get("in_quorum"),
        Some(&Json::Null),
        "{quorum}"
    );
    assert_eq!(quorum["data"][last]["in_quorum"], true, "{quorum}");

    group.nodes[second].kill();
    let node = &group.nodes[last];
    metric_becomes(node, "pyql_voters_reached", |value| value == 1).await;
    metric_becomes(node, "pyql_in_quorum", |value| value == 0).await;
    metric_becomes(node, "pyql_ready", |value| value == 0).await;
    let ran = Command::new(crate::program())
        .args(["status", "--url", &node.url()])
        .args(ADMIN)
        .output()
        .expect("it starts");
    let shown = String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()).into_owned();
    println!("{shown}");
    assert!(!ran.status.success());
    for text in [
        "out of date",
        "1 of 3, 2 needed",
        "missing",
        "company",
        "not in quorum",
    ] {
        assert!(shown.contains(text), "{text}");
    }
    metric_becomes(node, "pyql_http_errors_total{status=\"5xx\"}", |value| {
        value > 0
    })
    .await;
    assert_eq!(
        get(node, "/pyql/status/node", "stranger").await["replicas"],
        json!([])
    );
    assert_eq!(
        get(node, "/pyql/status/node", "nobody").await["error"],
        "wrong user or password"
    );
}

#[test]
#[ignore = "run by ./test"]
fn alerts_fire_when_they_should() {
    let cases = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/sql-tests/cluster/alert_cases.yaml"
    );
    let promtool = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/target/tools/prometheus/usr/bin/promtool"
    );
    let tested = Command::new(require(promtool))
        .args(["test", "rules", cases])
        .status();
    assert!(tested.expect("./test has unpacked promtool").success());
}
