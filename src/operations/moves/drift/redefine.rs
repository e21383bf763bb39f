//! Gives objects the definitions that other programs have given them in the source.
//!
//! What the source has dropped is dropped, with its dependants: the source has dropped those too. What it
//! has changed in place is changed in place. The new definitions are then created in any order that
//! works, with the objects that they name and that the data cluster lacks.

use std::collections::{BTreeMap, BTreeSet};

use pyql_catalog::change::SchemaChange;
use pyql_catalog::source::ImportedObject;
use pyql_introspection::definitions::{Definition, Definitions, Importance};
use pyql_introspection::parts::{Part, PartChange, PartKind};
use pyql_source::layout::stores_rows;
use pyql_types::id::TableId;

use super::Refusals;
use super::selection::{adopted, is_attached};
use crate::carry::{self, FollowedRoles};
use crate::define::{self, has_nothing_to_drop, is_of_definition};
use crate::failure::{Failure, Result};
use crate::work::ImportTransaction;

/// The kinds of objects that are imported when another object names them.
const NAMED: [&str; 9] = [
    "schema ",
    "collation ",
    "type ",
    "sequence ",
    "function ",
    "procedure ",
    "aggregate ",
    "view ",
    "materialized view ",
];

/// The kinds of objects that CREATE OR REPLACE changes in place.
const REPLACED: [&str; 3] = ["view ", "function ", "procedure "];

/// A statement that is still to succeed.
struct Task<'a> {
    sql: String,
    /// The part that cannot be imported without it.
    needed_by: Option<&'a Part>,
}

/// Imports the objects that a statement names, and that the data cluster lacks.
pub(super) async fn import_named(
    work: &mut ImportTransaction,
    definitions: &Definitions,
    sql: &str,
) -> Result<()> {
    let mut tasks = vec![Task {
        sql: sql.to_owned(),
        needed_by: None,
    }];
    add_named(work, definitions, &mut tasks)?;
    run_all(work, tasks.split_off(1)).await.map(drop)
}

/// Makes the changes of definitions, and gives privileges to the objects from the oid `first_new` on.
/// After a refusal, the transaction must not commit.
pub(super) async fn follow(
    work: &mut ImportTransaction,
    roles: &FollowedRoles,
    changes: &[&PartChange],
    definitions: &Definitions,
    first_new: u32,
) -> Result<Refusals> {
    let mut refusals = Refusals::new();
    let mut wanted = Vec::new();
    let mut tasks = Vec::new();
    for &change in changes {
        match Box::pin(clear(work, change, &mut tasks)).await {
            Ok(part) => wanted.extend(part),
            Err(failure) if is_of_definition(&failure) => {
                refusals.insert(change.part().id.clone(), failure.reason());
            }
            Err(failure) => return Err(failure),
        }
    }
    let mut failed = Vec::new();
    for part in wanted {
        // The report refuses a table that the agent may not fence, for example.
        if let Some(refusal) = definitions.report.refusal_of(&part.object)
            && matches!(part.kind, PartKind::Table(_))
        {
            failed.push((part, refusal.clone()));
        } else if !add_tasks(work, definitions, part, &mut tasks) {
            failed.push((part, "the import lacks its definition".to_owned()));
        }
    }
    add_named(work, definitions, &mut tasks)?;
    failed.extend(run_all(work, tasks).await?);

    for (part, reason) in failed {
        match (&part.kind, &part.drop) {
            (PartKind::Policy, Some(drop)) => {
                let denial = drop.replacen("DROP", "CREATE", 1) + " AS RESTRICTIVE USING (false)";
                work.statements.define(&denial).await?;
                tracing::warn!(
                    policy = part.object,
                    reason,
                    "a policy of the source cannot be imported, so it denies all rows"
                );
            }
            (PartKind::Enforced, _) => {}
            _ => drop(refusals.insert(part.id.clone(), reason)),
        }
    }
    if refusals.is_empty() {
        carry::give_privileges(work, roles, definitions, first_new).await?;
    }
    Ok(refusals)
}

/// Removes or renames what a change replaces. Returns the part if it needs its definition then.
async fn clear<'a>(
    work: &mut ImportTransaction,
    change: &'a PartChange,
    tasks: &mut Vec<Task<'a>>,
) -> Result<Option<&'a Part>> {
    let part = change.part();
    let mut task = |sql: String| {
        tasks.push(Task {
            sql,
            needed_by: Some(part),
        });
    };
    let old_kind = change.before().map(|old| &old.kind);
    match (&part.kind, change) {
        (PartKind::Rows | PartKind::Owner(_) | PartKind::Grant(_) | PartKind::Role(_), _) => {}
        (PartKind::Column { .. } | PartKind::File | PartKind::Withheld(_), _) => {}
        (PartKind::Table(_), _) => return clear_table(work, change).await,
        (PartKind::Object(..), PartChange::Changed(old, _)) => {
            rename(work, old, part).await?;
            let is_replaced = REPLACED.iter().any(|kind| part.object.starts_with(kind));
            return Ok(is_replaced.then_some(part));
        }
        (_, PartChange::Removed(_)) => drop_part(work, part).await?,
        (PartKind::Property(statement), _) => task(statement.clone()),
        (
            PartKind::Member {
                name,
                renaming,
                adding,
            },
            _,
        ) => match old_kind {
            Some(PartKind::Member { name: old, .. }) => {
                // A later step may need the old name.
                let sql = format!("{renaming} {old} TO {name}");
                work.statements.define(&sql).await?;
            }
            _ => adding.iter().cloned().for_each(task),
        },
        (PartKind::Object(..), _) => return Ok(Some(part)),
        (PartKind::Rule | PartKind::Enforced | PartKind::Policy, _) => {
            // The data cluster may have the new one already, after an import of its table.
            for replaced in change.before().into_iter().chain([part]) {
                drop_part(work, replaced).await?;
            }
            return Ok(Some(part));
        }
    }
    Ok(None)
}

