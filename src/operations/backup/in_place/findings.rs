//! Tells the owner what a restore in place destroys.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashSet};

use pyql_catalog::consent::Finding;
use pyql_catalog::generated::is_generated;
use pyql_catalog::privilege::Role;
use pyql_catalog::schema::{Schema, Table};
use pyql_catalog::stored_sql::StoredSql;
use pyql_catalog::{Catalog, EngineKind};
use pyql_expression::function::string::quote_literal;
use pyql_types::name::joined;

use super::is_empty;
use super::matching::{Matching, table_like};
use super::rows::Gain;
use crate::message::RUNS_CODE;

/// Returns what the two schemas show to need the owner's consent.
pub(super) fn list(matching: &Matching) -> Vec<Finding> {
    let mut findings = Vec::new();
    if !is_empty(&matching.present) {
        let sources = joined(matching.old.sources().map(|source| source.location.clone()));
        let text = format!("all later writes are undone in {sources} and in the mirrors");
        findings.push(Finding::new("overwrite", "", text));
    }
    for (kind, name) in &named_objects(&matching.present) - &named_objects(&matching.wanted) {
        let text = format!("{kind} {name} is dropped, because the backup does not have it");
        findings.push(Finding::new("drop", &name, text));
    }
    let wanted = &matching.wanted;
    let tables = wanted.tables.values();
    for new in tables.filter(|new| !matching.keeps(new.id) && !wanted.views.contains_key(&new.id)) {
        let name = new.flat_name();
        if table_like(&matching.present, new).is_some() {
            let text = format!(
                "table {name} has another definition now, so it is dropped and created again. It loses the settings that the backup lacks, such as a tablespace"
            );
            findings.push(Finding::new("recreate", &name, text));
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

/// The finding for a backup with code that the database does not have now. PostgreSQL runs functions,
/// checks and materialized views with the privileges of whoever loads the rows.
pub(super) fn code(matching: &Matching) -> Option<Finding> {
    let Matching {
        present, wanted, ..
    } = matching;
    let mut routines = wanted.routines.iter();
    let mut types = wanted.types.iter();
    // An unknown type names an extension to create.
    let has_code = routines.any(|(id, own)| present.routines.get(id) != Some(own))
        || types.any(|(id, own)| own.ty().is_opaque() && present.types.get(id) != Some(own))
        || !expressions(wanted).is_subset(&expressions(present));
    let text = "the backup has functions, views or expressions that the database lacks now, and PostgreSQL runs them with all privileges of the agent's user. \
        Checksums do not prove who has written a backup, so accept this only if nobody else could change it";
    has_code.then(|| Finding::new(RUNS_CODE, "", text.to_owned()))
}

/// The expressions and queries of a schema, apart from the defaults of serial columns.
fn expressions(schema: &Schema) -> HashSet<StoredSql> {
    let all = RefCell::new(HashSet::new());
    let Ok(_) = schema.try_map_sql(&|sql, _| {
        if sql.serial_sequence().is_none() {
            all.borrow_mut().insert(sql.clone());
        }
        Ok::<_, !>(sql.clone())
    });
    all.into_inner()
}

/// What a SQLite file cannot get back of the rows of a table, each with the gain from which it matters.
/// A backup has the values that pyql serves, and not how SQLite has stored each.
pub(super) fn inexact_storage(matching: &Matching, table: &Table) -> Vec<(Gain, Finding)> {
    let name = table.flat_name();
    let finding = |text| Finding::new("storage", &name, text);
    let original = matching.wanted.originals.get(&table.id);
    let Some(original) = original.filter(|own| own.engine == EngineKind::Sqlite) else {
        let text = format!(
            "the backup does not say how SQLite has stored table {name}, so its restored rows may get other storage classes, spellings and rowids"
        );
        // A new table has the finding `translate`.
        let kept = matching
            .keeps(table.id)
            .then(|| (Gain::Values, finding(text)));
        return kept.into_iter().collect();
    };
    let mut found = Vec::new();
    let storage = &original.storage;
    if !storage.mixed_columns.is_empty() {
        let text = format!(
            "the restored values in column {} of table {name} all get one storage class and spelling, and may have had several. \
             For example, an untyped 1 becomes '1', and a blob among texts becomes a text",
            storage.mixed_columns.join(" and ")
        );
        found.push((Gain::Values, finding(text)));
    }
    if storage.has_separate_rowids {
        let text = format!(
            "the rows that come back to table {name} get new rowids, because it has no INTEGER PRIMARY KEY"
        );
        found.push((Gain::Rows, finding(text)));
    }
    found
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

/// Names what comes back in pyql, but not in the source.
pub(super) fn notes(matching: &Matching, catalog: &Catalog) -> Vec<String> {
    if matching.engine == EngineKind::Postgres {
        return unmapped_roles(matching, catalog);
    }
    let views = matching.wanted.view_headings();
    let views = views.filter(|view| table_like(&matching.present, view).is_none());
    let note = |view: &Table| {
        format!(
            "view {} is restored in pyql only. Create it in the source after a release",
            view.flat_name()
        )
    };
    views.map(|view| note(view)).collect()
}

fn unmapped_roles(matching: &Matching, catalog: &Catalog) -> Vec<String> {
    let is_mapped = |id| {
        matching
            .old
            .sources()
            .any(|own| own.role_name(id).is_some())
    };
    let names = matching.wanted.named_roles().filter_map(|role| match role {
        Role::User(id) if !is_mapped(id) => Some(&catalog.users.get(&id)?.name),
        _ => None,
    });
    let note = |name: &String| {
        format!(
            "the source lacks the grants, policies and ownerships of role \"{name}\" until it has such a role, and an admin runs CALL pyql.map_role({})",
            quote_literal(name)
        )
    };
    let names: BTreeSet<_> = names.collect();
    names.into_iter().map(note).collect()
}
