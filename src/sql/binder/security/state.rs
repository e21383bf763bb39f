//! The state with which the binder checks the privileges of a statement.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_catalog::actor::Actor;
use pyql_catalog::privilege::Role;
use pyql_catalog::schema::Table;
use pyql_expression::query::{From, Query, RelationId};
use pyql_plan::barrier;
use pyql_types::id::{ColumnId, ObjectId, TableId};

/// Whose privileges apply, and which relations, policies and routines the statement has used so
/// far.
pub struct PrivilegeChecks {
    /// The role whose privileges apply at the current position. Inside a view, it is the owner.
    pub actor: Arc<Actor>,
    /// The tables and views in FROM.
    pub(crate) opened: Vec<(RelationId, RelationAccess)>,
    /// Whether the statement names a relation of which not all columns may be read.
    pub(crate) has_closed_columns: bool,
    /// The relation inside each barrier, and the owner of its table or view.
    pub(crate) barriers: Vec<(RelationId, Option<Role>)>,
    /// Whether policies apply to any table of the statement, or it names a security barrier.
    pub(crate) is_guarded: Cell<bool>,
    /// The policies that the statement uses, each with whether it is being bound.
    pub(crate) policies: Vec<(ObjectId, bool)>,
    /// The targets of writes whose privileges are limited and have not been applied yet.
    pub(crate) unsecured: Vec<RelationId>,
    /// The oids of the routines that the statement calls, and of the views that it names.
    pub code: RefCell<BTreeSet<u32>>,
}

/// A table or view, and the role that accesses it.
#[derive(Clone)]
pub(crate) struct RelationAccess {
    pub(crate) id: TableId,
    pub(crate) actor: Arc<Actor>,
}

/// A table or view that a write goes through.
pub(crate) struct WriteLevel {
    pub(crate) opened: RelationAccess,
    /// The assignable columns, with their positions in the row of the base table.
    pub(crate) columns: Vec<(ColumnId, usize)>,
    /// For a view that is a security barrier, the number of conditions up to its own.
    pub(crate) barrier: Option<usize>,
}

impl PrivilegeChecks {
    pub(crate) fn new(actor: &Arc<Actor>) -> PrivilegeChecks {
        PrivilegeChecks {
            actor: actor.clone(),
            opened: Vec::new(),
            has_closed_columns: false,
            barriers: Vec::new(),
            is_guarded: Cell::new(false),
            policies: Vec::new(),
            unsecured: Vec::new(),
            code: RefCell::default(),
        }
    }

    /// The table whose visible rows a query returns, if it is the barrier of one.
    pub(crate) fn table_behind<'q>(&self, query: &'q Query) -> Option<&'q Table> {
        let (From::Table { table, .. }, inner) = barrier::inside(query)? else {
            return None;
        };
        self.barriers
            .iter()
            .any(|barrier| barrier.0 == inner)
            .then_some(&**table)
    }

    pub(crate) fn open(&self, id: TableId) -> RelationAccess {
        let actor = self.actor.clone();
        RelationAccess { id, actor }
    }
}
