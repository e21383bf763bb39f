//! The one generator of DDL: it translates a schema change for a source or a mirror, and writes the
//! statements that [create](creation) each of the [`parts`] of a schema.

pub(crate) mod creation;
mod grants;
mod inheritance;
pub(crate) mod named_objects;
pub(crate) mod objects;
mod partitions;
pub(crate) mod parts;
pub(crate) mod privileges;
pub(crate) mod properties;
pub(crate) mod roles;
pub(crate) mod table;
pub(crate) mod types;
mod views;

use std::sync::Arc;

use pyql_binder::constant_context;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::extension::{Available, Extension};
use pyql_catalog::named::ObjectChange;
use pyql_catalog::object_privileges::PrivilegeChange;
use pyql_catalog::routine::Routine;
use pyql_catalog::schema::{Column, Namespace, Schema, Sequence, Table};
use pyql_catalog::trigger::Trigger;
use pyql_catalog::user_type::UserType;
use pyql_expression::context::Context;
use pyql_expression::function::string::quote_literal;
use pyql_source::engine::{Alteration, SchemaStep, Translation};
use pyql_types::id::{ObjectId, TableId};
use pyql_types::name::{joined, quote};
use pyql_types::ty::Shape;

use self::named_objects::designation;
use self::roles::ServerRoles;

/// Whether the translation of a change depends on the server's roles.
pub(crate) fn needs_roles(step: SchemaStep<'_>) -> bool {
    match step.change {
        SchemaChange::Privileges(PrivilegeChange::Put(..) | PrivilegeChange::Defaults(..)) => true,
        SchemaChange::PutRoutine(routine) => routine.options.is_security_definer,
        SchemaChange::Source(_) => !privileges::newly_mapped(step).is_empty(),
        _ => false,
    }
}

/// The match has no wildcard, so that each new kind of change must reach the server or be refused.
pub(crate) fn translate(step: SchemaStep<'_>, server: &ServerRoles) -> Translation<Alteration> {
    use SchemaChange as Change;
    let mut out = Alteration::default();
    let before = step.before;
    let context = &described(step);
    match step.change {
        change if types::follows_definition(change, before) => {}
        Change::CreateNamespace(new) => out.now = vec![create_namespace(*new, before)],
        Change::DropNamespace(old) => out.now = drop_namespace(*old, step.after),
        Change::Extension { name, state } => out.now = extension(name, state.as_ref(), before),
        Change::CreateSequence(new) | Change::AlterSequence(new) => out.now = sequence(new, step),
        Change::DropSequence(id) => out.now = drop_sequence(*id, before),
        Change::PutView(new) => out.now = views::put_view(new, step, context)?,
        Change::DropView(id) => out.now = views::drop_view(*id, before),
        Change::PutTypes(all) => out.now = put_types(all, step, context),
        Change::DropType(id) => out.now = types::drop_type(*id, before),
        Change::PutRoutine(new) => out.now = put_routine(new, step, server, context),
        Change::DropRoutine(id) => out.now = drop_routine(*id, oldest_with(*id, step)),
        Change::PutTriggers {
            table,
            triggers: new,
        } => out.now = triggers(*table, new, step, context)?,
        Change::Objects(change) => out.now = changed_object(change, step, context)?,
        Change::Comment { on, remark } => properties::translate(*on, remark, step, &mut out)?,
        Change::Privileges(PrivilegeChange::Put(oid, _)) => {
            privileges::translate(*oid, step, (server, context), &mut out)?;
        }
        Change::Privileges(PrivilegeChange::Defaults(id, _)) => {
            out.now = privileges::defaults(*id, step, server);
        }
        // Only pyql limits what code may do by who has written it.
        Change::Privileges(PrivilegeChange::Authors(..)) => {}
        Change::Source(_) => privileges::catch_up(step, (server, context), &mut out)?,
        Change::CreateTable(_)
        | Change::DropTable(_)
        | Change::SetNamespace { .. }
        | Change::RenameTable { .. }
        | Change::RenameColumn { .. }
        | Change::AddColumn { .. }
        | Change::DropColumn { .. }
        | Change::SetType { .. }
        | Change::Redeclare { .. }
        | Change::SetCollation { .. }
        | Change::SetDefault { .. }
        | Change::SetGenerated { .. }
        | Change::SetNotNull { .. }
        | Change::SetIdentity { .. }
        | Change::AddPrimaryKey { .. }
        | Change::DropPrimaryKey { .. }
        | Change::AddIndex { .. }
        | Change::DropIndex { .. }
        | Change::RenameIndex { .. }
        | Change::AddForeignKey { .. }
        | Change::AddCheck { .. }
        | Change::DropConstraint { .. }
        | Change::RenameConstraint { .. }
        | Change::Validate { .. }
        | Change::SetTriggers { .. }
        | Change::PutPartitioning { .. } => table::translate(step, context, &mut out)?,
    }
    for statements in [&mut out.now, &mut out.at_end] {
        if !statements.is_empty() {
            statements.insert(0, objects::settings(step.after));
        }
    }
    Ok(out)
}

