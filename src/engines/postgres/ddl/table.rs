//! Translates the changes of one table.

use std::sync::Arc;

use pyql_binder::constant_context;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{
    Column, CommentTarget, Identity, Index, PrimaryKey, Schema, Sequence, Table,
};
use pyql_expression::collated::is_collatable;
use pyql_expression::context::Context;
use pyql_expression::function::partition::key_text;
use pyql_expression::function::{definitions, deparse_stored};
use pyql_source::engine::{Alteration, SchemaStep, Translation};
use pyql_types::id::{ColumnId, ObjectId, TableId};
use pyql_types::name::{joined, quote};
use pyql_types::settings::Io;
use pyql_types::{Type, Value, text};

use super::inheritance::{self, follows_parent, parents_at_creation};
use super::named_objects::collate_clause;
use super::partitions::{
    attach_index, attached_to, attachment, detachment, is_inherited, is_inherited_check, is_only,
};
use super::properties::sequence_persistences;
use crate::index_build::{adopting, attaching, is_attachable};
use crate::source::connection;

pub(super) fn ownership(sequence: &Sequence, schema: &Schema) -> String {
    let owner = sequence.owner.and_then(|(table, column)| {
        let table = schema.table(table)?;
        Some(format!(
            "{}.{}",
            table.qualified(),
            quote(&table.column(column)?.name)
        ))
    });
    format!(
        "ALTER SEQUENCE {} OWNED BY {}",
        sequence.qualified(),
        owner.as_deref().unwrap_or("NONE")
    )
}

pub(super) fn translate(
    step: SchemaStep<'_>,
    context: &Context,
    out: &mut Alteration,
) -> Translation<()> {
    let id = step.change.table().unwrap_or(TableId(0));
    let is_view = [step.first, step.before, step.last]
        .iter()
        .any(|schema| schema.views.contains_key(&id));
    let old = step.before.table(id);
    let new = step.after.table(id);
    if [step.before, step.last]
        .iter()
        .any(|schema| schema.is_progress_table(id.0))
        || is_view && old.zip(new).is_none()
    {
        return Ok(());
    }
    match (old, new) {
        (None, Some(new)) => create(new, step, context, out),
        (Some(old), None) => {
            // The log drops the inheriting tables later.
            let children = step.before.inheritors(id).into_iter();
            let children = children.filter_map(|child| step.before.table(child));
            out.now
                .extend(children.map(|child| inheritance::unlink(child, old)));
            // A partition may have gone with its parent.
            out.now
                .push(format!("DROP TABLE IF EXISTS {}", old.qualified()));
        }
        (Some(old), Some(new)) => TableChange {
            step,
            old,
            new,
            context,
            out,
        }
        .translate()?,
        (None, None) => {}
    }
    Ok(())
}

fn create(table: &Table, step: SchemaStep<'_>, context: &Context, out: &mut Alteration) {
    let parents = parents_at_creation(table, step);
    let (own, inherited): (Vec<_>, Vec<_>) = (table.visible().map(|(_, column)| column))
        .partition(|column| parents.is_empty() || step.last.is_local_column(table.id, column));
    let columns = own.into_iter().map(|column| {
        let mut text = definition(column, table, context);
        let is_inherited =
            !parents.is_empty() && step.last.only_inherits_not_null(table.id, column);
        if column.not_null && !is_inherited {
            text += &not_null_clause(table, column, step.last);
        }
        text.extend(
            definitions::default(context, column).map(|default| format!(" DEFAULT {default}")),
        );
        text.extend(
            column
                .identity
                .as_ref()
                .and_then(|identity| numbering(identity, step.last)),
        );
        text
    });
    // Its foreign keys may refer to unlogged tables.
    let is_unlogged = step.last.relation_properties(table.id.0).is_unlogged;
    let kind = if is_unlogged {
        "UNLOGGED TABLE"
    } else {
        "TABLE"
    };
    let mut create = create_with(table, kind, &joined(columns), Some(step.last));
    if !parents.is_empty() {
        let names = joined(parents.iter().map(|parent| parent.qualified()));
        create += &format!("INHERITS ({names})");
    }
    out.now.push(create);
    for column in inherited {
        out.now.extend(inheritance::own_properties(
            table, column, &parents, step.last, context,
        ));
    }
    if let PrimaryKey::Declared { id, .. } = &table.key {
        out.now.push(add_constraint(table, *id, context));
    }
    out.now.extend(
        table
            .indexes
            .iter()
            .map(|index| add_index(table, index, context)),
    );
    let checks = (table.checks.iter())
        .filter(|check| parents.is_empty() || step.last.is_local_check(table.id, check));
    out.now
        .extend(checks.map(|check| add_constraint(table, check.id, context)));
    let keys = table
        .foreign_keys
        .iter()
        .filter(|key| !is_inherited(step, table.id, key.id));
    out.now
        .extend(keys.map(|key| add_constraint(table, key.id, context)));
    out.now.extend(owned_sequences(table, step, |_| true));
    if is_unlogged {
        out.now.extend(sequence_persistences(table.id, step.last));
    }
}

