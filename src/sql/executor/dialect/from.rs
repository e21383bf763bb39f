//! Renders FROM: tables, joins, subqueries, functions and LATERAL. Rows that
//! the transaction has written replace those of the stored tables.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_base::error::{Error, Result};
use pyql_catalog::schema::Table;
use pyql_expression::expression::Expression;
use pyql_expression::query::{From, Query, RelationId};
use pyql_expression::visit;
use pyql_optimizer::join::relation_of;
use pyql_optimizer::plan::TablePart;
use pyql_optimizer::subquery_order::first_item;
use pyql_parser::keywords::JoinKind;
use pyql_types::Type;

use super::compute::{Leaves, call};
use super::placement::needs_fence;
use super::{
    AggregateCall, AggregateKind, ColumnNaming, FunctionSource, Renderer, Schedule, alias, quoted,
    stored_name, walk,
};

/// The number of columns of `_pyql_rows`. Wider rows use `_pyql_rows_wide`.
pub(crate) const NARROW_COLUMNS: usize = 32;

/// The maximum number of columns, as in PostgreSQL.
pub(crate) const WIDE_COLUMNS: usize = 1600;

/// The maximum number of columns of other FROM items that a function in FROM
/// may use.
pub(crate) const MAX_SOURCE_ARGUMENTS: usize = 32;