/// The context for the schema after a change, with the properties that follow later in its statement.
/// The server needs some of them to create an object, such as the lists of a vector index.
fn described(step: SchemaStep<'_>) -> Context {
    constant_context(&Arc::new(Schema {
        properties: step.last.properties.clone(),
        ..Schema::clone(step.after)
    }))
}

/// The schema by which statements name an object, and the list to which they belong. The server may
/// get the sequence of an identity column only at the end of the transaction.
fn placement<'s, 'o>(
    oid: u32,
    step: SchemaStep<'s>,
    out: &'o mut Alteration,
) -> (&'s Schema, &'o mut Vec<String>) {
    let sequence = step.after.sequences.get(&ObjectId(oid));
    if sequence.is_some_and(|sequence| is_of_identity(sequence, step.last)) {
        (&**step.end, &mut out.at_end)
    } else {
        (&**step.after, &mut out.now)
    }
}

/// Queries that have a row if the server has the locale of a collation that the change names or creates.
pub(crate) fn locale_checks(step: SchemaStep<'_>) -> Vec<String> {
    let named = step
        .collations()
        .into_iter()
        .filter_map(|collation| collation.built_in_name());
    let named = named.map(|name| format!("collname = {}", quote_literal(name)));
    let created = match step.change {
        SchemaChange::Objects(ObjectChange::Put(object))
            if !step.before.objects.contains_key(&object.id) =>
        {
            object.collation()
        }
        _ => None,
    };
    let created = created
        .filter(|definition| definition.collator.is_some())
        .map(
            |definition| match (&definition.icu_locale, &definition.collate) {
                (None, Some(name)) => format!(
                    "replace(lower(collcollate), '-', '') = replace(lower({}), '-', '')",
                    quote_literal(name)
                ),
                _ => "collprovider = 'i'".to_owned(),
            },
        );
    let conditions = named.chain(created);
    conditions
        .map(|condition| format!("SELECT 1 FROM pg_collation WHERE {condition} LIMIT 1"))
        .collect()
}

/// The log renames a schema by creating another with the same oid, and moving all objects there. The
/// server renames it, and so keeps its privileges and the objects that only the server has.
fn create_namespace(new: Namespace, before: &Schema) -> String {
    let name = quote(new.name());
    match before.namespaces().find(|old| old.oid() == new.oid()) {
        Some(old) => format!("ALTER SCHEMA {} RENAME TO {name}", quote(old.name())),
        None => format!("CREATE SCHEMA {name}"),
    }
}

fn drop_namespace(old: Namespace, after: &Schema) -> Vec<String> {
    if after.namespaces().any(|new| new.oid() == old.oid()) {
        return Vec::new();
    }
    vec![format!("DROP SCHEMA {}", quote(old.name()))]
}

