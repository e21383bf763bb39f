//! Proves that pyql can write each table of a file, and that other replicas can take its rows.

use pyql_db_server::connection::Result;
use pyql_introspection::definitions::Report;
use pyql_introspection::{Existing, Form, Table};
use pyql_source::layout::PLAIN;
use pyql_sqlite::existing::programs::{self, Trigger};
use pyql_sqlite::existing::table_sql::{ClauseKind, IndexSql, TableSql};
use pyql_types::Type;
use pyql_types::name::{joined, quote};
use rusqlite::{Connection, ErrorCode};

use super::connection::storage_error;
use super::fence::{copy_active_triggers, drop_trigger_copies};
use super::probes::{texts, writes};
use super::spelling::{AS_READ, CASELESS};

/// Adds what it finds to the report. It changes nothing in the file.
pub(super) fn run(connection: &Connection, found: &Existing, report: &mut Report) -> Result<()> {
    copy_active_triggers(connection)?;
    let obstacles: Vec<_> = found
        .tables
        .iter()
        .map(|table| obstacle(connection, table))
        .collect();
    drop_trigger_copies(connection).map_err(storage_error)?;
    for (table, obstacle) in found.tables.iter().zip(obstacles) {
        if let Some(obstacle) = obstacle.map_err(storage_error)? {
            report
                .refusals
                .push(format!("table {}: {obstacle}", table.name));
        }
    }

    let triggers = programs::triggers(connection)?;
    for trigger in triggers
        .iter()
        .filter(|trigger| depends_on_order(trigger, &triggers, found))
    {
        let Trigger { name, table, .. } = trigger;
        let text = format!(
            "trigger {name} of table {table} fills a virtual table, and depends on the order of writes. \
             pyql writes the net changes of transactions table by table, so the virtual table can get wrong entries: rebuild it regularly"
        );
        report.ask_consent("trigger-order", name, text);
    }
    Ok(())
}

/// Whether a trigger stays active, and reads other rows than its own or shares its virtual table with
/// the triggers of another table.
fn depends_on_order(trigger: &Trigger, all: &[Trigger], found: &Existing) -> bool {
    let is_table = |name: &str| {
        found
            .tables
            .iter()
            .any(|table| table.name.eq_ignore_ascii_case(name))
    };
    let is_view = |name: &str| {
        found
            .views
            .iter()
            .any(|view| view.name.eq_ignore_ascii_case(name))
    };
    let shares = |other: &Trigger| {
        !other.table.eq_ignore_ascii_case(&trigger.table)
            && other
                .filled
                .iter()
                .any(|table| trigger.filled.contains(table))
    };
    trigger.stays_active()
        && is_table(&trigger.table)
        && (trigger
            .read_tables()
            .any(|name| is_table(name) || is_view(name))
            || all.iter().any(shares))
}

/// Says why a table cannot be imported, and what its owner can do.
fn obstacle(connection: &Connection, table: &Table) -> rusqlite::Result<Option<String>> {
    let comparisons = table
        .columns
        .iter()
        .map(|column| format!("{} = ?", quote(&column.name)));
    let search = format!("SELECT {} FROM {}", joined(comparisons), quote(&table.name));
    for (verb, sql) in writes(connection, &table.name)?
        .into_iter()
        .chain([("SELECT", search)])
    {
        match connection.prepare(&sql) {
            Err(error) if matches!(error.sqlite_error_code(), None | Some(ErrorCode::Unknown)) => {
                return Ok(Some(format!(
                    "{verb} fails without your application's own collations, functions and modules ({error}). \
                     Remove them from the table, its indexes and its triggers."
                )));
            }
            prepared => drop(prepared?),
        }
    }

    let sql = "SELECT name FROM pragma_index_list(?1, 'main') WHERE \"unique\"";
    for index in texts(connection, sql, [&table.name])? {
        if let Some(keys) = replacing_keys(connection, table, &index)? {
            return Ok(Some(format!(
                "pyql cannot enforce its unique key ({keys}), so ON CONFLICT REPLACE would delete rows in this file alone. \
                 Remove that clause."
            )));
        }
        if let Some(keys) = duplicated_keys(connection, table, &index)? {
            return Ok(Some(format!(
                "its unique key ({keys}) has values that differ only for SQLite, such as 'É' and 'é' in a key that ignores case, \
                 or 5 and '5'. Change one value of each such pair."
            )));
        }
    }
    Ok(None)
}

