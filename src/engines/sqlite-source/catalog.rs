//! Reads and changes the definitions of a source file.

use std::cell::RefCell;
use std::sync::Arc;

use pyql_catalog::SequenceValue;
use pyql_catalog::schema::{Column, Schema, Table};
use pyql_db_server::connection::Result;
use pyql_engine::ownership::{Inventory, ObjectName};
use pyql_engine::source::message::{Counter, Scope};
use pyql_executor::sizes::estimate_named;
use pyql_introspection::closure::crossing_triggers;
use pyql_introspection::definitions::{Importance, Report};
use pyql_introspection::generated::RANGE_LIMIT;
use pyql_introspection::translate::Dialect;
use pyql_introspection::{Constraint, ConstraintKind, Existing};
use pyql_macros::boxed_async;
use pyql_plan::Planner;
use pyql_source::engine::{
    Alteration, Catalog, Creation, ForeignKey, Queries, SchemaStep, Translation,
};
use pyql_source::fingerprint::Fingerprint;
use pyql_source::import::{Examination, examine};
use pyql_source::layout::{Assignment, Layout, Layouts, PLAIN, StoredColumn, stores_rows};
use pyql_source::views::VIEW_TIME_MAX;
use pyql_sqlite::existing::{column_type, programs, read_typed};
use pyql_types::Type;
use pyql_types::name::quote;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, OptionalExtension};
use xxhash_rust::xxh3::xxh3_64;

use super::connection::{FileConnection, storage_error};
use super::{alter, typing, values};

fn fingerprint(connection: &Connection) -> Result<u64> {
    let sql = "SELECT coalesce(group_concat(sql, ';' ORDER BY name), '') FROM sqlite_schema WHERE instr(name, '_pyql_') <> 1";
    let texts: String = connection
        .query_row(sql, [], |row| row.get(0))
        .map_err(storage_error)?;
    Ok(xxh3_64(texts.as_bytes()))
}

fn describe(connection: &Connection, chosen: &[String]) -> Result<Existing> {
    pyql_sqlite::user_file::check_encoding(connection)?;
    let with_null = RefCell::new(Vec::new());
    let mut found = read_typed(connection, "main", chosen, &|table, columns, key| {
        let column = typing::choose(connection, table, columns, key)?;
        with_null
            .borrow_mut()
            .extend(column.map(|column| format!("column {column} of table {table}")));
        Ok(())
    })?;
    for object in with_null.into_inner() {
        found.refuse(
            object,
            "it is in the primary key, but NULL in some rows",
            "Correct them.",
        );
    }
    for name in chosen
        .iter()
        .filter(|name| found.tables.iter().all(|table| table.name != **name))
        .collect::<Vec<_>>()
    {
        found.refuse(
            format!("table {name}"),
            Report::NO_SUCH_TABLE,
            "Choose another.",
        );
    }
    let mut notes = Vec::new();
    for table in &mut found.tables {
        if let Some(size) = estimate_named(connection, &table.name) {
            (table.rows, table.bytes) = (size.rows, size.bytes);
        }
        for column in &table.columns {
            let name = Some(format!("{RANGE_LIMIT}{}", column.name));
            table
                .constraints
                .extend(typing::limit(column).map(|limit| Constraint {
                    name,
                    ..Constraint::limit(&limit)
                }));
            if let Some(ty) = column.ty.as_ref().filter(|ty| {
                column_type(&column.declared)
                    .is_none_or(|declared_type| !declared_type.same_base(ty))
            }) {
                notes.push(format!(
                    "column {} of table {} is altered: it gets the type {ty}, which holds its values and its default",
                    column.name, table.name
                ));
            }
        }
    }
    found.notes.extend(notes);
    found.notes.push(
        "the file has a write-ahead log (journal_mode = WAL) as long as it is a source".to_owned(),
    );
    programs::add(connection, &mut found)?;
    Ok(found)
}

