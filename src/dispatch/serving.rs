//! Which node serves clients at the moment, as this node knows it.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use pyql_base::error::{Error, Result};
use pyql_log::Leadership;
use pyql_manager::NodeParts;
use pyql_types::id::NodeId;
use tokio::sync::watch;

use super::Dispatch;

/// The maximum time that a client waits until a leader is elected.
const LEADER_WAIT: Duration = Duration::from_secs(5);

/// The pause before a newly elected node tries again to start its term.
const RETRY: Duration = Duration::from_millis(500);

/// How long open transactions may finish before leadership is transferred. No new ones begin
/// meanwhile.
const FINISH_MAX: Duration = Duration::from_secs(1);
const FINISH_LOOK: Duration = Duration::from_millis(10);

/// Whether this node leads, follows, or cannot serve clients.
#[derive(Clone)]
pub enum NodeRole {
    /// This node is the leader.
    Leads(Arc<Dispatch>),
    /// Another node is the leader.
    Follows(NodeId),
    /// There is no leader, or it has not started to serve yet.
    Unknown,
    /// This node was elected, but cannot serve for this reason. It tries again.
    Failed(Error),
    /// This node reaches no majority, or not the leader.
    CutOff(Error),
}

/// The role of this node, for its front ends.
pub struct Serving {
    parts: Arc<NodeParts>,
    role: watch::Sender<NodeRole>,
    /// Runs reads while another node leads. It is created when a client first needs it.
    following: OnceLock<Arc<Dispatch>>,
}

/// The role of a node that does not lead.
fn following(now: Leadership) -> NodeRole {
    let leader = now.leader.filter(|_| !now.leads);
    leader.map_or(NodeRole::Unknown, NodeRole::Follows)
}

impl Serving {
    pub fn new(parts: Arc<NodeParts>) -> Arc<Serving> {
        let role = watch::Sender::new(NodeRole::Unknown);
        Arc::new(Serving {
            parts,
            role,
            following: OnceLock::new(),
        })
    }

    pub fn parts(&self) -> &Arc<NodeParts> {
        &self.parts
    }

    /// Returns the [`Dispatch`] that runs reads while another node leads.
    pub fn following(&self) -> &Arc<Dispatch> {
        self.following
            .get_or_init(|| Dispatch::following(&self.parts))
    }

    pub fn role(&self) -> NodeRole {
        self.role.borrow().clone()
    }

    /// Returns the role as soon as there is a leader. Fails with 57P03 if this node is cut off,
    /// or if none is elected in time.
    pub async fn known_role(&self) -> Result<NodeRole> {
        let message = "no leader is known: most of the nodes must run and reach each other";
        tokio::select! {
            biased;
            error = self.parts.log.cut_off() => Err(error),
            role = self.leader() => Ok(role),
            () = self.parts.runtime.sleep(LEADER_WAIT) => Err(Error::unavailable(message)),
        }
    }

    /// Like [`Serving::known_role`], but returns the node that leads, which may be this one.
    pub async fn known_leader(&self) -> Result<NodeId> {
        Ok(match self.known_role().await? {
            NodeRole::Follows(leader) => leader,
            _ => self.parts.log.node(),
        })
    }

    /// Waits until there is a leader that serves clients.
    pub async fn leader(&self) -> NodeRole {
        let mut role = self.role.subscribe();
        let known = role.wait_for(|role| matches!(role, NodeRole::Leads(_) | NodeRole::Follows(_)));
        known.await.map_or(NodeRole::Unknown, |role| role.clone())
    }

    /// Completes when there is a later leader than `leader`, or this node is cut off. A
    /// connection to a node that is lost may stay open.
    pub async fn replaced(&self, leader: NodeId) {
        let mut role = self.role.subscribe();
        let log = &self.parts.log;
        let term = log.term();
        let replaced = role.wait_for(|role| match role {
            NodeRole::Leads(dispatch) => dispatch.node() != leader,
            NodeRole::Follows(other) => *other != leader || log.term() != term,
            NodeRole::CutOff(_) => true,
            NodeRole::Unknown | NodeRole::Failed(_) => false,
        });
        if replaced.await.is_err() {
            std::future::pending().await
        }
    }

