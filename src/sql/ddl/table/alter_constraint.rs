//! ALTER TABLE for constraints, and the conditions that existing rows must
//! satisfy.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState, StatementNotice};
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{ForeignKey, Index, IndexColumn, IndexKey, PrimaryKey, Table};
use pyql_catalog::stored_sql::StoredSql;
use pyql_expression::deparse;
use pyql_expression::evaluate::walk;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::Intrinsic;
use pyql_expression::query::RelationId;
use pyql_expression::visit;
use pyql_parser::syntax::{KeyOptions, Name, TableConstraint, TableConstraintKind};
use pyql_plan::statement::SchemaCheck;
use pyql_types::Type;
use pyql_types::id::{ColumnId, ObjectId, TableId};

use super::constraint::{column_ids, constraint_names, expect_inheritable};
use super::create::Draft;
use crate::planner::{DdlPlanner, TABLE_RELATION};

impl DdlPlanner<'_> {
    pub(crate) fn add_constraint(
        &mut self,
        table: &Arc<Table>,
        constraint: &TableConstraint,
    ) -> Result<()> {
        expect_inheritable(constraint, table, self.schema.is_partitioned(table.id))?;
        if self.merge_check(table, constraint)? {
            return Ok(());
        }
        let given = constraint.name.as_ref();
        match &constraint.kind {
            TableConstraintKind::PrimaryKey { columns, options } => {
                self.add_primary_key(table, (columns, options), constraint)
            }
            TableConstraintKind::Unique { columns, options } => {
                let location = constraint.location;
                let index = self.unique_index(table, columns, options, given, location)?;
                self.check_unique(table, &index)?;
                self.change(SchemaChange::AddIndex {
                    table: table.id,
                    index,
                })
            }
            TableConstraintKind::Exclude(index, operators, options) => {
                let index = self.exclusion_index(table, (index, operators, options), given)?;
                let table = table.id;
                self.later_checks
                    .push(SchemaCheck::Exclusion(table, index.id));
                self.change(SchemaChange::AddIndex { table, index })
            }
            TableConstraintKind::Check(expr) => {
                let (mut check, condition) = self.check(table, expr, given)?;
                self.note_no_inherit(check.id, constraint);
                check.not_valid = constraint.not_valid;
                if !check.not_valid {
                    self.check_holds(table, &condition, &check.name)?;
                }
                self.change(SchemaChange::AddCheck {
                    table: table.id,
                    check,
                })
            }
            TableConstraintKind::ForeignKey { columns, reference } => {
                for (name, column) in self.like_parents(table, constraint) {
                    self.set_collation(&self.current(table.id)?, &name, column.collation)?;
                    self.set_type(&self.current(table.id)?, &name, column.ty, None)?;
                }
                let table = &self.current(table.id)?;
                let mut key = self.foreign_key(table, columns, reference, given)?;
                key.not_valid = constraint.not_valid;
                if !key.not_valid {
                    self.check_foreign_key(table, &key)?;
                }
                self.change(SchemaChange::AddForeignKey {
                    table: table.id,
                    key,
                })
            }
            TableConstraintKind::UsingIndex {
                primary,
                index,
                options,
            } => {
                let mut index = self.take_index(table, index, given)?;
                if !primary {
                    (index.options.deferrable, index.options.initially_deferred) =
                        (options.deferrable, options.initially_deferred);
                    return self.change(SchemaChange::AddIndex {
                        table: table.id,
                        index,
                    });
                }
                self.key_of_index(table, &index, options, constraint)
            }
        }
    }

    /// Adds a primary key with the name and columns of a dropped index.
    fn key_of_index(
        &mut self,
        table: &Arc<Table>,
        index: &Index,
        options: &KeyOptions,
        constraint: &TableConstraint,
    ) -> Result<()> {
        let name = |text: &str| Name {
            text: text.to_owned(),
            location: constraint.location,
        };
        let names = |ids: &[ColumnId]| -> Vec<Name> {
            ids.iter()
                .filter_map(|id| Some(name(&table.column(*id)?.name)))
                .collect()
        };
        let options = KeyOptions {
            include: names(&index.options.include),
            ..options.clone()
        };
        let named = TableConstraint {
            name: Some(name(&index.name)),
            ..constraint.clone()
        };
        self.add_primary_key(
            table,
            (&names(&column_ids(index).unwrap_or_default()), &options),
            &named,
        )
    }

    /// Handles USING INDEX: drops the index, and returns it as that of the constraint.
    fn take_index(
        &mut self,
        table: &Arc<Table>,
        name: &Name,
        given: Option<&Name>,
    ) -> Result<Index> {
        let Some(index) = table.indexes.iter().find(|index| index.name == name.text) else {
            let message = format!("index \"{}\" does not exist", name.text);
            return Err(self.error(SqlState::UNDEFINED_OBJECT, name.location, message));
        };
        let mut index = index.clone();
        let sorted = |column: &IndexColumn| column.descending || column.nulls_first;
        let expression = |column: &IndexColumn| matches!(column.key, IndexKey::Expression(..));
        let refused = if index.constraint {
            Some((
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                format!(
                    "index \"{}\" is already associated with a constraint",
                    name.text
                ),
            ))
        } else if !index.unique {
            let message = format!("\"{}\" is not a unique index", name.text);
            Some((SqlState::WRONG_OBJECT_TYPE, message))
        } else if index.columns.iter().any(expression) {
            let message = format!("index \"{}\" contains expressions", name.text);
            Some((SqlState::WRONG_OBJECT_TYPE, message))
        } else if index.predicate.is_some() {
            let message = format!("\"{}\" is a partial index", name.text);
            Some((SqlState::WRONG_OBJECT_TYPE, message))
        } else if index.columns.iter().any(sorted) || self.has_own_order(table, &index) {
            let message = format!(
                "index \"{}\" column number 1 does not have default sorting behavior",
                name.text
            );
            Some((SqlState::WRONG_OBJECT_TYPE, message))
        } else {
            None
        };
        if let Some((state, message)) = refused {
            return Err(self.error(state, name.location, message));
        }
        self.change(SchemaChange::DropIndex {
            table: table.id,
            index: index.id,
        })?;
        index.constraint = true;
        if let Some(given) = given
            && given.text != index.name
        {
            if self.is_taken(&given.text) {
                self.report_existing(given, false, "ALTER TABLE")?;
            }
            let old = std::mem::replace(&mut index.name, given.text.clone());
            self.notices.push(StatementNotice::Info(format!(
                "ALTER TABLE / ADD CONSTRAINT USING INDEX will rename index \"{old}\" to \"{}\"",
                given.text
            )));
        }
        Ok(index)
    }

    /// Handles ALTER CONSTRAINT, which changes when a foreign key is checked.
    pub(crate) fn alter_constraint(
        &mut self,
        table: &Arc<Table>,
        name: &Name,
        deferral: Option<(bool, bool)>,
    ) -> Result<()> {
        let key = table.foreign_keys.iter().find(|key| key.name == name.text);
        let Some(key) = key else {
            has_constraint(table, &name.text)?;
            return Err(Error::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!(
                    "constraint \"{}\" of relation \"{}\" is not a foreign key constraint",
                    name.text, table.name
                ),
            ));
        };
        if self
            .schema
            .object_lineage(table.id, key.id)
            .nth(1)
            .is_some()
        {
            let message = format!(
                "cannot alter constraint \"{}\" on relation \"{}\"",
                key.name, table.name
            );
            let error = Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
            return Err(error.hint("You may alter the constraint it derives from, instead."));
        }
        let mut key = key.clone();
        let (deferrable, initially_deferred) = deferral.unwrap_or((false, false));
        if (key.deferrable, key.initially_deferred) == (deferrable, initially_deferred) {
            return Ok(());
        }
        self.change(SchemaChange::DropConstraint {
            table: table.id,
            constraint: key.id,
        })?;
        key.deferrable = deferrable;
        key.initially_deferred = initially_deferred;
        self.change(SchemaChange::AddForeignKey {
            table: table.id,
            key,
        })
    }

    fn add_primary_key(
        &mut self,
        table: &Arc<Table>,
        (names, options): (&[Name], &KeyOptions),
        constraint: &TableConstraint,
    ) -> Result<()> {
        if table.primary_key().is_some() {
            return Err(Error::new(
                SqlState::INVALID_TABLE_DEFINITION,
                format!(
                    "multiple primary keys for table \"{}\" are not allowed",
                    table.name
                ),
            ));
        }
        let given = constraint.name.as_ref();
        let key = self.primary_key(table, (names, options), given, constraint.location)?;
        for id in &key.columns {
            let Some(column) = table.column(*id).filter(|column| !column.not_null) else {
                continue;
            };
            self.check_not_null(table, column);
            self.change(SchemaChange::SetNotNull {
                table: table.id,
                column: *id,
                not_null: true,
            })?;
        }
        self.check_key(table, &key.columns, &key.name)?;
        if options.deferrable || self.is_nondeterministic(table, &key.columns)? {
            return self.change(SchemaChange::AddIndex {
                table: table.id,
                index: key.into_index(options),
            });
        }
        self.change(SchemaChange::AddPrimaryKey {
            table: table.id,
            id: key.id,
            name: key.name,
            columns: key.columns,
            include: key.include,
        })
    }

    /// The columns of plain bpchar that are in no key of the table that a change concerns.
    pub(crate) fn unkeyed_bpchars(&self, change: &SchemaChange) -> Vec<(TableId, ColumnId)> {
        let Some(table) = change.table().and_then(|id| self.schema.table(id)) else {
            return Vec::new();
        };
        let all = table.visible().map(|(_, column)| column);
        all.filter(|column| column.ty == Type::Char(None) && !table.is_in_key(column.id))
            .map(|column| (table.id, column.id))
            .collect()
    }

    /// Requires that these columns have no trailing blanks if they have become part of a key, since
    /// engines compare keys by their bytes. An import takes the keys of its source as they are.
    pub(crate) fn check_unpadded_keys(&mut self, columns: &[(TableId, ColumnId)]) -> Result<()> {
        for (table, id) in columns {
            if let Some(table) = self.schema.table(*table).cloned()
                && let Some(column) = table.column(*id)
                && table.is_in_key(*id)
                && !self.binding.context.actor.is_system()
            {
                let name = deparse::identifier(&column.name);
                let is_padded = format!("octet_length({name}) > octet_length({name}::text)");
                let is_padded = self.stored(&StoredSql::verbatim(is_padded), &table)?;
                let original = self.in_original(&is_padded, &table)?;
                let (checks, unless) = if visit::is_volatile(&original) {
                    (&mut self.later_checks, is_padded)
                } else {
                    (&mut self.checks, original)
                };
                checks.push(SchemaCheck::Supported {
                    table: table.id,
                    relation: TABLE_RELATION,
                    unless,
                    feature: format!("a key over the trailing blanks in the bpchar column {name}"),
                });
            }
        }
        Ok(())
    }

    /// Requires that no two existing rows have the same key.
    pub(crate) fn check_key(
        &mut self,
        table: &Table,
        columns: &[ColumnId],
        name: &str,
    ) -> Result<()> {
        let mut keys = Vec::with_capacity(columns.len());
        for id in columns {
            let Some(position) = table.position(*id) else {
                return Err(Error::internal("a key over a column that is not there"));
            };
            keys.push(Expression::column(
                TABLE_RELATION,
                position,
                table.columns[position].ty.clone(),
            ));
        }
        self.push_unique(table, keys, None, (name, false))
    }

    pub(crate) fn check_unique(&mut self, table: &Arc<Table>, index: &Index) -> Result<()> {
        let mut keys = Vec::with_capacity(index.columns.len());
        for column in &index.columns {
            keys.push(match &column.key {
                IndexKey::Expression(text, _) => self.stored(text, table)?,
                IndexKey::Column(id) => {
                    let position = table.position(*id).unwrap_or_default();
                    Expression::column(TABLE_RELATION, position, table.columns[position].ty.clone())
                }
            });
        }
        let filter = match &index.predicate {
            Some(text) => Some(self.stored(text, table)?),
            None => None,
        };
        let named = (index.name.as_str(), index.nulls_not_distinct);
        self.push_unique(table, keys, filter, named)
    }

    fn push_unique(
        &mut self,
        table: &Table,
        keys: Vec<Expression>,
        filter: Option<Expression>,
        (name, nulls_not_distinct): (&str, bool),
    ) -> Result<()> {
        let original = keys.iter().map(|key| self.in_original(key, table));
        let original = original.collect::<Result<Vec<_>>>()?;
        // A generated key is different in each row.
        if original.iter().any(generates_value) {
            return Ok(());
        }
        let (columns, filter, checks) = if original.iter().any(visit::is_volatile) {
            // These values are known only after they have been written.
            (keys, filter, &mut self.later_checks)
        } else {
            let filter = filter
                .map(|filter| self.in_original(&filter, table))
                .transpose()?;
            (original, filter, &mut self.checks)
        };
        checks.push(SchemaCheck::Unique {
            table: table.id,
            columns,
            relation: TABLE_RELATION,
            filter,
            nulls_not_distinct,
            name: name.to_owned(),
        });
        Ok(())
    }

    pub(crate) fn check_holds(
        &mut self,
        table: &Table,
        condition: &Expression,
        constraint: &str,
    ) -> Result<()> {
        let original = self.in_original(condition, table)?;
        let (checks, condition) = if visit::is_volatile(&original) {
            (&mut self.later_checks, condition.clone())
        } else {
            (&mut self.checks, original)
        };
        checks.push(SchemaCheck::Holds {
            table: table.id,
            relation: TABLE_RELATION,
            condition,
            constraint: constraint.to_owned(),
        });
        Ok(())
    }

    pub(crate) fn validate(&mut self, table: &Arc<Table>, name: &str) -> Result<()> {
        let check = table
            .checks
            .iter()
            .find(|check| check.not_valid && check.name == name);
        let key = table
            .foreign_keys
            .iter()
            .find(|key| key.not_valid && key.name == name);
        if let Some(check) = check {
            self.check_holds(table, &self.stored(&check.expression, table)?, name)?;
        }
        if let Some(key) = key {
            self.check_parents_later(table, key)?;
        }
        match check.map(|check| check.id).or(key.map(|key| key.id)) {
            Some(constraint) => self.change(SchemaChange::Validate {
                table: table.id,
                constraint,
            }),
            None => has_constraint(table, name),
        }
    }

    /// Handles ENABLE and DISABLE TRIGGER ALL. The only triggers are those of foreign keys.
    pub(crate) fn set_triggers(&mut self, table: &Table, enabled: bool) -> Result<()> {
        let has_keys =
            !table.foreign_keys.is_empty() || self.schema.children_of(table.id).next().is_some();
        if self.schema.disabled_triggers.contains(&table.id) == enabled && (enabled || has_keys) {
            self.change(SchemaChange::SetTriggers {
                table: table.id,
                enabled,
            })
        } else {
            Ok(())
        }
    }

    /// Requires that each existing row has a parent row.
    pub(crate) fn check_foreign_key(&mut self, table: &Table, key: &ForeignKey) -> Result<()> {
        let is_replaced = |column: &ColumnId| self.replaced.contains_key(column);
        // The statement may also attach the partitions that have the parent rows.
        if key.to_partitions || key.parent == table.id && key.parent_columns.iter().any(is_replaced)
        {
            return self.check_parents_later(table, key);
        }
        let mut columns = Vec::with_capacity(key.columns.len());
        for id in &key.columns {
            let Some(position) = table.position(*id) else {
                return Ok(());
            };
            let column = &table.columns[position];
            let value = Expression::column(TABLE_RELATION, position, column.ty.clone());
            let value = self.in_original(&value, table)?;
            if value.is_null_constant() && !key.match_full {
                return Ok(());
            }
            if !pyql_expression::evaluate::is_immutable(&value) {
                return self.check_parents_later(table, key);
            }
            columns.push((column.name.clone(), value));
        }
        let Some(parent) = self.binding.schema.table(key.parent) else {
            return Err(Error::internal("a foreign key without its parent"));
        };
        let positions = key.parent_columns.iter().map(|id| parent.position(*id));
        let Some(parent_columns) = positions.collect::<Option<Vec<usize>>>() else {
            return self.check_parents_later(table, key);
        };
        self.checks.push(SchemaCheck::ForeignKey {
            table: table.id,
            relation: TABLE_RELATION,
            columns,
            parent: key.parent,
            parent_columns,
            constraint: key.name.clone(),
            collators: parent.collators_of(key),
            match_full: key.match_full,
            is_detached: false,
        });
        Ok(())
    }

    /// Rewrites an expression over the new form of a table to one over the
    /// existing rows. Added and converted columns are replaced by the
    /// expressions that fill them.
    pub(crate) fn in_original(&self, expression: &Expression, table: &Table) -> Result<Expression> {
        let mut rewritten = expression.clone();
        let mut lost = false;
        self.rewrite(&mut rewritten, table, &mut lost);
        if lost {
            return Err(Error::internal(
                "a constraint over a column that is not there",
            ));
        }
        Ok(rewritten)
    }

    fn rewrite(&self, expression: &mut Expression, table: &Table, lost: &mut bool) {
        if let ExpressionKind::Column { relation, column } = expression.kind {
            if relation != TABLE_RELATION {
                return;
            }
            let id = table.columns[column].id;
            if let Some(filled) = self.replaced.get(&id) {
                *expression = filled.clone();
                return;
            }
            let base = self.binding.schema.table(table.id);
            match base.and_then(|base| base.position(id)) {
                Some(column) => {
                    expression.kind = ExpressionKind::Column {
                        relation: RelationId(relation.0),
                        column,
                    };
                }
                None => *lost = true,
            }
            return;
        }
        walk::each_child(expression, &mut |child| self.rewrite(child, table, lost));
    }

    pub(crate) fn rename_constraint(
        &mut self,
        table: &Arc<Table>,
        from: &Name,
        to: &Name,
    ) -> Result<()> {
        let Some(constraint) = constraint_id(table, &from.text) else {
            return Err(Error::new(
                SqlState::UNDEFINED_OBJECT,
                format!(
                    "constraint \"{}\" for table \"{}\" does not exist",
                    from.text, table.name
                ),
            ));
        };
        self.not_reserved(to)?;
        if constraint_names(table).any(|taken| taken == to.text) {
            return Err(Error::new(
                SqlState::DUPLICATE_OBJECT,
                format!(
                    "constraint \"{}\" for relation \"{}\" already exists",
                    to.text, table.name
                ),
            ));
        }
        self.change(SchemaChange::RenameConstraint {
            table: table.id,
            constraint,
            name: to.text.clone(),
        })
    }

    pub(crate) fn drop_constraint(
        &mut self,
        table: &Arc<Table>,
        name: &Name,
        if_exists: bool,
        cascade: bool,
    ) -> Result<()> {
        let what = format!("constraint {} on table {}", name.text, table.name);
        if let PrimaryKey::Declared { name: key, .. } = &table.key
            && *key == name.text
        {
            return self.drop_primary_key(table, &what, cascade);
        }
        let unique = table
            .indexes
            .iter()
            .find(|index| index.constraint && index.name == name.text);
        if let Some(index) = unique {
            self.change(SchemaChange::DropIndex {
                table: table.id,
                index: index.id,
            })?;
            return self.drop_orphaned(table.id, &what, cascade);
        }
        let Some(constraint) = constraint_id(table, &name.text) else {
            let message = format!(
                "constraint \"{}\" of relation \"{}\" does not exist",
                name.text, table.name
            );
            if if_exists {
                self.notices.push(StatementNotice::skipped(message));
                return Ok(());
            }
            return Err(Error::new(SqlState::UNDEFINED_OBJECT, message));
        };
        self.change(SchemaChange::DropConstraint {
            table: table.id,
            constraint,
        })
    }

    /// Drops the primary key. The table gets a hidden key instead.
    pub(crate) fn drop_primary_key(
        &mut self,
        table: &Arc<Table>,
        what: &str,
        cascade: bool,
    ) -> Result<()> {
        if let PrimaryKey::Declared { id, .. } = &table.key {
            self.drop_views_using(what, cascade, |view| view.keys.contains(id))?;
        }
        let (hidden, sequence) = self.hidden_key(table);
        self.change(SchemaChange::DropPrimaryKey {
            table: table.id,
            hidden,
            sequence,
        })?;
        self.drop_orphaned(table.id, what, cascade)
    }
}

