//! Reads `information_schema`.
//!
//! Its tables are combined here: for a join, MariaDB would open the tables of all databases.

use pyql_db_server::connection::Result;
use pyql_db_server::index_builder::PROVISIONAL_PREFIX;
use pyql_types::name::quote;

use super::listed::{ListedCheck, ListedColumn, ListedKeyPart, ListedTable, ServerCatalog};
use super::printed;
use crate::names::{OWN, folded};
use crate::session::{Record, Session};

const TABLES: &str = "SELECT table_name, table_type, engine, create_options, table_rows, table_comment, data_length + index_length, \
    table_collation FROM information_schema.tables WHERE table_schema = database()";

const COLUMNS: &str = "SELECT table_name, column_name, data_type, column_type, is_nullable, column_default, \
    extra, generation_expression, collation_name, coalesce(character_maximum_length, numeric_precision), \
    coalesce(datetime_precision, numeric_scale), column_comment \
    FROM information_schema.columns WHERE table_schema = database() ORDER BY ordinal_position";

const INDEXES: &str = "SELECT table_name, index_name, non_unique, index_type, column_name, sub_part, collation \
    FROM information_schema.statistics WHERE table_schema = database() ORDER BY seq_in_index";

const REFERENCES: &str = "SELECT table_name, constraint_name, column_name, \
    if(referenced_table_schema = database(), referenced_table_name, NULL), referenced_column_name \
    FROM information_schema.key_column_usage \
    WHERE table_schema = database() AND referenced_table_name IS NOT NULL ORDER BY ordinal_position";

const ACTIONS: &str = "SELECT table_name, constraint_name, delete_rule, update_rule \
    FROM information_schema.referential_constraints WHERE constraint_schema = database()";

const MARIADB_CHECKS: &str = "SELECT table_name, constraint_name, check_clause, 'YES' \
    FROM information_schema.check_constraints WHERE constraint_schema = database() ORDER BY 2";

const MYSQL_CHECKS: &str = "SELECT table_name, constraint_name, check_clause, enforced \
    FROM information_schema.check_constraints \
    JOIN information_schema.table_constraints USING (constraint_schema, constraint_name) \
    WHERE constraint_schema = database() AND constraint_type = 'CHECK' ORDER BY 2";

const STORED_PROGRAMS: [&str; 2] = [
    "SELECT routine_type, routine_name FROM information_schema.routines WHERE routine_schema = database() ORDER BY 2",
    "SELECT 'event', event_name FROM information_schema.events WHERE event_schema = database() ORDER BY 2",
];

/// Adds a row of a query to the table that its first value names.
type AddRow<'a> = &'a (dyn Fn(&mut ListedTable, &Record) + Sync);

