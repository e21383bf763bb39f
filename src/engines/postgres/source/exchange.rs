//! Runs the statements of the writer as [prepared statements](crate::server_table).

use std::collections::HashMap;
use std::sync::Arc;

use pyql_db_server::connection::Result;
use pyql_engine::StorageError;
use pyql_source::layout::{Assignment, StoredColumn};
use pyql_source::statement::{Action, Statement, Target};
use pyql_types::name::joined;
use pyql_types::{Row, Type};

use super::layouts::EQUALITY;
use crate::errors::RowFields;
use crate::server_table::{ServerColumn, ServerTable, ServerType, assertion};
use crate::session::Session;
use crate::stored::EQUALS;
use crate::values::{Parameter, receive};

/// Undoes [`LOOK_UP_PLANS`](crate::settings::LOOK_UP_PLANS) until the end of the transaction.
pub(super) const FOR_SCANS: &str = "SET LOCAL plan_cache_mode = force_custom_plan; SET LOCAL enable_seqscan TO DEFAULT; \
    SET LOCAL enable_hashjoin TO DEFAULT; SET LOCAL enable_mergejoin TO DEFAULT";

/// The number of round trips after which the server plans again. A plan for an empty table may use
/// the wrong index, and would stay until the next ANALYZE.
pub(super) const REPLAN_EVERY: u64 = 1024;

/// The number of tables whose types are kept.
const TABLES_MAX: usize = 4096;

/// The server's types for the columns of the tables that were written, by the names of these.
#[derive(Default)]
pub(super) struct KnownTypes {
    tables: HashMap<String, TableTypes>,
}

struct TableTypes {
    columns: Arc<[StoredColumn]>,
    /// [`ServerColumn::converted`] for each column.
    converted: Vec<Option<ServerType>>,
}

impl KnownTypes {
    /// Asks the server unless the table is known. No statement may be queued.
    async fn table(&mut self, session: &mut Session, target: &Target) -> Result<ServerTable> {
        let known = self.tables.get(&target.name);
        if known.is_some_and(|known| !Arc::ptr_eq(&known.columns, &target.columns))
            || self.tables.len() > TABLES_MAX
        {
            self.tables.clear();
            session.forget_statements();
        }
        let converted = if let Some(known) = self.tables.get(&target.name) {
            known.converted.clone()
        } else {
            let converted = conversions(session, target).await?;
            let types = TableTypes {
                columns: target.columns.clone(),
                converted: converted.clone(),
            };
            self.tables.insert(target.name.clone(), types);
            converted
        };
        let columns = target
            .columns
            .iter()
            .zip(converted)
            .map(|(column, converted)| ServerColumn {
                name: column.name.clone(),
                ty: column.ty.clone(),
                converted,
                is_generated: column.assignment == Assignment::Never,
            });
        Ok(ServerTable {
            name: target.name.clone(),
            columns: columns.collect(),
            is_fenced: target.is_fenced,
        })
    }
}

/// The string type through which a text becomes a value of `found.ty`, if a user's cast from `text` would
/// call a function instead of reading it.
const DETOUR: &str = "SELECT CASE WHEN pg_catalog.count(*) = 1 THEN 'varchar::' ELSE 'bpchar::' END FROM pg_cast \
    WHERE casttarget = found.ty::oid AND castsource IN ('text'::regtype, 'varchar'::regtype) AND castmethod = 'f' AND oid >= 16384 \
    HAVING pg_catalog.bool_or(castsource = 'text'::regtype)";

/// Finds the types without domains and modifiers. A cast to those could cut a value, or make a
/// search fail; the assignment to the column checks them.
async fn conversions(session: &mut Session, target: &Target) -> Result<Vec<Option<ServerType>>> {
    let sql = format!(
        "SELECT found.ty::oid, pg_catalog.format_type(found.ty, -1), coalesce(({DETOUR}), ''), \
         coalesce((SELECT {EQUALITY} FROM pg_type t WHERE t.oid = found.ty), '{EQUALS}') FROM (SELECT) AS one LEFT JOIN {} AS t ON false, \
         pg_catalog.unnest(ARRAY[{}]::regtype[]) WITH ORDINALITY AS found (ty, number) \
         ORDER BY found.number",
        target.name,
        joined(
            target
                .columns
                .iter()
                .map(|column| format!("pg_catalog.pg_typeof(COALESCE(t.{}, NULL))", column.name))
        )
    );
    let rows = session.fetch(&sql, Vec::new()).await?;
    let mut converted = Vec::new();
    for (row, column) in rows.iter().zip(target.columns.iter()) {
        // A mirror may store a citext as text, which is then compared without its case.
        let is_same = (is_binary(&column.ty) || column.ty.is_citext())
            && row.field::<u32>(0)? == crate::stored::server_type(&column.ty).oid();
        let ty = ServerType {
            name: row.field(1)?,
            detour: row.field(2)?,
            equality: row.field(3)?,
        };
        converted.push((!is_same).then_some(ty));
    }
    Ok(converted)
}