fn put_types(all: &[UserType], step: SchemaStep<'_>, context: &Context) -> Vec<String> {
    let each = all.iter().flat_map(|ty| match ty.defined.shape {
        // The server needs the name of the multirange type, which a later change creates.
        Shape::Range(_) => types::put_type(ty, step.before, &constant_context(step.last)),
        _ => types::put_type(ty, step.before, context),
    });
    each.collect()
}

fn put_routine(
    new: &Routine,
    step: SchemaStep<'_>,
    server: &ServerRoles,
    context: &Context,
) -> Vec<String> {
    let old = step.before.routines.get(&new.id).map(|old| &**old);
    let is_only_commented = |old: &Routine| {
        let comment = new.comment.clone();
        old.comment != comment
            && *new
                == Routine {
                    comment,
                    ..old.clone()
                }
    };
    let mut statements = match old {
        // The server creates and drops the constructors of a range type with that type.
        _ if new.is_constructor() => Vec::new(),
        Some(old) if (old.namespace, &old.name) != (new.namespace, &new.name) => moved(
            &objects::signature(old, &constant_context(step.before)),
            old.namespace,
            new.namespace,
            &new.name,
        ),
        Some(old) if is_only_commented(old) => Vec::new(),
        old => {
            let mut statements = vec![objects::create_routine(new, context)];
            if !old.is_some_and(|old| old.options.is_security_definer)
                && !privileges::has_own_owner(new.id.0, step.last, server)
            {
                statements.extend(objects::withhold_definer(new, context));
            }
            statements
        }
    };
    if new.comment.as_ref() != old.and_then(|old| old.comment.as_ref()) {
        let object = objects::signature(new, context);
        statements.push(properties::comment(&object, new.comment.as_deref()));
    }
    statements
}

/// Drops a sequence, unless it is hidden or belongs to an identity column.
fn drop_sequence(id: ObjectId, before: &Schema) -> Vec<String> {
    let own = before
        .sequences
        .get(&id)
        .filter(|sequence| !sequence.hidden && !is_of_identity(sequence, before));
    own.map(|sequence| format!("DROP SEQUENCE IF EXISTS {}", sequence.qualified()))
        .into_iter()
        .collect()
}

/// The log may drop the type of an argument before its routine, and the server keeps it until then.
fn oldest_with(routine: ObjectId, step: SchemaStep<'_>) -> &Arc<Schema> {
    if step.first.routines.contains_key(&routine) {
        step.first
    } else {
        step.before
    }
}

/// Drops a routine, unless it is the constructor of a range type.
fn drop_routine(id: ObjectId, before: &Arc<Schema>) -> Vec<String> {
    before
        .routines
        .get(&id)
        .filter(|routine| !routine.is_constructor())
        .map(|routine| {
            let signature = objects::signature(routine, &constant_context(before));
            format!("DROP {}", signature.replacen(' ', " IF EXISTS ", 1))
        })
        .into_iter()
        .collect()
}

/// Like [`named_object`], but refuses a new object that would change pyql's own statements.
fn changed_object(
    change: &ObjectChange,
    step: SchemaStep<'_>,
    context: &Context,
) -> Translation<Vec<String>> {
    if let ObjectChange::Put(new) = change
        && !step.before.objects.contains_key(&new.id)
        && named_objects::captures(new, step.after)
    {
        let what = "for an enum, a row, a range or an array, a comparison of your own, \
            an implicit cast to a simple type, or a function as its cast from or to text";
        return Err(what.to_owned());
    }
    Ok(named_object(
        change,
        oldest_with_object(change, step),
        context,
    ))
}

