//! WITH that contains writing statements: splits one statement into several
//! steps.
//!
//! A step reads the rows that an earlier one returned as an in-memory table.
//! The order is PostgreSQL's: first the parts that the main statement needs,
//! then the main statement, then the remaining parts in reverse order, each
//! after the parts that it needs.
//!
//! Not handled: CTEs that refer to later ones.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_expression::expression::Expression;
use pyql_expression::query::{CommonTable, From, OutputColumn, Query, RelationId};
use pyql_expression::query_builder::{of_select, plain};
use pyql_expression::visit;
use pyql_parser::syntax::{CommonBody, Statement, With};
use pyql_plan::statement::{Compound, CompoundStep, MemoryQuery, Statement as Planned};
use pyql_plan::{Plan, memory_table};
use pyql_types::id::TableId;

use crate::Binder;
use crate::names::scope::{CommonEntry, ReferenceResult};

/// A part of the statement: a CTE or, as the last part, the main
/// statement.
struct CompoundPart {
    /// The CTE for the parts that refer to it; `None` for the main
    /// statement.
    common: Option<CommonTable>,
    /// The part's own statement; `None` for a query that is included in the
    /// parts that refer to it.
    statement: Option<(Planned, Vec<OutputColumn>)>,
    /// The earlier parts that this one refers to.
    names: Vec<usize>,
    /// Whether the part may run only once, because it locks rows or is
    /// volatile.
    must_run_once: bool,
    gives: Option<TableId>,
}

