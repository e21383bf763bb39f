//! Tells the owner what a restore in place destroys.

use std::collections::BTreeSet;

use pyql_catalog::EngineKind;
use pyql_catalog::consent::Finding;
use pyql_catalog::generated::is_generated;
use pyql_catalog::schema::{Schema, Table};
use pyql_catalog::source::Source;

use super::is_empty;
use super::matching::{Matching, table_like};

/// A backup has the values that pyql serves, and not how SQLite has stored them.
const REWRITTEN_IN_SQLITE: &str = ". A restored row gets a new rowid unless it has an integer key, and a column with mixed values gets one storage class. \
    Rebuild your full-text indexes afterwards";

/// Returns what needs the owner's consent.
pub(super) fn list(matching: &Matching, source: &Source) -> Vec<Finding> {
    let mut findings = Vec::new();
    if !is_empty(&matching.present) {
        let mut text = format!(
            "all later writes are undone in {} and in its mirrors",
            source.location
        );
        if matching.engine == EngineKind::Sqlite {
            text += REWRITTEN_IN_SQLITE;
        }
        findings.push(Finding::new("overwrite", "", text));
    }
    for (kind, name) in &named_objects(&matching.present) - &named_objects(&matching.wanted) {
        let mut text = format!("{kind} {name} is dropped, because the backup does not have it");
        let mut tables = matching.present.tables.values();
        if let Some(table) = tables.find(|table| table.flat_name() == name) {
            text += &format!(". It loses {}", only_in_source(matching, table));
        }
        findings.push(Finding::new("drop", &name, text));
    }
    let wanted = &matching.wanted;
    let tables = wanted.tables.values();
    for new in tables.filter(|new| !matching.keeps(new.id) && !wanted.views.contains_key(&new.id)) {
        let name = new.flat_name();
        if let Some(old) = table_like(&matching.present, new) {
            findings.push(Finding::new("recreate", &name, recreation(matching, old)));
        }
        let original = wanted.originals.get(&new.id);
        let has_original = original.is_some_and(|original| original.engine == matching.engine);
        if matching.engine != EngineKind::Postgres && !has_original {
            let text = format!(
                "table {name} is created from pyql's definition, because the backup lacks the source's own. Its types, collations and indexes may differ from those that it had"
            );
            findings.push(Finding::new("translate", &name, text));
        }
    }
    findings
}

fn recreation(matching: &Matching, old: &Table) -> String {
    format!(
        "table {} has another definition now, so it is dropped and created again. It loses {}",
        old.flat_name(),
        only_in_source(matching, old)
    )
}

/// Describes what goes with a table, and does not come back from a backup.
fn only_in_source(matching: &Matching, old: &Table) -> String {
    let mut text = "what the backup lacks, such as the source's own grants".to_owned();
    if matching.engine == EngineKind::Postgres {
        text += ", its place in publications, and the indexes and triggers that were not imported";
    }
    // The triggers that MySQL has set aside come back for the table of that name.
    let original = matching.old.originals.get(&old.id);
    if let Some(original) = original.filter(|own| own.engine == EngineKind::Sqlite) {
        for trigger in &original.lacking_triggers {
            text += &format!(", and trigger {trigger}");
        }
    }
    text
}

/// The kinds and the names of the objects that a user has created.
fn named_objects(schema: &Schema) -> BTreeSet<(&'static str, String)> {
    let mut all = BTreeSet::new();
    for own in schema.tables.values().chain(schema.view_headings()) {
        all.insert((schema.kind_of(own.id.0), own.flat_name().into_owned()));
    }
    let sequences = schema.sequences.values().filter(|own| own.owner.is_none());
    all.extend(sequences.map(|own| ("sequence", own.namespace.flatten(&own.name).into_owned())));
    let routines = schema.routines.values().filter(|own| !own.is_constructor());
    all.extend(routines.map(|own| (own.word(), own.namespace.flatten(&own.name).into_owned())));
    let types = schema
        .types
        .values()
        .filter(|own| !own.ty().is_of_extension());
    all.extend(types.map(|own| {
        (
            "type",
            own.namespace.flatten(&own.defined.name).into_owned(),
        )
    }));
    let objects = schema.objects.values();
    all.extend(objects.map(|own| {
        (
            own.kind().word(),
            own.namespace.flatten(&own.name).into_owned(),
        )
    }));
    all.extend(
        schema
            .extensions
            .keys()
            .map(|name| ("extension", name.clone())),
    );
    let namespaces = schema.created_namespaces.iter();
    all.extend(namespaces.map(|own| ("schema", own.name().to_owned())));
    all.retain(|(_, name)| !is_generated(name));
    all
}

/// Names the objects that come back in pyql, but not in a MySQL or SQLite source.
pub(super) fn notes(matching: &Matching) -> Vec<String> {
    let views = matching.wanted.view_headings().filter(|view| {
        matching.engine != EngineKind::Postgres && table_like(&matching.present, view).is_none()
    });
    let note = |view: &Table| {
        format!(
            "view {} is restored in pyql only. Create it in the source after a release",
            view.flat_name()
        )
    };
    views.map(|view| note(view)).collect()
}