/// Whether a function call returns a new value each time.
fn generates_value(part: &Expression) -> bool {
    if let ExpressionKind::Cast { operand, .. } = &part.kind {
        return part.ty.is_integer() && generates_value(operand);
    }
    matches!(&part.kind, ExpressionKind::Call { function, .. }
        if matches!(function.intrinsic, Some(Intrinsic::NextValue | Intrinsic::NewUuid)))
}

/// Fails unless a table has a constraint with this name.
fn has_constraint(table: &Table, name: &str) -> Result<()> {
    match constraint_id(table, name) {
        Some(_) => Ok(()),
        None => Err(Error::new(
            SqlState::UNDEFINED_OBJECT,
            format!(
                "constraint \"{name}\" of relation \"{}\" does not exist",
                table.name
            ),
        )),
    }
}

fn constraint_id(table: &Table, name: &str) -> Option<ObjectId> {
    if let PrimaryKey::Declared { id, name: key, .. } = &table.key
        && key == name
    {
        return Some(*id);
    }
    let checks = table.checks.iter().map(|check| (&check.name, check.id));
    let keys = table.foreign_keys.iter().map(|key| (&key.name, key.id));
    let indexes = table.indexes.iter().filter(|index| index.constraint);
    let indexes = indexes.map(|index| (&index.name, index.id));
    let mut all = checks.chain(keys).chain(indexes);
    all.find(|(known, _)| *known == name).map(|(_, id)| id)
}

impl Draft {
    /// Returns a draft of an existing table, to which a column will be added.
    pub(crate) fn of(table: &Arc<Table>) -> Draft {
        Draft {
            table: Arc::clone(table),
            sequences: Vec::new(),
            defaults: Vec::new(),
            constraints: Vec::new(),
            copied: Vec::new(),
            commented_key: None,
            is_partitioned: false,
            inherited: BTreeSet::new(),
            has_all_parents: false,
            dropped_numbers: Vec::new(),
        }
    }
}
