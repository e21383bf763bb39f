//! Gives the tables of a replica back to the owner of the database.
//!
//! A replica has only what pyql needs: columns, keys and indexes. Defaults,
//! sequences, constraints and comments are added, so that other programs can go on
//! with the tables as with those of the data cluster.

use std::sync::Arc;

use pyql_binder::constant_context;
use pyql_catalog::SequenceValues;
use pyql_catalog::collation::Definition;
use pyql_catalog::named::ObjectKind::{
    self, Collation, SearchConfiguration, SearchDictionary, Statistics,
};
use pyql_catalog::privilege::Role;
use pyql_catalog::schema::{
    Column, CommentTarget, ForeignKey, IndexKey, PrimaryKey, Schema, Sequence, Table,
};
use pyql_catalog::stored_sql::ObjectRef;
use pyql_engine::StorageError;
use pyql_engine::ownership::Inventory;
use pyql_executor::layout::has_side_table;
use pyql_expression::context::Context;
use pyql_expression::function::string::quote_literal;
use pyql_expression::function::{definitions, deparse_stored};
use pyql_introspection::generated::repeats_primary_key;
use pyql_types::id::ObjectId;
use pyql_types::name::quote;

use super::change::{drop_entries, drop_table};
use super::release_types::{self, OwnType};
use super::schema::{create_index, drop_folded_key, names};
use super::session::Session;
use super::{
    collations, extra_indexes, named_objects, objects, ownership, privileges, release_collations,
    release_names, release_partitions, release_views, write_fence,
};

/// Ends the replica in a database.
pub(super) async fn release(
    session: &mut Session,
    schema: &Arc<Schema>,
    sequence_values: &SequenceValues,
) -> Result<(), StorageError> {
    let own = release_types::read(session).await?;
    let locale = release_collations::read(session).await?;
    // Definitions name tables and sequences without their schema.
    session.run("BEGIN; SET LOCAL search_path = public").await?;
    session.exclude_snapshots().await?;
    for table in schema.tables.values() {
        drop_entries(session, table).await?;
    }
    let (schema, found) = release_names::avoid_clashes(session, schema).await?;
    for table in schema
        .tables
        .values()
        .filter(|table| schema.is_importing(table.id.0))
    {
        drop_table(session, table).await?;
    }
    // This locks all tables, so that no later step fails for that reason.
    session.run(write_fence::DROP).await?;
    session.run(ownership::DROP_PROOF).await?;
    session.run(&ownership::remove_labels()).await?;
    let schema = &Arc::new(schema.without_imports());
    for table in schema.tables.values() {
        session.run(&extra_indexes::drop_all(table)).await?;
        if let PrimaryKey::Hidden { column, .. } = &table.key {
            // Its owner could not insert rows without it.
            let name = table.qualified();
            let hidden = names(table, &[*column]);
            let drop = format!("ALTER TABLE {name} DROP COLUMN {hidden}");
            session.run(&drop).await?;
        }
    }
    for table in release_views::tables(schema) {
        privileges::save(session, table.namespace.name(), &table.name).await?;
    }
    for statement in completion(schema, sequence_values, &own, &found, locale.as_ref()) {
        let tried = format!("SAVEPOINT completion; {statement}; RELEASE completion");
        if let Err(error) = session.run(&tried).await {
            // Its owner may have an object with the same name.
            tracing::warn!(%error, statement, "a part of a table's definition is left out");
            session.run("ROLLBACK TO completion").await?;
        }
    }
    session.run(collations::DROP_COPIES).await?;
    for function in ["fold_case", "upper_case"] {
        // A function stays if an index over it could not be replaced.
        let drop = format!("SAVEPOINT completion; DROP FUNCTION IF EXISTS pyql.{function}");
        if session.run(&drop).await.is_err() {
            session.run("ROLLBACK TO completion").await?;
        }
    }
    super::large_objects::release_mirror(session).await?;
    session
        .run("DROP TABLE pyql.position, pyql.schema, pyql.outcomes, pyql.sequences, pyql.privileges; COMMIT")
        .await
}

