//! What the administration commands share: the connection, confirmations and output.

use std::time::Duration;

use clap::Args;
use comfy_table::Table;
use comfy_table::presets::NOTHING;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::MAX_IDENTIFIER_BYTES;
use pyql_base::runtime::Runtime;
use pyql_base::terminal::printable;
use pyql_catalog::SYSTEM_CLUSTER;
use pyql_types::name::quote;
use reqwest::Method;
use serde_json::{Value as Json, json};

use crate::ask::{Nodes, URL};
use crate::run::{print, print_data};
use crate::secret::{Login, is_interactive, prompt};
use crate::status::table::cell;
use crate::tls::ClientFlags;

/// The timeout for a change or a statement.
const CHANGE_MAX: Duration = Duration::from_secs(600);

#[derive(Args)]
pub(crate) struct ConnectionFlags {
    /// The REST addresses of nodes, with commas in between; one that answers is enough
    #[arg(long, env = "PYQL_URL", value_delimiter = ',', default_value = URL)]
    url: Vec<String>,
    #[command(flatten)]
    login: Login,
    #[command(flatten)]
    trust: ClientFlags,
    /// Prints JSON instead of text
    #[arg(long)]
    json: bool,
}

impl ConnectionFlags {
    pub(super) fn client(self, runtime: &Runtime) -> Result<Client> {
        let mut nodes = Nodes::new(&self.url, self.trust.roots()?, runtime)?;
        nodes.post_max = CHANGE_MAX;
        Ok(Client {
            nodes,
            login: self.login.required()?,
            json: self.json,
            runtime: runtime.clone(),
        })
    }
}

#[derive(Args)]
pub(crate) struct Confirmation {
    /// Does not ask for confirmation. Required without a terminal
    #[arg(long, short)]
    yes: bool,
}

impl Confirmation {
    /// Fails unless the user accepts `effect`, which completes the sentence "This …".
    pub(crate) fn ask(&self, effect: &str) -> Result<()> {
        if self.yes {
            return Ok(());
        }
        let refused = Error::new(
            SqlState::QUERY_CANCELED,
            "not confirmed, so nothing was changed",
        );
        if !is_interactive() {
            return Err(refused.hint(format!("This {effect}. Add --yes to confirm.")));
        }
        let answer = prompt(&format!("This {effect}.\nContinue? [y/N] ")).unwrap_or_default();
        match answer.trim().to_lowercase().as_str() {
            "y" | "yes" => Ok(()),
            _ => Err(refused),
        }
    }
}

/// Sends requests as one user, and prints their results.
pub(super) struct Client {
    nodes: Nodes,
    login: (String, String),
    json: bool,
    pub(super) runtime: Runtime,
}

impl Client {
    pub(super) async fn get(&self, path: &str) -> Result<Json> {
        parse(&self.nodes.ask(path, Some(&self.login)).await?.1)
    }

    pub(super) async fn post(&self, path: &str, body: Json) -> Result<Json> {
        parse(&self.nodes.post(path, &self.login, &body).await?)
    }

    pub(super) async fn delete(&self, path: &str) -> Result<Json> {
        parse(
            &self
                .nodes
                .send(Method::DELETE, path, &self.login, &json!({}))
                .await?,
        )
    }

    async fn sql_in(&self, database: &str, sql: &str, parameters: Json) -> Result<Json> {
        let body = json!({"sql": sql, "parameters": parameters});
        self.post(&route(database, "sql"), body).await
    }

    pub(super) async fn sql(&self, sql: &str, parameters: Json) -> Result<Json> {
        self.sql_in(SYSTEM_CLUSTER, sql, parameters).await
    }

    /// Names a node with its address, as in `node 2 (node3:8080)`.
    pub(super) async fn node_label(&self, id: u64) -> Result<String> {
        let sql = "SELECT address FROM pyql.nodes WHERE id = $1";
        let found = self.sql(sql, json!([id])).await?;
        Ok(match found["data"][0]["address"].as_str() {
            Some(address) => format!("node {id} ({})", printable(address)),
            None => format!("node {id}"),
        })
    }

    /// Prints the rows of `SELECT columns FROM from`. The REST API sorts columns by name, so their
    /// order is taken from `columns`, in which each item ends with its name.
    pub(super) async fn list(&self, columns: &str, from: &str, parameters: Json) -> Result<()> {
        let result = self
            .sql(&format!("SELECT {columns} FROM {from}"), parameters)
            .await?;
        let names: Vec<_> = columns
            .split(',')
            .filter_map(|column| column.rsplit(' ').next())
            .collect();
        let rows = result["data"]
            .as_array()
            .map(Vec::as_slice)
            .unwrap_or_default();
        self.show(&result["data"], &table(&names, rows));
        Ok(())
    }

    /// Runs a statement and prints `message`.
    pub(super) async fn execute(&self, sql: &str, message: &str) -> Result<()> {
        self.report(message, self.sql(sql, json!([])).await)
    }

