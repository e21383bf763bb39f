//! ALTER TABLE for columns and names. Constraints are in `alter_constraint`.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState, StatementNotice};
use pyql_binder::names::scope::Clause;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Column, CommentTarget, IndexKey, Sequence, Table};
use pyql_catalog::stored_sql::StoredSql;
use pyql_expression::coerce::Strength;
use pyql_expression::evaluate;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_parser::syntax::{
    AlterAction, AlterTable, ColumnDefinition, Expr, Location, Name, PartitionAction, Path,
    SecurityAction, TableConstraintKind, TypeName,
};
use pyql_plan::statement::{ColumnFill, SchemaCheck};
use pyql_types::id::TableId;
use pyql_types::{Type, Value};

use super::create::{Draft, in_order};
use crate::planner::{DdlPlanner, TABLE_RELATION};

impl DdlPlanner<'_> {
    pub(crate) fn alter_table(&mut self, alter: &AlterTable) -> Result<&'static str> {
        const TAG: &str = "ALTER TABLE";
        let Some(table) = self.heading(&alter.path)? else {
            if let Some(sequence) = self.find_sequence(&alter.path) {
                return self.alter_as_sequence(alter, &sequence);
            }
            match (self.find_index(&alter.path), alter.actions.as_slice()) {
                (Some(_), [AlterAction::RenameTable(name)]) => {
                    return self.rename_index(&alter.path, name, false).map(|_| TAG);
                }
                (
                    Some(_),
                    [AlterAction::Nothing | AlterAction::Security(SecurityAction::Owner(_))],
                ) => {
                    return Ok(TAG);
                }
                (Some((_, index)), [AlterAction::Options(parameters, is_set)]) => {
                    self.relation_properties(index.0)
                        .change_parameters(parameters, *is_set);
                    return Ok(TAG);
                }
                (Some(index), [AlterAction::IndexStatistics(column, target)]) => {
                    return self
                        .set_index_statistics(index, column, *target)
                        .map(|()| TAG);
                }
                (Some(index), [AlterAction::Partition(PartitionAction::AttachIndex(path))]) => {
                    return self.attach_index(index, path).map(|()| TAG);
                }
                (Some(root), [AlterAction::Partition(PartitionAction::NameIndex(path, name))])
                    if self.actor().is_system() =>
                {
                    return self.name_attached_index(root, path, name).map(|()| TAG);
                }
                (Some(_), _) => return Err(Error::unsupported("this change of an index")),
                _ => {}
            }
            if alter.if_exists {
                self.notices.push(StatementNotice::skipped(format!(
                    "relation \"{}\" does not exist",
                    pyql_binder::dotted(&alter.path)
                )));
                return Ok(TAG);
            }
            return Err(self.unknown_relation(&alter.path));
        };
        self.expect_owner(table.id.0)?;
        let mut actions: Vec<_> = alter.actions.iter().collect();
        actions.sort_by_key(|action| pass(action));
        for same in actions.chunk_by_mut(|one, next| pass(one) == pass(next)) {
            if let [AlterAction::SetType { .. }, _, ..] = same {
                self.order_conversions(&table, same)?;
            }
        }
        self.is_only = alter.only;
        // A server drops a column from all partitions at once, so the log completes each drop too.
        for round in actions.chunk_by(|action, _| pass(action) > 0) {
            self.enter(table.namespace);
            for action in round {
                self.expect_alterable(table.id, action)?;
                if !self.alter_view(table.id, action)? {
                    self.alter_action(table.id, action)?;
                }
            }
            self.recheck_foreign_keys(table.id)?;
            self.alter_partitions(table.id, round)?;
        }
        Ok(TAG)
    }

    /// Applies ALTER TABLE to a sequence, which PostgreSQL allows for actions
    /// that all relations have.
    fn alter_as_sequence(
        &mut self,
        alter: &AlterTable,
        sequence: &Sequence,
    ) -> Result<&'static str> {
        for action in &alter.actions {
            match action {
                AlterAction::Nothing => {}
                AlterAction::Security(action) => self.alter_security(sequence.id.0, action)?,
                AlterAction::RenameTable(name) => {
                    self.alter_sequence(&alter.path, false, &[], Some(name))?;
                }
                _ => {
                    let message = format!("\"{}\" is not a table", sequence.name);
                    return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
                }
            }
        }
        Ok("ALTER TABLE")
    }

    pub(crate) fn alter_action(&mut self, id: TableId, action: &AlterAction) -> Result<()> {
        let table = self.current(id)?;
        match action {
            AlterAction::AddColumn {
                definition,
                if_not_exists,
            } => self.add_column(&table, definition, *if_not_exists),
            AlterAction::DropColumn {
                name,
                if_exists,
                cascade,
            } => self.drop_used_column(&table, name, *if_exists, *cascade),
            AlterAction::RenameColumn { from, to } => self.rename_column(&table, from, to),
            AlterAction::RenameTable(name) => self.rename_table(&table, name),
            AlterAction::SetDefault { column, default } => {
                self.set_default(&table, column, default.as_ref())
            }
            AlterAction::SetNotNull { column, not_null } => {
                self.set_not_null(&table, column, *not_null)
            }
            AlterAction::SetType {
                column,
                ty,
                collation,
                using,
            } => self.retype_column(&table, column, ty, collation.as_ref(), using.as_ref()),
            AlterAction::AddIdentity {
                column,
                always,
                options,
            } => self.add_identity(&table, column, *always, options),
            AlterAction::SetIdentity {
                column,
                always,
                options,
            } => self.set_identity(&table, column, *always, options),
            AlterAction::DropIdentity { column, if_exists } => {
                self.drop_identity(&table, column, *if_exists)
            }
            AlterAction::DropExpression { column, if_exists } => {
                self.drop_expression(&table, column, *if_exists)
            }
            AlterAction::RenameConstraint { from, to } => self.rename_constraint(&table, from, to),
            AlterAction::AddConstraint(constraint) => self.add_constraint(&table, constraint),
            AlterAction::DropConstraint {
                name,
                if_exists,
                cascade,
            } => self.drop_constraint(&table, name, *if_exists, *cascade),
            AlterAction::AlterConstraint { name, deferral } => {
                self.alter_constraint(&table, name, *deferral)
            }
            AlterAction::ValidateConstraint(name) => self.validate(&table, &name.text),
            AlterAction::SetTriggers(which, enabled) => {
                self.switch_triggers(&table, which, *enabled)
            }
            AlterAction::Storage(action) => self.alter_storage(&table, action),
            AlterAction::Partition(action) => self.partition_action(&table, action),
            AlterAction::Inherit(parent, true) => self.add_parent(&table, parent),
            AlterAction::Inherit(parent, false) => self.remove_parent(&table, parent),
            AlterAction::Options(parameters, is_set) => {
                self.relation_properties(id.0)
                    .change_parameters(parameters, *is_set);
                Ok(())
            }
            AlterAction::Security(action) => self.alter_security(id.0, action),
            AlterAction::Nothing => Ok(()),
            AlterAction::IndexStatistics(..) => Err(not_an_index(&table)),
        }
    }

    fn retype_column(
        &mut self,
        table: &Arc<Table>,
        column: &Name,
        ty: &TypeName,
        collation: Option<&Path>,
        using: Option<&Expr>,
    ) -> Result<()> {
        let old = self.column(table, column)?;
        let new = self.type_name(ty)?;
        self.drop_limits(table, old, &new)?;
        self.retype_properties(table, column, ty, collation)?;
        let recollated = self.current(table.id)?;
        self.set_type(&recollated, column, new, using.map(|using| (using, table)))?;
        self.redeclare(&recollated, column, ty)
    }

    /// Finds a column of a table by name.
    pub(crate) fn column<'t>(&self, table: &'t Table, name: &Name) -> Result<&'t Column> {
        match table.column_named(&name.text) {
            Some((_, column)) => Ok(column),
            None => Err(Error::new(
                SqlState::UNDEFINED_COLUMN,
                format!(
                    "column \"{}\" of relation \"{}\" does not exist",
                    name.text, table.name
                ),
            )),
        }
    }

    fn add_column(
        &mut self,
        table: &Arc<Table>,
        definition: &ColumnDefinition,
        if_not_exists: bool,
    ) -> Result<()> {
        if table.column_named(&definition.name.text).is_some() {
            let message = format!(
                "column \"{}\" of relation \"{}\" already exists",
                definition.name.text, table.name
            );
            if if_not_exists {
                self.notices.push(StatementNotice::Skipped(
                    SqlState::DUPLICATE_COLUMN,
                    message,
                ));
                return Ok(());
            }
            return Err(Error::new(SqlState::DUPLICATE_COLUMN, message));
        }
        let mut draft = Draft::of(table);
        self.draft_column(&mut draft, definition)?;
        self.draft_defaults(&mut draft)?;
        let Some(column) = draft.edit().columns.pop() else {
            return Err(Error::internal("a column was not drafted"));
        };
        for sequence in draft.sequences {
            self.change(SchemaChange::CreateSequence(sequence))?;
        }
        self.put_column(table, column)?;
        for constraint in &in_order(draft.constraints) {
            let table = self.current(table.id)?;
            self.add_constraint(&table, constraint)?;
        }
        Ok(())
    }

    /// Adds a column, and fills it in the existing rows.
    pub(crate) fn put_column(&mut self, table: &Arc<Table>, column: Column) -> Result<()> {
        let filled = match &column.generated {
            Some(text) => self.generated_value(text, table, &column)?,
            None => self.filling(&column)?,
        };
        let fill = match &filled.kind {
            ExpressionKind::Constant(value) => value.clone(),
            _ => Value::Null,
        };
        if column.not_null && filled.is_null_constant() {
            self.checks.push(SchemaCheck::NoRows {
                table: table.id,
                column: column.name.clone(),
            });
        }
        if !matches!(filled.kind, ExpressionKind::Constant(_)) {
            self.column_fills.push(ColumnFill {
                table: table.id,
                column: column.id,
                relation: TABLE_RELATION,
                value: filled.clone(),
            });
        }
        self.replaced
            .insert(column.id, self.in_original(&filled, table)?);

        self.check_domains(table.id, column.id, column.declared())?;
        self.change(SchemaChange::AddColumn {
            table: table.id,
            column,
            fill,
        })
    }

    /// Returns the value of a new column in existing rows, as a constant if
    /// possible.
    fn filling(&self, column: &Column) -> Result<Expression> {
        let text = match (&column.identity, self.schema.default_of(column)) {
            (Some(identity), _) => StoredSql::next_value(identity.sequence),
            (None, Some(text)) => text.clone(),
            (None, None) => return Ok(Expression::constant(Value::Null, column.ty.clone())),
        };
        let value = self.binder(None, Clause::Default, |binder| {
            let value = binder.stored_expression(&text)?;
            binder.coerce(value, &column.ty, Strength::Assignment, Location(0))
        })?;
        if !evaluate::is_immutable(&value) {
            return Ok(value);
        }
        let constant = evaluate::evaluate(&value, &evaluate::NoScope, self.binding.context)?;
        Ok(Expression::constant(constant, column.ty.clone()))
    }

    pub(crate) fn drop_column(
        &mut self,
        table: &Arc<Table>,
        name: &Name,
        if_exists: bool,
        cascade: bool,
    ) -> Result<()> {
        let column = match self.column(table, name) {
            Ok(column) => column.clone(),
            Err(error) if if_exists => {
                self.notices.push(StatementNotice::skipped(error.message()));
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        let what = format!("column {} of table {}", column.name, table.name);

        for key in &table.foreign_keys {
            let own = key.parent == table.id && key.parent_columns.contains(&column.id);
            if own || key.columns.contains(&column.id) {
                self.change(SchemaChange::DropConstraint {
                    table: table.id,
                    constraint: key.id,
                })?;
            }
        }
        for check in &table.checks {
            if check.expression.uses_column(column.id) {
                self.change(SchemaChange::DropConstraint {
                    table: table.id,
                    constraint: check.id,
                })?;
            }
        }
        for index in &table.indexes {
            if index
                .columns
                .iter()
                .any(|part| part.key == IndexKey::Column(column.id))
                || index.expressions().any(|sql| sql.uses_column(column.id))
                || index.options.include.contains(&column.id)
            {
                self.change(SchemaChange::DropIndex {
                    table: table.id,
                    index: index.id,
                })?;
                self.drop_orphaned(table.id, &what, cascade)?;
            }
        }
        self.drop_keys_with(table, &column, &what, cascade)?;
        self.change(SchemaChange::DropColumn {
            table: table.id,
            column: column.id,
        })
    }

    /// Returns the position of a column that can get a new name.
    pub(crate) fn renamed_column(&self, table: &Table, from: &Name, to: &Name) -> Result<usize> {
        let Some((position, _)) = table.column_named(&from.text) else {
            return Err(Error::new(
                SqlState::UNDEFINED_COLUMN,
                format!("column \"{}\" does not exist", from.text),
            ));
        };
        self.check_column_name(to)?;
        if table.column_named(&to.text).is_some() {
            return Err(Error::new(
                SqlState::DUPLICATE_COLUMN,
                format!(
                    "column \"{}\" of relation \"{}\" already exists",
                    to.text, table.name
                ),
            ));
        }
        Ok(position)
    }

    fn rename_column(&mut self, table: &Arc<Table>, from: &Name, to: &Name) -> Result<()> {
        let position = self.renamed_column(table, from, to)?;
        self.change(SchemaChange::RenameColumn {
            table: table.id,
            column: table.columns[position].id,
            name: to.text.clone(),
        })
    }

    fn rename_table(&mut self, table: &Arc<Table>, name: &Name) -> Result<()> {
        self.not_reserved(name)?;
        if self.is_taken(&name.text) {
            return Err(Error::new(
                SqlState::DUPLICATE_TABLE,
                format!("relation \"{}\" already exists", name.text),
            ));
        }
        self.change(SchemaChange::RenameTable {
            table: table.id,
            name: name.text.clone(),
        })
    }

    fn set_default(
        &mut self,
        table: &Arc<Table>,
        name: &Name,
        default: Option<&Expr>,
    ) -> Result<()> {
        let column = self.column(table, name)?;
        if column.identity.is_some() {
            return Err(Error::new(
                SqlState::SYNTAX_ERROR,
                format!(
                    "column \"{}\" of relation \"{}\" is an identity column",
                    column.name, table.name
                ),
            )
            .hint("Use ALTER TABLE ... ALTER COLUMN ... DROP IDENTITY instead."));
        }
        if column.generated.is_some() {
            let message = format!(
                "column \"{}\" of relation \"{}\" is a generated column",
                column.name, table.name
            );
            return Err(Error::new(SqlState::SYNTAX_ERROR, message));
        }
        let default = match default {
            Some(expr) => self.default_text(expr, column)?,
            None => None,
        };
        self.change(SchemaChange::SetDefault {
            table: table.id,
            column: column.id,
            default,
        })
    }

    fn set_not_null(&mut self, table: &Arc<Table>, name: &Name, not_null: bool) -> Result<()> {
        let column = self.column(table, name)?;
        let properties = self.properties(CommentTarget::Column(table.id, column.id));
        properties.inherits_not_null = false;
        properties.not_null_name.take_if(|_| !not_null);
        if column.not_null == not_null {
            return Ok(());
        }
        if not_null {
            self.check_not_null(table, column);
        } else {
            self.check_not_in_identity(table, name)?;
            if let Some(columns) = table.primary_key()
                && columns.contains(&column.id)
            {
                return Err(Error::new(
                    SqlState::INVALID_TABLE_DEFINITION,
                    format!("column \"{}\" is in a primary key", column.name),
                ));
            }
            if column.identity.is_some() {
                return Err(Error::new(
                    SqlState::SYNTAX_ERROR,
                    format!(
                        "column \"{}\" of relation \"{}\" is an identity column",
                        column.name, table.name
                    ),
                ));
            }
        }
        self.change(SchemaChange::SetNotNull {
            table: table.id,
            column: column.id,
            not_null,
        })
    }

    /// Requires that existing rows have a value in a column.
    pub(crate) fn check_not_null(&mut self, table: &Table, column: &Column) {
        if let Some(filled) = self.replaced.get(&column.id) {
            if filled.is_null_constant() {
                self.checks.push(SchemaCheck::NoRows {
                    table: table.id,
                    column: column.name.clone(),
                });
            } else if let Some(position) = self.converted_from(column.id) {
                self.checks.push(SchemaCheck::NotNull {
                    table: table.id,
                    column: position,
                });
            } else if let Some(position) = table.position(column.id) {
                self.later_checks.push(SchemaCheck::NotNull {
                    table: table.id,
                    column: position,
                });
            }
            return;
        }
        let base = self.binding.schema.table(table.id);
        if let Some(position) = base.and_then(|base| base.position(column.id)) {
            self.checks.push(SchemaCheck::NotNull {
                table: table.id,
                column: position,
            });
        }
    }

    /// `using` comes with the table as it was before the column got its new collation.
    pub(crate) fn set_type(
        &mut self,
        table: &Arc<Table>,
        name: &Name,
        ty: Type,
        using: Option<(&Expr, &Arc<Table>)>,
    ) -> Result<()> {
        let column = self.column(table, name)?.clone();

        if column.generated.is_some() && using.is_some() {
            let message = "cannot specify USING when altering type of generated column";
            return Err(Error::new(SqlState(*b"42611"), message));
        }
        self.check_type_change(table, &column, &ty)?;
        self.check_indexed_type(table, column.id, &ty.base())?;
        let (using, before) = using.unzip();
        let value_in = |table| self.converted_value(table, (name, &column), &ty, using);
        let value = value_in(before.unwrap_or(table))?;
        // Replicas would bind USING under the new collation.
        let needs_old_collation = value_in(table).ok().as_ref() != Some(&value);
        let default = self.converted_default(&column, &ty)?;
        let original = self.in_original(&value, table)?;
        let widens = super::alter_type::widening(table, &column, &ty, &value).is_some();
        // A volatile value is computed only once, when the column is filled.
        if !widens && !pyql_expression::visit::is_volatile(&original) {
            self.check_convertible(table.id, original.clone());
        }
        self.replaced
            .insert(column.id, pyql_binder::types::domain::unchecked(&original));
        if default.is_some() {
            self.change(SchemaChange::SetDefault {
                table: table.id,
                column: column.id,
                default: None,
            })?;
        }
        let is_bpchar_key = ty == Type::Char(None) && table.is_in_key(column.id);
        if needs_old_collation {
            self.convert_on_leader(table, column.id, ty, value)?;
        } else {
            self.convert(table, &column, ty, value)?;
        }
        if is_bpchar_key && self.binding.has_source(table) {
            self.check_unpadded_keys(&[(table.id, column.id)])?;
        }
        if let Some(default) = default {
            self.change(SchemaChange::SetDefault {
                table: table.id,
                column: column.id,
                default: Some(default),
            })?;
        }
        self.recheck_conditions(table.id, &column)?;
        if !widens {
            self.recheck_values(table.id, &column)?;
        }
        self.restate_expressions(table.id, &column)
    }

    /// Binds the value that a column gets with a new type.
    fn converted_value(
        &self,
        table: &Arc<Table>,
        (name, column): (&Name, &Column),
        ty: &Type,
        using: Option<&Expr>,
    ) -> Result<Expression> {
        let position = table.position(column.id).unwrap_or_default();
        let (value, at) = match using {
            Some(expr) => {
                let value = self.binder(Some(table), Clause::Transform, |binder| {
                    binder.expression(expr)
                })?;
                (value, expr.location)
            }
            None => {
                let own = Expression::column(TABLE_RELATION, position, column.ty.clone());
                (own, name.location)
            }
        };
        let has_source = self.binding.has_source(table);
        self.binder(Some(table), Clause::Transform, |binder| {
            convertible(binder, &value, column, ty, using.is_some())?;
            // Engines compare keys by their bytes, so these are stored without trailing blanks.
            // With a source, the blanks stay, so that `set_type` can refuse them.
            let is_key = *ty == Type::Char(None) && table.is_in_key(column.id);
            let value = match value.ty {
                Type::Char(_) if is_key && !has_source => {
                    binder.coerce(value, &Type::Text, Strength::Explicit, at)?
                }
                Type::Text | Type::Varchar(_) if is_key && has_source => {
                    binder.coerce(value, ty, Strength::Explicit, at)?
                }
                _ => value,
            };
            binder.coerce(value, ty, Strength::Assignment, at)
        })
    }

    fn converted_default(&self, column: &Column, ty: &Type) -> Result<Option<StoredSql>> {
        let Some(text) = &column.default else {
            return Ok(None);
        };
        self.binder(None, Clause::Default, |binder| {
            let value = binder.stored_expression(text)?;
            if !binder.can_coerce(&value.ty, ty, Strength::Assignment) {
                return Err(Error::new(
                    SqlState::DATATYPE_MISMATCH,
                    format!(
                        "default for column \"{}\" cannot be cast automatically to type {ty}",
                        column.name
                    ),
                ));
            }
            binder.coerce(
                value,
                &ty.without_modifier(),
                Strength::Assignment,
                Location(0),
            )
        })?;
        Ok(Some(text.clone()))
    }
}

/// Fails unless the values of a column, or the result of USING, can be assigned
/// to the new type.
fn convertible(
    binder: &pyql_binder::Binder<'_>,
    value: &Expression,
    column: &Column,
    ty: &Type,
    using: bool,
) -> Result<()> {
    if binder.can_coerce(&value.ty, ty, Strength::Assignment) {
        return Ok(());
    }
    let (what, hint) = if using {
        (
            "result of USING clause for column",
            "You might need to add an explicit cast.".to_owned(),
        )
    } else {
        let name = pyql_expression::deparse::identifier(&column.name);
        (
            "column",
            format!("You might need to specify \"USING {name}::{ty}\"."),
        )
    };
    Err(Error::new(
        SqlState::DATATYPE_MISMATCH,
        format!(
            "{what} \"{}\" cannot be cast automatically to type {ty}",
            column.name
        ),
    )
    .hint(hint))
}

/// The order in which PostgreSQL runs the actions of one statement.
fn pass(action: &AlterAction) -> u8 {
    match action {
        AlterAction::DropColumn { .. }
        | AlterAction::DropConstraint { .. }
        | AlterAction::DropIdentity { .. }
        | AlterAction::DropExpression { .. }
        | AlterAction::SetDefault { default: None, .. }
        | AlterAction::SetNotNull {
            not_null: false, ..
        } => 0,
        AlterAction::SetType { .. } => 1,
        AlterAction::AddColumn { .. } => 2,
        AlterAction::SetNotNull { .. } => 3,
        AlterAction::AddConstraint(constraint)
            if matches!(constraint.kind, TableConstraintKind::ForeignKey { .. }) =>
        {
            5
        }
        AlterAction::AddConstraint(_) | AlterAction::AddIdentity { .. } => 4,
        _ => 6,
    }
}

fn not_an_index(table: &Table) -> Error {
    let message = format!("\"{}\" is not an index", table.name);
    Error::new(SqlState::WRONG_OBJECT_TYPE, message)
}