/// The statements that add what the tables of a replica lack.
fn completion(
    schema: &Arc<Schema>,
    sequence_values: &SequenceValues,
    own: &[OwnType],
    found: &Inventory,
    locale: Option<&Definition>,
) -> Vec<String> {
    let context = constant_context(schema);
    let mut statements = Vec::new();
    for (name, extension) in &schema.extensions {
        let name = quote(name);
        let namespace = quote(extension.namespace.name());
        statements.push(format!(
            "CREATE EXTENSION IF NOT EXISTS {name} SCHEMA {namespace}"
        ));
    }
    // Stored texts name the objects of extensions without their schema.
    statements.push(objects::settings(schema));
    let sequences: Vec<_> = schema
        .sequences
        .values()
        .filter(|sequence| !sequence.hidden)
        .collect();
    for sequence in &sequences {
        let is_used =
            sequence_values.contains_key(&sequence.id) || !columns_of(sequence, schema).is_empty();
        if is_used && !is_of_identity(sequence, schema) {
            let name = sequence.qualified();
            let ty = &sequence.ty;
            // The one from which the tables came may still be there.
            let create = "CREATE SEQUENCE IF NOT EXISTS";
            statements.push(format!("{create} {name} AS {ty} {}", options(sequence)));
        }
    }
    for kind in [Collation, SearchDictionary, SearchConfiguration] {
        add_objects(kind, &context, &mut statements);
    }
    statements.extend(release_types::statements(&context, own, found));
    statements.extend(release_collations::statements(schema, locale));
    // Defaults, checks and indexes may call routines, and routines may need views.
    let routines: Vec<_> = schema
        .routines
        .values()
        .filter(|routine| !routine.is_constructor())
        .map(|routine| objects::create_unowned_routine(routine, &context))
        .collect();
    let materialized = release_views::tables(schema);
    statements.extend(materialized.iter().copied().map(release_views::hide));
    statements.extend(routines.iter().cloned());
    let is_plain = |table: &&Arc<Table>| materialized.iter().all(|view| view.id != table.id);
    for table in schema.tables.values().filter(is_plain) {
        match release_partitions::replacement(table, &context) {
            Some(replacement) => statements.extend(replacement),
            None => add_indexes(table, &context, &mut statements),
        }
        add_columns(table, schema, &context, &mut statements);
        statements.extend(objects::generating_trigger(table, &context));
        for check in &table.checks {
            add_constraint(table, (check.id, &check.name), &context, &mut statements);
        }
    }
    connect_tables(schema, &context, &mut statements);
    for sequence in sequences {
        complete_sequence(sequence, sequence_values, schema, &mut statements);
    }
    add_views(schema, &context, &mut statements);
    statements.extend(routines);
    add_objects(Statistics, &context, &mut statements);
    add_triggers_and_policies(schema, &context, &mut statements);
    statements.extend(schema.comments.iter().filter_map(|(target, text)| {
        let object = commented(*target, schema)?;
        Some(format!("COMMENT ON {object} IS {}", quote_literal(text)))
    }));
    statements
}

/// Gives a sequence its privileges, its column and its position.
fn complete_sequence(
    sequence: &Sequence,
    sequence_values: &SequenceValues,
    schema: &Schema,
    statements: &mut Vec<String>,
) {
    let name = sequence.qualified();
    statements.push(privileges::restore(sequence.namespace, &sequence.name));
    if let Some((table, column)) = sequence.owner
        && !is_of_identity(sequence, schema)
        && let Some(table) = schema.table(table)
    {
        let column = names(table, &[column]);
        let table = table.qualified();
        statements.push(format!("ALTER SEQUENCE {name} OWNED BY {table}.{column}"));
    }
    if let Some(sequence_value) = sequence_values.get(&sequence.id) {
        let name = quote_literal(&name);
        let last = sequence_value.last_value;
        let called = sequence_value.is_called;
        statements.push(format!("SELECT setval({name}, {last}, {called})"));
    } else {
        statements.extend(position(sequence, schema));
    }
}

fn add_objects(kind: ObjectKind, context: &Context, statements: &mut Vec<String>) {
    let objects = context.schema.objects_of_kind(kind);
    let carried = objects.filter(|object| !object.collation().is_some_and(Definition::is_of_mysql));
    statements.extend(carried.map(|object| named_objects::create(object, context).join("; ")));
}

