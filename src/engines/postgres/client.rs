//! A plain connection to PostgreSQL or to a node, for commands that run SQL on a user's behalf.

use std::time::Duration;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_macros::boxed_async;

use crate::Config;
use crate::protocol::{ClientError, Connection, Row};

/// The timeout for connecting to the last host of the address.
const CONNECT_MAX: Duration = Duration::from_secs(60);

/// A session with the server's default settings. Dropping it rolls its transaction back.
pub struct Client(Connection);

#[boxed_async]
impl Client {
    /// Connects. Errors have the server's SQLSTATE, or 08006 if it has sent none.
    pub async fn connect(config: &Config, runtime: &Runtime) -> Result<Client> {
        let limit = config.address.time_to_connect(CONNECT_MAX);
        let opened = runtime.timeout(limit, Connection::open(&config.address, runtime));
        let silent = |_| Error::new(SqlState::CONNECTION_FAILURE, "the server does not answer");
        opened.await.map_err(silent)?.map(Client).map_err(reported)
    }

    /// Runs statements, and returns their rows as text. NULL is the empty text.
    pub async fn run(&self, sql: &str) -> Result<Vec<Vec<String>>> {
        let texts = |row: &Row| -> Result<Vec<String>> {
            let text = |at| Ok(row.text(at).map_err(reported)?.unwrap_or("").to_owned());
            (0..row.columns().len()).map(text).collect()
        };
        let rows = self.0.query(sql).await.map_err(reported)?;
        rows.iter().map(texts).collect()
    }
}

fn reported(error: ClientError) -> Error {
    match error.of_server() {
        Some(found) => found.explaining(Error::new(found.state, found.message.clone())),
        None => Error::new(SqlState::CONNECTION_FAILURE, error.to_string()),
    }
}