impl Renderer<'_> {
    pub(super) fn items(&mut self, items: &[From]) -> Result<String> {
        let mut beside = BTreeSet::new();
        let separator = first_item(items)
            .filter(|relation| self.sorted.contains(relation))
            .map_or(", ", |_| " CROSS JOIN ");
        let mut sql = String::new();
        for item in items {
            let first = sql.is_empty();
            let in_list =
                relation_of(item).is_some_and(|relation| self.side_by_side.contains_key(&relation));
            sql.push_str(match (first, in_list && self.is_volatile) {
                (true, _) => " FROM ",
                // A function of the select list runs for each row, so it must be the innermost loop.
                (false, true) => " CROSS JOIN ",
                (false, false) => separator,
            });
            let rendered = self.item(item, &mut beside)?;
            // In SQLite, a comma has the same precedence as JOIN.
            if !first && needs_left_side(item) {
                sql.push_str(&format!("({rendered})"));
            } else {
                sql.push_str(&rendered);
            }
        }
        Ok(sql)
    }

    /// Renders a FROM item. `beside` collects the relations to its left, to which LATERAL may
    /// refer.
    pub(super) fn item(
        &mut self,
        item: &From,
        beside: &mut BTreeSet<RelationId>,
    ) -> Result<String> {
        let rendered = match item {
            From::Table {
                relation, table, ..
            } => self.table(*relation, table, "")?,
            From::Common {
                relation, common, ..
            } => {
                self.relations.insert(*relation, ColumnNaming::Derived);
                // To build an index, SQLite would read all rows first.
                let hint = if self.endless.is_item(item) {
                    " NOT INDEXED"
                } else {
                    ""
                };
                format!("w{} AS {}{hint}", common.0, alias(*relation))
            }
            From::Subquery {
                relation,
                query,
                lateral,
                ..
            } => {
                let names = walk::named_relations(item);
                let rows = match *lateral && !names.is_disjoint(beside) {
                    _ if self.hashed.contains(relation) => self.hashed_rows(query)?,
                    true => self.lateral(query)?,
                    false if self.is_merged(*relation) => self.at(Schedule::Later, |renderer| {
                        renderer.derived(*relation, query)
                    })?,
                    false => self.derived(*relation, query)?,
                };
                self.relations.insert(*relation, ColumnNaming::Derived);
                format!("{rows} AS {}", alias(*relation))
            }
            From::Function {
                relation,
                call,
                more,
                ordinality,
                columns,
                ..
            } => {
                let packed = self.side_by_side.get(relation).cloned();
                let in_list = packed.is_some();
                let calls = packed.unwrap_or_else(|| {
                    let all = std::iter::once(call).chain(more);
                    all.cloned().collect()
                });
                // A volatile function in FROM is evaluated once, not again for each row
                // of the other items.
                let once = !in_list
                    && calls.iter().any(visit::is_volatile)
                    && walk::named_relations(item).is_disjoint(beside);
                let width = columns.len().max(calls.len());
                let mut rows = self.function_rows(calls, *ordinality, in_list, columns.len())?;
                if once {
                    let all = format!("SELECT {} FROM {rows}", names(width));
                    rows = self.fenced(&all, "MATERIALIZED ", width);
                }
                self.relations.insert(*relation, ColumnNaming::Derived);
                format!("{rows} AS {}", alias(*relation))
            }
            From::Join {
                kind,
                left,
                right,
                on,
            } => self.join(*kind, left, right, on.as_ref(), beside)?,
        };
        walk::made_relations(item, beside);
        Ok(rendered)
    }

    /// Whether SQLite may move conditions into a subquery, which a hash table would prevent.
    fn is_merged(&self, subquery: RelationId) -> bool {
        self.plans.is_some_and(|plans| plans.is_merged(subquery))
    }

    /// Renders a subquery in FROM. SQLite merges many subqueries into the outer
    /// query, and would then evaluate a volatile column wherever it is used.
    fn derived(&mut self, relation: RelationId, query: &Query) -> Result<String> {
        let query = &*self.with_inner_groups(query);
        let query = &*self.layered(query);
        let is_rescanned = self.rescanned.contains(&relation);
        let is_fenced = self.is_volatile && needs_fence(query, is_rescanned);
        if is_rescanned && !is_fenced {
            self.note_merged(query);
        }
        let sql = self.query(query)?;
        if !is_fenced {
            return Ok(format!("({sql})"));
        }
        let fence = match (&query.limit, &query.offset) {
            (_, Some(_)) => "",
            (Some(_), None) => " OFFSET 0",
            (None, None) => " LIMIT -1 OFFSET 0",
        };
        // SQLite copies the arguments of table functions together with the
        // subqueries in them. If such a copy contains a CTE, SQLite
        // still evaluates that only once.
        let sql = format!("{sql}{fence}");
        // Unless its rows are stored, SQLite runs the subquery again for each scan.
        let is_stored = is_rescanned && (query.limit.is_some() || !self.endless.is_read_by(query));
        let materialized = if is_stored {
            "MATERIALIZED "
        } else {
            "NOT MATERIALIZED "
        };
        Ok(self.fenced(&sql, materialized, query.columns.len()))
    }

    /// Renders a subquery as an optimization fence. SQLite never flattens a subquery with OFFSET,
    /// and never skips unused columns of a CTE.
    pub(super) fn fenced(&mut self, sql: &str, materialized: &str, width: usize) -> String {
        self.made += 1;
        let name = format!("f{}", self.made);
        let columns = names(width.max(1));
        format!("(WITH {name}({columns}) AS {materialized}({sql}) SELECT {columns} FROM {name})")
    }

    fn join(
        &mut self,
        kind: JoinKind,
        left: &From,
        right: &From,
        on: Option<&Expression>,
        beside: &mut BTreeSet<RelationId>,
    ) -> Result<String> {
        let sides = [left, right];
        let keeps_order = first_item(std::slice::from_ref(left))
            .is_some_and(|relation| self.sorted.contains(&relation));
        let left = self.item(left, beside)?;
        let rendered = self.item(right, beside)?;
        let right = match right {
            From::Join { .. } => format!("({rendered})"),
            _ => rendered,
        };
        let word = match kind {
            JoinKind::Cross | JoinKind::Inner if keeps_order => "CROSS JOIN",
            // CROSS JOIN would prevent SQLite from choosing the order of the
            // loops.
            JoinKind::Cross | JoinKind::Inner => "JOIN",
            JoinKind::Left => "LEFT JOIN",
            JoinKind::Right => "RIGHT JOIN",
            JoinKind::Full => "FULL JOIN",
        };
        let on = match on {
            Some(on) => format!(" ON {}", self.condition_over(on, &sides)?),
            None if matches!(kind, JoinKind::Cross | JoinKind::Inner) => String::new(),
            None => " ON 1".to_owned(),
        };
        Ok(format!("{left} {word} {right}{on}"))
    }

    /// Renders a table. `hint` names the B-tree in which its stored rows are to be found.
    pub(super) fn table(
        &mut self,
        relation: RelationId,
        table: &Arc<Table>,
        hint: &str,
    ) -> Result<String> {
        let sql = match self.overlaid.get(&table.id).copied() {
            None => format!("{} AS {}{hint}", stored_name(table), alias(relation)),
            Some(overlaid) => {
                let part = self
                    .parts
                    .get(&relation)
                    .copied()
                    .or(overlaid.is_whole.then_some(TablePart::Written));
                format!(
                    "{} AS {}",
                    self.overlaid_rows(table, part, hint)?,
                    alias(relation)
                )
            }
        };
        self.relations
            .insert(relation, ColumnNaming::Table(table.clone()));
        Ok(sql)
    }

    /// A stored table combined with the rows that the transaction has written, or a part of that.
    pub(super) fn overlaid_rows(
        &mut self,
        table: &Arc<Table>,
        part: Option<TablePart>,
        hint: &str,
    ) -> Result<String> {
        let names: Vec<String> = table
            .columns
            .iter()
            .map(|c| quoted(&c.storage_name()))
            .collect();
        let key_positions = table.key_positions();
        let number = self.written_source(table);
        if table.id.is_temporary() {
            return Ok(temporary_rows(table, number));
        }
        let rows = written_call(table, number)?;
        let renamed: Vec<String> = names
            .iter()
            .enumerate()
            .map(|(position, name)| format!("c{position} AS {name}"))
            .collect();
        let written = format!("SELECT {} FROM {rows}", renamed.join(", "));
        if part == Some(TablePart::Written) {
            return Ok(format!("({written})"));
        }
        let keys: Vec<String> = key_positions
            .into_iter()
            .map(|position| format!("o.{}", names[position]))
            .collect();
        let hidden = call("pyql_overlaid", number, &keys);
        let stored = stored_name(table);
        let names = names.join(", ");
        let unchanged = format!("SELECT {names} FROM {stored} AS o{hint} WHERE NOT {hidden}");
        Ok(match part {
            Some(_) => format!("({unchanged})"),
            None => format!("({unchanged} UNION ALL {written})"),
        })
    }

    /// Adds a source with the written rows of a table, and returns its number.
    pub(super) fn written_source(&mut self, table: &Table) -> usize {
        self.source(FunctionSource::Overlay {
            table: table.id,
            types: table.columns.iter().map(|c| c.ty.clone()).collect(),
            key: table.key_positions(),
        })
    }

    pub(super) fn source(&mut self, source: FunctionSource) -> usize {
        self.out.sources.push(source);
        self.out.sources.len() - 1
    }

    fn function_rows(
        &mut self,
        mut calls: Vec<Expression>,
        ordinality: bool,
        packed: bool,
        columns: usize,
    ) -> Result<String> {
        let mut leaves = Leaves::default();
        for call in &mut calls {
            if call.is_set_call() {
                self.children_over_leaves(call, &mut leaves)?
            } else {
                self.over_leaves(call, &mut leaves)?
            }
        }
        let columns = columns.max(calls.len()) + usize::from(ordinality);
        let number = self.source(FunctionSource::Calls {
            calls,
            leaves: leaves.types,
            ordinality,
            packed,
        });
        rows_call(number, &leaves.sql, columns)
    }

    /// Renders a subquery that refers to columns of other FROM items. For each
    /// of their rows, it collects the rows of the subquery in an array of
    /// records.
    fn lateral(&mut self, query: &Query) -> Result<String> {
        let types: Vec<Type> = query.columns.iter().map(|c| c.ty.clone()).collect();
        let inner = self.query(query)?;
        self.gathered_rows(&inner, types)
    }

    /// The table function with the rows of a SELECT whose columns are `c0`, `c1` and so on.
    fn gathered_rows(&mut self, inner: &str, types: Vec<Type>) -> Result<String> {
        let names: Vec<String> = (0..types.len()).map(|n| format!("c{n}")).collect();
        let aggregate = self.out.aggregates.len();
        self.out.aggregates.push(AggregateCall {
            kind: AggregateKind::Records,
            arguments: types.clone(),
            result: Type::Array(Box::new(Type::Record)),
            distinct: false,
            order: Vec::new(),
        });
        let gathered = call("pyql_aggregate_rows", aggregate, &names);
        let columns = types.len();
        let number = self.source(FunctionSource::Records(types));
        let array = format!("(SELECT {gathered} FROM ({inner}))");
        rows_call(number, &[array], columns)
    }
}

