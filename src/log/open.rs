//! Opens the log of a node and starts its tasks.

use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
use openraft::Raft;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::{Runtime, TaskSet};
use pyql_types::id::{Boot, Index};
use tokio::sync::watch;

use super::election::ElectionState;
use super::leadership::{Leadership, watch_leadership};
use super::network::Network;
use super::start::{LogConfig, identify, raft_config};
use super::state_machine::StateMachine;
use super::store::{self, Identity, Store};
use super::witness::Witness;
use super::{Log, fatal};

impl Log {
    /// Opens a node's log and joins the Raft group. With `single_voter_init`
    /// this node is the leader when the function returns, unless there are other
    /// voters. Fails with XX001 if the log lacks entries that replicas have applied.
    pub fn open(config: LogConfig, runtime: Runtime) -> BoxFuture<'static, Result<Arc<Log>>> {
        Box::pin(async move {
            let (store, identity) = open_store(&config, &runtime).await?;
            let found_end = Index(store.end().saturating_sub(1));
            let machine = StateMachine::load(&runtime, &store)
                .await
                .map_err(|error| unreadable(&config.directory, &error))?;
            let boot = Boot(runtime.random_u64());
            let witness = Witness::load(&store, boot).await.map_err(fatal)?;
            let (leaders, leadership) = watch::channel(Leadership::default());
            let network = Network {
                identity,
                hearing: ElectionState::new(&runtime, leadership.clone()),
                transport: config.transport.clone(),
                boots: Arc::default(),
                witness: witness.clone(),
                contacts: Arc::default(),
                tasks: TaskSet::new(&runtime),
            };
            let contacts = network.contacts.clone();
            let tasks = network.tasks.clone();
            let settings = Arc::new(raft_config(identity)?);
            let raft = Raft::new(
                identity.node,
                settings,
                network.clone(),
                store,
                machine.clone(),
            )
            .await
            .map_err(fatal)?;
            machine.set_running();
            watch_leadership(&raft, leaders, &tasks);
            let log = Arc::new(Log {
                boot,
                witness,
                hearing: network.hearing.clone(),
                runtime,
                identity,
                raft,
                machine,
                found_end,
                leadership,
                contacts,
                liveness: Arc::default(),
                budget: Arc::default(),
                fenced_term: None,
                tasks,
            });
            log.watch_truncation_index();
            log.watch_disk_space();
            log.keep_witness();
            log.watch_liveness(network.clone());
            log.watch_elections(network);
            if config.single_voter_init {
                log.lead_alone(&config).await?;
            }
            Ok(log)
        })
    }
}

/// Opens the stored entries. Fails with XX001 if they end before what replicas have applied.
async fn open_store(config: &LogConfig, runtime: &Runtime) -> Result<(Store, Identity)> {
    let at_least = config.at_least;
    if at_least > Index(0) && !store::exists(&runtime.disk(), &config.directory) {
        return Err(lost_entries(&config.directory, at_least, None));
    }
    let fresh = runtime.random_uuid();
    let node = config.node.0;
    let group = config.group;
    let init = config.single_voter_init;
    let identity = move |stored| identify(stored, node, group, init.then_some(fresh));
    let (store, identity) = Store::open(runtime, &config.directory, identity)
        .await
        .map_err(|error| unreadable(&config.directory, &error))?;
    if at_least > Index(0) && store.end() <= at_least.0 {
        return Err(lost_entries(&config.directory, at_least, Some(store.end())));
    }
    Ok((store, identity))
}

/// The error if the log has fewer entries than the replicas have applied. The
/// operator must decide before anything is written. `end` is the index after
/// the last entry; `None` means that there is no log.
fn lost_entries(directory: &Path, at_least: Index, end: Option<u64>) -> Error {
    let location = directory.display();
    let what = match end {
        None => format!("there is no log in {location}"),
        Some(end) => format!("the log in {location} ends before entry {end}"),
    };
    let message = format!(
        "{what}, but replicas beside it have applied entry {at_least}: entries that were \
         acknowledged are lost. Put the log back, or move the replicas' files away to go on without \
         them. Nothing was changed"
    );
    Error::new(SqlState::DATA_CORRUPTED, message)
}

/// The error if the log cannot be opened, with what an operator can do if it is
/// damaged.
fn unreadable(directory: &Path, error: &str) -> Error {
    let location = directory.display();
    fatal(format!(
        "{error}. If a file in {location} is damaged, restore the directory from a backup; without one, \
         move it and the files of the replicas away to start with an empty database"
    ))
}
