//! Describes tables as a data cluster would have them, and reports each difference.

use std::collections::BTreeSet;

use pyql_introspection::translate::Dialect;
use pyql_introspection::{Comment, Constraint, Existing, Table, translate};
use pyql_types::name::{joined, public, quote};

use super::collation;
use super::column::SourceColumn;
use super::keys::{add_indexes, foreign_key};
use super::listed::{Findings, ListedTable, ServerCatalog, storage_version};
use super::naming::{Naming, UsedNames};
use super::printed::is_complete;

pub(super) fn describe(catalog: &ServerCatalog, names: &[String], findings: &Findings) -> Existing {
    let mut found = Existing {
        unsupported: findings.refusals.clone(),
        notes: findings.notes.clone(),
        ..Existing::default()
    };
    let mut naming = Naming::new(catalog, &findings.taken);
    for listed in catalog.chosen(names) {
        if !listed.is_table() {
            if listed.kind != "view" {
                found.note(
                    &format!("{} {}", listed.kind, listed.name),
                    "ignored",
                    "it stays in this database only",
                );
            }
            continue;
        }
        report_storage(listed, &mut found);
        add_comments(listed, &mut found);
        let mut table = Table {
            name: listed.name.clone(),
            version: storage_version(&listed.fields),
            rows: listed.rows,
            bytes: listed.bytes,
            ..Table::default()
        };
        let limits = add_columns(listed, findings, &mut table, &mut naming, &mut found);
        if let Some(scope) = &findings.scope {
            collation::carry(listed, scope, &mut table);
        }
        report_texts(listed, &table, &mut found);
        add_generated(listed, &mut table, &mut found);
        add_indexes(listed, &mut table, &mut naming, &mut found);
        let mut taken: UsedNames = table
            .constraints
            .iter()
            .filter_map(|constraint| constraint.name.clone())
            .collect();
        for (wanted, constraint) in constraints(catalog, listed, &table, &mut found) {
            let name = taken.take(&wanted);
            if name != wanted {
                found.note(
                    &listed.object("constraint", &wanted),
                    "altered",
                    &format!("it is named {name}"),
                );
            }
            table.constraints.push(Constraint {
                name: Some(name),
                ..constraint
            });
        }
        for (column, wanted, limit) in limits {
            if table.columns.iter().all(|other| other.name != column) {
                continue;
            }
            table.constraints.push(Constraint {
                name: Some(taken.take(&wanted)),
                ..limit
            });
        }
        found.tables.push(table);
    }
    collation::report_differences(&mut found);
    found
}

/// Returns the limits of the columns, each after the names of its column and of itself.
fn add_columns(
    listed: &ListedTable,
    findings: &Findings,
    table: &mut Table,
    naming: &mut Naming,
    found: &mut Existing,
) -> Vec<(String, String, Constraint)> {
    let mut limits = Vec::new();
    for field in &listed.fields {
        let finding = findings
            .columns
            .get(&(listed.name.clone(), field.name.clone()));
        let source = SourceColumn {
            table: listed,
            field,
            finding: finding.cloned().unwrap_or_default(),
        };
        let (column, own) = source.describe(naming, found);
        table.columns.push(column);
        for limit in own {
            limits.push((
                field.name.clone(),
                format!("{}{}", limit.prefix, field.name),
                Constraint::limit(&limit.condition),
            ));
        }
    }
    limits
}