/// A table gets all its policies or none, so that it shows no more rows than before.
fn add_triggers_and_policies(schema: &Schema, context: &Context, statements: &mut Vec<String>) {
    let is_own = |table: &Table, id| !schema.partitioning_of(table.id).inherited.contains_key(&id);
    let triggers = schema
        .all_triggers()
        .filter(|(table, trigger)| is_own(table, trigger.id));
    statements
        .extend(triggers.map(|(table, trigger)| objects::create_trigger(trigger, table, context)));
    for table in schema.tables.values() {
        let privileges = schema.privileges_of(table.id.0);
        if privileges.has_row_security {
            statements.push(objects::row_security(table, privileges));
        }
        let policies = privileges
            .policies
            .iter()
            .map(|policy| match policy.roles[..] {
                [Role::Public] => objects::create_policy(policy, "PUBLIC", table, context),
                _ => None,
            });
        statements.extend(
            policies
                .collect::<Option<Vec<_>>>()
                .filter(|statements| !statements.is_empty())
                .map(|statements| statements.join("; ")),
        );
    }
}

/// Adds the foreign keys, and attaches the partitions.
fn connect_tables(schema: &Schema, context: &Context, statements: &mut Vec<String>) {
    let mut to_partitions = Vec::new();
    for table in schema.tables.values() {
        for key in &table.foreign_keys {
            if !key.to_partitions {
                add_foreign_key(table, key, context, statements);
            } else if schema.declared_key(table, key).1.id == key.id {
                add_constraint(table, (key.id, &key.name), context, &mut to_partitions);
            }
        }
    }
    let tables = schema.tables.values();
    statements.extend(tables.filter_map(|table| release_partitions::attachment(table, context)));
    // The referenced rows are found only after that.
    statements.append(&mut to_partitions);
}

/// PostgreSQL lacks the collations of MySQL, under which a row may spell its parent in another way.
/// Such a key then stays NOT VALID, and still holds for new rows.
fn add_foreign_key(
    table: &Table,
    key: &ForeignKey,
    context: &Context,
    statements: &mut Vec<String>,
) {
    let mut added = Vec::new();
    add_constraint(table, (key.id, &key.name), context, &mut added);
    for add in added {
        if key.is_collated && !key.not_valid {
            let of = table.qualified();
            let name = quote(&key.name);
            statements.push(format!("{add} NOT VALID"));
            statements.push(format!("ALTER TABLE {of} VALIDATE CONSTRAINT {name}"));
        } else {
            statements.push(add);
        }
    }
}

/// Creates the views, each after those that it uses.
fn add_views(schema: &Schema, context: &Context, statements: &mut Vec<String>) {
    let materialized = release_views::tables(schema);
    let mut waiting: Vec<_> = schema
        .views
        .values()
        .filter(|view| {
            !view.is_materialized() || materialized.iter().any(|other| other.id == view.id)
        })
        .filter_map(|view| Some((view, schema.heading(view.id)?)))
        .collect();
    while let Some(at) = waiting.iter().position(|(view, _)| {
        waiting
            .iter()
            .all(|(other, _)| !view.depends_on(other.id.0))
    }) {
        let (view, heading) = waiting.remove(at);
        if view.is_materialized() {
            statements.extend(release_views::replacement(view, heading, context));
            continue;
        }
        let name = heading.qualified();
        let query = deparse_stored::view_query(view, context, false, 0);
        statements.push(format!(
            "CREATE VIEW {name} AS {}",
            query.trim_end_matches(';')
        ));
        for (option, value) in &view.options {
            statements.push(format!(
                "ALTER VIEW {name} SET ({option} = {})",
                quote_literal(value)
            ));
        }
        add_columns(heading, schema, context, statements);
    }
}

