//! Notifications and advisory locks between sessions on different nodes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::task::JoinSet;
use tokio_postgres::{AsyncMessage, NoTls};

use super::{Differences, values};
use crate::harness::group::Group;
use crate::harness::sandbox::Sandbox;

/// The maximum time until a notification arrives.
const WAIT_MAX: Duration = Duration::from_secs(10);

pub(crate) async fn reach_other_nodes(group: &Group) -> Vec<String> {
    let leader = group.nodes[0].client().await;
    let mut wrong = Differences::default();
    let (client, mut heard, mut tasks) = listener(&group.nodes[1]).await;
    values(&client, "LISTEN news; NOTIFY news, 'own'").await;
    wrong.check("its own", &arrived(&mut heard), "own");
    values(&leader, "NOTIFY other, 'other'; NOTIFY news, 'idle'").await;
    let found = tokio::time::timeout(WAIT_MAX, heard.recv()).await;
    wrong.check(
        "while idle",
        &found.ok().flatten().unwrap_or_default(),
        "idle",
    );
    values(&client, "BEGIN").await;
    values(&leader, "NOTIFY news, 'failed'; SELECT 1 / 0").await;
    values(&leader, "CREATE TABLE told AS SELECT pg_notify('news', (n % 2)::text) IS NULL FROM generate_series(1, 5) n").await;
    values(&client, "SELECT 1").await;
    wrong.check("in a transaction", &arrived(&mut heard), "");
    values(&client, "COMMIT").await;
    wrong.check("after it", &arrived(&mut heard), "1 0");
    values(&client, "UNLISTEN news; NOTIFY news, 'late'").await;
    wrong.check("after UNLISTEN", &arrived(&mut heard), "");

    let take = "SELECT pg_try_advisory_lock(7)";
    let wait = "SELECT pg_advisory_lock(7)";
    wrong.check("a free lock", &values(&client, take).await, "t");
    wrong.check("a held lock", &values(&leader, take).await, "f");
    let waited = leader
        .batch_execute(&format!("SET lock_timeout = 20; {wait}"))
        .await;
    let state = waited.as_ref().err().and_then(|error| error.code());
    wrong.check(
        "a time limit",
        state.map_or("", |state| state.code()),
        "55P03",
    );
    tasks.abort_all();
    values(&leader, &format!("SET lock_timeout = '10s'; {wait}")).await;
    let held = values(&leader, "SELECT pid = pg_backend_pid() FROM pg_locks").await;
    wrong.check("the lock of a lost client", &held, "t");
    wrong.0
}

pub(super) fn arrived(heard: &mut UnboundedReceiver<String>) -> String {
    let all: Vec<String> = std::iter::from_fn(|| heard.try_recv().ok()).collect();
    all.join(" ")
}

pub(super) async fn listener(
    node: &Sandbox,
) -> (
    tokio_postgres::Client,
    UnboundedReceiver<String>,
    JoinSet<()>,
) {
    let port = node.pg;
    let address = format!("host=127.0.0.1 port={port} user=demo password=demo1234 dbname=company");
    let (client, mut connection) = tokio_postgres::connect(&address, NoTls)
        .await
        .expect("the node runs");
    let (sender, heard) = unbounded_channel();
    let mut tasks = JoinSet::new();
    tasks.spawn(async move {
        while let Some(Ok(message)) =
            std::future::poll_fn(|context| connection.poll_message(context)).await
        {
            if let AsyncMessage::Notification(notification) = message {
                sender
                    .send(notification.payload().to_owned())
                    .expect("the test runs");
            }
        }
    });
    (client, heard, tasks)
}

/// Connects two clients. In the returned future one notifies until `is_done`, and the other listens.
pub(super) async fn hears_each_once(
    one: &Sandbox,
    other: &Sandbox,
    is_done: &AtomicBool,
) -> impl Future<Output = Vec<String>> {
    let (listener, mut heard, tasks) = listener(one).await;
    let sender = other.client().await;
    let mut wrong = Differences::default();
    let mut sent = Vec::new();
    values(&listener, "LISTEN counted").await;
    async move {
        let _running = tasks;
        while !is_done.load(Ordering::Relaxed) && wrong.0.is_empty() {
            wrong.check(
                "NOTIFY",
                &values(&sender, &format!("NOTIFY counted, '{}'", sent.len())).await,
                "",
            );
            sent.push(sent.len().to_string());
        }
        wrong.check("the listener", &values(&listener, "SELECT 1").await, "1");
        wrong.check("notifications", &arrived(&mut heard), &sent.join(" "));
        wrong.0
    }
}