fn add_generated(listed: &ListedTable, table: &mut Table, found: &mut Existing) {
    // In PostgreSQL, a generated column can use neither another one nor the text of an enum.
    let plain = table
        .columns
        .iter()
        .zip(&listed.fields)
        .filter(|(column, field)| field.generated.is_none() && column.ty.is_some());
    let plain = Table {
        columns: plain.map(|(column, _)| column.clone()).collect(),
        ..Table::default()
    };
    let mut omitted = Vec::new();
    for (column, field) in table.columns.iter_mut().zip(&listed.fields) {
        let Some(sql) = &field.generated else {
            continue;
        };
        let translated = column
            .ty
            .as_ref()
            .and_then(|ty| translate::generated(sql, Dialect::Mysql, &plain, ty));
        column.generated = if is_complete(sql) { translated } else { None };
        if column.generated.is_none() {
            found.omit_generated(&listed.name, &field.name, sql);
            omitted.push(field.name.clone());
        }
    }
    table.omit_columns(omitted);
}

/// The checks and foreign keys, each after its name.
fn constraints(
    catalog: &ServerCatalog,
    listed: &ListedTable,
    table: &Table,
    found: &mut Existing,
) -> Vec<(String, Constraint)> {
    let mut constraints = Vec::new();
    for check in &listed.checks {
        let object = listed.object("constraint", &check.name);
        let sql = &check.condition;
        match translate::condition(sql, Dialect::Mysql, table) {
            _ if !check.is_enforced => found.note(&object, "ignored", "it is not enforced"),
            Some(condition) if is_complete(sql) => {
                constraints.push((check.name.clone(), Constraint::check(&condition)))
            }
            _ => found.omit(
                &object,
                &format!("its condition {sql} may differ in PostgreSQL"),
            ),
        }
    }
    for (name, reference) in &listed.references {
        match foreign_key(catalog, reference) {
            Ok(constraint) => constraints.push((name.clone(), constraint)),
            Err(reason) => found.omit(&listed.object("constraint", name), reason),
        }
    }
    constraints
}

fn report_storage(listed: &ListedTable, found: &mut Existing) {
    let object = format!("table {}", listed.name);
    let engine = &listed.engine;
    if !listed.is_stored() {
        let reason = format!("its engine {engine} does not store rows itself");
        found.refuse(
            &object,
            reason,
            listed.altering("Make it an ordinary table.", "ENGINE = InnoDB"),
        );
    } else if !listed.is_transactional() {
        let how = format!(
            "{engine} has no transactions: its writers wait while it is read, and after a crash of pyql or of the server \
             a write can take effect in part or twice, and lose its changes to other tables. Convert it to InnoDB"
        );
        found.note(&object, "limited", &how);
    }
    if listed.kind == "system versioned" {
        let advice = listed.altering(
            "Save the history if you need it, then drop it.",
            "DROP SYSTEM VERSIONING",
        );
        found.refuse(&object, "it keeps the history of its rows", advice);
    }
    if listed.is_partitioned {
        found.note(&object, "altered", "its partitions become one table");
    }
}

fn report_texts(listed: &ListedTable, table: &Table, found: &mut Existing) {
    let loose = listed
        .fields
        .iter()
        .filter(|field| field.lacks_collation(table));
    for collation in loose
        .clone()
        .map(|field| &field.collation)
        .collect::<BTreeSet<_>>()
    {
        let names = joined(
            loose
                .clone()
                .filter(|field| field.collation == *collation)
                .map(|field| field.name.clone()),
        );
        let how = if collation.ends_with("_ci") {
            "as citext they ignore case, but accents and trailing blanks count"
        } else {
            "trailing blanks count, and texts are sorted by their bytes"
        };
        found.note(
            &format!(
                "the collation {collation} of {names} in table {}",
                listed.name
            ),
            "not carried",
            how,
        );
    }
}

fn add_comments(listed: &ListedTable, found: &mut Existing) {
    let table = public(&listed.name);
    let columns = listed.fields.iter().map(|field| {
        (
            format!("COLUMN {table}.{}", quote(&field.name)),
            &field.comment,
        )
    });
    for (object, text) in columns.chain([(format!("TABLE {table}"), &listed.comment)]) {
        if !text.is_empty() {
            found.comments.push(Comment {
                table: listed.name.clone(),
                object,
                text: text.clone(),
            });
        }
    }
}