fn add_columns(table: &Table, schema: &Schema, context: &Context, statements: &mut Vec<String>) {
    for column in table.columns.iter().filter(|column| !column.hidden) {
        let change = format!(
            "ALTER TABLE {} ALTER COLUMN {}",
            table.qualified(),
            quote(&column.name)
        );
        if let Some(default) = definitions::default(context, column) {
            statements.push(format!("{change} SET DEFAULT {default}"));
        }
        // A column that was added to a table with rows has been nullable, so that they could fill it.
        let is_computed = column.identity.is_some() || column.generated.is_some();
        if column.not_null && (is_computed || schema.default_of(column).is_some()) {
            statements.push(format!("{change} SET NOT NULL"));
        }
        let identity = column.identity.as_ref();
        let numbered = identity
            .and_then(|identity| Some((identity, schema.sequences.get(&identity.sequence)?)));
        if let Some((identity, sequence)) = numbered {
            let when = if identity.always {
                "ALWAYS"
            } else {
                "BY DEFAULT"
            };
            let name = sequence.qualified();
            let options = options(sequence);
            statements.push(format!(
                "{change} ADD GENERATED {when} AS IDENTITY (SEQUENCE NAME {name} {options})"
            ));
        }
    }
}

fn add_indexes(table: &Table, context: &Context, statements: &mut Vec<String>) {
    statements.extend(drop_folded_key(table));
    if let PrimaryKey::Declared {
        id, name, include, ..
    } = &table.key
        && !include.is_empty()
        && let Some(definition) = definitions::constraint(context, table, *id)
    {
        let of = table.qualified();
        let name = quote(name);
        statements.push(format!(
            "ALTER TABLE {of} DROP CONSTRAINT {name}, ADD CONSTRAINT {name} {definition}"
        ));
    }
    for index in &table.indexes {
        let citext = index.columns.iter().find_map(|part| match &part.key {
            IndexKey::Column(id) => table.column(*id).filter(|column| column.ty.is_citext()),
            IndexKey::Expression(..) => None,
        });
        let is_plain = index.options.include.is_empty()
            && index.options.classes.iter().all(Option::is_none)
            && index.options.collations.iter().all(Option::is_none);
        let is_complete = is_plain && citext.is_none() && !has_side_table(index);
        // On a server without citext this fails, and the index over `fold_case` stays.
        let required = citext.map_or_else(String::new, |column| {
            format!("SELECT NULL::{}; ", column.ty)
        });
        let name = quote(&index.name);
        let of = table.qualified();
        let qualified = table.namespace.qualify(&index.name);
        let drop = format!("{required}DROP INDEX IF EXISTS {qualified}");
        if repeats_primary_key(index, table) {
            statements.push(format!("DROP INDEX IF EXISTS {qualified}"));
        } else if index.constraint && index.unique && !index.options.deferrable && is_complete {
            let kind = if index.options.primary {
                "PRIMARY KEY"
            } else {
                "UNIQUE"
            };
            statements.push(format!(
                "ALTER TABLE {of} ADD CONSTRAINT {name} {kind} USING INDEX {name}"
            ));
        } else if index.constraint {
            let definition = definitions::constraint(context, table, index.id).unwrap_or_default();
            statements.push(format!(
                "{drop}; ALTER TABLE {of} ADD CONSTRAINT {name} {definition}"
            ));
        } else if !is_complete || create_index(table, index).is_none() {
            let definition = definitions::index(context, index.id).unwrap_or_default();
            statements.push(format!("{drop}; {definition}"));
        }
    }
}

fn add_constraint(
    table: &Table,
    (id, name): (ObjectId, &str),
    context: &Context,
    statements: &mut Vec<String>,
) {
    if let Some(definition) = definitions::constraint(context, table, id) {
        let of = table.qualified();
        let name = quote(name);
        statements.push(format!(
            "ALTER TABLE {of} ADD CONSTRAINT {name} {definition}"
        ));
    }
}

pub(crate) fn options(sequence: &Sequence) -> String {
    format!(
        "START WITH {} INCREMENT BY {} MINVALUE {} MAXVALUE {}{}",
        sequence.start,
        sequence.increment,
        sequence.min,
        sequence.max,
        if sequence.cycle { " CYCLE" } else { "" }
    )
}

/// Whether a sequence belongs to an identity column, which creates it.
pub(crate) fn is_of_identity(sequence: &Sequence, schema: &Schema) -> bool {
    let mut columns = schema.tables.values().flat_map(|table| &table.columns);
    columns.any(|column| {
        { column.identity.as_ref() }.is_some_and(|identity| identity.sequence == sequence.id)
    })
}