    /// If a change has succeeded, prints `message` and the notes in the node's response.
    pub(super) fn report(&self, message: &str, response: Result<Json>) -> Result<()> {
        let response = response?;
        let notes = response["notes"]
            .as_array()
            .into_iter()
            .flatten()
            .chain([&response["note"]]);
        let notes: Vec<_> = notes.filter_map(Json::as_str).collect();
        let lines = notes
            .iter()
            .map(|note| format!("\nNote: {}", printable(note)));
        let text = format!("{message}{}", lines.into_iter().collect::<String>());
        self.show(&json!({"message": message, "notes": notes}), &text);
        Ok(())
    }

    /// Runs a statement, and prints its rows or else its command tag.
    pub(super) async fn show_statement(mut self, database: &str, sql: &str) -> Result<()> {
        if !self.json {
            self.nodes.accept = pyql_http::TEXT_ROWS;
        }
        self.show_result(&self.sql_in(database, sql, json!([])).await?);
        Ok(())
    }

    fn show_result(&self, result: &Json) {
        if let Some(rows) = result["data"].as_array() {
            if result["columns"].is_array() {
                let cells = rows.iter().map(shown_texts).collect();
                return self.show(result, &aligned(shown_texts(&result["columns"]), cells));
            }
            // Rows are objects with --json.
            let first = rows.first().and_then(Json::as_object);
            let columns: Vec<_> = first.into_iter().flat_map(|row| row.keys()).collect();
            return self.show(&result["data"], &table(&columns, rows));
        }
        let count = result["count"].as_u64().filter(|count| *count > 0);
        let count = count.map(|count| format!(" {count}")).unwrap_or_default();
        self.show(result, &format!("{}{count}", cell(result, "command")));
    }

    /// Prints `value` with `--json`, and otherwise `text`.
    pub(super) fn show(&self, value: &Json, text: &str) {
        if self.json {
            print_data(&format!("{value}\n"));
        } else {
            print(&format!("{text}\n"));
        }
    }
}

/// Quotes a name for SQL. Fails if it would be truncated, since it could then name another object.
pub(super) fn identifier(name: &str) -> Result<String> {
    if name.len() > MAX_IDENTIFIER_BYTES {
        let message = format!("the name \"{name}\" is longer than {MAX_IDENTIFIER_BYTES} bytes");
        return Err(Error::new(SqlState::INVALID_NAME, message));
    }
    Ok(quote(name))
}

/// The path of a REST route of a database, whose name may be `owner/name`.
pub(super) fn route(database: &str, rest: &str) -> String {
    format!(
        "/cluster/{}/{rest}",
        utf8_percent_encode(database, NON_ALPHANUMERIC)
    )
}

/// Formats the members `columns` of JSON objects as a table.
pub(super) fn table(columns: &[impl AsRef<str>], rows: &[Json]) -> String {
    let names = || columns.iter().map(AsRef::<str>::as_ref);
    let heading = |name: &str| printable(name).to_uppercase();
    let cells = |row: &Json| -> Vec<String> { names().map(|column| cell(row, column)).collect() };
    aligned(
        names().map(heading).collect(),
        rows.iter().map(cells).collect(),
    )
}

/// The texts of a JSON array, as psql shows them: null is empty, a tab is expanded, and other
/// control characters except for line breaks are escaped, so that they cannot control the terminal.
fn shown_texts(texts: &Json) -> Vec<String> {
    const TAB_WIDTH: usize = 8;
    let shown_line = |line: &str| {
        let mut shown = String::new();
        for character in line.chars() {
            match character {
                '\t' => shown += &" ".repeat(TAB_WIDTH - shown.chars().count() % TAB_WIDTH),
                _ if character.is_control() => shown += &printable(&character.to_string()),
                _ => shown.push(character),
            }
        }
        shown
    };
    let shown = |text: &Json| {
        let lines = text.as_str().unwrap_or_default().split('\n');
        lines.map(shown_line).collect::<Vec<_>>().join("\n")
    };
    texts.as_array().into_iter().flatten().map(shown).collect()
}

fn aligned(headings: Vec<String>, rows: Vec<Vec<String>>) -> String {
    if rows.is_empty() {
        return "(no rows)".to_owned();
    }
    let mut table = Table::new();
    table.load_style(NOTHING).set_header(headings);
    for row in rows {
        table.add_row(row);
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    table.trim_fmt()
}

fn parse(text: &str) -> Result<Json> {
    serde_json::from_str(text)
        .map_err(|error| Error::unavailable(format!("the node's response is not JSON: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_quoted_and_never_truncated() {
        assert_eq!(identifier("a\"; b").unwrap(), "\"a\"\"; b\"");
        let longest = "a".repeat(63);
        assert!(identifier(&longest).is_ok());
        assert!(identifier(&format!("{longest}/shop")).is_err());
    }
}
