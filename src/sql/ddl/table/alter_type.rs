//! ALTER COLUMN TYPE: converts the values of the column, and rechecks and rewrites the constraints
//! and expressions that use it.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_binder::is_same_everywhere;
use pyql_binder::names::scope::Clause;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Check, Column, ForeignKey, IndexKey, PrimaryKey, Sequence, Table};
use pyql_catalog::stored_sql::StoredSql;
use pyql_expression::entry_table::EntryTable;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::Volatility;
use pyql_expression::{coerce, evaluate, visit};
use pyql_parser::syntax::AlterAction;
use pyql_plan::statement::{CONVERTED_COLUMN, ColumnFill, SchemaCheck};
use pyql_types::id::{ColumnId, TableId};
use pyql_types::settings::Settings;
use pyql_types::{Type, Value};

use super::constraint::comparable;
use super::generated::generated_from;
use super::sequence::set_sequence_type;
use crate::index::create::not_immutable;
use crate::planner::{DdlPlanner, TABLE_RELATION};

impl DdlPlanner<'_> {
    /// Orders the type changes of one statement. Each USING must see the old row, but the columns are
    /// converted one by one. So a column is converted after all conversions that read it.
    pub(crate) fn order_conversions(
        &self,
        table: &Arc<Table>,
        actions: &mut [&AlterAction],
    ) -> Result<()> {
        let mut readers = vec![0; table.columns.len()];
        let mut left = Vec::new();
        for action in actions.iter().copied() {
            let (written, read) = self.converted_and_read(table, action);
            read.iter().for_each(|at| readers[*at] += 1);
            left.push((action, written, read));
        }
        for place in actions {
            let next = left.iter().position(|(_, written, read)| {
                written.is_none_or(|at| readers[at] == usize::from(read.contains(&at)))
            });
            let Some(next) = next else {
                let what = "converting a column twice, or columns from each other's values, in one statement";
                return Err(Error::unsupported(what)
                    .hint("Keep the old values in a new column, and use several statements."));
            };
            let (action, _, read) = left.remove(next);
            read.iter().for_each(|at| readers[*at] -= 1);
            *place = action;
        }
        Ok(())
    }

    /// The position of the column that an action converts, and those that it reads. The action itself
    /// reports its errors later.
    fn converted_and_read(
        &self,
        table: &Arc<Table>,
        action: &AlterAction,
    ) -> (Option<usize>, BTreeSet<usize>) {
        let mut read = BTreeSet::new();
        let AlterAction::SetType { column, using, .. } = action else {
            return (None, read);
        };
        let written = table.column_named(&column.text).map(|(at, _)| at);
        let Some(using) = using else {
            return (written, written.into_iter().collect());
        };
        let bound = self.binder(Some(table), Clause::Transform, |binder| {
            binder.expression(using)
        });
        if let Ok(value) = bound {
            visit::columns(&value, &mut |relation, at| {
                if relation == TABLE_RELATION && at < table.columns.len() {
                    read.insert(at);
                }
            });
        }
        (written, read)
    }

    /// Fails if something relies on the type of a column.
    pub(crate) fn check_type_change(
        &self,
        table: &Arc<Table>,
        column: &Column,
        ty: &Type,
    ) -> Result<()> {
        // No replica may be asked to convert the values.
        if ty.base() != column.ty && self.schema.provider_of_type(ty.base().element()).is_none() {
            ty.refuse_opaque("converting a column")?;
        }
        self.expect_no_view_of(table, column)?;
        self.expect_no_trigger_of(table, column)?;
        if let Some(other) = generated_from(table, column.id).next() {
            let message = "cannot alter type of a column used by a generated column";
            let detail = format!(
                "Column \"{}\" is used by generated column \"{}\".",
                column.name, other.name
            );
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).detail(detail));
        }
        if let Some(text) = &column.generated {
            self.generated_value(
                text,
                table,
                &Column {
                    ty: ty.clone(),
                    ..column.clone()
                },
            )?;
        }
        if column.identity.is_some() && !ty.is_integer() {
            let message = "identity column type must be smallint, integer, or bigint";
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
        }
        Ok(())
    }

    /// Makes the statement fail if `value` cannot be computed for a row of the table.
    pub(crate) fn check_convertible(&mut self, table: TableId, value: Expression) {
        let is_null = |operand, negated| Expression {
            kind: ExpressionKind::IsNull {
                operand: Box::new(operand),
                negated,
            },
            ty: Type::Bool,
        };
        // This condition is always true, but checking it computes the value.
        self.checks.push(SchemaCheck::Holds {
            table,
            relation: TABLE_RELATION,
            condition: is_null(is_null(value, false), true),
            constraint: String::new(),
        });
    }

    /// Changes the type of a column and converts its values. Replicas compute these themselves,
    /// unless they depend on the session or the time.
    pub(crate) fn convert(
        &mut self,
        of: &Table,
        old: &Column,
        ty: Type,
        value: Expression,
    ) -> Result<()> {
        let table = of.id;
        let column = old.id;
        if let Some(sequence) = old
            .identity
            .as_ref()
            .and_then(|identity| self.schema.sequences.get(&identity.sequence))
        {
            let mut sequence = Sequence::clone(sequence);
            set_sequence_type(&mut sequence, ty.clone());
            self.set_options(&mut sequence, &[], false)?;
            self.change(SchemaChange::AlterSequence(sequence))?;
        }
        if let Some(change) = widening(of, old, &ty, &value) {
            return self.change(change);
        }
        if self.is_same_everywhere(&value) {
            let using = self.deparse(&pyql_binder::types::domain::unchecked(&value), Some(of));
            return self.change(SchemaChange::SetType {
                table,
                column,
                ty,
                using,
            });
        }
        self.convert_on_leader(of, column, ty, value)
    }

    /// Changes the type of a column to take values that the leader computes into another column.
    pub(crate) fn convert_on_leader(
        &mut self,
        of: &Table,
        column: ColumnId,
        ty: Type,
        value: Expression,
    ) -> Result<()> {
        let table = of.id;
        let id = self.conversion_column(of, column);
        let added = Column::new(id, CONVERTED_COLUMN, ty.clone());
        self.column_fills.push(ColumnFill {
            table,
            column: id,
            relation: TABLE_RELATION,
            value,
        });
        self.change(SchemaChange::AddColumn {
            table,
            column: added,
            fill: Value::Null,
        })?;
        self.change(SchemaChange::SetType {
            table,
            column,
            ty,
            using: CONVERTED_COLUMN.to_owned(),
        })?;
        self.change(SchemaChange::DropColumn { table, column: id })
    }

    fn is_same_everywhere(&self, value: &Expression) -> bool {
        let own = &*self.binding.context.settings;
        let usual = Settings {
            search_path: own.search_path.clone(),
            encoding: own.encoding,
            ..Settings::default()
        };
        let mut varies = |part: &Expression| match &part.kind {
            ExpressionKind::Call { function, .. } => function.volatility != Volatility::Immutable,
            _ => false,
        };
        evaluate::is_immutable(value) || (*own == usual && !visit::any(value, &mut varies))
    }

    /// The old position of the column whose values a column gets, if they are only cast.
    pub(crate) fn converted_from(&self, column: ColumnId) -> Option<usize> {
        source(self.replaced.get(&column)?, |_, _| true)
    }

    /// Replaces the checks and indexes whose expressions need other casts for a column's new type.
    fn restate(&mut self, of: &Arc<Table>, column: ColumnId) -> Result<()> {
        let table = of.id;
        let mut drops = Vec::new();
        let mut additions = Vec::new();
        let restated = |sql: &StoredSql| {
            if sql.uses_column(column) {
                self.restated(sql, of)
            } else {
                Ok(sql.clone())
            }
        };
        // With the new type, an expression without the mark could be refused for an old meaning.
        let lacks_mark = |sql: &StoredSql| sql.uses_column(column) && !sql.is_marked();
        for old in &of.checks {
            let check = Check {
                expression: restated(&old.expression)?,
                ..old.clone()
            };
            if check != *old || lacks_mark(&old.expression) {
                drops.push(SchemaChange::DropConstraint {
                    table,
                    constraint: check.id,
                });
                additions.push(SchemaChange::AddCheck { table, check });
            }
        }
        for old in &of.indexes {
            let mut index = old.clone();
            for part in &mut index.columns {
                if let IndexKey::Expression(sql, ty) = &mut part.key {
                    *ty = self.stored(sql, of)?.ty;
                }
            }
            for sql in index.expressions_mut() {
                *sql = restated(sql)?;
            }
            index.options.collators = self.collators(of, &index)?;
            if index != *old || old.expressions().any(lacks_mark) {
                drops.push(SchemaChange::DropIndex {
                    table,
                    index: index.id,
                });
                additions.push(SchemaChange::AddIndex { table, index });
            }
        }
        drops
            .into_iter()
            .chain(additions)
            .try_for_each(|change| self.change(change))
    }

    /// Checks the CHECK constraints on a column again after its type has changed.
    pub(crate) fn recheck_conditions(&mut self, id: TableId, column: &Column) -> Result<()> {
        let table = self.current(id)?;
        for check in table.checks.iter().filter(|check| !check.not_valid) {
            if check.expression.uses_column(column.id) {
                let condition = self.stored(&check.expression, &table)?;
                self.check_holds(&table, &condition, &check.name)?;
            }
        }
        Ok(())
    }

    /// Checks the other constraints of a table again after the values of a column have changed.
    pub(crate) fn recheck_values(&mut self, id: TableId, column: &Column) -> Result<()> {
        let table = self.current(id)?;
        if column.not_null {
            self.check_not_null(&table, column);
        }
        for index in table.indexes.iter().filter(|index| index.unique) {
            self.check_unique(&table, index)?;
        }
        let exclusions = table.indexes.iter().filter(|index| index.is_exclusion());
        self.later_checks
            .extend(exclusions.map(|index| SchemaCheck::Exclusion(table.id, index.id)));
        if let PrimaryKey::Declared { columns, name, .. } = &table.key
            && columns.contains(&column.id)
        {
            self.check_key(&table, columns, name)?;
        }
        Ok(())
    }

    /// Adapts the expressions over a column to its new type, and checks those of indexes.
    pub(crate) fn restate_expressions(&mut self, id: TableId, column: &Column) -> Result<()> {
        self.restate(&self.current(id)?, column.id)?;
        let table = self.current(id)?;
        let position = table.position(column.id);
        let entry_tables = EntryTable::all(&table, &self.schema, self.binding.context.binder)?;
        let mut changed = entry_tables
            .iter()
            .filter(|table| position.is_some_and(|at| table.used.contains(&at)));
        changed.try_for_each(|entries| {
            let keys = entries.keys.iter().map(|key| ("expression", key));
            let mut all = keys.chain(
                entries
                    .predicate
                    .iter()
                    .map(|predicate| ("predicate", predicate)),
            );
            match all.find(|entry| !is_same_everywhere(entry.1)) {
                Some((what, _)) => Err(not_immutable(what)),
                None => self.check_computable(&table, entries),
            }
        })
    }

    /// Checks the foreign keys from and to the columns that the statement has converted.
    pub(crate) fn recheck_foreign_keys(&mut self, id: TableId) -> Result<()> {
        let (schema, Some(before)) = (self.schema.clone(), self.binding.schema.table(id)) else {
            return Ok(());
        };
        let own = schema.table(id).into_iter().flat_map(|child| {
            child
                .foreign_keys
                .iter()
                .map(move |key| (child, key, &key.columns))
        });
        let others = schema
            .children_of(id)
            .map(|(child, key)| (child, key, &key.parent_columns));
        for (child, key, columns) in own.chain(others) {
            let converted = columns
                .iter()
                .filter_map(|column| Some((before.position(*column)?, self.replaced.get(column)?)));
            let kept: Vec<bool> = converted
                .map(|(at, value)| source(value, keeps_value) == Some(at))
                .collect();
            if kept.is_empty() {
                continue;
            }
            let parent = self.current(key.parent)?;
            for (own, other) in key.columns.iter().zip(&key.parent_columns) {
                comparable(child, *own, &parent, *other, &key.name)?;
            }
            if kept.contains(&false) && !key.not_valid {
                self.check_parents_later(child, key)?;
            }
        }
        Ok(())
    }

    /// Requires that each row has a parent row after the changes.
    pub(crate) fn check_parents_later(&mut self, child: &Table, key: &ForeignKey) -> Result<()> {
        let check = parents_check(child, key, &*self.current(key.parent)?, &key.parent_columns);
        self.later_checks.push(check);
        Ok(())
    }
}

