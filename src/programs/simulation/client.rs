//! Clients, which run SQL in real sessions and write the history. They have no time limits, so a
//! request that is never answered is noticed.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::FutureExt;
use futures::future::BoxFuture;
use pyql_base::error::{Error, Result, SqlState};
use pyql_endpoint::RowStream;
use pyql_manager::GroupServices;
use pyql_session::{Reply, Session};
use pyql_types::Value;

use super::history::{Effect, Operation};
use super::server::REFUSED;
use super::world::{NAME, World};

/// The number of lists. It is low, so that clients conflict.
pub(super) const KEYS: usize = 3;

pub(super) type Lists = Vec<Vec<u64>>;

const READ: &str = "SELECT items FROM lists ORDER BY id";

/// The errors that faults may cause, and after which nothing was written.
const REFUSALS: [&str; 4] = ["57P03", "40001", "58030", "55P03"];

/// A way to append to a list.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum WriteMethod {
    /// Updates by the primary key.
    Point,
    /// Uses a statement that the leader evaluates.
    Evaluated,
    /// Reads with FOR UPDATE, and writes the whole list.
    Locked,
    /// Reads without a lock under REPEATABLE READ, and writes the whole list.
    Snapshot,
    /// Retries with a request id until it succeeds.
    Repeated,
}

pub(super) fn session(services: &Arc<GroupServices>) -> Session {
    session_with(services, "strong").expect("the user has access")
}

pub(super) fn session_with(services: &Arc<GroupServices>, consistency: &str) -> Result<Session> {
    let settings = [("pyql.consistency".to_owned(), consistency.to_owned())];
    let user = services.catalog().user_named(NAME).unwrap().clone();
    let name = &services.cluster.get()?.entry()?.name;
    Session::open(services.clone(), user, name, &settings)
}

/// Runs a statement, and returns the lists that it selects.
pub(super) fn sql<'a>(session: &'a mut Session, text: &'a str) -> BoxFuture<'a, Result<Lists>> {
    let list = |value: Value| match value {
        Value::Text(text) => text
            .split_whitespace()
            .map(|word| word.parse().unwrap())
            .collect(),
        other => panic!("{other:?} is no list"),
    };
    Box::pin(async move {
        let plan = session.plan(text, &[])?;
        Ok(match session.execute(&plan, Vec::new()).await? {
            Reply::Rows {
                rows: RowStream::Ready(rows),
                ..
            } => rows.into_iter().flatten().map(list).collect(),
            _ => Vec::new(),
        })
    })
}

async fn write(
    services: Arc<GroupServices>,
    way: WriteMethod,
    key: usize,
    item: u64,
) -> Result<()> {
    let session = &mut session(&services);
    if way == WriteMethod::Repeated {
        sql(session, &format!("SET pyql.request_id = '{item}'")).await?;
    }
    let (begin, lock) = match way {
        WriteMethod::Locked => ("BEGIN", "FOR UPDATE"),
        WriteMethod::Snapshot => ("BEGIN ISOLATION LEVEL REPEATABLE READ", ""),
        _ => {
            let id = if way == WriteMethod::Evaluated {
                "id + 0"
            } else {
                "id"
            };
            let update = format!("UPDATE lists SET items = items || ' {item}' WHERE {id} = {key}");
            return sql(session, &update).await.map(drop);
        }
    };
    sql(session, begin).await?;
    let read = sql(
        session,
        &format!("SELECT items FROM lists WHERE id = {key} {lock}"),
    )
    .await?;
    let items: Vec<_> = read[0].iter().chain([&item]).map(u64::to_string).collect();
    services
        .runtime()
        .sleep(std::time::Duration::from_millis(item % 50))
        .await;
    sql(
        session,
        &format!(
            "UPDATE lists SET items = '{}' WHERE id = {key}",
            items.join(" ")
        ),
    )
    .await?;
    sql(session, "COMMIT").await.map(drop)
}