/// Refuses the foreign keys and triggers that connect imported tables with other tables.
fn check_closure(connection: &Connection, found: &Existing, report: &mut Report) -> Result<()> {
    let mut all = pyql_sqlite::existing::read(connection, "main")?;
    programs::add(connection, &mut all)?;
    let has =
        |existing: &Existing, name: &str| existing.tables.iter().any(|table| table.name == name);
    let keys = all.tables.iter().flat_map(|table| {
        table
            .constraints
            .iter()
            .map(move |constraint| (table, constraint))
    });
    let crossing = keys.filter(|(table, constraint)| {
        matches!(&constraint.kind, ConstraintKind::ForeignKey { parent, .. } if has(&all, parent) && has(found, parent) != has(found, &table.name))
    });
    for (table, _) in crossing {
        report.add_crossing_key(&format!("a foreign key of table {}", table.name), true);
    }
    let tables: Vec<_> = all
        .tables
        .iter()
        .map(|table| (table.name.clone(), has(found, &table.name)))
        .collect();
    report
        .refusals
        .extend(crossing_triggers(&tables, &all.triggers, &[]));
    Ok(())
}

fn foreign_keys(connection: &Connection) -> rusqlite::Result<Vec<ForeignKey>> {
    // A key can spell its parent in another case, and need not name the columns of a primary key.
    let sql = r#"SELECT CAST(k.id AS TEXT), 'public', c.name, printf('"%w"', c.name), 'public', p.name, k."from", x.name
        FROM sqlite_schema c CROSS JOIN pragma_foreign_key_list(c.name) k CROSS JOIN sqlite_schema p CROSS JOIN pragma_table_xinfo(p.name) x
        WHERE c.type = 'table' AND p.type = 'table' AND p.name = k."table" COLLATE NOCASE
            AND coalesce(x.name = k."to" COLLATE NOCASE, x.pk = k.seq + 1) ORDER BY 3, 1"#;
    let mut statement = connection.prepare_cached(sql)?;
    let rows = statement.query_map([], |row| {
        let mut texts: [String; 8] = Default::default();
        for (at, text) in texts.iter_mut().enumerate() {
            *text = row.get(at)?;
        }
        Ok(texts)
    })?;
    let rows: Vec<_> = rows.collect::<rusqlite::Result<_>>()?;
    Ok(ForeignKey::from_rows(&rows))
}

/// Names what the file has besides tables, indexes, views and triggers.
fn name_remainder(connection: &Connection, report: &mut Report) -> rusqlite::Result<()> {
    let sql = "SELECT type || ' ' || name FROM sqlite_schema WHERE type NOT IN ('table', 'index', 'view', 'trigger') \
        UNION ALL SELECT 'PRAGMA user_version = ' || user_version FROM pragma_user_version WHERE user_version <> 0 \
        UNION ALL SELECT 'PRAGMA application_id = ' || application_id FROM pragma_application_id WHERE application_id <> 0";
    let mut statement = connection.prepare_cached(sql)?;
    for object in statement.query_map([], |row| row.get::<_, String>(0))? {
        report.leave_out(&object?, Importance::Usable, "it stays in the file", "");
    }
    Ok(())
}

/// The [`Layout::shape`] of columns, each with its name, its type and whether it is generated.
fn shape(columns: &[(String, String, bool)]) -> u64 {
    let mut hash = Fingerprint::default();
    for (name, declared, is_generated) in columns {
        hash.add([name, declared]);
        hash.add_number(u64::from(*is_generated));
    }
    hash.finish()
}

fn layout(connection: &Connection, table: &Arc<Table>) -> rusqlite::Result<Option<Layout>> {
    let mut statement = connection
        .prepare_cached("SELECT name, type, hidden >= 2 FROM pragma_table_xinfo(?1, 'main')")?;
    let listed = statement.query_map([&table.name], |row| {
        Ok((row.get(0)?, row.get(1)?, row.get(2)?))
    })?;
    let listed: Vec<(String, String, bool)> = listed.collect::<rusqlite::Result<_>>()?;
    let mut columns = Vec::new();
    for (_, column) in table.visible() {
        let Some((_, declared, is_generated)) = listed.iter().find(|entry| entry.0 == column.name)
        else {
            return Ok(None);
        };
        let assignment = if *is_generated {
            Assignment::Never
        } else {
            Assignment::WhenChanged
        };
        columns.push(StoredColumn {
            assignment,
            ..stored(connection, table, column, declared)?
        });
    }
    let unknown = listed
        .iter()
        .find(|entry| !entry.2 && table.column_named(&entry.0).is_none());
    Ok(Some(Layout {
        unknown_column: unknown.map(|entry| entry.0.clone()),
        table: table.clone(),
        name: quote(&table.name),
        columns: columns.into(),
        shape: shape(&listed),
    }))
}