/// A table that has moved is dropped, and copied again if it is still below an imported table.
async fn clear_table<'a>(
    work: &mut ImportTransaction,
    change: &'a PartChange,
) -> Result<Option<&'a Part>> {
    let new = change.after();
    let new = new.filter(|new| matches!(new.kind, PartKind::Table(Some(_))));
    let Some(old) = change.before() else {
        return Ok(new);
    };
    let schema = work.schema();
    let id = adopted(work, &old.subject).map(TableId);
    // Otherwise the foreign keys to its parent would go with it.
    if let Some(table) = id.and_then(|id| schema.table(id))
        && let Some((parent, _)) = schema.partition_parent(table.id)
        && let Some(parent) = schema.table(parent)
    {
        let [parent, table] = [parent, table].map(|table| table.qualified());
        let sql = format!("ALTER TABLE {parent} DETACH PARTITION {table}");
        work.statements.define(&sql).await?;
    }
    if let (Some(id), Some(_)) = (id, new) {
        expect_no_dependants(work, old, id)?;
    }
    drop_part(work, old).await?;
    Ok(new)
}

/// Fails if a view or a foreign key would go with a table that is only dropped to be copied again.
fn expect_no_dependants(work: &ImportTransaction, table: &Part, id: TableId) -> Result<()> {
    let schema = work.schema();
    let dropping = work
        .statements
        .plan(table.drop.as_deref().unwrap_or_default())?;
    for step in &dropping.changes {
        let dependant = match step {
            SchemaChange::DropView(view) => *view,
            SchemaChange::DropConstraint { table, .. } => *table,
            _ => continue,
        };
        if !schema.ancestry(dependant).contains(&id) {
            let (kind, name, _) = schema.describe(dependant.0);
            return Err(Failure::refused(format!("{kind} {name} depends on it")));
        }
    }
    Ok(())
}

async fn rename(work: &mut ImportTransaction, old: &Part, new: &Part) -> Result<()> {
    let (PartKind::Object(old_space, old_name), PartKind::Object(space, name)) =
        (&old.kind, &new.kind)
    else {
        return Ok(());
    };
    let object = old.drop.as_deref().unwrap_or_default();
    let object = object
        .trim_start_matches("DROP ")
        .trim_end_matches(" CASCADE");
    let [old_path, renamed_path] = [old_name, name].map(|name| format!("{old_space}.{name}"));
    let renamed = object.replacen(&old_path, &renamed_path, 1);
    let renaming = (old_name != name).then(|| format!("ALTER {object} RENAME TO {name}"));
    let moving = (old_space != space).then(|| format!("ALTER {renamed} SET SCHEMA {space}"));
    if adopted(work, &old.subject).is_some() {
        for sql in renaming.into_iter().chain(moving) {
            work.statements.define(&sql).await?;
        }
    }
    Ok(())
}

/// Fails if that would drop rows or objects which the source cannot bring back.
async fn drop_part(work: &mut ImportTransaction, part: &Part) -> Result<()> {
    let Some(sql) = &part.drop else {
        return Ok(());
    };
    let mut statement = match work.statements.plan(sql) {
        Err(error) if has_nothing_to_drop(error.state()) => return Ok(()),
        planned => planned?,
    };
    let schema = work.schema();
    let is_table = matches!(part.kind, PartKind::Table(_));
    for step in &statement.changes {
        let Some(oid) = schema.subject_of(step) else {
            continue;
        };
        let loses_rows = match step {
            SchemaChange::DropColumn { .. } => true,
            SchemaChange::DropTable(id) => !is_table && stores_rows(&schema, *id),
            _ => false,
        };
        if loses_rows || schema.adopter(oid) != Some(work.source.database) {
            let (kind, name, _) = schema.describe(oid);
            return Err(Failure::refused(format!("{kind} {name} depends on it")));
        }
    }
    statement.checks.clear();
    work.statements.run(&statement).await?;
    // If the source gets the object again, so does the data cluster.
    if matches!(part.kind, PartKind::Object(..)) {
        let dropped = ImportedObject {
            hash: 0,
            drop: sql.clone(),
        };
        let imported = &mut work.source_mut().imported;
        imported.entry(part.object.clone()).or_insert(dropped);
    }
    Ok(())
}

