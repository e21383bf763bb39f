//! The work of the node that leads the system group.

use std::sync::Arc;

use futures::FutureExt;
use pyql_base::error::{Error, Result};
use pyql_catalog::TokenKey;
use pyql_raft::command::{Answer, CatalogCommand, Command};
use pyql_system_views::work::JobView;
use pyql_types::id::{ClusterId, Index, NodeId};

use super::archive::ArchiveProgress;
use super::call::CatalogCall;
use super::compact::Compactor;
use super::group::GroupHandle;
use super::leases::CatalogLeases;
use super::nodes::NodeManager;
use super::{NodeServices, balancer, leadership_transfer};

/// The parts with which a node manages the system group, for one term.
pub struct SystemManager {
    group: Arc<GroupHandle>,
    /// Admits and removes nodes, and chooses the voters of the system group.
    pub nodes: Arc<NodeManager>,
    leases: CatalogLeases,
    compactor: Arc<Compactor>,
    /// `None` unless the node has an archive.
    pub archive: Option<Arc<ArchiveProgress>>,
}

impl SystemManager {
    /// Creates what a new group needs once, and starts the background tasks of the term.
    pub async fn start(
        group: &Arc<GroupHandle>,
        node: &Arc<NodeServices>,
    ) -> Result<Arc<SystemManager>> {
        let catalog = group.catalog();
        if catalog.token_key.is_none() {
            let mut key = vec![0; 32];
            group.runtime.random_bytes(&mut key);
            group
                .agree(CatalogCommand::SetTokenKey(TokenKey(key)))
                .await?;
        }
        if catalog.system_cluster.is_none() {
            let id = ClusterId(group.runtime.random_uuid());
            group.agree(CatalogCommand::SetSystemCluster(id)).await?;
        }
        let manager = Arc::new(SystemManager {
            group: group.clone(),
            nodes: Arc::new(NodeManager::new(group)),
            leases: CatalogLeases::new(group),
            compactor: Arc::new(Compactor::new(group, None)),
            archive: ArchiveProgress::of(group),
        });
        group.spawn("compact", manager.compactor.clone().run());
        group.spawn("change voters", manager.nodes.clone().run());
        group.spawn("balance", balancer::run(group.clone(), node.clone()));
        group.spawn(
            "transfer leadership",
            leadership_transfer::run(group.clone(), None),
        );
        let weak = Arc::downgrade(&manager);
        group
            .parts
            .link
            .set_service(Some(Arc::new(move |caller, call| {
                let manager = weak
                    .upgrade()
                    .filter(|manager| !manager.group.ended().is_cancelled());
                async move {
                    let manager =
                        manager.ok_or_else(|| Error::unavailable("another node leads"))?;
                    manager.answer(caller, call).await
                }
                .boxed()
            })));
        Ok(manager)
    }

    async fn answer(&self, caller: NodeId, call: CatalogCall) -> Result<(Index, Answer)> {
        let log = &self.group.log;
        match call {
            CatalogCall::Lease => return Ok((self.leases.grant(caller).await?, Answer::default())),
            CatalogCall::Change(change, request) => {
                let concerns_clients = change.command.concerns_clients();
                let logged = log.propose_for(Command::Catalog(change), request).await?;
                // A refusal may be due to a change that nobody has acknowledged yet.
                if concerns_clients {
                    self.leases.spread().await;
                }
                return Ok((logged.index, logged.answer));
            }
            CatalogCall::Spread | CatalogCall::Apply(_) => {
                // Only the current leader knows all leases and all acknowledged changes.
                self.group.confirm_term().await?;
                self.leases.spread().await;
            }
            CatalogCall::Dismiss(node) => self.nodes.dismiss(node).await?,
        }
        Ok((log.position().applied, Answer::default()))
    }

    /// The work of the system group in the background.
    pub fn jobs(&self) -> Vec<JobView> {
        let catalog = self.group.catalog();
        let now = self.group.runtime.now();
        let mut jobs = vec![self.compactor.progress.view("compact_log", "entries", now)];
        if let Some(archive) = &self.archive {
            jobs.push(archive.changes.view("archive_catalog", "files", now));
            jobs.push(archive.backups.view("expire_archive", "databases", now));
        }
        self.nodes.note_additions();
        jobs.extend(self.nodes.additions.iter().map(|addition| {
            JobView {
                subject: catalog
                    .nodes
                    .get(addition.key())
                    .map(|node| node.name.clone()),
                state: "running".into(),
                note: Some(format!(
                    "{} receives the log",
                    catalog.node_label(*addition.key())
                )),
                ..addition.view("add_node", "entries", now)
            }
        }));
        jobs
    }
}
