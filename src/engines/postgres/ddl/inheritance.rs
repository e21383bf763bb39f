//! The statements for tables with INHERITS.
//!
//! The log has a change for each table. The server passes a change of a column or a check on to the
//! children itself, so the log's changes of those children need no statement.

use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Column, CommentTarget, Schema, Table};
use pyql_expression::context::Context;
use pyql_expression::function::string::quote_literal;
use pyql_source::engine::SchemaStep;
use pyql_types::id::{ColumnId, TableId};
use pyql_types::name::quote;

use super::block;
use super::table::{add_constraint, put_default};

/// Lets a table inherit from a parent, unless it does so already.
pub(super) fn link(table: &Table, parent: &Table) -> String {
    // A child may lack its parent's NOT NULL, but not at the moment when it is linked.
    let stricter = parent.visible().filter(|(_, model)| {
        let own = table.column_named(&model.name);
        model.not_null && own.is_some_and(|(_, own)| !own.not_null)
    });
    let stricter: Vec<_> = stricter.collect();
    let [lifted, restored] = [false, true].map(|is_set| {
        let all = stricter.iter();
        all.map(|(_, model)| not_null("ONLY ", parent, model, is_set) + "; ")
            .collect::<String>()
    });
    let name = table.qualified();
    let parent = parent.qualified();
    block(&format!(
        "IF NOT EXISTS (SELECT FROM pg_catalog.pg_inherits WHERE inhrelid = {}::regclass AND inhparent = {}::regclass) \
         THEN {lifted}ALTER TABLE {name} INHERIT {parent}; {restored}END IF;",
        quote_literal(&name),
        quote_literal(&parent)
    ))
}

/// Undoes [`link`]. The table may have been dropped ahead of its parent.
pub(super) fn unlink(table: &Table, parent: &Table) -> String {
    let name = table.qualified();
    format!(
        "ALTER TABLE IF EXISTS {name} NO INHERIT {}",
        parent.qualified()
    )
}

/// The parents that CREATE TABLE can name for a new table. There are none if that would give its columns
/// another order, as it may in a restore; the table is then linked afterwards.
pub(super) fn parents_at_creation<'s>(table: &Table, step: SchemaStep<'s>) -> Vec<&'s Table> {
    let wanted = step.last.inherits_from(table.id);
    let parents = wanted.map(|parent| Some(&**step.before.table(parent.id)?));
    let parents: Vec<&Table> = parents.collect::<Option<_>>().unwrap_or_default();
    let mut inherited = Vec::new();
    for (_, column) in parents.iter().flat_map(|parent| parent.visible()) {
        if !inherited.contains(&&column.name) {
            inherited.push(&column.name);
        }
    }
    let own: Vec<_> = table.visible().map(|(_, column)| &column.name).collect();
    if own.starts_with(&inherited) {
        parents
    } else {
        Vec::new()
    }
}

/// The tables that inherit from a table at any level, each with its column of this name.
fn columns_below<'s>(
    schema: &'s Schema,
    table: TableId,
    name: &str,
) -> Vec<(&'s Table, &'s Column)> {
    if !schema.has_inheritors(table) {
        return Vec::new();
    }
    let below = schema.table_tree(table).into_iter().skip(1);
    let found = below.filter_map(|id| {
        let table: &Table = schema.table(id)?;
        Some((table, table.column_named(name)?.1))
    });
    found.collect()
}

/// Whether the server has changed a column of an inheriting table with the column of a parent.
pub(super) fn follows_parent(schema: &Schema, table: TableId, column: ColumnId) -> bool {
    let column = schema.table(table).and_then(|table| table.column(column));
    column.is_some_and(|column| schema.column_origins(table, &column.name) > 0)
}

/// Whether the server has made a change of an existing column with that of a parent.
pub(super) fn is_passed_on(change: &SchemaChange, step: SchemaStep<'_>) -> bool {
    use SchemaChange as Change;
    match change {
        Change::RenameColumn { table, column, .. } => follows_parent(step.after, *table, *column),
        Change::DropColumn { table, column }
        | Change::SetType { table, column, .. }
        | Change::Redeclare { table, column, .. }
        | Change::SetCollation { table, column, .. }
        | Change::SetGenerated { table, column, .. } => {
            follows_parent(step.before, *table, *column)
        }
        _ => false,
    }
}

/// Gives a column that a new table has only inherited what its parents lack.
pub(super) fn own_properties(
    table: &Table,
    column: &Column,
    parents: &[&Table],
    last: &Schema,
    context: &Context,
) -> Vec<String> {
    let models = parents.iter();
    let mut models = models.filter_map(|parent| Some(parent.column_named(&column.name)?.1));
    let mut statements = Vec::new();
    if models.clone().any(|model| model.default != column.default) {
        statements.push(put_default(table, column, context));
    }
    let is_inherited = models.any(|model| model.not_null);
    if is_inherited && !column.not_null {
        statements.push(not_null("ONLY ", table, column, false));
    } else if column.not_null && !(is_inherited && last.only_inherits_not_null(table.id, column)) {
        statements.push(not_null("ONLY ", table, column, true));
    }
    statements
}

fn not_null(only: &str, table: &Table, column: &Column, is_set: bool) -> String {
    let verb = if is_set { "SET" } else { "DROP" };
    let of = table.qualified();
    let name = quote(&column.name);
    format!("ALTER TABLE {only}{of} ALTER {name} {verb} NOT NULL")
}