/// The columns that a sequence numbers, each with its table.
fn columns_of<'s>(sequence: &Sequence, schema: &'s Schema) -> Vec<(&'s Table, &'s Column)> {
    let object = ObjectRef::Relation(sequence.id.0);
    let tables = schema.tables.values();
    let columns = tables.flat_map(|table| table.columns.iter().map(move |column| (table, column)));
    let uses = columns.filter(|(table, column)| {
        let identity = column.identity.as_ref();
        sequence.owner == Some((table.id, column.id))
            || identity.is_some_and(|identity| identity.sequence == sequence.id)
            || column.default.iter().any(|sql| sql.depends_on(object))
    });
    uses.map(|(table, column)| (&**table, column)).collect()
}

/// Advances a sequence whose position is unknown past the numbers in its columns. Its limit is more
/// likely a special value than a number that it has given.
fn position(sequence: &Sequence, schema: &Schema) -> Option<String> {
    let (last, beyond) = if sequence.increment > 0 {
        ("max", ">=")
    } else {
        ("min", "<=")
    };
    let columns = columns_of(sequence, schema).into_iter();
    let found = columns
        .filter(|(_, column)| column.ty.is_integer())
        .map(|(table, column)| {
            let name = quote(&column.name);
            format!(
                "SELECT {last}({name}) AS n FROM {} WHERE {name} >= {} AND {name} < {}",
                table.qualified(),
                sequence.min,
                sequence.max
            )
        });
    let found = found.collect::<Vec<_>>().join(" UNION ALL ");
    (!found.is_empty()).then(|| {
        let sequence = sequence.qualified();
        let name = quote_literal(&sequence);
        format!(
            "SELECT setval({name}, {last}(n)) FROM ({found}) AS found, {sequence} \
             WHERE n {beyond} last_value"
        )
    })
}

/// The object of a comment as COMMENT ON names it. `None` if the database has none.
pub(crate) fn commented(target: CommentTarget, schema: &Schema) -> Option<String> {
    match target {
        CommentTarget::Relation(id) => {
            let kind = schema.kind_of(id.0).to_uppercase();
            let relation = schema.relation_with(id.0)?;
            Some(format!(
                "{kind} {}",
                relation.namespace.qualify(relation.name)
            ))
        }
        CommentTarget::Type(id) => Some(format!("TYPE {}", schema.types.get(&id)?.ty())),
        CommentTarget::Column(table, column) => {
            let relation = schema.relation_with(table.0)?;
            let name = match schema.heading(table) {
                Some(table) => table.column(column)?.name.as_str(),
                None => {
                    let mut types = schema.types.values();
                    let composite = types.find(|ty| ty.relation() == Some(table.0))?;
                    let mut attributes = composite.defined.attributes();
                    attributes.find(|attribute| attribute.0 == column.0)?.1
                }
            };
            let relation = relation.namespace.qualify(relation.name);
            Some(format!("COLUMN {relation}.{}", quote(name)))
        }
        CommentTarget::Constraint(id) => commented_constraint(id, schema),
        CommentTarget::Schema => Some("SCHEMA public".to_owned()),
        CommentTarget::Namespace(oid) => {
            let namespace = schema.namespaces().find(|own| own.oid() == oid)?;
            Some(format!("SCHEMA {}", quote(namespace.name())))
        }
        CommentTarget::Database => None,
    }
}

fn commented_constraint(id: ObjectId, schema: &Schema) -> Option<String> {
    let Some(table) = schema.table_with_part(id) else {
        return schema.types.values().find_map(|domain| {
            let name = quote(&domain.checks.iter().find(|check| check.id == id)?.name);
            Some(format!("CONSTRAINT {name} ON DOMAIN {}", domain.ty()))
        });
    };
    let checks = table.checks.iter().map(|check| (check.id.0, &*check.name));
    let keys = table.foreign_keys.iter().map(|key| (key.id.0, &*key.name));
    let indexes = table.relations().map(|index| (index.oid, index.name));
    let (_, name) = checks
        .chain(keys)
        .chain(indexes)
        .find(|own| own.0 == id.0)?;
    Some(format!(
        "CONSTRAINT {} ON {}",
        quote(name),
        table.qualified()
    ))
}