fn not_null_clause(table: &Table, column: &Column, schema: &Schema) -> String {
    let properties = schema.properties_of(CommentTarget::Column(table.id, column.id));
    match properties.not_null_name {
        Some(name) => format!(" CONSTRAINT {} NOT NULL", quote(&name)),
        None => " NOT NULL".to_owned(),
    }
}

/// Creates a table that has only its columns. `kind` has the words after CREATE. The table gets the
/// partition key that it has in `partitioning`.
pub(crate) fn create_bare(
    table: &Table,
    kind: &str,
    partitioning: Option<&Arc<Schema>>,
    context: &Context,
) -> String {
    let columns = table
        .visible()
        .map(|(_, column)| definition(column, table, context));
    create_with(table, kind, &joined(columns), partitioning)
}

fn create_with(
    table: &Table,
    kind: &str,
    columns: &str,
    partitioning: Option<&Arc<Schema>>,
) -> String {
    let key = partitioning.and_then(|schema| key_text(table.id, &constant_context(schema)));
    let by = key.map_or_else(String::new, |key| format!("PARTITION BY {key}"));
    format!("CREATE {kind} {} ({columns}) {by}", table.qualified())
}

fn owned_sequences(
    table: &Table,
    step: SchemaStep<'_>,
    is_new: impl Fn(ColumnId) -> bool,
) -> Vec<String> {
    let owned = step
        .after
        .sequences_of(table.id)
        .filter(|sequence| sequence.owner.is_some_and(|(_, column)| is_new(column)));
    owned
        .filter(|sequence| !sequence.hidden && !super::is_of_identity(sequence, step.last))
        .map(|sequence| ownership(sequence, step.after))
        .collect()
}

/// A column's name, type and collation, and its generation.
fn definition(column: &Column, table: &Table, context: &Context) -> String {
    let generated = column
        .generated
        .iter()
        .map(|expression| deparse_stored::definition(expression, Some(table), context, false).text);
    let generated: String = generated
        .map(|expression| format!(" GENERATED ALWAYS AS ({expression}) STORED"))
        .collect();
    let collate = collate_clause(column.collation, &context.schema);
    format!(
        "{} {}{collate}{generated}",
        quote(&column.name),
        column.declared()
    )
}

/// Whether a type is a domain with NOT NULL, or a domain over such a domain.
fn rejects_null(schema: &Schema, ty: &Type) -> bool {
    ty.is_domain()
        && (schema.user_type(ty).is_some_and(|domain| domain.not_null)
            || ty
                .parts()
                .into_iter()
                .any(|base| rejects_null(schema, base)))
}

fn when(identity: &Identity) -> &'static str {
    if identity.always {
        "ALWAYS"
    } else {
        "BY DEFAULT"
    }
}

pub(super) fn numbering(identity: &Identity, schema: &Schema) -> Option<String> {
    let sequence = schema.sequences.get(&identity.sequence)?;
    Some(format!(
        " GENERATED {} AS IDENTITY (SEQUENCE NAME {} {})",
        when(identity),
        sequence.qualified(),
        super::sequence_options(sequence)
    ))
}