/// Like [`oldest_with`], for the types of a cast.
fn oldest_with_object<'s>(change: &ObjectChange, step: SchemaStep<'s>) -> &'s Arc<Schema> {
    match change {
        ObjectChange::Drop(id)
            if step
                .first
                .objects
                .get(id)
                .is_some_and(|own| own.is_operator_or_cast()) =>
        {
            step.first
        }
        _ => step.before,
    }
}

fn named_object(change: &ObjectChange, before: &Arc<Schema>, context: &Context) -> Vec<String> {
    match change {
        ObjectChange::Put(new) => {
            let old = before.objects.get(&new.id);
            let mut statements = match old {
                None => named_objects::create(new, context),
                Some(old) if (old.namespace, &old.name) != (new.namespace, &new.name) => moved(
                    &designation(old, context),
                    old.namespace,
                    new.namespace,
                    &new.name,
                ),
                Some(old) => named_objects::redefine(old, new, context),
            };
            if new.comment.as_ref() != old.and_then(|old| old.comment.as_ref()) {
                let text = new.comment.as_deref();
                statements.push(properties::comment(&designation(new, context), text));
            }
            statements
        }
        ObjectChange::Drop(id) => before
            .objects
            .get(id)
            .map(|object| named_objects::drop(object, &constant_context(before)))
            .into_iter()
            .collect(),
        // It is that of the source.
        ObjectChange::Locale(_) | ObjectChange::Native(_) | ObjectChange::BuiltIns(_) => Vec::new(),
    }
}

/// Renames an object or gives it another schema. A statement never does both.
fn moved(object: &str, from: Namespace, to: Namespace, name: &str) -> Vec<String> {
    let change = if from == to {
        format!("RENAME TO {}", quote(name))
    } else if from.oid() == to.oid() {
        // Its schema was renamed.
        return Vec::new();
    } else {
        format!("SET SCHEMA {}", quote(to.name()))
    };
    vec![format!("ALTER {object} {change}")]
}

fn sequence(new: &Sequence, step: SchemaStep<'_>) -> Vec<String> {
    let name = new.qualified();
    let options = sequence_options(new);
    let is_identity = is_of_identity(new, step.last);
    // The sequence of a new identity is created at the end of the transaction, in its final form.
    let kind = if is_of_identity(new, step.before) {
        "SEQUENCE IF EXISTS"
    } else {
        "SEQUENCE"
    };
    match step.before.sequences.get(&new.id) {
        _ if new.hidden => Vec::new(),
        // Its column creates it.
        _ if is_identity && !is_of_identity(new, step.before) => Vec::new(),
        None => vec![format!("CREATE SEQUENCE {name} AS {} {options}", new.ty)],
        // It has moved with its table.
        Some(old) if old.namespace != new.namespace && new.owner.is_some() => Vec::new(),
        Some(old) if old.qualified() != name => moved(
            &format!("{kind} {}", old.qualified()),
            old.namespace,
            new.namespace,
            &new.name,
        ),
        Some(old) => {
            let cycle = if new.cycle { "" } else { " NO CYCLE" };
            let owner =
                (old.owner != new.owner && !is_identity).then(|| table::ownership(new, step.after));
            let alter = format!("ALTER {kind} {name} AS {} {options}{cycle}", new.ty);
            // The server's position is outdated until the release, and may be outside the new limits.
            let block = format!(
                "BEGIN {alter}; EXCEPTION WHEN invalid_parameter_value THEN {alter} RESTART; END"
            );
            std::iter::once(format!("DO {}", quote_literal(&block)))
                .chain(owner)
                .collect()
        }
    }
}

/// Lists options as WITH and SET take them. pyql has checked their names.
fn assignments<'a>(options: impl Iterator<Item = &'a (String, String)>) -> String {
    joined(options.map(|(option, value)| format!("{option} = {}", quote_literal(value))))
}