pub(crate) async fn read(session: &mut Session) -> Result<ServerCatalog> {
    let is_mariadb = session.is_mariadb;
    let tables = session.fetch(TABLES).await?;
    let mut catalog = ServerCatalog {
        tables: tables
            .iter()
            .map(|row| (row.string(0), table(row)))
            .collect(),
    };
    let checks = if is_mariadb {
        MARIADB_CHECKS
    } else {
        MYSQL_CHECKS
    };
    let parts: [(&str, AddRow<'_>); 5] = [
        (COLUMNS, &|table, row| add_field(table, row, is_mariadb)),
        (INDEXES, &add_index_part),
        (REFERENCES, &add_reference_part),
        (ACTIONS, &add_actions),
        (checks, &|table, row| add_check(table, row, is_mariadb)),
    ];
    for (sql, add) in parts {
        for row in session.fetch(sql).await? {
            if let Some(table) = catalog.tables.get_mut(&row.string(0)) {
                add(table, &row);
            }
        }
    }
    link(&mut catalog);
    Ok(catalog)
}

/// A note for each procedure, function and event.
pub(super) async fn stored_programs(session: &mut Session) -> Result<Vec<String>> {
    let mut notes = Vec::new();
    for sql in STORED_PROGRAMS {
        for row in session.fetch(sql).await? {
            let kind = row.string(0).to_lowercase();
            let name = row.string(1);
            notes.push(format!("{kind} {name} is not carried: it stays in this database, and cannot write to the tables after a cutover"));
        }
    }
    Ok(notes)
}

fn table(row: &Record) -> ListedTable {
    ListedTable {
        name: row.string(0),
        kind: row.string(1).to_lowercase(),
        engine: row.string(2),
        is_partitioned: row.string(3).contains("partitioned"),
        rows: row.parsed(4).unwrap_or(0),
        bytes: row.parsed(6).unwrap_or(0),
        comment: row.string(5),
        collation: row.string(7),
        ..ListedTable::default()
    }
}

fn add_field(table: &mut ListedTable, row: &Record, is_mariadb: bool) {
    let mut field = ListedColumn {
        name: row.string(1),
        base: row.string(2),
        declared: row.string(3),
        is_nullable: row.text(4) == Some("YES"),
        default: None,
        extra: row.string(6).to_lowercase(),
        generated: Some(printed::expression(&row.string(7), is_mariadb))
            .filter(|expression| !expression.is_empty()),
        collation: row.string(8),
        size: row.parsed(9).unwrap_or_default(),
        scale: row.parsed(10).unwrap_or_default(),
        comment: row.string(11),
        is_linked: false,
    };
    field.default = row
        .bytes(5)
        .and_then(|_| printed::default(&row.string(5), &field, is_mariadb));
    if !(field.name.starts_with(OWN) && field.extra.contains("invisible")) {
        table.fields.push(field);
    }
}

fn add_index_part(table: &mut ListedTable, row: &Record) {
    if row.string(1).starts_with(PROVISIONAL_PREFIX) {
        return;
    }
    let key = table.keys.entry(row.string(1)).or_default();
    (key.is_unique, key.method) = (row.text(2) == Some("0"), row.string(3));
    key.parts.push(ListedKeyPart {
        column: row.string(4),
        prefix: row.parsed(5).ok(),
        descends: row.text(6) == Some("D"),
    });
}

fn add_reference_part(table: &mut ListedTable, row: &Record) {
    let column = table
        .field(&row.string(2))
        .map_or(row.string(2), |field| field.name.clone());
    let reference = table.references.entry(row.string(1)).or_default();
    reference.columns.push(column);
    reference.parent = row.parsed(3).ok();
    reference.parent_columns.push(row.string(4));
}

fn add_actions(table: &mut ListedTable, row: &Record) {
    if let Some(reference) = table.references.get_mut(&row.string(1)) {
        (reference.on_delete, reference.on_update) = (row.string(2), row.string(3));
    }
}

fn add_check(table: &mut ListedTable, row: &Record, is_mariadb: bool) {
    let condition = printed::expression(&row.string(2), is_mariadb);
    // This is what MariaDB makes of the type JSON.
    let is_json = |field: &&mut ListedColumn| {
        matches!(field.base.as_str(), "longtext" | "json")
            && condition.replace('`', "\"") == format!("json_valid({})", quote(&field.name))
    };
    match table.fields.iter_mut().find(is_json) {
        Some(field) => field.base = "json".to_owned(),
        None => table.checks.push(ListedCheck {
            name: row.string(1),
            condition,
            is_enforced: row.text(3) == Some("YES"),
        }),
    }
}

/// Marks the columns at both ends of the foreign keys.
fn link(catalog: &mut ServerCatalog) {
    let mut ends = Vec::new();
    for table in catalog.tables.values() {
        for reference in table.references.values() {
            ends.push((table.name.clone(), reference.columns.clone()));
            ends.extend(
                reference
                    .parent
                    .clone()
                    .map(|parent| (parent, reference.parent_columns.clone())),
            );
        }
    }
    for (table, columns) in ends {
        for field in catalog
            .tables
            .get_mut(&table)
            .into_iter()
            .flat_map(|table| &mut table.fields)
        {
            field.is_linked |= columns
                .iter()
                .any(|column| folded(column) == folded(&field.name));
        }
    }
}