impl World {
    /// Appends a new number to a list, through a node that believes that it leads.
    pub(super) async fn append(
        self: Arc<Self>,
        mut node: u64,
        way: WriteMethod,
        key: usize,
    ) -> Effect {
        let item = self.items.fetch_add(1, Ordering::Relaxed);
        let after = self.history.lock().len();
        let effect = loop {
            self.note(format!("append {item} to {key} at {node}: {way:?}"));
            let written = self.try_append(node, way, key, item).await;
            self.note(format!(
                "append {item}: {:?}",
                written.as_ref().map_err(Error::state)
            ));
            let Err(error) = written else {
                break Effect::Appended(item);
            };
            tracing::info!(item, %error);
            let is_refused = REFUSALS.contains(&error.state().as_str()) || error.state() == REFUSED;
            assert!(
                is_refused || error.state() == SqlState::OUTCOME_UNKNOWN,
                "{error:?}"
            );
            if way != WriteMethod::Repeated {
                break if is_refused {
                    Effect::Refused(item)
                } else {
                    Effect::Unknown(item)
                };
            }
            self.sleep(100).await;
            node = self.leader().await;
        };
        self.history.lock().push(Operation {
            key,
            after,
            effect: effect.clone(),
        });
        effect
    }

    async fn try_append(&self, node: u64, way: WriteMethod, key: usize, item: u64) -> Result<()> {
        let services = self
            .services(node)
            .ok_or_else(|| Error::unavailable("it does not lead"))?;
        let process = self.process(node);
        // Front ends end the sessions of a term that is over.
        let over = services
            .group
            .ended()
            .cancelled()
            .then(|()| self.sleep(500));
        let written = tokio::select! {
            biased;
            written = process.run(write(services.clone(), way, key, item)) => written,
            () = over => None,
        };
        written.unwrap_or_else(|| {
            Err(Error::new(
                SqlState::OUTCOME_UNKNOWN,
                "the connection is lost",
            ))
        })
    }

    /// Reads all lists at the level `strong`. `None` if the node cannot answer by itself.
    pub(super) async fn read(&self, node: u64) -> Option<Lists> {
        let after = self.history.lock().len();
        let lists = self.read_at(node, false).await?;
        self.note(format!(
            "read at {node}: {:?}",
            lists.iter().map(|list| list.last()).collect::<Vec<_>>()
        ));
        let reads = (0..KEYS).map(|key| Operation {
            key,
            after,
            effect: Effect::Read(lists[key].clone()),
        });
        self.history.lock().extend(reads);
        Some(lists)
    }

    /// Reads all lists without recording the read in the history.
    pub(super) async fn read_at(&self, node: u64, may_be_stale: bool) -> Option<Lists> {
        self.query(node, may_be_stale, READ.to_owned()).await
    }

    /// Like [`World::read`] for one list, which does not wait for writes to the others.
    pub(super) async fn read_key(&self, node: u64, key: usize) -> Option<()> {
        let after = self.history.lock().len();
        let select = format!("SELECT items FROM lists WHERE id = {key}");
        let list = self.query(node, false, select).await?.remove(0);
        self.note(format!("read {key} at {node}: {:?}", list.last()));
        let effect = Effect::Read(list);
        self.history.lock().push(Operation { key, after, effect });
        Some(())
    }

    /// Runs a query for lists. `None` if the node cannot answer by itself.
    pub(super) async fn query(&self, node: u64, may_be_stale: bool, text: String) -> Option<Lists> {
        let process = self.process(node);
        let (state, consistency) = if may_be_stale {
            (self.stale_session.get()?.clone(), "any")
        } else {
            (self.session.get()?.clone(), "strong")
        };
        let serving = self.serving(node)?;
        let read = process.run(async move {
            let mut session = match serving.services() {
                Some(services) => session_with(&services, consistency).ok()?,
                None => Session::for_follower_reads(serving.following(), &state)?,
            };
            sql(&mut session, &text)
                .await
                .inspect_err(|error| tracing::debug!(?error, "no read"))
                .ok()
        });
        read.await?
    }
}
