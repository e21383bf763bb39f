//! The link between the sessions of a leader and the task that works with the data cluster's
//! [source](pyql_catalog::source). That task carries out all orders, one after the other.

use parking_lot::Mutex;
use pyql_base::error::{Error, Result};
use pyql_catalog::consent::Consent;
use pyql_catalog::source::{CutoverOptions, Verification};
use pyql_endpoint::message::DatabaseDescription;
use pyql_system_views::source::SourceView;
use pyql_types::id::UserId;
use tokio::sync::{Notify, mpsc, oneshot};

use super::joining::Applicant;

/// The maximum number of orders that wait.
const ORDERS_MAX: usize = 16;

/// The kind of the notes that say why the changes of a source cannot be followed.
pub const NO_STREAM: &str = "no stream";

/// A command for the task that moves a database into pyql or out of it.
pub enum Order {
    /// Makes a database a source, and starts its import. If the data cluster has other tables, the
    /// answer waits for the end of the import.
    Attach(Box<Attachment>),
    /// Fences the source against writes, catches up with it, and lets pyql accept writes.
    Cutover(Consent),
    /// With `discards`, the rows of a source that is out of sync replace those of the data cluster.
    Cutback {
        /// Whether the owner accepts the loss of writes that the source lacks.
        discards: bool,
    },
    /// Compares all rows of the source with the rows of the data cluster.
    Verify,
    /// Stores the result of the verification of the source with this uuid.
    Record(uuid::Uuid, Verification),
    /// Waits until the data cluster has all that the source has committed, and its counters.
    CatchUp,
    /// Imports these tables again; all if there are none.
    Reimport(Vec<String>),
    /// Overwrites the rows in which the source differs.
    Repair,
    /// Begins or ends native mode. The data cluster need not have a source.
    SetNativeMode(bool),
    /// Gives the privileges of a role to the source's role with this name.
    MapRole(pyql_types::id::UserId, String),
    /// Gives the source back, and keeps the data cluster's tables if their import is complete. The uuid
    /// names one of several sources.
    Detach(Option<uuid::Uuid>),
    /// Closes the data cluster for writes, and leaves its tables to a mirror.
    Release {
        /// The uuid of the external replica that keeps the tables.
        database: uuid::Uuid,
        /// What the owner accepts that the mirror lacks.
        consent: Consent,
    },
    /// Closes the data cluster for writes, and gives all its external replicas back.
    ReleaseAll(ReleaseOptions),
    /// Accepts writes again after [`Order::Release`] or [`Order::ReleaseAll`].
    Reopen,
}

/// The flags of `pyql release`.
#[derive(Clone)]
pub struct ReleaseOptions {
    /// Whether only the checks are made.
    pub is_dry_run: bool,
    /// Whether the owner accepts that a database lacks writes.
    pub force: bool,
    /// What the owner accepts that the mirrors lack, if no source has it.
    pub consent: Consent,
    /// Whether the owner accepts that a data cluster without embedded replicas is dropped.
    pub drops_database: bool,
}

/// A database that is to become the source of a data cluster.
pub struct Attachment {
    /// The agent of the database that is to join.
    pub applicant: Applicant,
    /// The user who joins the database, if that is an admin.
    pub admin: Option<UserId>,
    /// The engine and the tables, as the agent has described them.
    pub found: DatabaseDescription,
    /// Whether the database becomes the source even if it has no tables.
    pub imports_empty: bool,
    /// See [`pyql_catalog::source::Source`].
    pub chosen: Vec<String>,
    /// If set, a cutover with these options follows the import without another command.
    pub automatic: Option<CutoverOptions>,
    /// What the owner accepts for that cutover.
    pub consent: Consent,
}

/// Receives the notices of an order, or its error.
pub type Reply = oneshot::Sender<Result<Vec<String>>>;

/// The queue of [`Order`]s of one term, and the status of the task that carries them out.
pub struct SourceLink {
    orders: mpsc::Sender<(Order, Reply)>,
    unclaimed: Mutex<Option<mpsc::Receiver<(Order, Reply)>>>,
    /// Ends the step that the task is in, for an order that makes it pointless.
    pub interruption: Notify,
    /// What the task has last reported. The fields that come from the log are not set.
    pub status: Mutex<SourceView>,
    /// The source that the status describes; `None` for the first.
    pub subject: Mutex<Option<uuid::Uuid>>,
}

impl Default for SourceLink {
    fn default() -> SourceLink {
        let (orders, unclaimed) = mpsc::channel(ORDERS_MAX);
        SourceLink {
            orders,
            unclaimed: Mutex::new(Some(unclaimed)),
            interruption: Notify::new(),
            status: Mutex::default(),
            subject: Mutex::default(),
        }
    }
}

impl SourceLink {
    /// Makes the status that of another source.
    pub fn report_on(&self, source: uuid::Uuid) {
        if self.subject.lock().replace(source) != Some(source) {
            *self.status.lock() = SourceView::default();
        }
    }

    /// Returns the orders to the first caller.
    pub fn take_orders(&self) -> Option<mpsc::Receiver<(Order, Reply)>> {
        self.unclaimed.lock().take()
    }

    /// Waits until an order is carried out, and returns its notices. If the future is dropped before
    /// that begins, it has no effect. Fails with 57P03 if too many wait, or the term ends.
    pub async fn order(&self, order: Order) -> Result<Vec<String>> {
        let interrupts = match &order {
            Order::Detach(_) => true,
            Order::ReleaseAll(options) => !options.is_dry_run,
            _ => false,
        };
        let (reply, answer) = oneshot::channel();
        let sent = self.orders.try_send((order, reply));
        sent.map_err(|_| Error::unavailable("the source accepts no more commands now"))?;
        if interrupts {
            self.interruption.notify_waiters();
        }
        let ended = |_| {
            Error::unavailable(
                "the leader has changed; pyql.source shows what became of the command",
            )
        };
        answer.await.map_err(ended)?
    }
}