fn stored(
    connection: &Connection,
    table: &Table,
    column: &Column,
    declared: &str,
) -> rusqlite::Result<StoredColumn> {
    let ty = &column.ty;
    let mut stored = StoredColumn::plain(&column.name, ty.clone());
    let sample = || {
        let sql = format!(
            "SELECT {0} FROM {1} WHERE {0} IS NOT NULL LIMIT 1",
            quote(&column.name),
            quote(&table.name)
        );
        let read = |row: &rusqlite::Row<'_>| {
            row.get_ref(0)
                .map(|value| (matches!(value, ValueRef::Blob(_)), values::printed(value)))
        };
        connection.query_row(&sql, [], read).optional()
    };
    let has_text_default = || {
        let sql =
            "SELECT count(*) FROM pragma_table_info(?1) WHERE name = ?2 AND dflt_value LIKE '''%'";
        connection.query_row(sql, [&table.name, &column.name], |row| {
            row.get::<_, bool>(0)
        })
    };
    let is_in_key = table
        .primary_key()
        .is_some_and(|key| key.contains(&column.id));
    let (compared, sorted) = match ty {
        Type::Numeric(_) if declared == typing::DIGITS_TYPE => {
            stored.form = values::DIGITS.to_owned();
            (None, "CAST({} AS REAL)")
        }
        _ if ty.is_number() => (Some(PLAIN), PLAIN),
        Type::Bool | Type::Date | Type::Time(_) | Type::Timestamp(_) | Type::Timestamptz(_) => {
            // Numbers of whole seconds stay so, also if the table has become empty.
            let usual = if *ty == Type::Timestamptz(Some(0)) {
                "0"
            } else {
                ""
            };
            stored.form = sample()?
                .and_then(|sampled| sampled.1)
                .unwrap_or_else(|| usual.to_owned());
            // Only in a key have all values the same form.
            ((is_in_key || *ty == Type::Date).then_some(PLAIN), "({})")
        }
        Type::Bytea if sample()?.map_or_else(has_text_default, |(is_blob, _)| Ok(!is_blob))? => {
            stored.form = values::AS_TEXT.to_owned();
            (Some("CAST({} AS TEXT)"), "CAST({} AS TEXT) COLLATE BINARY")
        }
        Type::Bytea => (Some(PLAIN), PLAIN),
        _ if ty.is_citext() => (None, "lower({}) COLLATE BINARY"),
        _ if column_type(declared) == Some(Type::Text) && (ty.is_string() || *ty == Type::Uuid) => {
            (Some(PLAIN), "{} COLLATE BINARY")
        }
        _ => (
            ty.is_string().then_some("CAST({} AS TEXT)"),
            "CAST({} AS TEXT) COLLATE BINARY",
        ),
    };
    // NOCASE ignores the case of fewer letters than citext, but a key is found by its own spelling.
    stored.compared = compared.or((ty.is_citext() && is_in_key).then_some(PLAIN));
    stored.exact = if ty.is_number() || *ty == Type::Bytea {
        sorted
    } else {
        "CAST({} AS TEXT) COLLATE BINARY"
    }
    .to_owned();
    stored.sorted = sorted.to_owned();
    Ok(stored)
}

/// The highest number that a table has given a row.
fn last_number(connection: &Connection, table: &str) -> Option<i64> {
    let highest = connection.query_row(
        &format!("SELECT coalesce(max(_rowid_), 0) FROM {}", quote(table)),
        [],
        |row| row.get(0),
    );
    // That table exists only if some column is AUTOINCREMENT.
    let counted = connection.query_row(
        "SELECT seq FROM sqlite_sequence WHERE name = ?1",
        [table],
        |row| row.get(0),
    );
    Some(i64::max(highest.ok()?, counted.unwrap_or(0)))
}

#[boxed_async]
impl Catalog for FileConnection {
    async fn examine(&mut self, scope: &Scope, planner: Planner) -> Result<Examination> {
        let chosen = scope.chosen.clone();
        self.with(move |connection| {
            let fingerprint = fingerprint(connection)?;
            let found = describe(connection, &chosen)?;
            let mut examined = examine(&found, Dialect::Sqlite, planner);
            examined.definitions.fingerprint = fingerprint;
            let report = &mut examined.definitions.report;
            report
                .stream_obstacles
                .push("a SQLite file does not record its changes.".to_owned());
            check_closure(connection, &found, report)?;
            name_remainder(connection, report).map_err(storage_error)?;
            Ok(examined)
        })
        .await
    }

