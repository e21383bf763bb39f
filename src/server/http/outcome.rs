//! Runs a statement whose whole result is read before the response begins: a page with its cursor,
//! a write with its count, or a request of a batch.

use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use pyql_base::error::{Error, Result, SqlState};
use pyql_endpoint::RowStream;
use pyql_json::{Page, Query};
use pyql_session::{Reply, Session, Tag};
use pyql_types::Row;
use pyql_types::collation::Collator;

use super::encode::{JsonText, RowEncoder};
use super::request::RestCaller;
use super::{Http, stream, write};

/// The maximum length of a response that is not streamed.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// Runs one statement as a transaction of its own, and returns its outcome.
pub(super) async fn respond(
    http: &Http,
    caller: &RestCaller,
    mut session: Session,
    query: Query,
) -> Result<Response> {
    let mut text = String::new();
    let ran = append(http, caller, &mut session, query, &mut text).await;
    finish(session, ran, text).await
}

/// Commits the implicit transaction of a session if `ran` is no error, and responds with `text`.
pub(super) async fn finish(
    mut session: Session,
    ran: Result<()>,
    mut text: String,
) -> Result<Response> {
    let ended = match ran {
        Ok(()) => Box::pin(session.sync()).await,
        // After a failover, an earlier attempt may have committed what fails now.
        Err(error) => Err(session.explain_by_failover(&error).unwrap_or(error)),
    };
    session.close().await;
    ended?;
    text.push('\n');
    Ok(([(CONTENT_TYPE, "application/json")], text).into_response())
}

/// Runs a statement, and appends an object with those of `data`, `next` and `count` that apply.
pub(super) async fn append(
    http: &Http,
    caller: &RestCaller,
    session: &mut Session,
    Query { statement, page }: Query,
    out: &mut String,
) -> Result<()> {
    let planned = write::plan(http, session, &statement);
    let planned = planned.map(|plan| (plan, statement.parameters));
    let running = write::execute_in(session, caller, &statement.sql, planned);
    let (plan, reply) = Box::pin(running).await?;
    let (rows, tag) = match reply {
        Reply::Rows { rows, tag } => (rows, tag),
        Reply::Done { tag } => {
            out.push_str(&format!("{{\"count\":{}}}", tag.rows(0)));
            return Ok(());
        }
        _ => return Err(Error::internal("a request gave neither rows nor a count")),
    };
    out.push('{');
    if let Tag::Written { rows, .. } = tag {
        out.push_str(&format!("\"count\":{rows},"));
    }
    out.push_str("\"data\":[");
    let types = plan.columns.iter().map(|column| column.ty.clone());
    let schema = session.env().schema()?;
    let collators = plan.columns.iter().map(|column| {
        let definition = schema.collation_definition(column.collation.collation)?;
        definition.collator.filter(|own| !own.is_deterministic)
    });
    let mut data = DataWriter {
        collators: collators.collect(),
        encoder: RowEncoder::new(
            statement.keys.iter().map(String::as_str),
            types,
            JsonText::Embedded,
        ),
        page: page.as_ref(),
        written: 0,
        last: None,
        next: None,
    };
    match rows {
        RowStream::Ready(rows) => data.add(rows, out)?,
        RowStream::Flowing(mut batches) => {
            while let Some(batch) = batches.recv().await {
                data.add(batch?, out)?;
            }
        }
    }
    out.push(']');
    if page.is_some() {
        out.push_str(&format!(",\"next\":{}", serde_json::json!(data.next)));
    }
    out.push('}');
    Ok(())
}

/// Writes the rows of `data`, and finds the cursor after them.
struct DataWriter<'a> {
    encoder: RowEncoder,
    page: Option<&'a Page>,
    /// For each column, the collator under which different texts can be equal.
    collators: Vec<Option<Collator>>,
    written: u64,
    last: Option<Row>,
    next: Option<String>,
}

impl DataWriter<'_> {
    fn add(&mut self, rows: Vec<Row>, out: &mut String) -> Result<()> {
        for row in rows {
            if let (Some(page), Some(last)) = (self.page, &self.last)
                && self.written == page.rows
            {
                self.next = Some(page.cursor_between(last, &row, &self.collators)?);
                break;
            }
            let mut is_first = self.written == 0;
            stream::append(
                &self.encoder,
                std::slice::from_ref(&row),
                &mut is_first,
                out,
            )?;
            if out.len() > RESPONSE_BYTES_MAX {
                let message = format!(
                    "the response is longer than {RESPONSE_BYTES_MAX} bytes: ask for fewer rows or columns"
                );
                return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
            }
            self.written += 1;
            self.last = Some(row);
        }
        Ok(())
    }
}
