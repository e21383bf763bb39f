//! Describes tables as a data cluster would have them, and reports each difference.

use pyql_existing::expression::Dialect;
use pyql_existing::{
    Comment, Constraint, Existing, MAX_NAME_BYTES, Table, advice_with_statement, expression,
};
use pyql_types::name::{joined, public, quote};

use super::column::SourceColumn;
use super::keys::{add_indexes, foreign_key};
use super::listed::{Findings, ListedColumn, ListedTable, ServerCatalog};
use super::naming::{Naming, UsedNames};
use super::printed::is_complete;
use crate::names::{OWN, backquoted};

pub(super) fn describe(catalog: &ServerCatalog, names: &[String], findings: &Findings) -> Existing {
    let mut found = Existing {
        unsupported: findings.refusals.clone(),
        notes: findings.notes.clone(),
        ..Existing::default()
    };
    let mut naming = Naming::new(catalog);
    for listed in catalog.chosen(names) {
        if !listed.is_table() {
            found.note(
                &format!("{} {}", listed.kind, listed.name),
                "ignored",
                "it stays in this database only",
            );
            continue;
        }
        report_storage(listed, &mut found);
        report_texts(listed, &mut found);
        refuse_long_names(listed, &mut naming, &mut found);
        add_comments(listed, &mut found);
        let mut table = Table {
            name: listed.name.clone(),
            ..Table::default()
        };
        let limits = add_columns(listed, findings, &mut table, &mut naming, &mut found);
        add_generated(listed, &mut table, &mut found);
        add_indexes(listed, &mut table, &mut naming, &mut found);
        let mut taken: UsedNames = table
            .constraints
            .iter()
            .filter_map(|it| it.name.clone())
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
        for (wanted, limit) in limits {
            table.constraints.push(Constraint {
                name: Some(taken.take(&wanted)),
                ..limit
            });
        }
        found.tables.push(table);
    }
    found
}

/// Returns the limits of the columns, each after a name for it.
fn add_columns(
    listed: &ListedTable,
    findings: &Findings,
    table: &mut Table,
    naming: &mut Naming,
    found: &mut Existing,
) -> Vec<(String, Constraint)> {
    let mut limits = Vec::new();
    let mut conditions = Vec::new();
    for field in &listed.fields {
        let finding = findings
            .columns
            .get(&(listed.name.clone(), field.name.clone()));
        let source = SourceColumn {
            table: listed,
            field,
            finding: finding.cloned().unwrap_or_default(),
        };
        let (column, limit) = source.describe(naming, found);
        table.columns.push(column);
        if let Some(limit) = limit {
            limits.push((
                format!("{}{}", limit.prefix, field.name),
                Constraint::check(&limit.condition),
            ));
            conditions.push(limit.condition);
        }
    }
    if !conditions.is_empty() {
        found.note(
            &format!("table {}", listed.name),
            "limited",
            &conditions.join("; "),
        );
    }
    limits
}

fn add_generated(listed: &ListedTable, table: &mut Table, found: &mut Existing) {
    // In PostgreSQL, a generated column can use neither another one nor the text of an enum.
    let plain = table
        .columns
        .iter()
        .zip(&listed.fields)
        .filter(|(column, it)| it.generated.is_none() && column.ty.is_some());
    let plain: Vec<_> = plain.map(|(column, _)| column.clone()).collect();
    for (column, field) in table.columns.iter_mut().zip(&listed.fields) {
        let (Some(sql), Some(ty)) = (&field.generated, &column.ty) else {
            continue;
        };
        column.generated =
            expression::value(sql, Dialect::Mysql, &plain, ty).filter(|_| is_complete(sql));
        if column.generated.is_none() {
            let (advice, change) = field.without_generation();
            let reason = format!("its expression {sql} may differ in PostgreSQL");
            found.refuse(
                listed.object("column", &field.name),
                reason,
                listed.altering(advice, &change),
            );
        }
    }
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
        match expression::condition(sql, Dialect::Mysql, &table.columns)
            .filter(|_| is_complete(sql))
        {
            _ if !check.is_enforced => found.note(&object, "ignored", "it is not enforced"),
            Some(condition) => {
                constraints.push((check.name.clone(), Constraint::check(&condition)))
            }
            None => found.refuse(
                object,
                format!("its condition {sql} may differ in PostgreSQL"),
                listed.altering(
                    "Drop it, and add one in the data cluster later.",
                    &listed.without_check(check),
                ),
            ),
        }
    }
    for (name, reference) in &listed.references {
        match foreign_key(catalog, reference) {
            Ok(constraint) => constraints.push((name.clone(), constraint)),
            Err(reason) => {
                let advice = listed.altering(
                    "Drop it.",
                    &format!("DROP FOREIGN KEY {}", backquoted(name)),
                );
                found.refuse(listed.object("constraint", name), reason, advice);
            }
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
    } else if engine != "InnoDB" {
        found.note(
            &object,
            "altered",
            &format!("InnoDB takes the place of {engine}"),
        );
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
    for name in listed.triggers.iter().filter(|it| !it.starts_with(OWN)) {
        found.refuse_trigger(listed.object("trigger", name), &backquoted(name));
    }
}

fn report_texts(listed: &ListedTable, found: &mut Existing) {
    let mut report = |applies: fn(&ListedColumn) -> bool, how: &str| {
        let names = joined(
            listed
                .fields
                .iter()
                .filter(|it| applies(it))
                .map(|it| it.name.clone()),
        );
        if !names.is_empty() {
            found.note(
                &format!("table {}", listed.name),
                "altered",
                &format!("{how} {names}"),
            );
        }
    };
    report(
        ListedColumn::compares_loosely,
        "case, accents and trailing blanks count when comparing and sorting",
    );
    report(
        |it| !it.collation.is_empty() && !it.collation.starts_with("utf8mb4"),
        "all of Unicode is allowed in",
    );
}

fn refuse_long_names(listed: &ListedTable, naming: &mut Naming, found: &mut Existing) {
    let mut columns: UsedNames = listed.fields.iter().map(|it| it.name.clone()).collect();
    for ListedColumn { name, .. } in listed
        .fields
        .iter()
        .filter(|it| it.name.len() > MAX_NAME_BYTES)
    {
        let change = format!(
            "RENAME COLUMN {} TO {}",
            backquoted(name),
            backquoted(&columns.take(name))
        );
        found.refuse_long_name(name, listed.altering("Rename the column.", &change));
    }
    let name = &listed.name;
    if name.len() > MAX_NAME_BYTES {
        let rename = format!(
            "RENAME TABLE {} TO {}",
            backquoted(name),
            backquoted(&naming.taken.take(name))
        );
        found.refuse_long_name(
            name,
            advice_with_statement("Rename the table, after all other changes.", &rename),
        );
    }
}

fn add_comments(listed: &ListedTable, found: &mut Existing) {
    let table = public(&listed.name);
    let columns = listed
        .fields
        .iter()
        .map(|it| (format!("COLUMN {table}.{}", quote(&it.name)), &it.comment));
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