    async fn fingerprint(&mut self) -> Result<u64> {
        self.with(fingerprint).await
    }

    async fn layouts(&mut self, schema: &Schema) -> Result<Layouts> {
        let tables: Vec<_> = schema
            .tables
            .values()
            .filter(|table| stores_rows(schema, table.id))
            .cloned()
            .collect();
        self.with(move |connection| {
            let layouts = tables
                .iter()
                .filter_map(|table| layout(connection, table).transpose());
            layouts
                .map(|result| {
                    result
                        .map(|layout| (layout.table.id, Arc::new(layout)))
                        .map_err(storage_error)
                })
                .collect()
        })
        .await
    }

    async fn open_view(&mut self, heading: &Table) -> Result<()> {
        self.limit_time(VIEW_TIME_MAX).await?;
        let columns: Vec<_> = heading
            .columns
            .iter()
            .map(|column| StoredColumn {
                form: values::DIGITS.to_owned(),
                ..StoredColumn::plain(&column.name, column.ty.clone())
            })
            .collect();
        let sql = format!("SELECT * FROM {}", quote(&heading.name));
        Queries::open(self, &sql, &columns.into()).await
    }

    async fn inventory(&mut self, names: &[ObjectName]) -> Result<Inventory> {
        let fence = self.syntax().own(super::fence::PREFIX);
        let names = names.to_vec();
        self.with(move |connection| {
            pyql_sqlite::user_file::inventory_behind(connection, &names, &fence)
                .map_err(storage_error)
        })
        .await
    }

    async fn dependents(&mut self, names: &[ObjectName]) -> Result<Vec<ObjectName>> {
        let sql = "SELECT k.\"table\", t.name FROM sqlite_schema AS t, pragma_foreign_key_list(t.name) AS k \
            WHERE t.type = 'table'";
        let mut keys = self.texts::<2>(sql).await?;
        keys.retain(|[parent, _]| {
            names
                .iter()
                .any(|name| name.name.eq_ignore_ascii_case(parent))
        });
        Ok(keys
            .iter()
            .map(|[_, child]| ObjectName::flat(child))
            .collect())
    }

    async fn foreign_keys(&mut self) -> Result<Vec<ForeignKey>> {
        self.with(|connection| foreign_keys(connection).map_err(storage_error))
            .await
    }

    async fn counters(&mut self, counters: &[Counter]) -> Result<Vec<Option<SequenceValue>>> {
        let counters = counters.to_vec();
        self.with(move |connection| {
            let lasts = counters
                .iter()
                .map(|counter| last_number(connection, counter.table.as_deref()?));
            Ok(lasts
                .map(|last| {
                    last.map(|number| SequenceValue {
                        last_value: number.max(1),
                        is_called: number > 0,
                    })
                })
                .collect())
        })
        .await
    }

    async fn creation(&mut self, schema: &Schema) -> Result<Creation> {
        let sql = "SELECT lower(tbl_name), sql FROM sqlite_schema WHERE sql IS NOT NULL AND instr(name, '_pyql_') <> 1 \
            ORDER BY type NOT IN ('table', 'view'), rowid";
        let found = self.texts::<2>(sql).await?;
        let ids = schema.tables.keys().chain(schema.views.keys());
        let each = ids.filter_map(|id| {
            let name = schema.heading(*id)?.name.to_ascii_lowercase();
            let statements: Vec<_> = found
                .iter()
                .filter(|row| row[0] == name)
                .map(|row| row[1].clone())
                .collect();
            (!statements.is_empty()).then_some((*id, statements))
        });
        Ok(each.collect())
    }

    async fn alteration(&mut self, step: SchemaStep<'_>) -> Result<Translation<Alteration>> {
        Ok(alter::translate(step).map(|now| Alteration {
            now,
            at_end: Vec::new(),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_shape_is_stable() {
        let columns = [("id".to_owned(), "INTEGER".to_owned(), false)];
        assert_eq!(shape(&columns), 0x8bf5_a85b_9b1a_2a7f);
    }
}