impl Binder<'_> {
    /// Binds a statement if its WITH contains writing statements, which it may only at the top
    /// level.
    pub(crate) fn try_compound(
        &mut self,
        statement: &Statement,
    ) -> Option<Result<(Planned, Vec<OutputColumn>)>> {
        if self.compound {
            return None;
        }
        let (with, main) = writing_with(statement)?;
        self.identifies_rows = true;
        Some(self.compound(with, &main))
    }

    /// Binds a statement whose WITH contains writing statements. `main` is the
    /// statement without its WITH.
    fn compound(&mut self, with: &With, main: &Statement) -> Result<(Planned, Vec<OutputColumn>)> {
        let mut parts = Vec::with_capacity(with.tables.len() + 1);
        let outside = self.commons.len();
        self.compound = true;
        self.check_common_names(with)?;
        for common in &with.tables {
            let before = self.references();
            let mut part = match &common.body {
                CommonBody::Query(query) => {
                    let locking = std::mem::replace(&mut self.locking, false);
                    let common = self.common_table(common, query, with.recursive)?;
                    let unsteady = self.locking || visit::is_volatile_query(&common.query);
                    self.locking |= locking;
                    CompoundPart {
                        common: Some(common),
                        statement: None,
                        names: Vec::new(),
                        must_run_once: unsteady,
                        gives: None,
                    }
                }
                CommonBody::Writes(statement) => {
                    self.writing_common(common, statement, with.recursive)?
                }
            };
            part.names = self.named_since(&before, outside);
            parts.push(part);
        }
        let before = self.references();
        let (statement, columns) = self.statement(main)?;
        let names = self.named_since(&before, outside);
        self.commons.truncate(outside);
        parts.push(CompoundPart {
            common: None,
            statement: Some((statement, columns.clone())),
            names,
            must_run_once: false,
            gives: None,
        });
        self.run_volatile_once(&mut parts);
        let order = order(&parts);
        let main = order.iter().position(|at| *at == parts.len() - 1);
        let steps = order.iter().map(|at| self.step(&parts, *at)).collect();
        let compound = Compound {
            steps,
            main: main.ok_or_else(|| Error::internal("a compound statement without a main one"))?,
            merge: None,
        };
        Ok((Planned::Compound(Box::new(compound)), columns))
    }

    fn writing_common(
        &mut self,
        common: &pyql_parser::syntax::CommonTable,
        statement: &Statement,
        recursive: bool,
    ) -> Result<CompoundPart> {
        self.refuse_tracking(common)?;
        let name = &common.name;
        let id = self.common();
        let mut entry = CommonEntry {
            name: name.text.clone(),
            id,
            columns: Vec::new(),
            tracked: Vec::new(),
            references: 0,
            gives: ReferenceResult::Itself(name.location),
        };
        let position = self.commons.len();
        if recursive {
            self.commons.push(entry.clone());
        }
        let (statement, mut columns) = self.statement(statement)?;
        self.commons.truncate(position);
        let returns = !columns.is_empty();
        self.rename(&mut columns, &common.columns, name)?;
        entry.columns = columns.clone();
        entry.gives = if returns {
            ReferenceResult::Rows
        } else {
            ReferenceResult::Nothing
        };
        self.commons.push(entry);
        let (gives, common) = if returns {
            let table = self.new_memory_table();
            let query = memory_table::all_rows(table, self.relation(), &columns);
            (
                Some(table),
                Some(CommonTable {
                    id,
                    name: name.text.clone(),
                    query,
                    recursive: false,
                    materialized: Some(true),
                }),
            )
        } else {
            (None, None)
        };
        Ok(CompoundPart {
            common,
            statement: Some((statement, columns)),
            names: Vec::new(),
            must_run_once: false,
            gives,
        })
    }

    /// Returns how often each visible CTE has been referred to.
    fn references(&self) -> Vec<usize> {
        self.commons.iter().map(|entry| entry.references).collect()
    }

    /// Returns the CTEs of the WITH that have been referred to since
    /// `before`.
    fn named_since(&self, before: &[usize], outside: usize) -> Vec<usize> {
        let counts = self.commons.iter().zip(before).enumerate().skip(outside);
        let named = counts.filter(|(_, (entry, before))| entry.references > **before);
        named.map(|(at, _)| at - outside).collect()
    }

    /// Converts volatile and locking queries into steps if several steps refer to them, so that
    /// they run once.
    fn run_volatile_once(&mut self, parts: &mut [CompoundPart]) {
        // Parts refer only to earlier parts.
        let mut users: Vec<BTreeSet<usize>> = vec![BTreeSet::new(); parts.len()];
        for at in (0..parts.len()).rev() {
            if parts[at].statement.is_none() && parts[at].must_run_once && users[at].len() > 1 {
                let table = self.new_memory_table();
                let relation = self.relation();
                if let Some(common) = &mut parts[at].common {
                    let columns = common.query.columns.clone();
                    let rows = memory_table::all_rows(table, relation, &columns);
                    let query = std::mem::replace(&mut common.query, rows);
                    // A recursive query refers to its own CTE.
                    let query = if std::mem::replace(&mut common.recursive, false) {
                        let recursive = CommonTable {
                            query,
                            recursive: true,
                            ..common.clone()
                        };
                        recursive_alone(recursive, relation)
                    } else {
                        query
                    };
                    common.materialized = Some(true);
                    parts[at].statement = Some((Planned::Query(Box::new(query)), columns));
                    parts[at].gives = Some(table);
                }
            }
            let own = match parts[at].statement {
                Some(_) => BTreeSet::from([at]),
                None => users[at].clone(),
            };
            for named in parts[at].names.clone() {
                users[named].extend(own.iter().copied());
            }
        }
    }

    fn step(&self, parts: &[CompoundPart], at: usize) -> CompoundStep {
        let part = &parts[at];
        let with: Vec<CommonTable> = visible_parts(parts, at)
            .into_iter()
            .filter_map(|at| parts[at].common.clone())
            .collect();
        let (mut statement, columns) = part
            .statement
            .clone()
            .unwrap_or((Planned::Empty, Vec::new()));
        add_with(&mut statement, with);
        self.step_of(statement, columns, part.gives)
    }

    pub(crate) fn step_of(
        &self,
        statement: Planned,
        columns: Vec<OutputColumn>,
        gives: Option<TableId>,
    ) -> CompoundStep {
        CompoundStep {
            plan: Arc::new(Plan {
                statement,
                columns,
                tables: self.tables.clone(),
                locking: self.locking,
                is_guarded: self.checked.is_guarded.get(),
                schema_version: self.binding.schema.planning_version(),
                search_path: self.binding.context.settings.search_path.clone(),
                ..Plan::empty()
            }),
            gives,
        }
    }

    /// Fails if two CTEs of a WITH have the same name.
    pub(crate) fn check_common_names(&self, with: &With) -> Result<()> {
        let mut names = HashSet::with_capacity(with.tables.len());
        let mut all = with.tables.iter().map(|common| &common.name);
        match all.find(|name| !names.insert(name.text.as_str())) {
            None => Ok(()),
            Some(name) => Err(self.error(
                SqlState::DUPLICATE_ALIAS,
                name.location,
                format!("WITH query name \"{}\" specified more than once", name.text),
            )),
        }
    }
}

