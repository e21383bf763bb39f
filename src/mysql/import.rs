//! Reads the tables and rows of a database for an import into a data cluster.
//!
//! One session locks the tables, reads them, and gives them [kept](super::room::KEPT_PREFIX) names. The
//! database then receives them back as a replica. Programs that still use it directly wait and
//! then get errors; none of their writes is lost.
//!
//! Readers wait, too. Renaming needs that stronger lock, and the server cannot strengthen a lock
//! without letting the waiting writers in.

use std::time::Duration;

use pyql_base::runtime::{Runtime, Task};
use pyql_db_server::connection::Result;
use pyql_existing::{Column, Existing, Table};
use pyql_sqlite::StorageError;
use pyql_types::name::{joined, quote};
use pyql_types::settings::Io;
use pyql_types::{Row, Type, Value, text};
use tokio::sync::{mpsc, oneshot};

use super::config::Config;
use super::existing::ExaminedTables;
use super::session::{Record, Session};
use super::{native, room, switch};

/// The time limit in seconds for programs that use the tables to finish.
const LOCK_MAX: u32 = 10;

/// The time limit in seconds for the next rows to be asked for.
const PAGE_MAX: u32 = 600;

/// The interval at which an idle session shows the server that it is still needed.
const PING_EVERY: Duration = Duration::from_secs(30);

/// Locked tables. A task owns their session, since a table is read by one long query.
pub struct MysqlImport {
    /// An estimate of the rows of all tables.
    pub rows: Option<u64>,
    /// Each table with the query for its rows.
    tables: Vec<(Table, String)>,
    commands: mpsc::Sender<(ImportCommand, oneshot::Sender<Result<()>>)>,
    reading: Option<TableScan>,
    _session: Task<()>,
}

struct TableScan {
    position: usize,
    pages: mpsc::Receiver<Vec<Record>>,
    outcome: oneshot::Receiver<Result<()>>,
}

enum ImportCommand {
    Read(String, mpsc::Sender<Vec<Record>>),
    Ping,
    Finish,
}

impl MysqlImport {
    /// Locks the tables with these names, or all if there are no names, and describes them.
    ///
    /// The rows are examined before that, to keep the locks short. A value that is written in
    /// between and does not fit makes the join fail when it is read.
    pub async fn open(
        config: &Config,
        runtime: &Runtime,
        names: &[String],
    ) -> Result<(MysqlImport, Existing)> {
        let mut examined =
            ExaminedTables::new(config, runtime, |it| names.is_empty() || names.contains(it))
                .await?;
        let locked: Vec<String> = examined
            .describe()
            .tables
            .into_iter()
            .map(|it| it.name)
            .collect();
        if let Some(missing) = names.iter().find(|it| !locked.contains(it)) {
            return Err(StorageError::failed(format!(
                "the database has no table {missing}"
            )));
        }
        lock(&mut examined.session, &locked).await?;
        examined.refresh().await?;
        let found = examined.describe();
        let (commands, received) = mpsc::channel(1);
        let import = MysqlImport {
            rows: Some(estimate_rows(&mut examined.session, &locked).await?),
            tables: found
                .tables
                .iter()
                .map(|it| (it.clone(), examined.catalog.select(&it.name)))
                .collect(),
            commands,
            reading: None,
            _session: runtime.spawn("read tables", serve(examined.session, locked, received)),
        };
        Ok((import, found))
    }

    /// Starts at the first row of the table with this position in the description.
    pub async fn begin(&mut self, position: usize) -> Result<()> {
        let (_, query) = self.tables.get(position).ok_or_else(closed)?;
        let (sender, pages) = mpsc::channel(1);
        let outcome = self
            .start(ImportCommand::Read(query.clone(), sender))
            .await?;
        self.reading = Some(TableScan {
            position,
            pages,
            outcome,
        });
        Ok(())
    }

    /// Reads the next rows of that table. There are none at its end.
    pub async fn next(&mut self) -> Result<Vec<Row>> {
        let mut reading = self.reading.take().ok_or_else(closed)?;
        let Some(page) = reading.pages.recv().await else {
            return reading
                .outcome
                .await
                .map_err(|_| closed())?
                .map(|()| Vec::new());
        };
        let (table, _) = &self.tables[reading.position];
        self.reading = Some(reading);
        page.iter().map(|record| received(record, table)).collect()
    }

    /// Fails if the connection has ended, and the locks with it.
    pub async fn ping(&mut self) -> Result<()> {
        self.start(ImportCommand::Ping)
            .await?
            .await
            .map_err(|_| closed())?
    }