pub(crate) fn add_constraint(table: &Table, id: ObjectId, context: &Context) -> String {
    let definition = definitions::constraint(context, table, id).unwrap_or_default();
    format!(
        "ALTER TABLE {} ADD CONSTRAINT {} {definition}",
        table.qualified(),
        quote(name_of(table, id))
    )
}

fn add_index(table: &Table, index: &Index, context: &Context) -> String {
    if index.constraint {
        return add_constraint(table, index.id, context);
    }
    let sql = definitions::index(context, index.id).unwrap_or_default();
    let (name, rest) = sql.split_at(super::find_keywords(&sql, " ON ").unwrap_or(0));
    match rest.strip_prefix(" ON ONLY ") {
        Some(table) => format!("{name} ON {table}"),
        None => sql,
    }
}

/// The oids and names of a table's indexes, checks and foreign keys.
fn named_parts(table: &Table) -> impl Iterator<Item = (u32, &str)> {
    let checks = table.checks.iter().map(|check| (check.id.0, &*check.name));
    let keys = table.foreign_keys.iter().map(|key| (key.id.0, &*key.name));
    let indexes = table
        .relations()
        .skip(1)
        .map(|index| (index.oid, index.name));
    indexes.chain(checks).chain(keys)
}

/// The name of a table's index, check or foreign key.
pub(crate) fn name_of(table: &Table, id: ObjectId) -> &str {
    named_parts(table)
        .find(|own| own.0 == id.0)
        .unwrap_or_default()
        .1
}

pub(crate) fn part_named(table: &Table, name: &str) -> Option<ObjectId> {
    named_parts(table)
        .find(|own| own.1 == name)
        .map(|own| ObjectId(own.0))
}

/// Drops a table's index, check or foreign key.
pub(super) fn drop_part(table: &Table, id: ObjectId) -> String {
    let name = name_of(table, id);
    if table
        .indexes
        .iter()
        .any(|index| index.id == id && !index.constraint)
    {
        return format!("DROP INDEX IF EXISTS {}", table.namespace.qualify(name));
    }
    format!(
        "ALTER TABLE {} DROP CONSTRAINT IF EXISTS {}",
        table.qualified(),
        quote(name)
    )
}

/// Adds a column that has `fill` in all rows, unless the server computes it. If it `is_required`, a
/// column with a value is NOT NULL at once, which saves the server a scan of the table.
pub(crate) fn add_filled(
    table: &Table,
    column: &Column,
    fill: &Value,
    is_required: bool,
    context: &Context,
) -> Vec<String> {
    let alter = format!("ALTER TABLE {}", table.qualified());
    let add = format!("{alter} ADD {}", definition(column, table, context));
    let literal = match fill {
        _ if column.generated.is_some() => None,
        // The server would otherwise fill in the default of the domain.
        Value::Null => column.domain.is_some().then(|| "NULL".to_owned()),
        _ => Some(connection::text(&text::to_text(
            fill,
            &column.ty,
            Io::stored(),
        ))),
    };
    let not_null = if is_required && !fill.is_null() {
        not_null_clause(table, column, &context.schema)
    } else {
        String::new()
    };
    match literal {
        Some(literal) => vec![
            format!("{add}{not_null} DEFAULT {literal}"),
            format!("{alter} ALTER {} DROP DEFAULT", quote(&column.name)),
        ],
        None => vec![add],
    }
}

/// Sets or drops the default of a column, and leaves the tables below as they are.
pub(super) fn put_default(table: &Table, column: &Column, context: &Context) -> String {
    let change = definitions::default(context, column).map_or_else(
        || "DROP DEFAULT".to_owned(),
        |default| format!("SET DEFAULT {default}"),
    );
    let name = quote(&column.name);
    format!(
        "ALTER TABLE ONLY {} ALTER {name} {change}",
        table.qualified()
    )
}

