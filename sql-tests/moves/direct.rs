//! A session of an application, on any engine.

use mysql_async::prelude::Queryable;
use rusqlite::types::ValueRef;

pub(crate) enum Direct {
    Postgres(tokio_postgres::Client),
    Mysql(mysql_async::Conn),
    File(parking_lot::Mutex<rusqlite::Connection>),
}

impl Direct {
    pub(crate) async fn open(url: &str) -> Result<Direct, String> {
        if let Some(path) = url.strip_prefix("sqlite:") {
            let connection = rusqlite::Connection::open(path).map_err(|error| error.to_string())?;
            connection
                .execute_batch("PRAGMA foreign_keys = ON; PRAGMA synchronous = OFF")
                .map_err(|error| error.to_string())?;
            Ok(Direct::File(connection.into()))
        } else if url.starts_with("mysql:") {
            let connected = mysql_async::Conn::from_url(format!("{url}?prefer_socket=false")).await;
            connected
                .map(Direct::Mysql)
                .map_err(|error| error.to_string())
        } else {
            let (client, connection) = tokio_postgres::connect(url, tokio_postgres::NoTls)
                .await
                .map_err(|error| error.to_string())?;
            tokio::spawn(connection);
            Ok(Direct::Postgres(client))
        }
    }

    /// Runs statements, and returns all values separated by blanks, or the message of an error.
    pub(crate) async fn answer(&mut self, sql: &str) -> Result<String, String> {
        self.values(sql).await.map(|values| values.join(" "))
    }

    /// Runs statements, and returns the values of all rows, or the message of an error.
    pub(crate) async fn values(&mut self, sql: &str) -> Result<Vec<String>, String> {
        match self {
            Direct::Postgres(client) => client
                .simple_query(sql)
                .await
                .map(|messages| crate::harness::query::values(messages).concat())
                .map_err(|error| format!("{error:?}")),
            Direct::Mysql(connection) => of_mysql(connection, sql)
                .await
                .map_err(|error| error.to_string()),
            Direct::File(connection) => {
                of_file(&connection.lock(), sql).map_err(|error| error.to_string())
            }
        }
    }

    /// Runs statements that must succeed.
    pub(crate) async fn run(&mut self, sql: &str) -> String {
        self.answer(sql)
            .await
            .unwrap_or_else(|error| panic!("{sql:.300}: {error}"))
    }
}

async fn of_mysql(
    connection: &mut mysql_async::Conn,
    sql: &str,
) -> mysql_async::Result<Vec<String>> {
    let mut results = connection.query_iter(sql).await?;
    let mut values = Vec::new();
    while !results.is_empty() {
        for row in results.collect::<mysql_async::Row>().await? {
            values.extend(row.unwrap().into_iter().map(|value| match value {
                mysql_async::Value::Bytes(text) => String::from_utf8_lossy(&text).into_owned(),
                _ => "NULL".to_owned(),
            }));
        }
    }
    // The error of a later statement is only reported by this.
    results.drop_result().await?;
    Ok(values)
}

fn of_file(connection: &rusqlite::Connection, sql: &str) -> rusqlite::Result<Vec<String>> {
    if !sql.starts_with("SELECT") && !sql.starts_with("select") {
        return connection.execute_batch(sql).map(|()| Vec::new());
    }
    let mut statement = connection.prepare(sql)?;
    let width = statement.column_count();
    let mut rows = statement.query([])?;
    let mut values = Vec::new();
    while let Some(row) = rows.next()? {
        values.extend((0..width).map(|at| match row.get_ref_unwrap(at) {
            ValueRef::Null => "NULL".to_owned(),
            ValueRef::Integer(integer) => integer.to_string(),
            ValueRef::Real(real) => real.to_string(),
            ValueRef::Text(bytes) | ValueRef::Blob(bytes) => {
                String::from_utf8_lossy(bytes).into_owned()
            }
        }));
    }
    Ok(values)
}
