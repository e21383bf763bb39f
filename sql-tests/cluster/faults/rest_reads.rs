//! Clients that only read the register over REST, one on each node, in all forms of a select.
//!
//! A follower answers these reads itself. They never wait for a write of their own, so they go on
//! asking a node that has just been cut off.

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::connection::{self, Failure, send, url};
use super::load::{Load, Work};
use super::register::Access;
use super::stage::NODES;
use crate::harness::replicas::Told;
use crate::harness::sandbox::http;

/// A client that waits longer for an answer reports a hang.
const ANSWER_MAX: Duration = Duration::from_secs(45);

/// The pause between two reads. Several of them fall into one lease.
const PAUSE: Duration = Duration::from_millis(80);

pub(super) fn start(load: &Arc<Load>, clients: &mut JoinSet<()>) {
    for node in NODES {
        clients.spawn(run(load.clone(), node));
    }
}

async fn run(load: Arc<Load>, node: usize) {
    let http = http();
    let table = url(node, &format!("/cluster/{}/table/register", load.database));
    for turn in (0..).take_while(|_| !load.is_stopped()) {
        let began = load.now();
        match timeout(ANSWER_MAX, read(&http, table.clone(), turn)).await {
            Ok(Ok(value)) => {
                let call = load.call(Access::Read(value), Told::Done, began);
                load.seen.lock().register.push(call);
            }
            Ok(Err(failure)) => load.note((node, Work::Rest), &failure),
            Err(_) => return load.note((node, Work::Rest), &Failure::new("hang", "no answer")),
        }
        sleep(PAUSE * load.sharers).await;
    }
}

async fn read(http: &reqwest::Client, table: String, turn: usize) -> Result<i64, Failure> {
    let request = match turn % 3 {
        // The rows are ordered by their keys.
        0 => http.get(table),
        1 => http.get(table + "/0"),
        _ => http
            .post(table + "/select")
            .json(&json!({"select": ["v"], "where": {"k": 0}})),
    };
    let text = send(request).await?;
    let value = connection::json(&text)["data"][0]["v"].as_i64();
    value.ok_or(Failure::new("no value", text))
}