/// Sets NOT NULL in the way that `schema` has it. PostgreSQL 18 keeps the name of the constraint,
/// and whether the table has declared it.
pub(super) fn set_not_null(only: &str, table: &Table, column: &Column, schema: &Schema) -> String {
    let mut sql = not_null(only, table, column, true);
    let of = table.qualified();
    let properties = schema.properties_of(CommentTarget::Column(table.id, column.id));
    if let Some(name) = properties.not_null_name {
        let add = format!(
            "ALTER TABLE {only}{of} ADD CONSTRAINT {} NOT NULL {}",
            quote(&name),
            quote(&column.name)
        );
        // Older servers lack the syntax, and the column may have such a constraint already.
        sql = block(&format!(
            "EXECUTE {}; EXCEPTION WHEN syntax_error OR duplicate_object OR object_not_in_prerequisite_state THEN {sql};",
            quote_literal(&add)
        ));
    }
    if !schema.only_inherits_not_null(table.id, column) {
        return sql;
    }
    block(&format!(
        "IF NOT (SELECT attnotnull FROM pg_catalog.pg_attribute WHERE attrelid = {}::regclass AND attname = {}) \
         THEN {sql}; END IF;",
        quote_literal(&of),
        quote_literal(&column.name)
    ))
}

/// Drops NOT NULL in a table and its attached partitions. PostgreSQL 18 would keep it in a partition
/// that has got it before its parent.
pub(super) fn drop_not_null(table: &Table, column: &Column, schema: &Schema) -> String {
    let own = not_null("", table, column, false);
    if !schema.is_partitioned(table.id) {
        return own;
    }
    block(&format!(
        "EXECUTE coalesce((SELECT pg_catalog.string_agg(\
         pg_catalog.format('ALTER TABLE %s ALTER %I DROP NOT NULL', relid, {}), '; ' ORDER BY level) \
         FROM pg_catalog.pg_partition_tree({}::regclass)), {});",
        quote_literal(&column.name),
        quote_literal(&table.qualified()),
        quote_literal(&own)
    ))
}

/// Sets or drops NOT NULL. It reaches the children only as far as they agree in `schema`.
pub(super) fn put_not_null(
    table: &Table,
    column: &Column,
    is_set: bool,
    schema: &Schema,
) -> Vec<String> {
    let statement = |only: &str, table: &Table, column: &Column| {
        if is_set {
            set_not_null(only, table, column, schema)
        } else {
            not_null(only, table, column, false)
        }
    };
    let below = columns_below(schema, table.id, &column.name);
    if below.iter().all(|(_, own)| own.not_null == is_set) {
        return vec![statement("", table, column)];
    }
    // A child that the transaction has created in the meantime has not got it from its parent.
    let agreeing = below.into_iter().filter(|(_, own)| is_set && own.not_null);
    let all = [(table, column)].into_iter().chain(agreeing);
    all.map(|(table, column)| statement("ONLY ", table, column))
        .collect()
}

/// Drops a column. If possible, the children keep it until the log has dropped what depends on it there.
pub(super) fn drop_column(table: &Table, column: &Column, step: SchemaStep<'_>) -> String {
    // ONLY would make the column local in a child that has it from another parent too.
    let mut below = columns_below(step.last, table.id, &column.name).into_iter();
    let is_alone = step.before.has_inheritors(table.id)
        && below.all(|(child, own)| step.last.is_local_column(child.id, own));
    let only = if is_alone { "ONLY " } else { "" };
    let is_maybe_gone = step.before.is_inheritor(table.id);
    let if_exists = if is_maybe_gone { "IF EXISTS " } else { "" };
    let of = table.qualified();
    let name = quote(&column.name);
    format!("ALTER TABLE {only}{of} DROP COLUMN {if_exists}{name}")
}

/// The statements for a change of a table's parents, or of the inherited checks that it has also declared.
pub(super) fn relink(table: &Table, step: SchemaStep<'_>, context: &Context) -> Vec<String> {
    let SchemaStep { before, after, .. } = step;
    let [had, has] = [before, after].map(|schema| schema.tables_above(table.id));
    let removed = before.inherits_from(table.id);
    let removed = removed.filter(|parent| !has.contains(&parent.id));
    let mut statements: Vec<_> = removed.map(|parent| unlink(table, parent)).collect();
    let added = after.inherits_from(table.id);
    for parent in added.filter(|parent| !had.contains(&parent.id)) {
        // A child must have its parent's NOT NULL, which may still wait for the end of the transaction.
        let required = table.visible().filter(|(_, column)| {
            let model = parent.column_named(&column.name);
            column.not_null && model.is_some_and(|(_, model)| model.not_null)
        });
        if step.first.table(table.id).is_some() {
            statements.extend(
                required.map(|(_, column)| set_not_null("ONLY ", table, column, step.last)),
            );
        }
        statements.push(link(table, parent));
    }
    for check in &table.checks {
        let earlier = step.first.table(table.id).into_iter();
        let mut earlier = earlier.flat_map(|table| &table.checks);
        let was_inherited = earlier.any(|own| own.id == check.id)
            && !step.first.is_local_check(table.id, check)
            && !before.is_local_check(table.id, check);
        if had == has && was_inherited && after.is_local_check(table.id, check) {
            statements.push(add_constraint(table, check.id, context));
        }
    }
    statements
}
