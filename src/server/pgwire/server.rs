//! The limits and the state that all connections share.

use std::sync::Arc;
use std::time::Duration;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::{FairPool, PoolPermit, PoolRefusal, QuotaUser};
use pyql_base::tls::ListenerTls;
use pyql_listener::logins::Logins;
use pyql_listener::waiting::ConnectionLimiter;
use pyql_manager::{Leaders, NodeParts};
use rand::Rng;
use tokio_util::sync::CancellationToken;

use super::attachment::Attachments;
use super::cancel::{Cancels, RecentCancels};
use super::error::too_many_clients;

/// `superuser_reserved_connections`: the number of sessions that are reserved
/// for administrators.
pub const RESERVED_SESSIONS: usize = 3;

/// The limits on clients of this front end.
#[derive(Clone, Copy, Debug)]
pub struct PgLimits {
    /// `max_connections`: the maximum number of sessions.
    pub sessions: usize,
    /// The maximum number of connections that have not logged in. They do not
    /// count as sessions.
    pub starting: usize,
    /// `authentication_timeout`: the timeout from connecting to the end of
    /// the authentication.
    pub authentication: Duration,
}

/// The state that all connections of this front end share.
pub struct Server {
    pub(super) leaders: Arc<Leaders>,
    pub(super) tls: Arc<ListenerTls>,
    pub(super) logins: Arc<Logins>,
    pub(super) cancels: Arc<Cancels>,
    /// The reads that this node answers for sessions at the leader, by their cancel keys.
    pub(super) read_cancels: Arc<Cancels>,
    pub(super) recent_cancels: RecentCancels,
    pub(super) attachments: Arc<Attachments>,
    /// Has one permit for each session.
    pub(super) sessions: Arc<FairPool>,
    /// The clients of other nodes that have not logged in yet.
    pub(super) relayed_logins: Arc<ConnectionLimiter>,
    pub(super) limits: PgLimits,
    /// Used to generate the salts of unknown users until the catalog has a key
    /// for this.
    pub(super) mock_secret: [u8; 32],
    pub(super) shutdown: CancellationToken,
    /// Cancelled when the grace period of this node's clients at shutdown has ended.
    pub(super) closing: CancellationToken,
}

impl Server {
    /// Creates the state of a node's PostgreSQL port. This opens no socket.
    pub fn new(
        leaders: Arc<Leaders>,
        tls: Arc<ListenerTls>,
        logins: Arc<Logins>,
        limits: PgLimits,
    ) -> Arc<Server> {
        let mut mock_secret = [0; 32];
        rand::rng().fill_bytes(&mut mock_secret);
        Arc::new(Server {
            shutdown: leaders.groups.parts().shutdown.clone(),
            leaders,
            tls,
            logins,
            cancels: Arc::default(),
            read_cancels: Arc::default(),
            recent_cancels: RecentCancels::default(),
            attachments: Arc::default(),
            closing: CancellationToken::new(),
            sessions: FairPool::new(limits.sessions as u64, RESERVED_SESSIONS as u64),
            relayed_logins: ConnectionLimiter::new(limits.starting),
            limits,
            mock_secret,
        })
    }

    /// Reserves a session. Fails with 53300 unless that leaves sessions for other users and admins.
    pub(super) fn session_permit(&self, user: &QuotaUser) -> Result<PoolPermit> {
        let refused = |message| Error::new(SqlState::TOO_MANY_CONNECTIONS, message);
        self.sessions.take(user).map_err(|refusal| match refusal {
            PoolRefusal::Full => too_many_clients(),
            PoolRefusal::ReservedForAdmins => refused(
                "remaining connection slots are reserved for non-replication superuser connections",
            ),
            PoolRefusal::ReservedForOthers => {
                refused("remaining connection slots are reserved for other users")
                    .hint("Close some sessions of this user, or raise --max-connections.")
            }
        })
    }

    pub(super) fn parts(&self) -> &NodeParts {
        self.leaders.groups.parts()
    }
}
