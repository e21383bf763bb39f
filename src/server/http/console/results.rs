//! Gathers the results of a request as JSON, within a limit of rows and bytes.
//!
//! Values are the texts that psql would show, since JavaScript would round large numbers.

use axum::response::Response;
use pyql_base::error::{Error, Result};
use pyql_base::limits::{offload_if_large, watchdog};
use pyql_endpoint::RowStream;
use pyql_expression::context::Context;
use pyql_expression::evaluate::cast;
use pyql_expression::query::OutputColumn;
use pyql_session::{Notice, Reply, Session, Tag};
use pyql_transaction::error::cancelled;
use pyql_types::nested::printed_bytes;
use pyql_types::settings::Io;
use pyql_types::{Row, Type, Value, text};
use serde_json::{Value as Json, json};

use crate::error::ok;

/// When the results of a request have this size, no more rows are added.
const RESULT_BYTES_MAX: usize = 8 << 20;
/// The bytes that are counted for each value in addition to its text, and for each column.
const VALUE_BYTES: usize = 32;
const COLUMN_BYTES: usize = 512;
/// Longer values are cut, and end with an ellipsis.
const SHOWN_BYTES_MAX: usize = 16 << 10;

/// The answer to a request.
pub(super) struct QueryResults {
    results: Vec<Json>,
    notices: Vec<Json>,
    error: Option<Error>,
    is_rolled_back: bool,
    /// The number of rows that a result may have.
    rows_max: usize,
    bytes: usize,
}

impl QueryResults {
    pub(super) fn new(rows_max: usize) -> QueryResults {
        QueryResults {
            results: Vec::new(),
            notices: Vec::new(),
            error: None,
            is_rolled_back: false,
            rows_max,
            bytes: 0,
        }
    }

    /// Adds the result of a statement. Returns the number of rows that it has returned or written.
    pub(super) async fn add(
        &mut self,
        session: &mut Session,
        columns: &[OutputColumn],
        reply: Reply,
    ) -> Result<u64> {
        let (tag, mut result, count) = match reply {
            Reply::Empty => return Ok(0),
            Reply::Done { tag } => (tag, json!({}), 0),
            Reply::Rows { rows, tag } => {
                let heads = self.heads(columns);
                let (rows, is_cut) = self.rows(session, columns, rows).await?;
                let mut result = json!({"columns": heads, "cut": is_cut});
                let count = rows.len();
                result["rows"] = Json::Array(rows);
                (tag, result, count as u64)
            }
            Reply::CopyIn(_) => return Err(Error::internal("the console has begun a COPY")),
        };
        result["tag"] = match &tag {
            Tag::Complete(tag) => json!(tag),
            Tag::Written { command, rows } => json!(format!("{command} {rows}")),
            Tag::Counted(command) => json!(format!("{command} {count}")),
        };
        self.results.push(result);
        Ok(tag.rows(count))
    }

    fn heads(&mut self, columns: &[OutputColumn]) -> Vec<Json> {
        if self.bytes >= RESULT_BYTES_MAX {
            return Vec::new();
        }
        self.bytes += columns.len() * COLUMN_BYTES;
        let head =
            |column: &OutputColumn| json!({"name": column.name, "type": column.ty.to_string()});
        columns.iter().map(head).collect()
    }

    /// Returns the first rows, and whether there are more. Those are not computed.
    async fn rows(
        &mut self,
        session: &mut Session,
        columns: &[OutputColumn],
        stream: RowStream,
    ) -> Result<(Vec<Json>, bool)> {
        let names = session
            .env()
            .naming(&mut columns.iter().map(|column| &column.ty))?;
        let (mut batch, mut more): (Vec<Row>, _) = match stream {
            RowStream::Ready(rows) => (rows, None),
            RowStream::Flowing(more) => (Vec::new(), Some(more)),
        };
        let mut rows = Vec::new();
        let canceller = session.canceller();
        loop {
            for row in batch {
                if rows.len() == self.rows_max || self.bytes >= RESULT_BYTES_MAX {
                    return Ok((rows, true));
                }
                let io = session.env().io_for(&[]);
                let bytes = printed_bytes(row.iter().zip(columns.iter().map(|column| &column.ty)));
                watchdog::check_response(self.bytes, bytes)?;
                let texts: Vec<_> = offload_if_large(session.control().user_key(), bytes, || {
                    let values = row.iter().zip(columns);
                    values
                        .map(|(value, column)| shown(value, &column.ty, io, names.as_deref()))
                        .collect()
                })?;
                self.bytes += (texts.len() + 1) * VALUE_BYTES;
                self.bytes += texts.iter().flatten().map(String::len).sum::<usize>();
                rows.push(json!(texts));
            }
            let Some(more) = &mut more else {
                return Ok((rows, false));
            };
            batch = tokio::select! {
                biased;
                () = canceller.cancelled() => return Err(cancelled()),
                received = more.recv() => match received {
                    Some(received) => received?,
                    None => return Ok((rows, false)),
                },
            };
        }
    }

    /// Adds to the last result the SQL into which PYQL JSON was translated, and the keys of its
    /// columns.
    pub(super) fn translated(&mut self, sql: String, keys: impl Iterator<Item = String>) {
        let Some(result) = self.results.last_mut() else {
            return;
        };
        result["sql"] = json!(sql);
        let columns = result.get_mut("columns").and_then(Json::as_array_mut);
        for (column, key) in columns.into_iter().flatten().zip(keys) {
            column["name"] = json!(key);
        }
    }

    pub(super) fn notices(&mut self, notices: Vec<Notice>) {
        let shown = |notice: Notice| json!({"severity": notice.severity, "message": notice.message, "detail": notice.detail, "hint": notice.hint});
        self.notices.extend(notices.into_iter().map(shown));
    }

    /// Records that a transaction was left open.
    pub(super) fn rolled_back(mut self) -> QueryResults {
        self.is_rolled_back = true;
        self
    }

    pub(super) fn failed(mut self, error: Error) -> QueryResults {
        self.error = Some(error);
        self
    }

    pub(super) fn error(&self) -> Option<&Error> {
        self.error.as_ref()
    }

    pub(super) fn into_response(self) -> Response {
        let error = self.error.as_ref().map(Error::report).map(|report| {
            json!({
                "code": report.state.as_str(),
                "message": report.message,
                "detail": report.detail,
                "hint": report.hint,
                "context": report.context,
                "position": report.position,
            })
        });
        let mut body = json!({"error": error, "rolled_back": self.is_rolled_back});
        (body["results"], body["notices"]) = (self.results.into(), self.notices.into());
        ok(&body)
    }
}

/// Prints a value. `names` looks up the objects that types such as regclass stand for.
fn shown(value: &Value, ty: &Type, io: Io<'_>, names: Option<&Context>) -> Option<String> {
    if value.is_null() {
        return None;
    }
    let named = names.and_then(|context| cast::with_names(value, ty, context));
    let mut printed = String::new();
    text::output(named.as_ref().unwrap_or(value), ty, io, &mut printed);
    Some(if printed.len() > SHOWN_BYTES_MAX {
        format!(
            "{}…",
            &printed[..printed.floor_char_boundary(SHOWN_BYTES_MAX)]
        )
    } else {
        printed
    })
}
