//! Decides which direct changes concern the data cluster.
//!
//! A source also has objects that are only its owner's. A new one stays so, unless it is a partition or
//! a child of an imported table, or an imported object [comes to need it](super::redefine).

use std::collections::BTreeSet;

use pyql_introspection::access::Target;
use pyql_introspection::parts::{Part, PartChange, PartKind};
use pyql_types::id::TableId;

use crate::carry;
use crate::work::ImportTransaction;

/// The oid of an object that the data cluster has from this source.
pub(super) fn adopted(work: &ImportTransaction, subject: &Target) -> Option<u32> {
    let schema = work.schema();
    carry::find(work, subject).filter(|oid| schema.adopter(*oid) == Some(work.source.database))
}

/// Whether the data cluster has this table as a partition or a child.
pub(super) fn is_attached(work: &ImportTransaction, table: &Target) -> bool {
    adopted(work, table).is_some_and(|oid| !work.schema().tables_above(TableId(oid)).is_empty())
}

/// The changes that concern the data cluster, with those of tables first.
pub(super) fn select<'a>(
    work: &ImportTransaction,
    changes: &'a [PartChange],
) -> Vec<&'a PartChange> {
    let real: Vec<_> = changes
        .iter()
        .filter(|change| !change.is_nominal())
        .collect();
    // An object comes and goes with all its parts.
    let whole = real
        .iter()
        .filter(|change| change.part().is_subject() && !matches!(change, PartChange::Changed(..)));
    let whole: BTreeSet<_> = whole.map(|change| change.part().home).collect();
    let removed = real.iter().filter(|change| change.after().is_none());
    let removed: BTreeSet<_> = removed.map(|change| &change.part().object).collect();
    let added = real.iter().filter(|change| change.before().is_none());
    let added: BTreeSet<_> = added.map(|change| &change.part().object).collect();

    let columns = new_columns(work, &real);

    let mut selected = tables(work, &real);
    for &change in &real {
        let part = change.part();
        let is_renewed = removed.contains(&part.object) && added.contains(&part.object);
        let concerns = match &part.kind {
            PartKind::Table(_) | PartKind::File => false,
            _ if !part.is_subject() && whole.contains(&part.home) => false,
            PartKind::Column { .. } => columns.contains(&(part.home, &part.column)),
            PartKind::Rule | PartKind::Grant(_) if columns.contains(&(part.home, &part.column)) => {
                true
            }
            // The columns that draw from it were created again too, which the owner has to accept.
            PartKind::Object(..) if is_renewed && part.object.starts_with("sequence ") => false,
            PartKind::Object(..) if work.source.imported.contains_key(&part.object) => {
                carry::find(work, &part.subject).is_none() || has_subject(work, part)
            }
            PartKind::Enforced => {
                let has_part = |part: &Part| {
                    let mut drops = part.drop.iter();
                    drops.any(|sql| work.statements.plan(sql).is_ok())
                };
                // The source enforces a new one by itself.
                (change.before().is_some() || is_renewed)
                    && has_subject(work, part)
                    && has_part(change.before().unwrap_or(part))
            }
            PartKind::Role(_) => {
                let names = &work.source.carried.role_names;
                change.before().into_iter().chain(change.after()).any(|role| {
                    matches!(&role.kind, PartKind::Role(name) if names.values().any(|known| known == name))
                })
            }
            _ => {
                has_subject(work, part) || change.before().is_some_and(|old| has_subject(work, old))
            }
        };
        selected.extend(concerns.then_some(change));
    }
    selected
}

/// The added columns that an adopted table lacks, each with the oid of its table in the source.
fn new_columns<'a>(
    work: &ImportTransaction,
    changes: &[&'a PartChange],
) -> BTreeSet<(u32, &'a Option<String>)> {
    let mut columns = BTreeSet::new();
    for &change in changes {
        if let PartChange::Added(part) = change
            && matches!(part.kind, PartKind::Column { .. })
            && adopted(work, &part.subject).is_some()
            && !has_subject(work, part)
        {
            columns.insert((part.home, &part.column));
        }
    }
    columns
}

