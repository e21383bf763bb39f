//! Plans as data, and what running them needs. Nothing here does I/O or reads a clock.
//!
//! A [`Plan`] holds one [`statement`], with all names and types resolved. The crate `pyql-planner`
//! makes plans, and `pyql-dispatch` runs them. The other modules derive from a plan or a table:
//!
//! - the queries that find the rows of a write ([`evaluation`]), or their keys ([`point`]);
//! - the conditions by which an external replica can filter rows ([`pushdown`]);
//! - the compiled [`constraints`] and triggers of a table, and the [`partition`] of a row.

pub mod barrier;
pub mod changed_settings;
pub mod constraints;
pub mod cursor;
pub mod evaluation;
pub mod fetch_calls;
pub mod key_access;
pub mod locking_subquery;
pub mod memory_table;
pub mod pages;
pub mod partition;
pub mod point;
pub mod pushdown;
pub mod reads;
pub mod routine_effects;
pub mod row_by_row;
pub mod scan;
pub mod statement;

use std::collections::BTreeMap;
use std::sync::Arc;

use pyql_base::error::{Error, Result};
use pyql_catalog::actor::Actor;
use pyql_catalog::authors::Authors;
use pyql_expression::binding::Binding;
use pyql_expression::query::{OutputColumn, Query};
use pyql_expression::visit;
use pyql_parser::parse::Parsed;
use pyql_types::Type;
use pyql_types::id::SchemaVersion;

use evaluation::{Evaluation, LockingQuery};
use key_access::KeyAccess;
use statement::Statement;

pub use statement::{Derived, Plan};

