//! Reads the tables and rows of a database for an import into a data cluster.
//!
//! They are read in one snapshot, in a transaction that keeps other programs from
//! writing to the tables. At its end the tables are moved to the schema
//! [`KEPT_SCHEMA`](super::room::KEPT_SCHEMA), and the database receives them back as a replica.
//! Programs that still use the database directly get errors in between; none of
//! their writes is lost.

use pyql_base::runtime::Runtime;
use pyql_catalog::schema::Namespace;
use pyql_db_server::pages::{FIRST_ROWS, fitting};
use pyql_existing::{Column, Existing, Table};
use pyql_parser::parse::literal;
use pyql_sqlite::StorageError;
use pyql_types::name::{joined, public, quote};
use pyql_types::{Row, Type};

use super::config::Config;
use super::existing::read_snapshot;
use super::privileges;
use super::room::make_room;
use super::session::Session;
use super::values::receive;

/// The time limit for programs that use the tables to finish.
const LOCK_MAX: &str = "10s";

/// An open transaction that reads tables.
pub struct PostgresImport {
    /// An estimate of the rows of all tables.
    pub rows: Option<u64>,
    session: Session,
    /// The names of the imported tables.
    names: Vec<String>,
    tables: Vec<Table>,
    /// The position of the table for which a cursor is open.
    reading: usize,
    /// The number of rows that are read at a time.
    limit: usize,
}

impl PostgresImport {
    /// Locks the tables with these names, or all if there are no names, and
    /// describes them.
    pub async fn open(
        config: &Config,
        runtime: &Runtime,
        names: &[String],
    ) -> Result<(PostgresImport, Existing), StorageError> {
        let mut session = Session::connect(config, runtime).await?;
        // A snapshot is taken by the first query, which must follow the locks. Each scan
        // begins with the first row, so that a copy can resume.
        let begin = format!(
            "BEGIN ISOLATION LEVEL REPEATABLE READ; SET LOCAL lock_timeout = '{LOCK_MAX}'; \
             SET LOCAL enable_seqscan = on; SET LOCAL synchronize_seqscans = off; \
             SET LOCAL bytea_output = hex"
        );
        session.run(&begin).await?;
        let locked = if names.is_empty() {
            all_tables(config, runtime).await?
        } else {
            names.to_vec()
        };
        lock(&mut session, &locked, "SHARE ROW EXCLUSIVE").await?;
        let mut found = read_snapshot(&mut session).await?;
        if names.is_empty() {
            found.tables.retain(|table| locked.contains(&table.name))
        } else {
            found.choose(names)
        }
        let import = PostgresImport {
            rows: estimate_rows(&mut session, &found.tables).await?,
            session,
            names: locked,
            tables: found.tables.clone(),
            reading: 0,
            limit: FIRST_ROWS,
        };
        Ok((import, found))
    }

    /// Starts at the first row of the table with this position in the description.
    pub async fn begin(&mut self, position: usize) -> Result<(), StorageError> {
        let table = table_at(&self.tables, position)?;
        let columns = joined(table.columns.iter().map(selected));
        let from = public(&table.name);
        (self.reading, self.limit) = (position, FIRST_ROWS);
        let declare =
            format!("CLOSE ALL; DECLARE pyql_import CURSOR FOR SELECT {columns} FROM {from}");
        self.session.run(&declare).await
    }

    /// Reads the next rows of that table. There are none at its end.
    pub async fn next(&mut self) -> Result<Vec<Row>, StorageError> {
        let table = table_at(&self.tables, self.reading)?;
        let fetch = format!("FETCH {} FROM pyql_import", self.limit);
        let found = self.session.fetch(&fetch, Vec::new()).await?;
        let rows = found.iter().map(|row| received(row, table));
        let rows: Vec<Row> = rows.collect::<Result<_, _>>()?;
        self.limit = fitting(self.limit, &rows);
        Ok(rows)
    }

    /// Locks out readers, too. A reader could otherwise keep the tables from being moved, and they
    /// would become writable again.
    pub async fn seal(&mut self) -> Result<(), StorageError> {
        self.session.run("CLOSE ALL").await?;
        lock(&mut self.session, &self.names, "ACCESS EXCLUSIVE").await
    }

    /// Whether the connection has ended, and the locks with it.
    pub async fn is_lost(&mut self) -> bool {
        self.session.ping().await.is_err()
    }

    /// Moves the tables out of the way and ends the transaction.
    pub async fn finish(mut self) -> Result<(), StorageError> {
        self.session.run(privileges::CREATE).await?;
        for name in &self.names {
            privileges::save(&mut self.session, Namespace::Public, name).await?;
            make_room(&mut self.session, Namespace::Public, name).await?;
        }
        self.session.run("COMMIT").await
    }
}

fn table_at(tables: &[Table], position: usize) -> Result<&Table, StorageError> {
    tables
        .get(position)
        .ok_or_else(|| StorageError::failed("no such table is open"))
}

async fn lock(session: &mut Session, tables: &[String], mode: &str) -> Result<(), StorageError> {
    if tables.is_empty() {
        return Ok(());
    }
    let tables = joined(tables.iter().map(|name| public(name)));
    match session
        .run(&format!("LOCK TABLE {tables} IN {mode} MODE"))
        .await
    {
        Err(StorageError::Locked { change, .. }) => Err(StorageError::Locked {
            message: format!(
                "another session has used its tables for {LOCK_MAX}: end that transaction first"
            ),
            change,
        }),
        locked => locked,
    }
}

/// The expression that reads a column. A cast would print some types in another way, and
/// IS NULL also holds for a composite value whose fields are all NULL.
fn selected(column: &Column) -> String {
    let name = quote(&column.name);
    match column.ty {
        Some(_) => name,
        None => format!("CASE num_nulls({name}) WHEN 0 THEN format('%s', {name}) END"),
    }
}

fn received(row: &tokio_postgres::Row, table: &Table) -> Result<Row, StorageError> {
    let columns = table.columns.iter().enumerate();
    let values = columns.map(|(position, column)| {
        receive(
            row,
            position,
            column.ty.as_ref().map_or(&Type::Text, Type::keeping_blanks),
        )
    });
    values.collect()
}

/// Reads the names in a session of its own, because the snapshot is to begin
/// later.
async fn all_tables(config: &Config, runtime: &Runtime) -> Result<Vec<String>, StorageError> {
    let mut session = Session::connect(config, runtime).await?;
    let found = super::existing::read(&mut session).await?;
    Ok(found.tables.into_iter().map(|table| table.name).collect())
}

/// Adds up what the server's statistics know of the sizes of tables.
async fn estimate_rows(
    session: &mut Session,
    tables: &[Table],
) -> Result<Option<u64>, StorageError> {
    let names = joined(tables.iter().map(|it| literal(&public(&it.name))));
    let sql = format!(
        "SELECT sum(greatest(reltuples::int8, pg_stat_get_live_tuples(oid)))::int8 \
         FROM pg_class WHERE oid = ANY (ARRAY[{names}]::regclass[])"
    );
    let rows = session.fetch(&sql, Vec::new()).await?;
    let sum = rows.first().and_then(|row| row.try_get::<_, i64>(0).ok());
    Ok(sum.map(i64::unsigned_abs))
}
