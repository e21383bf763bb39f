//! The servers that cases share, and the comparison of a database's rows with the reference.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use pyql_fixtures::{Mysql, Postgres};
use tempfile::TempDir;
use tokio_postgres::Client;

use super::case_file::Engine;
use crate::harness::query::{rows, run};
use crate::moves::direct::Direct;

/// Each server starts when it is first needed.
#[derive(Default)]
pub(crate) struct Servers {
    postgres: OnceLock<Postgres>,
    mariadb: OnceLock<Mysql>,
    mysql: OnceLock<Mysql>,
    files: OnceLock<TempDir>,
    created: AtomicUsize,
}

impl Servers {
    /// Creates an empty database for a case with this source, and returns its URL.
    pub(crate) async fn create(&self, engine: Engine, source: Engine) -> String {
        let name = format!("case{}", self.created.fetch_add(1, Ordering::Relaxed));
        let server = match engine {
            Engine::Postgres => {
                let port = self.postgres.get_or_init(Postgres::reference).port;
                let server = format!("postgres://test@127.0.0.1:{port}");
                // Beside another engine, PostgreSQL orders text by its bytes, as pyql does.
                let options = match source {
                    Engine::Postgres => "TEMPLATE template0 LOCALE 'en_US.UTF-8'",
                    _ => "",
                };
                let client = connect(&format!("{server}/postgres")).await;
                // New statistics could change a plan, and so the order of rows, between two pages.
                run(&client, "ALTER SYSTEM SET autovacuum = off").await;
                run(&client, "SELECT pg_reload_conf()").await;
                run(&client, &format!("CREATE DATABASE {name} {options}")).await;
                return format!("{server}/{name}");
            }
            Engine::Sqlite => {
                let directory = self.files.get_or_init(crate::directory).path();
                return format!("sqlite:{}/{name}.db", directory.display());
            }
            Engine::MariaDb => self.mariadb.get_or_init(Mysql::start),
            Engine::Mysql => self.mysql.get_or_init(Mysql::version_8),
        };
        let create = format!("CREATE DATABASE {name} CHARACTER SET utf8mb4");
        server.run("mysql", &create);
        server.url(&name)
    }
}

/// Connects to a PostgreSQL database.
pub(super) async fn connect(url: &str) -> Client {
    let connected = tokio_postgres::connect(url, tokio_postgres::NoTls).await;
    let (client, connection) = connected.expect("the server serves");
    tokio::spawn(connection);
    client
}

/// Compares the rows of the reference with the rows of a source, as the source itself reads them.
/// Returns each table that differs, with the difference.
pub(super) async fn differing_rows(
    reference: &Client,
    engine: Engine,
    url: &str,
) -> Vec<(String, String)> {
    let tables = "SELECT oid::regclass, relname FROM pg_class
        WHERE relkind = 'r' AND relpersistence <> 't' AND oid >= 16384 ORDER BY 2";
    let mut source = Direct::open(url).await.expect("the source serves");
    if engine == Engine::Postgres {
        source.run("SET timezone = 'UTC'").await;
    }
    run(reference, "ROLLBACK; RESET ALL; SET timezone = 'UTC'").await;

    let mut wrong = Vec::new();
    for table in rows(reference, tables).await {
        let all = format!("SELECT ROW(t.*)::text FROM ONLY {} t", table[0]);
        let mut expected = rows(reference, &all).await.concat();
        let found = match engine {
            Engine::Postgres => source.values(&all).await,
            _ => converted_rows(reference, &mut source, &table[0], &table[1]).await,
        };
        let mut found = found.unwrap_or_else(|error| vec![error]);
        expected.sort_unstable();
        found.sort_unstable();
        if found != expected {
            wrong.push((table[0].clone(), format!("{found:?}, not {expected:?}")));
        }
    }
    wrong
}

/// Reads a table of MySQL or SQLite, and has PostgreSQL print the values in its own types.
async fn converted_rows(
    reference: &Client,
    source: &mut Direct,
    quoted: &str,
    name: &str,
) -> Result<Vec<String>, String> {
    let columns = format!(
        "SELECT attname, format_type(atttypid, atttypmod) FROM pg_attribute
         WHERE attrelid = '{}'::regclass AND attnum > 0 AND NOT attisdropped ORDER BY attnum",
        quoted.replace('\'', "''")
    );
    let columns = rows(reference, &columns).await;
    let backquoted = |name: &str| format!("`{}`", name.replace('`', "``"));
    let selected = columns.iter().map(|column| match column[1].as_str() {
        "bytea" => format!(
            "CASE WHEN {0} IS NOT NULL THEN hex({0}) END",
            backquoted(&column[0])
        ),
        _ => backquoted(&column[0]),
    });
    let selected = selected.collect::<Vec<_>>().join(", ");
    let values = source
        .values(&format!("SELECT {selected} FROM {}", backquoted(name)))
        .await?;

    let literal =
        |(value, column): (&String, &Vec<String>)| match (value.as_str(), column[1].as_str()) {
            ("NULL", _) => "NULL".to_owned(),
            (_, "bytea") => format!("decode('{value}', 'hex')"),
            (_, kind) => format!("'{}'::{kind}", value.replace('\'', "''")),
        };
    let selects = values.chunks(columns.len()).map(|row| {
        let literals: Vec<_> = row.iter().zip(&columns).map(literal).collect();
        format!("SELECT ROW({})::text;", literals.join(", "))
    });
    Ok(rows(reference, &selects.collect::<String>()).await.concat())
}
