//! Runs the sqllogictest scripts, which have recorded answers. Each script is a test with the simple
//! protocol on a sandbox. Other tests run the scripts on a follower and on external replicas.

use std::path::{Path, PathBuf};

use async_trait::async_trait;
use pyql_types::settings::{Io, Settings};
use pyql_types::{Type, binary, text};
use sqllogictest::{AsyncDB, DBOutput, DefaultColumnType};
use tokio_postgres::types::FromSql;
use tokio_postgres::{Client, SimpleQueryMessage};

use crate::harness::sampling::sample;
use crate::harness::sandbox::Sandbox;
use crate::harness::scripts::find;

/// One in this many scripts also runs on a follower, unless `PYQL_TEST_ALL` or `SLT` is set.
const STRIDE: usize = 3;

/// The protocol by which statements are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Simple,
    Extended,
}

pub(crate) struct Connection {
    client: Client,
    protocol: Protocol,
}

impl Connection {
    pub(crate) fn new(client: Client, protocol: Protocol) -> Connection {
        Connection { client, protocol }
    }
}

/// An error that prints what the server has said. The driver's own prints only `db error`.
#[derive(Debug)]
pub(crate) struct Failure(pub(crate) tokio_postgres::Error);

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0.as_db_error() {
            Some(error) => write!(f, "{}: {error}", error.code().code()),
            None => self.0.fmt(f),
        }
    }
}

impl std::error::Error for Failure {}

type Output = DBOutput<DefaultColumnType>;

#[async_trait]
impl AsyncDB for Connection {
    type Error = Failure;
    type ColumnType = DefaultColumnType;

    async fn run(&mut self, sql: &str) -> Result<Output, Self::Error> {
        match self.protocol {
            Protocol::Simple => simple(&self.client, sql).await,
            Protocol::Extended => extended(&self.client, sql).await,
        }
        .map_err(Failure)
    }

    async fn shutdown(&mut self) {}

    fn engine_name(&self) -> &str {
        match self.protocol {
            Protocol::Simple => "simple",
            Protocol::Extended => "extended",
        }
    }

    async fn sleep(duration: std::time::Duration) {
        tokio::time::sleep(duration).await;
    }

    fn error_sql_state(error: &Self::Error) -> Option<String> {
        error.0.code().map(|code| code.code().to_owned())
    }
}

fn shown(value: Option<&str>) -> String {
    match value {
        None => "NULL".to_owned(),
        Some("") => "(empty)".to_owned(),
        Some(text) => text.replace('\n', "\\n"),
    }
}

async fn simple(client: &Client, sql: &str) -> Result<Output, tokio_postgres::Error> {
    let mut rows = Vec::new();
    let mut columns = None;
    let mut affected = 0;
    for message in client.simple_query(sql).await? {
        match message {
            SimpleQueryMessage::RowDescription(described) => columns = Some(described.len()),
            SimpleQueryMessage::Row(row) => {
                rows.push(
                    (0..row.len())
                        .map(|position| shown(row.get(position)))
                        .collect(),
                );
            }
            SimpleQueryMessage::CommandComplete(count) => affected = count,
            _ => {}
        }
    }
    Ok(match columns {
        Some(count) => DBOutput::Rows {
            types: vec![DefaultColumnType::Any; count],
            rows,
        },
        None => DBOutput::StatementComplete(affected),
    })
}

/// The bytes of a value in binary format.
struct Raw(Option<Vec<u8>>);

impl<'a> FromSql<'a> for Raw {
    fn from_sql(
        _: &tokio_postgres::types::Type,
        raw: &'a [u8],
    ) -> Result<Raw, Box<dyn std::error::Error + Sync + Send>> {
        Ok(Raw(Some(raw.to_vec())))
    }

    fn from_sql_null(
        _: &tokio_postgres::types::Type,
    ) -> Result<Raw, Box<dyn std::error::Error + Sync + Send>> {
        Ok(Raw(None))
    }

    fn accepts(_: &tokio_postgres::types::Type) -> bool {
        true
    }
}