/// Returns the statement's WITH if it contains writing statements, and the
/// statement without it.
fn writing_with(statement: &Statement) -> Option<(&With, Statement)> {
    let with = match statement {
        Statement::Query(query) => query.with.as_ref(),
        Statement::Insert(insert) => insert.with.as_ref(),
        Statement::Update(update) => update.with.as_ref(),
        Statement::Delete(delete) => delete.with.as_ref(),
        Statement::Merge(merge) => merge.with.as_ref().filter(|with| !with.recursive),
        _ => None,
    };
    let with = with.filter(|with| writes(with))?;
    let mut rest = statement.clone();
    match &mut rest {
        Statement::Query(query) => query.with = None,
        Statement::Insert(insert) => insert.with = None,
        Statement::Update(update) => update.with = None,
        Statement::Delete(delete) => delete.with = None,
        Statement::Merge(merge) => merge.with = None,
        _ => {}
    }
    Some((with, rest))
}

/// Whether a WITH clause contains a data-modifying statement.
pub fn writes(with: &With) -> bool {
    let mut tables = with.tables.iter();
    tables.any(|common| matches!(common.body, CommonBody::Writes(_)))
}

/// Returns the parts whose rows or queries a part needs in its WITH.
fn visible_parts(parts: &[CompoundPart], at: usize) -> BTreeSet<usize> {
    reached(parts, at, |part| part.statement.is_none())
}

/// Returns the parts that a part refers to, directly or through parts for which
/// `through` is true.
fn reached(
    parts: &[CompoundPart],
    at: usize,
    through: impl Fn(&CompoundPart) -> bool,
) -> BTreeSet<usize> {
    let mut seen = BTreeSet::new();
    let mut open = parts[at].names.clone();
    while let Some(named) = open.pop() {
        if seen.insert(named) && through(&parts[named]) {
            open.extend(&parts[named].names);
        }
    }
    seen
}

fn order(parts: &[CompoundPart]) -> Vec<usize> {
    let mut order: Vec<usize> = Vec::with_capacity(parts.len());
    let mut known = BTreeSet::new();
    // The main statement is the last part.
    for at in (0..parts.len()).rev() {
        if !runs_anyway(&parts[at]) {
            continue;
        }
        let mut demanded = reached(parts, at, |_| true);
        demanded.retain(|named| parts[*named].statement.is_some());
        demanded.insert(at);
        // Parts refer only to earlier parts, so this order is valid.
        order.extend(demanded.into_iter().filter(|at| known.insert(*at)));
    }
    order
}

/// Whether a part runs even if no other refers to it: it writes or is the main
/// statement.
fn runs_anyway(part: &CompoundPart) -> bool {
    match &part.statement {
        None => false,
        Some((Planned::Query(_), _)) => part.common.is_none(),
        Some(_) => true,
    }
}

fn add_with(statement: &mut Planned, tables: Vec<CommonTable>) {
    let later: Vec<&mut Option<MemoryQuery>> = match statement {
        Planned::Query(query) => {
            query.with.splice(0..0, tables);
            return;
        }
        Planned::Compound(merge) => {
            let join = Arc::make_mut(&mut merge.steps[merge.main].plan);
            add_with(&mut join.statement, tables.clone());
            let returning = merge
                .merge
                .iter_mut()
                .flat_map(|merge| &mut merge.returning);
            returning.map(|returning| &mut returning.query).collect()
        }
        Planned::Insert(insert) => {
            insert.with.splice(0..0, tables.iter().cloned());
            let update = insert.on_conflict.as_mut();
            let update = update.and_then(|conflict| conflict.update.as_mut());
            let returning = insert
                .returning
                .as_mut()
                .map(|returning| &mut returning.query);
            returning
                .into_iter()
                .chain(update.map(|update| &mut update.query))
                .collect()
        }
        Planned::Update(update) => {
            update.with.splice(0..0, tables.iter().cloned());
            let returning = update
                .returning
                .as_mut()
                .map(|returning| &mut returning.query);
            returning.into_iter().collect()
        }
        Planned::Delete(delete) => {
            delete.with.splice(0..0, tables.iter().cloned());
            let returning = delete
                .returning
                .as_mut()
                .map(|returning| &mut returning.query);
            returning.into_iter().collect()
        }
        _ => return,
    };
    for query in later.into_iter().flatten() {
        let query = Arc::make_mut(&mut query.query);
        query.with.splice(0..0, tables.iter().cloned());
    }
}

/// Returns a recursive CTE as a separate query.
fn recursive_alone(common: CommonTable, relation: RelationId) -> Query {
    let columns = common.query.columns.clone();
    let projection = columns.iter().enumerate();
    let projection = projection
        .map(|(position, column)| Expression::column(relation, position, column.ty.clone()))
        .collect();
    let from = From::Common {
        relation,
        common: common.id,
        alias: common.name.clone(),
    };
    let mut query = of_select(plain(projection, vec![from], None));
    query.columns = columns;
    query.with = vec![common];
    query
}