/// Returns the keys of a unique index that has ON CONFLICT REPLACE, if pyql cannot foresee its conflicts.
fn replacing_keys(
    connection: &Connection,
    table: &Table,
    index: &str,
) -> rusqlite::Result<Option<String>> {
    let sql =
        "SELECT name FROM pragma_index_info(?1, 'main') WHERE name IS NOT NULL ORDER BY seqno";
    let keys = texts(connection, sql, [index])?;
    let is_imported = |key: &String| table.columns.iter().any(|column| column.name == *key);
    let sql =
        "SELECT 1 FROM pragma_index_xinfo(?1, 'main') WHERE \"key\" AND upper(coll) = 'RTRIM'";
    if keys.iter().all(is_imported) && !connection.prepare(sql)?.exists([index])? {
        return Ok(None);
    }

    let sql = "SELECT sql FROM sqlite_schema WHERE type = 'table' AND name = ?1";
    let definition = TableSql::parse(texts(connection, sql, [&table.name])?.concat());
    let replaces = [ClauseKind::PrimaryKey, ClauseKind::Unique]
        .into_iter()
        .flat_map(|kind| definition.keys(kind, &keys, ""))
        .filter_map(|clause| definition.name_after(clause, "CONFLICT"))
        .any(|action| action.eq_ignore_ascii_case("REPLACE"));
    Ok(replaces.then(|| joined(keys)))
}

/// Returns the keys of a unique index if pyql would take two of its entries as equal.
fn duplicated_keys(
    connection: &Connection,
    table: &Table,
    index: &str,
) -> rusqlite::Result<Option<String>> {
    let sql =
        "SELECT sql FROM sqlite_schema WHERE type = 'index' AND name = ?1 AND sql IS NOT NULL";
    let definition = IndexSql::parse(texts(connection, sql, [index])?.concat());
    let sql = "SELECT name, upper(coll) = 'NOCASE' FROM pragma_index_xinfo(?1, 'main') WHERE \"key\" ORDER BY seqno";
    let mut statement = connection.prepare(sql)?;
    let parts = statement.query_map([index], |row| Ok((row.get(0)?, row.get(1)?)))?;

    let mut keys = Vec::new();
    let mut compared = Vec::new();
    for (number, part) in parts.enumerate() {
        let (name, ignores_case): (Option<String>, bool) = part?;
        let has_several_classes = table.columns.iter().any(|column| {
            Some(&column.name) == name.as_ref()
                && column.form == Form::Mixed
                && matches!(column.ty, Some(Type::Text | Type::Bytea))
        });
        let template = if ignores_case || definition.folds_case(number) {
            CASELESS
        } else if has_several_classes {
            AS_READ
        } else {
            PLAIN
        };
        let key = name.map_or_else(
            || format!("({})", definition.key(number)),
            |name| quote(&name),
        );
        compared.push(template.replace(PLAIN, &key));
        keys.push(key);
    }
    if keys == compared {
        return Ok(None);
    }
    let sql = format!(
        "SELECT 1 FROM {} WHERE ({}) AND {} IS NOT NULL GROUP BY {} HAVING count(*) > 1",
        quote(&table.name),
        definition.condition().as_deref().unwrap_or("1"),
        compared.join(" IS NOT NULL AND "),
        compared.join(", ")
    );
    Ok(connection.prepare(&sql)?.exists([])?.then(|| joined(keys)))
}