/// Plans one statement, given the parameter types that the client specified. Code that does not
/// depend on the planner gets this function from its caller.
pub type Planner = fn(&Parsed, &Binding<'_>, &[Option<Type>]) -> Result<Plan>;

impl Plan {
    /// Fails if the result columns differ from those of an earlier plan of the
    /// same statement.
    pub fn check_columns(&self, earlier: &[OutputColumn]) -> Result<()> {
        let pairs = self.columns.iter().zip(earlier);
        let same = self.columns.len() == earlier.len() && { pairs }.all(|(new, old)| {
            new.name == old.name
                && new.ty.same_base(&old.ty)
                && new.ty.modifier() == old.ty.modifier()
        });
        if same {
            Ok(())
        } else {
            Err(Error::changed_result())
        }
    }

    /// Whether the plan is valid for this role. For any other, the statement must be planned
    /// again.
    pub fn is_for(&self, actor: &Actor) -> bool {
        self.actor
            .as_deref()
            .is_none_or(|own_actor| own_actor == actor)
    }

    /// Returns the plan of an empty statement.
    pub fn empty() -> Plan {
        Plan {
            text: Arc::from(""),
            statement: Statement::Empty,
            parameters: Vec::new(),
            variables: None,
            columns: Vec::new(),
            copy_to: None,
            tables: Vec::new(),
            partitions: BTreeMap::new(),
            system: false,
            concerns_followers: false,
            shows_server_figures: false,
            locking: false,
            is_guarded: false,
            has_system_rows: false,
            uses_cursor: false,
            needs_session: false,
            calls_writer: false,
            checks_in_session: false,
            schema_version: SchemaVersion::default(),
            search_path: Vec::new(),
            actor: None,
            authors: Authors::default(),
            derived: Derived::default(),
        }
    }

    /// Whether the statement is a COPY in either direction.
    pub fn is_copy(&self) -> bool {
        self.copy_to.is_some() || matches!(self.statement, Statement::Copy(_))
    }

    /// Whether this is a query that reads only system relations and therefore
    /// needs no replica.
    pub fn is_system_query(&self) -> bool {
        let reads = match &self.statement {
            Statement::Query(_) => true,
            Statement::Explain { plan, .. } => return plan.is_system_query(),
            _ => false,
        };
        self.system && self.tables.is_empty() && reads
    }

    /// Returns the statement's query as a shared value. Engines recognise it by
    /// its pointer.
    pub fn shared_query(&self, query: &Query) -> Arc<Query> {
        self.query_once(query).clone()
    }

    fn query_once(&self, query: &Query) -> &Arc<Query> {
        self.derived.query.get_or_init(|| Arc::new(query.clone()))
    }

    /// Returns the query if the statement is a query of user tables only,
    /// locks no rows and needs no session.
    pub fn plain_query(&self) -> Option<&Arc<Query>> {
        match &self.statement {
            Statement::Query(query) if !self.system && !self.locking && !self.needs_session => {
                Some(self.query_once(query))
            }
            _ => None,
        }
    }

    /// Whether this is a plain query without volatile functions, so that it changes
    /// nothing, not even in the session.
    pub fn is_stable_query(&self) -> bool {
        let Some(query) = self.plain_query() else {
            return false;
        };
        let check = || !visit::is_volatile_query(query);
        *self.derived.is_stable.get_or_init(check)
    }

    /// Whether the statement reads or writes a temporary table.
    pub fn uses_temporary(&self) -> bool {
        self.tables.iter().any(|table| table.is_temporary())
    }

    /// Whether the statement changes or locks nothing but rows of temporary tables, which a
    /// read-only transaction may do.
    pub fn writes_only_temporary(&self) -> bool {
        let locks_stored = self.locking && !self.tables.iter().all(|table| table.is_temporary());
        !locks_stored
            && match &self.statement {
                Statement::Query(_) => true,
                Statement::Insert(insert) => insert.table.id.is_temporary(),
                Statement::Update(update) => update.table.id.is_temporary(),
                Statement::Delete(delete) => delete.table.id.is_temporary(),
                Statement::Compound(compound) => compound
                    .steps
                    .iter()
                    .all(|step| step.plan.writes_only_temporary()),
                _ => false,
            }
    }

    /// Whether the statement calls a function that acts on its session or transaction.
    pub fn has_effects(&self) -> bool {
        *self
            .derived
            .has_effects
            .get_or_init(|| reads::calls(&self.statement).has_effects)
    }

    /// Whether the statement calls a STABLE routine, which must not see what the statement writes.
    pub fn needs_frozen_rows(&self) -> bool {
        let writes = self.calls_writer
            || !matches!(self.statement, Statement::Query(_) | Statement::Schema(_));
        self.checks_in_session || writes && reads::calls(&self.statement).has_stable
    }

    /// Returns a scan for each occurrence of a table whose rows the statement reads.
    pub fn scans(&self) -> &[scan::Scan] {
        let scans = &self.derived.scans;
        scans.get_or_init(|| reads::scans(&self.statement))
    }

    /// What a SELECT, UPDATE or DELETE says about the keys of its rows. `None` for a guarded plan.
    pub fn key_access(&self) -> Option<&KeyAccess> {
        let make = || {
            let evaluation = match &self.statement {
                _ if self.is_guarded || self.system => return None,
                Statement::Query(query) => return KeyAccess::of(query),
                Statement::Update(update) => self.evaluation(|| evaluation::of_update(update)),
                Statement::Delete(delete) => self.evaluation(|| evaluation::of_delete(delete)),
                _ => return None,
            };
            KeyAccess::of(&evaluation.ok()?.query)
        };
        self.derived.key_access.get_or_init(make).as_ref()
    }

    /// Returns [`evaluation::of_locks`] of a query, if that is the [shared](Self::shared_query) query
    /// of this plan and none of its subqueries locks rows.
    pub fn locking_query(&self, query: &Arc<Query>) -> Option<&LockingQuery> {
        self.derived
            .query
            .get()
            .filter(|derived| Arc::ptr_eq(derived, query))?;
        let make = || {
            let (mut asked, keys) = evaluation::of_locks(query).ok()?;
            let is_nested = locking_subquery::has_locks(Arc::make_mut(&mut asked));
            (!is_nested).then_some((asked, keys))
        };
        self.derived.locking.get_or_init(make).as_ref()
    }

    /// Returns how the statement is evaluated. Calls `make` if that is not
    /// known yet.
    pub fn evaluation(&self, make: impl FnOnce() -> Result<Evaluation>) -> Result<Arc<Evaluation>> {
        if let Some(made) = self.derived.evaluation.get() {
            return Ok(made.clone());
        }
        let made = Arc::new(make()?);
        Ok(self.derived.evaluation.get_or_init(|| made).clone())
    }
}