/// Sets and resets the options that differ. `object` has the words after ALTER.
fn change_options(object: &str, old: &[(String, String)], new: &[(String, String)]) -> Vec<String> {
    let gone = old
        .iter()
        .filter(|(name, _)| new.iter().all(|(kept, _)| kept != name));
    let reset = joined(gone.map(|(name, _)| name.clone()));
    let set = assignments(new.iter().filter(|option| !old.contains(option)));
    [("RESET", reset), ("SET", set)]
        .into_iter()
        .filter(|(_, options)| !options.is_empty())
        .map(|(verb, options)| format!("ALTER {object} {verb} ({options})"))
        .collect()
}

fn triggers(
    id: TableId,
    new: &[Trigger],
    step: SchemaStep<'_>,
    context: &Context,
) -> Translation<Vec<String>> {
    let table = step.after.heading(id).ok_or("a trigger without a table")?;
    let old = step.before.triggers_of(id);
    let earlier = |trigger: &Trigger| {
        let mut all = old.iter().map(|old| &**old);
        all.find(|old| differs_only_in_state(old, trigger))
    };
    // The server copies the triggers of a partitioned table itself.
    let is_own = |trigger: &Trigger| !partitions::is_inherited(step, id, trigger.id);
    let gone = old
        .iter()
        .filter(|old| is_own(old) && !new.iter().any(|kept| differs_only_in_state(old, kept)));
    let mut statements: Vec<_> = gone
        .map(|trigger| objects::drop_trigger(trigger, table))
        .collect();
    for trigger in new {
        let earlier = earlier(trigger);
        if earlier.is_some_and(|old| old.enabled == trigger.enabled) {
            continue;
        }
        if matches!(trigger.enabled, 'A' | 'R') {
            return Err("a trigger that fires for a replica's writes".to_owned());
        }
        if earlier.is_none() && is_own(trigger) {
            statements.push(objects::create_trigger(trigger, table, context));
        } else if earlier.is_some() || differs_from_origin(trigger, id, step.after) {
            statements.push(objects::switch_trigger(trigger, table));
        }
    }
    Ok(statements)
}

/// Whether a partition's copy of a trigger has another state than that trigger has in a table above it.
fn differs_from_origin(copy: &Trigger, table: TableId, schema: &Schema) -> bool {
    let mut origins = schema.object_lineage(table, copy.id).skip(1);
    origins.any(|(above, id)| {
        let mut all = schema.triggers_of(above).iter();
        all.any(|own| own.id == id && own.enabled != copy.enabled)
    })
}

/// Whether two triggers are the same, except that one may be disabled.
fn differs_only_in_state(one: &Trigger, other: &Trigger) -> bool {
    let enabled = one.enabled;
    *one == Trigger {
        enabled,
        ..other.clone()
    }
}

fn extension(name: &str, new: Option<&Extension>, before: &Schema) -> Vec<String> {
    let object = format!("EXTENSION {}", quote(name));
    let old = before.extensions.get(name);
    let statement = match (old, new) {
        (_, None) => format!("DROP EXTENSION IF EXISTS {}", quote(name)),
        (None, Some(new)) => {
            let options = extension_options(name, new);
            format!("CREATE EXTENSION IF NOT EXISTS {} {options}", quote(name))
        }
        (Some(old), Some(new)) if old.version(name) != new.version(name) => {
            format!(
                "ALTER {object} UPDATE TO {}",
                quote_literal(new.version(name))
            )
        }
        (Some(old), Some(new)) if old.namespace.oid() != new.namespace.oid() => {
            format!("ALTER {object} SET SCHEMA {}", quote(new.namespace.name()))
        }
        (Some(old), Some(new)) if old.comment != new.comment => {
            properties::comment(&object, new.comment.as_deref())
        }
        // ALTER EXTENSION … UPDATE has read the rows that were added to the source directly.
        (Some(old), Some(new)) if old.server != new.server => return configure_extension(new),
        (Some(_), Some(_)) => return Vec::new(),
    };
    vec![statement]
}