    /// Moves the tables out of the way and unlocks them.
    pub async fn finish(mut self) -> Result<()> {
        self.start(ImportCommand::Finish)
            .await?
            .await
            .map_err(|_| closed())?
    }

    async fn start(&mut self, command: ImportCommand) -> Result<oneshot::Receiver<Result<()>>> {
        self.reading = None;
        let (sender, outcome) = oneshot::channel();
        self.commands
            .send((command, sender))
            .await
            .map_err(|_| closed())?;
        Ok(outcome)
    }
}

async fn serve(
    mut session: Session,
    tables: Vec<String>,
    mut commands: mpsc::Receiver<(ImportCommand, oneshot::Sender<Result<()>>)>,
) {
    let runtime = session.runtime.clone();
    loop {
        let (command, outcome) = match runtime.timeout(PING_EVERY, commands.recv()).await {
            Ok(Some(received)) => received,
            Ok(None) => return,
            Err(_) => (ImportCommand::Ping, oneshot::channel().0),
        };
        let _ = outcome.send(match command {
            ImportCommand::Read(query, pages) => session.stream(&query, pages).await,
            ImportCommand::Ping => session.run("DO 1").await,
            ImportCommand::Finish => move_aside(&mut session, &tables).await,
        });
    }
}

fn closed() -> StorageError {
    StorageError::failed("no such table is open")
}

async fn lock(session: &mut Session, tables: &[String]) -> Result<()> {
    if tables.is_empty() {
        return Ok(());
    }
    let tables = joined(tables.iter().map(|name| format!("{} WRITE", quote(name))));
    let sql = format!(
        "SET lock_wait_timeout = {LOCK_MAX}, net_write_timeout = {PAGE_MAX}; LOCK TABLES {tables}"
    );
    session.run(&sql).await.map_err(|error| match error {
        StorageError::Locked { change, .. } => StorageError::Locked {
            message: format!(
                "another session has used its tables for {LOCK_MAX}s: end that transaction first"
            ),
            change,
        },
        other => other,
    })
}

/// Adds up what the server's statistics know of the sizes of tables.
async fn estimate_rows(session: &mut Session, tables: &[String]) -> Result<u64> {
    let sql = "SELECT table_name, table_rows FROM information_schema.tables WHERE table_schema = DATABASE()";
    let is_imported = |record: &&Record| tables.iter().any(|it| record.text(0) == Some(it));
    let records = session.fetch(sql).await?;
    let rows = records.iter().filter(is_imported);
    Ok(rows.filter_map(|it| it.parsed::<u64>(1).ok()).sum())
}

async fn move_aside(session: &mut Session, tables: &[String]) -> Result<()> {
    let mut taken = room::tables(session).await?;
    let pairs: Vec<_> = tables
        .iter()
        .map(|it| (it.clone(), room::kept_name(it, &mut taken)))
        .collect();
    if session.is_mariadb {
        // It has no RENAME TABLE for locked tables. After a crash in between, the next attempt
        // compares the tables that are left with what was imported, and moves them.
        for (from, to) in &pairs {
            session
                .queue(&format!(
                    "ALTER TABLE {} RENAME TO {}",
                    quote(from),
                    quote(to)
                ))
                .await?;
        }
    } else {
        switch::rename(session, &pairs).await?;
    }
    session.run("UNLOCK TABLES").await
}

fn received(record: &Record, table: &Table) -> Result<Row> {
    let values = table.columns.iter().enumerate().map(|(position, column)| {
        record.bytes(position).map_or(Some(Value::Null), |bytes| value(bytes, column)).ok_or_else(|| {
            StorageError::failed(format!(
                "column {} of table {} has a value that is not valid for the type {}. Correct the value first.",
                column.name, table.name, column.ty.as_ref().unwrap_or(&Type::Text)
            ))
        })
    });
    values.collect()
}

fn value(bytes: &[u8], column: &Column) -> Option<Value> {
    match column.ty.as_ref().unwrap_or(&Type::Text) {
        Type::Date | Type::Timestamp(_) | Type::Timestamptz(_) if bytes.starts_with(b"0000") => {
            (bytes.starts_with(b"0000-00-00") && !column.not_null).then_some(Value::Null)
        }
        // Unlike a replica's, these texts were never checked.
        ty @ (Type::Json | Type::Text | Type::Varchar(_)) => {
            text::input(std::str::from_utf8(bytes).ok()?, ty, Io::stored()).ok()
        }
        ty => native::read(bytes, ty),
    }
}
