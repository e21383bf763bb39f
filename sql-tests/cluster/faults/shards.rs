//! Five nodes with several data clusters, which move and lose a user while the faults strike.

use std::cell::Cell;
use std::time::Duration;

use futures::future::join_all;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tokio::time::{sleep, timeout};
use tokio_postgres::Client;

use super::connection::{DATABASE, ask, column, connect_as, require, until, url};
use super::load;
use super::stage::{self, FURTHER_NODES, NODES, Stage};
use crate::harness::group::PASSWORD;

pub(super) const DATABASES: [&str; 3] = [DATABASE, "blog", "wiki"];

/// The pause between two moves or revocations, and the time limit for a request that may fail.
const PAUSE: Duration = Duration::from_secs(1);

/// Adds the further nodes and data clusters to a new group.
pub(super) async fn found(stage: &Stage) -> Result<(), String> {
    ask(0, DATABASE, "CALL pyql.set_placement(voters => 3)").await?;
    ask(0, "pyql", &format!("CREATE USER eve PASSWORD '{PASSWORD}'")).await?;
    for node in FURTHER_NODES {
        stage.start(node, &["--join", &url(0, "")]);
        stage::is_ready(node).await?;
    }
    for name in &DATABASES[1..] {
        ask(0, "pyql", &format!("CREATE DATABASE {name}")).await?;
        ask(0, name, &load::tables()).await?;
    }
    until("all nodes vote", async || {
        let followers = ask(
            0,
            "pyql",
            "SELECT id FROM pyql.nodes WHERE state = 'follower'",
        )
        .await?;
        require(followers.len() == 4, followers)
    })
    .await
}

/// Moves members to random nodes, which the balancer evens out again. Returns how many moves it has
/// begun. The further nodes are started again if a fault has killed them.
pub(super) async fn keep_moving(stage: &Stage, is_over: &Cell<bool>) -> Result<usize, String> {
    let mut random = StdRng::seed_from_u64(crate::seed());
    let mut moves = 0;
    while !is_over.get() {
        sleep(PAUSE).await;
        for node in FURTHER_NODES.into_iter().filter(|node| !stage.runs(*node)) {
            stage.start(node, &[]);
        }
        if stage.is_settling.get() {
            continue;
        }
        let name = DATABASES.choose(&mut random).expect("there are some");
        let node = random.random_range(0..NODES.len());
        let salt: u32 = random.random();
        let call = format!(
            "SELECT format('CALL pyql.move_replica(%s, %s, %L)', old, n.id, c.name)
             FROM pyql.clusters c, unnest(c.nodes) old, pyql.nodes n
             WHERE c.name = '{name}' AND n.id <> ALL (c.nodes) ORDER BY md5(old || '{salt}' || n.id) LIMIT 1"
        );
        let moved = async { ask(node, "pyql", &ask(node, "pyql", &call).await?.concat()).await };
        moves += usize::from(matches!(timeout(PAUSE * 3, moved).await, Ok(Ok(_))));
    }
    Ok(moves)
}

/// Lets a user in and revokes that, again and again. Fails if she can read afterwards, in an old
/// session or a new one. Returns how many sessions have lost their access.
pub(super) async fn keep_revoking(is_over: &Cell<bool>) -> Result<usize, String> {
    let name = DATABASES[1];
    let reads = async |client: &Client| {
        matches!(
            timeout(PAUSE, column(client, "TABLE register")).await,
            Ok(Ok(_))
        )
    };
    let log_in = async |node| {
        let client = timeout(PAUSE, connect_as(node, "eve", name))
            .await
            .ok()?
            .ok()?;
        reads(&client).await.then_some(client)
    };
    let readers = async || {
        let all = join_all(stage::ALL_NODES.map(&log_in)).await;
        all.into_iter().flatten().collect::<Vec<_>>()
    };
    let mut nodes = NODES.into_iter().cycle();
    let mut next = || nodes.next().expect("it has no end");
    let mut revoked = 0;
    while !is_over.get() {
        sleep(PAUSE).await;
        let grant = format!("GRANT SHARE ON DATABASE {name} TO eve");
        if ask(next(), name, &grant).await.is_err() {
            continue;
        }
        let sessions = readers().await;
        let revoke = format!("REVOKE SHARE ON DATABASE {name} FROM eve");
        until("the right is revoked", async || {
            ask(next(), "pyql", &revoke).await
        })
        .await?;
        let (old, new) = tokio::join!(join_all(sessions.iter().map(&reads)), readers());
        require(
            !old.contains(&true) && new.is_empty(),
            "a revoked user reads",
        )?;
        revoked += sessions.len();
    }
    Ok(revoked)
}

/// Waits until nothing moves any more.
pub(super) async fn come_to_rest() -> Result<(), String> {
    let moving = "SELECT m::text FROM pyql.members m WHERE state NOT IN ('leader', 'follower')";
    until("nothing moves", async || {
        ask(0, "pyql", "CALL pyql.pause_balancer()").await?;
        let moving = ask(0, "pyql", moving).await?;
        require(moving.is_empty(), moving)
    })
    .await
}