/// The schema of an extension, and its version unless pyql implements it.
fn extension_options(name: &str, extension: &Extension) -> String {
    let schema = quote(extension.namespace.name());
    match (Available::named(name), extension.version(name)) {
        (Some(_), _) | (None, "") => format!("SCHEMA {schema}"),
        (None, version) => format!("SCHEMA {schema} VERSION {}", quote_literal(version)),
    }
}

/// Each configuration table of an extension, and a query for the source's rows that it lacks.
fn missing_rows(extension: &Extension) -> impl Iterator<Item = (String, String)> {
    let tables = extension.server.iter().flat_map(|own| &own.configuration);
    tables.map(|(table, rows)| {
        let table = extension.namespace.qualify(table);
        let query = format!(
            "SELECT r.* FROM pg_catalog.json_populate_recordset(NULL::{table}, {}) AS r \
             WHERE r::text NOT IN (SELECT t::text FROM {table} AS t)",
            quote_literal(rows)
        );
        (table, query)
    })
}

/// Adds the rows that users have added to the configuration tables of an extension in the source.
pub(crate) fn configure_extension(extension: &Extension) -> Vec<String> {
    // The source has the rows, so its user needs no privilege to insert them.
    let insert = |(table, rows)| {
        block(&format!(
            "IF EXISTS ({rows}) THEN INSERT INTO {table} {rows} ON CONFLICT DO NOTHING; END IF;"
        ))
    };
    missing_rows(extension).map(insert).collect()
}

/// A query that has a row if the server lacks some of these rows. `None` if there are none.
pub(crate) fn lacks_configuration(extension: &Extension) -> Option<String> {
    let tests: Vec<_> = missing_rows(extension)
        .map(|(_, rows)| format!("EXISTS ({rows})"))
        .collect();
    (!tests.is_empty()).then(|| format!("SELECT WHERE {}", tests.join(" OR ")))
}

/// Creates an extension with its comment, and fails if the server has it already.
fn create_extension(name: &str, extension: &Extension) -> Vec<String> {
    let object = format!("EXTENSION {}", quote(name));
    let comment = extension.comment.as_deref();
    let comment = comment.map(|text| {
        // The objects of a trusted extension belong to a superuser, whoever has created it.
        let sql = properties::comment(&object, Some(text));
        block(&format!(
            "{sql}; EXCEPTION WHEN insufficient_privilege THEN"
        ))
    });
    [format!(
        "CREATE {object} {}",
        extension_options(name, extension)
    )]
    .into_iter()
    .chain(comment)
    .chain(configure_extension(extension))
    .collect()
}

/// The statement that runs the body of a PL/pgSQL block.
pub(crate) fn block(body: &str) -> String {
    format!("DO {}", quote_literal(&format!("BEGIN {body} END")))
}

/// The position of the first keywords that are not within a quoted name. No string may precede them.
pub(crate) fn find_keywords(sql: &str, keywords: &str) -> Option<usize> {
    let mut positions = sql.match_indices(keywords).map(|(at, _)| at);
    positions.find(|at| sql[..*at].matches('"').count().is_multiple_of(2))
}

/// The options of a sequence, apart from its type.
fn sequence_options(sequence: &Sequence) -> String {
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
fn is_of_identity(sequence: &Sequence, schema: &Schema) -> bool {
    let mut columns = schema.tables.values().flat_map(|table| &table.columns);
    columns.any(|column| {
        { column.identity.as_ref() }.is_some_and(|identity| identity.sequence == sequence.id)
    })
}

/// The identity column that a sequence numbers, with its table.
pub(crate) fn identity_column<'s>(
    sequence: &Sequence,
    schema: &'s Schema,
) -> Option<(&'s Table, &'s Column)> {
    let (table, column) = sequence.owner?;
    let table = schema.table(table)?;
    let column = table.column(column)?;
    (column.identity.as_ref()?.sequence == sequence.id).then_some((table, column))
}