/// Whether values of a type travel in the binary format.
fn is_binary(ty: &Type) -> bool {
    ty.is_integer()
        || ty.is_vector()
        || matches!(
            ty,
            Type::Bool
                | Type::Text
                | Type::Varchar(_)
                | Type::Char(_)
                | Type::Bytea
                | Type::Uuid
                | Type::Date
                | Type::Timestamp(_)
                | Type::Timestamptz(_)
        )
}

/// Queues statements. Returns the table of each, and the number of the server's statements for it.
pub(super) async fn queue_all(
    session: &mut Session,
    types: &mut KnownTypes,
    statements: &[Statement],
) -> Result<Vec<(Option<ServerTable>, usize)>> {
    let mut tables = Vec::new();
    for statement in statements {
        tables.push(match target_of(statement) {
            Some(target) => Some(types.table(session, target).await?),
            None => None,
        });
    }
    let mut queued = Vec::new();
    for (statement, table) in statements.iter().zip(tables) {
        let count = queue(session, statement, table.as_ref())?;
        queued.push((table, count));
    }
    Ok(queued)
}

/// See [`pyql_source::engine::Queries::exchange`].
pub(super) async fn run(
    session: &mut Session,
    types: &mut KnownTypes,
    statements: &[Statement],
    bytes_max: usize,
) -> Result<Vec<Vec<Row>>> {
    let queued = queue_all(session, types, statements).await?;
    let mut answers = session.send_pipeline(bytes_max).await?.into_iter();
    let mut results = Vec::new();
    for ((table, count), statement) in queued.into_iter().zip(statements) {
        let rows: Vec<_> = answers.by_ref().take(count).flatten().collect();
        results.push(match (table, rows.first()) {
            _ if matches!(statement, Statement::Assert(..)) => Vec::new(),
            (Some(table), _) => table.receive(&rows)?,
            (None, Some(row)) => vec![vec![receive(row, 0, &Type::Int8)?]],
            (None, None) => Vec::new(),
        });
    }
    Ok(results)
}

fn target_of(statement: &Statement) -> Option<&Target> {
    match statement {
        Statement::Rows(target, ..) => Some(target),
        Statement::Assert(query, _) => target_of(query),
        Statement::Fixed(_) | Statement::Number(_) => None,
    }
}

/// The server's statement for a [`Statement::Assert`].
fn asserting(
    query: &Statement,
    expected: &[Row],
    table: Option<&ServerTable>,
) -> Option<(String, Vec<Parameter>)> {
    match query {
        Statement::Number(sql) => {
            let number = expected.first()?.first()?;
            let parameters = vec![Parameter::value(number, &Type::Int8)];
            Some((assertion(&format!("({sql}) = $1::int8")), parameters))
        }
        Statement::Rows(
            _,
            Action::Search {
                positions,
                nulls,
                limit,
            },
            lists,
        ) => {
            let search = table?.search(positions, nulls, lists, *limit);
            Some(table?.asserting(search, expected))
        }
        _ => None,
    }
}

/// Returns the number of the server's statements that were queued.
fn queue(
    session: &mut Session,
    statement: &Statement,
    table: Option<&ServerTable>,
) -> Result<usize> {
    let (key, action, rows, table) = match (statement, table) {
        (Statement::Rows(target, action, rows), Some(table)) => (&target.key, action, rows, table),
        (Statement::Rows(..), None) => {
            return Err(StorageError::failed("rows without a table"));
        }
        (Statement::Assert(query, expected), _) => {
            let (sql, parameters) = asserting(query, expected, table)
                .ok_or_else(|| StorageError::failed("an assertion without a query"))?;
            session.queue(&sql, parameters);
            return Ok(1);
        }
        (Statement::Fixed(sql) | Statement::Number(sql), _) => {
            session.queue(sql, Vec::new());
            return Ok(1);
        }
    };
    match action {
        Action::Search {
            positions,
            nulls,
            limit,
        } => {
            let (sql, parameters) = table.search(positions, nulls, rows, *limit);
            session.queue(&sql, parameters);
            Ok(1)
        }
        Action::Insert => Ok(table.insert(session, rows)),
        Action::Update(set) => Ok(table.update(session, key, set, rows)),
        Action::Touch(position) => Ok(table.touch(session, key, *position, rows)),
        Action::Delete => {
            let keys: Vec<_> = rows
                .iter()
                .map(|row| {
                    key.iter()
                        .map(|position| row[*position].clone())
                        .collect::<Row>()
                })
                .collect();
            Ok(table.delete(session, key, &keys))
        }
    }
}