/// The definitions that come with a new object, besides its own.
fn parts_of<'a>(
    definitions: &'a Definitions,
    object: &str,
) -> impl Iterator<Item = &'a Definition> {
    // Reports name the parts of a view like those of a table.
    let relation = object.strip_prefix("materialized ").unwrap_or(object);
    let alias = match relation.split_once(' ') {
        Some(("view", name)) => format!("table {name}"),
        Some(("type", name)) => format!("domain {name}"),
        _ => object.to_owned(),
    };
    let object = object.to_owned();
    definitions.all().filter(move |definition| {
        definition.object != object
            && definition.importance != Importance::Auxiliary
            && (definition.belongs_to(&object) || definition.belongs_to(&alias))
    })
}

/// Adds the statements that create or replace a part. Returns `false` if it has no definition.
fn add_tasks<'a>(
    work: &ImportTransaction,
    definitions: &Definitions,
    part: &'a Part,
    tasks: &mut Vec<Task<'a>>,
) -> bool {
    let exists = part.is_subject() && adopted(work, &part.subject).is_some();
    if exists && is_attached(work, &part.subject) {
        return true;
    }
    let named = |object: &str| {
        definitions
            .all()
            .find(|definition| definition.object == object)
    };
    let Some(definition) = named(&part.object) else {
        return false;
    };
    let create = match definition.create.strip_prefix("CREATE VIEW ") {
        Some(rest) => format!("CREATE OR REPLACE VIEW {rest}"),
        None if exists && !definition.create.starts_with("CREATE OR REPLACE ") => {
            return !matches!(part.kind, PartKind::Table(_));
        }
        None => format!("{}{}", definition.create, definition.numbering),
    };
    tasks.push(Task {
        sql: create,
        needed_by: Some(part),
    });
    let trigger = part.object.strip_prefix("trigger ");
    let state = trigger.and_then(|rest| named(&format!("trigger state {rest}")));
    let mut more: Vec<_> = state.into_iter().collect();
    if part.is_subject() && !exists {
        more.extend(parts_of(definitions, &part.object));
    }
    tasks.extend(more.into_iter().map(|definition| Task {
        sql: definition.create.clone(),
        needed_by: (definition.importance == Importance::Rule).then_some(part),
    }));
    true
}

/// Adds the objects that the data cluster lacks, and whose names are in the statements. The server
/// records no dependencies of a function's body, so only its words tell what it may need.
fn add_named(
    work: &ImportTransaction,
    definitions: &Definitions,
    tasks: &mut Vec<Task<'_>>,
) -> Result<()> {
    let is_letter = |letter: char| letter.is_alphanumeric() || letter == '_';
    let words = |text: &str| -> BTreeSet<String> {
        let words = text.split(|letter: char| !is_letter(letter));
        words
            .filter(|word| !word.is_empty())
            .map(str::to_lowercase)
            .collect()
    };
    let mut candidates = BTreeMap::new();
    for definition in definitions.all() {
        let object = &definition.object;
        if let Some(name) = NAMED.iter().find_map(|kind| object.strip_prefix(kind)) {
            let name = name.split('(').next().unwrap_or(name);
            let name = name.rsplit('.').next().unwrap_or(name);
            candidates.insert(object, (words(name), definition));
        }
    }
    let mut read = 0;
    while read < tasks.len() {
        let said: BTreeSet<_> = tasks[read..]
            .iter()
            .flat_map(|task| words(&task.sql))
            .collect();
        read = tasks.len();
        let named = candidates.extract_if(.., |_, (name, _)| name.is_subset(&said));
        let named: Vec<_> = named.map(|(_, (_, definition))| definition).collect();
        for definition in named {
            let rest = definition.create.trim_start_matches("CREATE ");
            let is_planned = tasks.iter().any(|task| task.sql.ends_with(rest));
            if !is_planned && !define::exists(work, definition)? {
                let all = [definition]
                    .into_iter()
                    .chain(parts_of(definitions, &definition.object));
                tasks.extend(all.map(|definition| Task {
                    sql: definition.create.clone(),
                    needed_by: None,
                }));
            }
        }
    }
    Ok(())
}

/// Runs the statements, and repeats those that fail for as long as others succeed. Returns the parts
/// that lack a statement in the end, each with the reason.
async fn run_all<'a>(
    work: &mut ImportTransaction,
    mut tasks: Vec<Task<'a>>,
) -> Result<Vec<(&'a Part, String)>> {
    loop {
        let count = tasks.len();
        let mut failed = Vec::new();
        for task in std::mem::take(&mut tasks) {
            match work.statements.define(&task.sql).await {
                Err(failure) if is_of_definition(&failure) => {
                    failed.extend(task.needed_by.map(|part| (part, failure.reason())));
                    tasks.push(task);
                }
                done => done?,
            }
        }
        if tasks.len() == count {
            // The first failure of a part explains the others.
            failed.dedup_by(|later, first| later.0.id == first.0.id);
            return Ok(failed);
        }
    }
}