struct TableChange<'a> {
    step: SchemaStep<'a>,
    old: &'a Table,
    new: &'a Table,
    context: &'a Context,
    out: &'a mut Alteration,
}

impl TableChange<'_> {
    fn alter(&mut self, change: &str) {
        self.out
            .now
            .push(format!("ALTER TABLE {} {change}", self.old.qualified()));
    }

    /// Changes a column after the rows of the transaction. `change` gets the column as it is then,
    /// since later statements may have renamed it or undone the change.
    fn alter_at_end(&mut self, column: ColumnId, change: impl FnOnce(&Column) -> Option<String>) {
        if let Some(table) = self.step.end.table(self.old.id)
            && let Some(column) = table.column(column)
            && let Some(change) = change(column)
        {
            self.out.at_end.push(format!(
                "ALTER TABLE {} ALTER {} {change}",
                table.qualified(),
                quote(&column.name)
            ));
        }
    }

    fn set_default(&mut self, id: ColumnId) {
        let Some(column) = self.new.column(id) else {
            return;
        };
        self.out
            .now
            .push(put_default(self.old, column, self.context));
    }

    fn set_not_null(&mut self, column: ColumnId) {
        let end = self.step.end;
        if let Some(table) = end.table(self.old.id)
            && let Some(column) = table.column(column).filter(|column| column.not_null)
        {
            let statements = inheritance::put_not_null(table, column, true, end);
            self.out.at_end.extend(statements);
        }
    }

    fn drop_not_null(&mut self, column: ColumnId) {
        if let Some(column) = self.old.column(column) {
            let statements = inheritance::put_not_null(self.old, column, false, self.step.last);
            self.out.now.extend(statements);
        }
    }

    fn translate(&mut self) -> Translation<()> {
        let step = self.step;
        let old = self.old;
        let new = self.new;
        let context = self.context;
        let object = match step.change {
            SchemaChange::AddPrimaryKey { id, .. } => Some(*id),
            SchemaChange::AddIndex { index, .. } => Some(index.id),
            SchemaChange::AddCheck { check, .. } => Some(check.id),
            SchemaChange::AddForeignKey { key, .. } => Some(key.id),
            SchemaChange::DropIndex { index: id, .. }
            | SchemaChange::RenameIndex { index: id, .. }
            | SchemaChange::DropConstraint { constraint: id, .. }
            | SchemaChange::Validate { constraint: id, .. }
            | SchemaChange::RenameConstraint { constraint: id, .. } => Some(*id),
            SchemaChange::DropPrimaryKey { .. } => old
                .relations()
                .nth(1)
                .map(|relation| ObjectId(relation.oid)),
            _ => None,
        };
        let Some(id) = object else {
            return self.of_table();
        };
        let name = quote(name_of(old, id));
        let index = format!("{}.{name}", quote(old.namespace.name()));
        match step.change {
            SchemaChange::AddIndex { index, .. } => self.add_index(index),
            SchemaChange::AddPrimaryKey { .. } if self.creates_index(id) => {
                let add = self.restricted(id, add_constraint(new, id, context));
                self.out.now.push(add);
            }
            _ if is_inherited(step, old.id, id) => {}
            // The server has made these changes with those of the parent.
            SchemaChange::AddCheck { .. } | SchemaChange::RenameConstraint { .. }
                if is_inherited_check(step.after, new, id) => {}
            SchemaChange::DropConstraint { .. } if is_inherited_check(step.before, old, id) => {}
            SchemaChange::AddCheck { .. } | SchemaChange::AddForeignKey { .. } => {
                self.out.now.push(add_constraint(new, id, context));
            }
            SchemaChange::RenameIndex { name, .. } => self
                .out
                .now
                .push(format!("ALTER INDEX {index} RENAME TO {}", quote(name))),
            SchemaChange::RenameConstraint { name: to, .. } => {
                self.alter(&format!("RENAME CONSTRAINT {name} TO {}", quote(to)))
            }
            SchemaChange::Validate { .. } => self.alter(&format!("VALIDATE CONSTRAINT {name}")),
            _ => self.out.now.push(drop_part(old, id)),
        }
        Ok(())
    }

    /// Whether a new index needs a statement, since it does not come with that of the parent.
    fn creates_index(&self, id: ObjectId) -> bool {
        let table = self.new.id;
        !is_inherited(self.step, table, id) || attached_to(self.step, table, id).is_some()
    }

    /// Adds ONLY to the statement for an index or its constraint, if the partitions are to lack it.
    fn restricted(&self, id: ObjectId, statement: String) -> String {
        // A primary key would make its columns NOT NULL in the children. The log says where they are.
        let is_alone = self.step.last.has_inheritors(self.new.id) && statement.starts_with("ALTER");
        if !is_alone && !is_only(self.step, self.new.id, id) {
            return statement;
        }
        match statement.strip_prefix("ALTER TABLE ") {
            Some(rest) => format!("ALTER TABLE ONLY {rest}"),
            // A partitioned index is printed with ONLY.
            None => definitions::index(self.context, id).unwrap_or(statement),
        }
    }

    /// Adds an index or its constraint, with the index that was built in advance if there is one.
    fn add_index(&mut self, index: &Index) {
        let table = self.new;
        let name = &index.name;
        let add = self.restricted(index.id, add_index(table, index, self.context));
        let is_own = self.creates_index(index.id);
        // An index that is built in advance gets its storage parameters afterwards.
        let plain = &constant_context(self.step.after);
        if !index.constraint {
            self.out.now.push(adopting(
                table,
                name,
                &self.restricted(index.id, add_index(table, index, plain)),
                if is_own { add.as_str() } else { "" },
            ));
        } else if is_own && is_attachable(self.step.after, table, index) {
            let create = definitions::index(plain, index.id).unwrap_or_default();
            self.out.now.extend([
                adopting(table, name, &create, &add),
                attaching(table, index),
            ]);
        } else if is_own {
            self.attach_in_partitions();
            self.out.now.push(add);
        }
    }

    /// Makes constraints of the partitions' finished indexes, which the parent's constraint takes over.
    fn attach_in_partitions(&mut self) {
        let step = self.step;
        let context = constant_context(step.last);
        for id in step.last.partition_tree(self.new.id) {
            let Some((old, new)) = step.before.table(id).zip(step.last.table(id)) else {
                continue;
            };
            for index in &new.indexes {
                if index.constraint
                    && is_inherited(step, id, index.id)
                    && is_attachable(step.last, new, index)
                    && old.indexes.iter().all(|other| other.name != index.name)
                {
                    let create = definitions::index(&context, index.id).unwrap_or_default();
                    self.out.now.extend([
                        adopting(new, &index.name, &create, ""),
                        attaching(new, index),
                    ]);
                }
            }
        }
    }

    /// A type with the collation that a column has after the change. The server would reset it.
    fn collated(&self, column: ColumnId, ty: &Type) -> String {
        let collation = self.new.column(column).and_then(|column| column.collation);
        let collation = if is_collatable(ty) { collation } else { None };
        let clause = collate_clause(collation, self.step.after);
        format!("{ty}{clause}")
    }

    /// Changes the type of a column whose values stay as they are.
    fn retype(&mut self, column: ColumnId, ty: &Type) {
        let name = quote(self.old.column(column).map_or("", |column| &column.name));
        self.alter(&format!("ALTER {name} TYPE {}", self.collated(column, ty)));
    }

    /// Whether the new values of a partitioned table come from a passing column, which the log fills
    /// for one partition at a time. The server would convert all partitions before that.
    fn converts_by_session(&self) -> bool {
        let step = self.step;
        let lacks = |schema: &Schema, id| {
            let table = schema.table(self.old.id);
            table.is_some_and(|table| table.column(id).is_none())
        };
        let mut columns = self.old.columns.iter();
        (step.before.is_partitioned(self.old.id) || step.before.has_inheritors(self.old.id))
            && columns.any(|column| lacks(step.first, column.id) && lacks(step.last, column.id))
    }

    fn set_collation(&mut self, id: ColumnId) {
        if let Some(column) = self.new.column(id) {
            self.retype(id, column.declared());
        }
    }

    /// Changes the type of a column. Its default is set again if it is to stay, since it may not be of
    /// the new type.
    fn convert(&mut self, column: ColumnId, conversion: &str) {
        let old = self.old.column(column);
        let new = self.new.column(column);
        let name = quote(old.map_or("", |old| &old.name));
        let has_default = old.is_some_and(|old| old.default.is_some());
        let dropped = if has_default {
            format!("ALTER {name} DROP DEFAULT, ")
        } else {
            String::new()
        };
        let last = self
            .step
            .last
            .table(self.old.id)
            .and_then(|table| table.column(column));
        let stays = last.map(|column| &column.default) == new.map(|column| &column.default);
        let default = if stays {
            new.and_then(|column| definitions::default(self.context, column))
        } else {
            None
        };
        self.alter(&format!("{dropped}ALTER {name} TYPE {conversion}"));
        if let Some(default) = default {
            self.alter(&format!("ALTER {name} SET DEFAULT {default}"));
        }
    }

    fn of_table(&mut self) -> Translation<()> {
        let step = self.step;
        let old = self.old;
        let name = |id: &ColumnId| quote(old.column(*id).map_or("", |column| &column.name));
        let is_generated =
            |id: &ColumnId| old.column(*id).is_some_and(|own| own.generated.is_some());
        let has_parent = step.before.partition_parent(old.id).is_some();
        match step.change {
            SchemaChange::SetNamespace { namespace, .. } => {
                let table = format!("TABLE {}", old.qualified());
                let statements = super::moved(&table, old.namespace, *namespace, &old.name);
                self.out.now.extend(statements);
            }
            SchemaChange::RenameTable { name, .. } => {
                self.alter(&format!("RENAME TO {}", quote(name)))
            }
            SchemaChange::PutPartitioning { .. } => self.attach(),
            SchemaChange::SetDefault { column, .. } => self.set_default(*column),
            SchemaChange::SetNotNull {
                column,
                not_null: true,
                ..
            } => self.set_not_null(*column),
            SchemaChange::SetIdentity {
                column, identity, ..
            } => self.set_identity(*column, identity.as_ref()),
            SchemaChange::SetNotNull { column, .. } => self.drop_not_null(*column),
            // The server makes these changes of a partition with those of its parent.
            _ if has_parent => {}
            SchemaChange::AddColumn { column, fill, .. } => self.add_column(column, fill),
            change if inheritance::is_passed_on(change, step) => {}
            SchemaChange::DropColumn { column, .. } => {
                let dropped = old.column(*column);
                let statement = dropped.map(|own| inheritance::drop_column(old, own, step));
                self.out.now.extend(statement);
            }
            SchemaChange::RenameColumn {
                column, name: to, ..
            } => self.alter(&format!("RENAME {} TO {}", name(column), quote(to))),
            // The server computes the values of a generated column again.
            SchemaChange::SetType { column, ty, .. }
                if step.change.only_widens(step.before) || is_generated(column) =>
            {
                self.retype(*column, ty);
            }
            SchemaChange::SetType { .. } if self.converts_by_session() => {
                return Err(
                    "a USING that depends on the session, for a partitioned or inherited table,"
                        .to_owned(),
                );
            }
            SchemaChange::SetType {
                column, ty, using, ..
            } => self.convert(
                *column,
                &format!("{} USING {using}", self.collated(*column, ty)),
            ),
            SchemaChange::Redeclare {
                column, declared, ..
            } => self.retype(*column, declared),
            SchemaChange::SetCollation { column, .. } => self.set_collation(*column),
            SchemaChange::SetGenerated {
                column,
                generated: None,
                ..
            } => self.alter(&format!("ALTER {} DROP EXPRESSION", name(column))),
            SchemaChange::SetGenerated { .. } => {
                return Err("another expression for a generated column".to_owned());
            }
            // No foreign key fires for the writer. For other programs, the server keeps enforcing them.
            SchemaChange::SetTriggers { .. } => {}
            _ => return Err("this change of a table".to_owned()),
        }
        Ok(())
    }

    /// The rows that follow may fill the column, so it is nullable until then.
    fn add_column(&mut self, column: &Column, fill: &Value) {
        let name = quote(&column.name);
        let schema = self.step.after;
        let id = self.old.id;
        let is_in_inheritance = schema.is_inheritor(id) || schema.has_inheritors(id);
        let is_filled_later =
            fill.is_null() && column.generated.is_none() && schema.default_of(column).is_some();
        if follows_parent(schema, id, column.id) {
            // The server has added it with the column of the parent.
        } else if is_filled_later && rejects_null(schema, column.declared()) {
            let plain = Column {
                domain: None,
                ..column.clone()
            };
            self.alter(&format!(
                "ADD {}",
                definition(&plain, self.new, self.context)
            ));
            let end = self.step.end;
            self.alter_at_end(column.id, |column| {
                let collate = collate_clause(column.collation, end);
                Some(format!("TYPE {}{collate}", column.declared()))
            });
        } else {
            let mut statements = add_filled(self.new, column, fill, column.not_null, self.context);
            // A child that had such a column keeps its default.
            if is_in_inheritance {
                statements.truncate(1);
            }
            self.out.now.extend(statements);
        }
        if is_in_inheritance && column.generated.is_none() {
            self.set_default(column.id);
        } else if let Some(default) = definitions::default(self.context, column) {
            self.alter(&format!("ALTER {name} SET DEFAULT {default}"));
        }
        self.out
            .now
            .extend(owned_sequences(self.new, self.step, |id| id == column.id));
        if column.not_null {
            self.set_not_null(column.id);
        }
        if let Some(identity) = &column.identity {
            self.put_identity(column.id, identity.sequence, true);
        }
    }

    fn set_identity(&mut self, id: ColumnId, identity: Option<&Identity>) {
        let Some(column) = self.old.column(id) else {
            return;
        };
        let name = quote(&column.name);
        match identity {
            None => self.alter(&format!("ALTER {name} DROP IDENTITY IF EXISTS")),
            Some(new) => self.put_identity(id, new.sequence, column.identity.is_none()),
        }
    }

    /// Adds or changes an identity. It needs NOT NULL, which waits for the end of the transaction.
    fn put_identity(&mut self, column: ColumnId, sequence: ObjectId, is_new: bool) {
        let end = self.step.end;
        self.alter_at_end(column, |column| {
            let identity = column.identity.as_ref();
            let identity = identity.filter(|identity| identity.sequence == sequence)?;
            Some(if is_new {
                format!("ADD{}", numbering(identity, end)?)
            } else {
                format!("SET GENERATED {}", when(identity))
            })
        });
    }

    fn attach(&mut self) {
        let step = self.step;
        let id = self.old.id;
        let parent = |schema: &Schema| schema.partition_parent(id).map(|(parent, _)| parent);
        match (parent(step.before), parent(step.after)) {
            (None, Some(_)) => {
                // A partition must have its parent's NOT NULL, which may still wait for the end.
                let table = self.new;
                for (_, column) in table.visible().filter(|(_, column)| column.not_null) {
                    self.alter(&format!("ALTER {} SET NOT NULL", quote(&column.name)));
                }
                self.out.now.extend(attachment(table, self.context));
            }
            (Some(_), None) => self.out.now.extend(detachment(self.old, step.before)),
            (Some(_), Some(_)) => self.attach_indexes(),
            (None, None) => {
                let statements = inheritance::relink(self.new, step, self.context);
                self.out.now.extend(statements);
            }
        }
    }

    fn attach_indexes(&mut self) {
        let step = self.step;
        let table = self.old.id;
        for (own, of) in step.after.partitioning_of(table).inherited {
            if step.before.heir(table, of).is_none() && attached_to(step, table, own).is_some() {
                self.out.now.extend(attach_index(own, of, step.after));
            }
        }
    }
}