async fn extended(client: &Client, sql: &str) -> Result<Output, tokio_postgres::Error> {
    let statement = client.prepare(sql).await?;
    if statement.columns().is_empty() {
        return Ok(DBOutput::StatementComplete(
            client.execute(&statement, &[]).await?,
        ));
    }
    let types: Vec<Type> = statement
        .columns()
        .iter()
        .map(|column| Type::from_oid(column.type_().oid()).expect("a type we send is one we know"))
        .collect();
    let settings = Settings::default();
    let io = Io {
        settings: &settings,
        transaction_time: 0,
    };
    let mut rows = Vec::new();
    for row in client.query(&statement, &[]).await? {
        let mut values = Vec::with_capacity(types.len());
        for (position, ty) in types.iter().enumerate() {
            let Raw(raw) = row.get(position);
            values.push(match raw {
                None => shown(None),
                Some(raw) => {
                    let value = binary::receive(&raw, ty).expect("what we send we can read");
                    let mut out = String::new();
                    text::output(&value, ty, io, &mut out);
                    shown(Some(&out))
                }
            });
        }
        rows.push(values);
    }
    Ok(DBOutput::Rows {
        types: vec![DefaultColumnType::Any; types.len()],
        rows,
    })
}

/// All scripts whose names contain one of the texts in `SLT`, which are separated by
/// commas, with their names.
pub(crate) fn selected() -> Vec<(PathBuf, String)> {
    let only = std::env::var("SLT").unwrap_or_default();
    let named = find("sql/slt", "slt").into_iter().map(|script| {
        let name = name_of(&script);
        (script, name)
    });
    let is_chosen = |name: &str| only.split(',').any(|part| name.contains(part));
    named.filter(|(_, name)| is_chosen(name)).collect()
}

/// Runs a sample of the selected scripts, and returns the failures.
pub(crate) async fn run(sandbox: &Sandbox, protocol: Protocol) -> Vec<String> {
    let is_chosen = std::env::var_os("SLT").is_some();
    let stride = if is_chosen { 1 } else { STRIDE };
    let mut wrong = Vec::new();
    for (script, _) in sample(selected(), stride) {
        wrong.extend(run_script(sandbox, &script, protocol).await.err());
    }
    wrong
}

async fn run_on_sandbox(script: &Path) -> Result<(), String> {
    let directory = crate::directory();
    let sandbox = Sandbox::start_in(directory.path());
    run_script(&sandbox, script, Protocol::Simple).await
}

/// Runs a script in a database of its own.
async fn run_script(sandbox: &Sandbox, script: &Path, protocol: Protocol) -> Result<(), String> {
    let name = name_of(script);
    let admin = sandbox.client().await;
    let database = format!("{}_{protocol:?}", name.replace(['/', '.'], "_")).to_lowercase();
    admin
        .simple_query(&format!("CREATE DATABASE {database}"))
        .await
        .expect("a data cluster is made");
    let mut runner = sqllogictest::Runner::new(|| async {
        let client = sandbox
            .client_as("demo", "demo1234", &database)
            .await
            .map_err(Failure)?;
        Ok(Connection::new(client, protocol))
    });
    let ran = runner.run_file_async(script).await;
    drop(runner);
    // An idle database also takes some CPU time.
    let dropped = admin
        .batch_execute(&format!("DROP DATABASE {database} WITH (FORCE)"))
        .await;
    ran.map_err(|error| format!("{name} ({protocol:?}): {error}"))?;
    dropped.map_err(|error| format!("{name}: {error}"))
}

/// Returns a script's path below this directory, such as `select/join.slt`.
fn name_of(script: &Path) -> String {
    let root = concat!(env!("CARGO_MANIFEST_DIR"), "/sql-tests/sql/slt");
    let name = script.strip_prefix(root).expect("it lies there");
    name.to_string_lossy().into_owned()
}

macro_rules! directories {
    ($($directory:ident { $($name:ident)* })*) => {$(
        mod $directory {
            crate::harness::scripts::scripts! {
                super::run_on_sandbox, concat!("sql/slt/", stringify!($directory)), "slt": $($name)*
            }
        }
    )*};
}

directories! {
    catalog {
        beside_tables constraints drivers dump expressions information_schema privileges procedures
        row_security tables tools types
    }
    ddl {
        alter comment defaults foreign sequence table
    }
    expression {
        cast functions operators overlaps setting setting_values unicode
    }
    select {
        composite empty_group group grouping_sets join joins_over_values literals ordered_set
        outer_aggregate set set_function spread subquery volatile whole_row whole_row_outer window
    }
    transaction {
        blocks cursors deferred locking modes schema schema_rows schema_steps scroll sequences
        set_constraints
    }
    types {
        char date integer json numeric text
    }
    write {
        deferrable insert literals names nested_views unique update with
    }
}