fn has_subject(work: &ImportTransaction, part: &Part) -> bool {
    let schema = work.schema();
    if matches!(part.subject, Target::Future(..)) {
        return !schema.is_shared();
    }
    adopted(work, &part.subject).is_some_and(|oid| {
        part.column.as_ref().is_none_or(|name| {
            let heading = schema.heading(TableId(oid));
            heading.is_some_and(|table| table.column_named(name).is_some())
        })
    })
}

/// The partitions and children that were added, moved or removed, each after its parent.
fn tables<'a>(work: &ImportTransaction, changes: &[&'a PartChange]) -> Vec<&'a PartChange> {
    let is_table = |change: &&PartChange| matches!(change.part().kind, PartKind::Table(_));
    let mut open: Vec<_> = changes.iter().copied().filter(is_table).collect();
    let mut selected: Vec<&PartChange> = Vec::new();
    loop {
        let is_there = |table: &Target| {
            let mut new = selected.iter().filter_map(|change| change.after());
            adopted(work, table).is_some() || new.any(|part| part.subject == *table)
        };
        let concerns = |change: &mut &PartChange| {
            let old = change.before();
            old.is_some_and(|old| is_attached(work, &old.subject))
                || change.after().is_some_and(
                    |new| matches!(&new.kind, PartKind::Table(Some(parent)) if is_there(parent)),
                )
        };
        let found: Vec<_> = open.extract_if(.., concerns).collect();
        if found.is_empty() {
            return selected;
        }
        selected.extend(found);
    }
}

/// Whether a change takes privileges or rows away from roles, gives none, and needs no definitions.
pub(super) fn only_revokes(change: &PartChange) -> bool {
    let kinds = [change.before(), change.after()].map(|part| part.map(|part| &part.kind));
    match kinds {
        [Some(PartKind::Grant(_)), None] | [None, Some(PartKind::Withheld(_))] => true,
        [None, Some(PartKind::Property(_))] => change.part().object.starts_with("row security "),
        [Some(PartKind::Grant(old)), Some(PartKind::Grant(new))] => {
            old.privileges.contains(new.privileges) && old.options.contains(new.options)
        }
        _ => false,
    }
}

/// The materialized views that were refreshed.
pub(super) fn refreshed(work: &ImportTransaction, changes: &[&PartChange]) -> BTreeSet<TableId> {
    let parts = changes.iter().filter_map(|change| change.after());
    let views = parts.filter(|part| part.kind == PartKind::Rows);
    views
        .filter_map(|part| adopted(work, &part.subject).map(TableId))
        .collect()
}

/// The flat names of the tables whose definitions the changes need; `None` if they need no definitions.
pub(super) fn tables_to_examine(
    work: &ImportTransaction,
    changes: &[&PartChange],
) -> Option<Vec<String>> {
    let schema = work.schema();
    let mut names = BTreeSet::new();
    for part in changes.iter().filter_map(|change| change.after()) {
        let mut subjects = vec![&part.subject];
        match &part.kind {
            PartKind::Table(Some(parent)) => {
                subjects.push(parent);
                names.extend(part.object.strip_prefix("table ").map(str::to_owned));
            }
            PartKind::Object(..)
            | PartKind::Column { .. }
            | PartKind::Rule
            | PartKind::Enforced
            | PartKind::Policy
            | PartKind::Rows => {}
            _ => continue,
        }
        // No table has this name, and an empty list would choose all.
        names.insert(String::new());
        let oids = subjects
            .into_iter()
            .filter_map(|subject| adopted(work, subject));
        let above = oids.flat_map(|oid| schema.ancestry(TableId(oid)));
        let tables = above.filter_map(|id| schema.table(id));
        names.extend(tables.map(|table| table.flat_name().into_owned()));
    }
    (!names.is_empty()).then(|| names.into_iter().collect())
}