/// The check of a foreign key against these columns of its parent, or of a partition that is
/// detached.
pub(crate) fn parents_check(
    child: &Table,
    key: &ForeignKey,
    parent: &Table,
    parent_columns: &[ColumnId],
) -> SchemaCheck {
    let columns = key.columns.iter().filter_map(|id| {
        let (at, column) = child.position(*id).zip(child.column(*id))?;
        Some((
            column.name.clone(),
            Expression::column(TABLE_RELATION, at, column.ty.clone()),
        ))
    });
    let positions = parent_columns.iter();
    let is_detached = parent.id != key.parent;
    SchemaCheck::ForeignKey {
        table: child.id,
        relation: TABLE_RELATION,
        columns: columns.collect(),
        parent: parent.id,
        parent_columns: positions.filter_map(|id| parent.position(*id)).collect(),
        constraint: key.name.clone(),
        collators: parent.collators_of(key),
        match_full: key.match_full && !is_detached,
        is_detached,
    }
}

/// The step that changes no row, if `value` is the column itself in a wider type.
pub(crate) fn widening(
    table: &Table,
    column: &Column,
    ty: &Type,
    value: &Expression,
) -> Option<SchemaChange> {
    let is_itself = source(value, Type::widens_to) == table.position(column.id);
    if !is_itself {
        return None;
    }
    SchemaChange::widening(table, column.id, ty)
}

/// The position of the column that an expression consists of, apart from allowed casts.
fn source(value: &Expression, allows: fn(&Type, &Type) -> bool) -> Option<usize> {
    match &value.kind {
        ExpressionKind::Column { column, .. } => Some(*column),
        ExpressionKind::Cast { operand, .. } if allows(&operand.ty, &value.ty) => {
            source(operand, allows)
        }
        _ => None,
    }
}

/// Whether a cast returns an equal value or fails.
fn keeps_value(from: &Type, to: &Type) -> bool {
    from.widens_to(to) || coerce::is_relabel(from, to) || (from.is_integer() && to.is_integer())
}