    /// Waits until the only node of a group serves clients or has failed to start.
    pub async fn begun(&self) -> Result<NodeRole> {
        let mut role = self.role.subscribe();
        let known = role
            .wait_for(|role| !matches!(role, NodeRole::Unknown))
            .await;
        match known.map(|role| role.clone()) {
            Ok(NodeRole::Failed(error)) => Err(error),
            Ok(role) => Ok(role),
            Err(_) => Err(Error::unavailable("the node is shutting down")),
        }
    }

    /// Returns the services of this node if it leads.
    pub fn dispatch(&self) -> Option<Arc<Dispatch>> {
        match &*self.role.borrow() {
            NodeRole::Leads(dispatch) => Some(dispatch.clone()),
            _ => None,
        }
    }

    fn set(&self, role: NodeRole) {
        let leads = matches!(role, NodeRole::Leads(_));
        let metric = &self.parts.metrics.leader;
        metric.store(leads.into(), Ordering::Relaxed);
        match &role {
            NodeRole::Leads(dispatch) => self.parts.metrics.led_by(dispatch.node().0),
            NodeRole::Follows(leader) => self.parts.metrics.led_by(leader.0),
            _ => {}
        }
        self.role.send_replace(role);
    }

    /// Follows the elections until the node stops. `prepare` runs at the beginning
    /// of each term of this node, before it serves clients.
    pub async fn follow<F: Future<Output = Result<()>>>(
        &self,
        prepare: impl Fn(Arc<Dispatch>) -> F,
    ) {
        let log = &self.parts.log;
        let stopped = &self.parts.stopped;
        let mut leadership = log.watch_leadership();
        let mut isolation = log.isolation();
        while !stopped.is_cancelled() {
            let now = *leadership.borrow_and_update();
            let cut = isolation.borrow_and_update().clone();
            let role = match cut.check() {
                Err(error) => NodeRole::CutOff(error),
                Ok(()) if now.leads && !self.parts.shutdown.is_cancelled() => self
                    .begin(&prepare)
                    .await
                    .map_or_else(NodeRole::Failed, NodeRole::Leads),
                Ok(()) => following(now),
            };
            self.set(role.clone());
            tokio::select! {
                biased;
                () = stopped.cancelled() => {}
                _ = leadership.wait_for(|next| *next != now) => {}
                _ = isolation.changed() => {}
                () = self.give_up(&role) => {}
            }
            // When the node stops, its clients may finish first.
            if let NodeRole::Leads(dispatch) = role
                && !stopped.is_cancelled()
            {
                tracing::warn!(node = %dispatch.node(), "this node no longer leads");
                // New clients need not wait until everything of the term has ended.
                self.set(following(log.leadership()));
                dispatch.end().await;
            }
        }
        if let Some(following) = self.following.get() {
            following.end().await;
        }
    }

    /// Completes when this node has had a reason to transfer leadership, and has tried to.
    async fn give_up(&self, role: &NodeRole) {
        match role {
            NodeRole::Leads(dispatch) => {
                dispatch.group.leaving(false).cancelled().await;
                if !dispatch.group.ended().is_cancelled() {
                    self.set(NodeRole::Unknown);
                    resign(dispatch).await;
                }
            }
            NodeRole::Failed(_) => {
                self.parts.runtime.sleep(RETRY).await;
                self.parts.log.hand_over().await;
            }
            _ => std::future::pending().await,
        }
    }

    async fn begin<F: Future<Output = Result<()>>>(
        &self,
        prepare: &impl Fn(Arc<Dispatch>) -> F,
    ) -> Result<Arc<Dispatch>> {
        let begun = async {
            let dispatch = Dispatch::start(&self.parts).await?;
            let prepared = prepare(dispatch.clone()).await;
            if prepared.is_err() {
                dispatch.end().await;
            }
            prepared.map(|()| dispatch)
        };
        let begun = begun.await;
        // A restarted node may believe for a moment that it still leads.
        let leads = self.parts.log.is_leader() && self.parts.log.check_leading().is_ok();
        begun.inspect_err(|error| {
            if leads {
                tracing::error!(%error, "the node cannot begin to lead")
            } else {
                tracing::info!(%error, "another node leads")
            }
        })
    }
}

/// Waits briefly for the sessions that were asked to leave, and then transfers leadership.
async fn resign(dispatch: &Dispatch) {
    let deadline = dispatch.group.runtime.now() + FINISH_MAX;
    while !dispatch.registry.is_empty() && dispatch.group.runtime.now() < deadline {
        dispatch.group.runtime.sleep(FINISH_LOOK).await;
    }
    dispatch.group.log.hand_over().await;
}