/// The call that returns the rows of a [`Renderer::written_source`].
pub(super) fn written_call(table: &Table, source: usize) -> Result<String> {
    let name = match table.columns.len() {
        columns if columns <= NARROW_COLUMNS => "_pyql_written",
        columns if columns <= WIDE_COLUMNS => "_pyql_written_wide",
        _ => return Err(Error::unsupported("rows of so many columns")),
    };
    Ok(format!("{name}({source})"))
}

/// Renders the scan of a temporary table. `number` is the index of its source.
fn temporary_rows(table: &Table, number: usize) -> String {
    let first_key = table.key_positions().first().copied();
    let columns = table.columns.iter().enumerate().map(|(position, column)| {
        let sorts_alike = column.ty.is_integer()
            || matches!(column.ty, Type::Text | Type::Varchar(_) | Type::Uuid);
        if sorts_alike && first_key == Some(position) {
            format!("first_key AS {}", quoted(&column.storage_name()))
        } else {
            format!("c{position} AS {}", quoted(&column.storage_name()))
        }
    });
    let columns = columns.collect::<Vec<_>>().join(", ");
    if table.columns.len() <= NARROW_COLUMNS {
        format!("(SELECT {columns} FROM _pyql_temporary({number}))")
    } else {
        format!("(SELECT {columns} FROM _pyql_temporary_wide({number}))")
    }
}

/// The column names `c0, c1, …`.
pub(super) fn names(width: usize) -> String {
    let names: Vec<String> = (0..width).map(|position| format!("c{position}")).collect();
    names.join(", ")
}

/// Renders the table-valued function that returns the rows of a source.
pub(super) fn rows_call(number: usize, arguments: &[String], columns: usize) -> Result<String> {
    if arguments.len() > MAX_SOURCE_ARGUMENTS {
        return Err(Error::unsupported(format_args!(
            "a function in FROM over more than {MAX_SOURCE_ARGUMENTS} columns"
        )));
    }
    let name = match columns {
        columns if columns <= NARROW_COLUMNS => "_pyql_rows",
        columns if columns <= WIDE_COLUMNS => "_pyql_rows_wide",
        _ => return Err(Error::unsupported("rows of so many columns")),
    };
    Ok(call(name, number, arguments))
}

/// Whether the item contains a RIGHT or FULL join, which must not include the
/// items before it in its left side.
fn needs_left_side(item: &From) -> bool {
    match item {
        From::Join { kind, left, .. } => {
            matches!(kind, JoinKind::Right | JoinKind::Full) || needs_left_side(left)
        }
        _ => false,
    }
}
