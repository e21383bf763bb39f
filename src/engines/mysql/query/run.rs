//! Runs a translated query as a prepared statement, and ends one from outside.

use futures::future::ready;
use futures::stream::{iter, try_unfold};
use futures::{StreamExt, TryStreamExt};
use mysql_async::prelude::Queryable;
use mysql_async::{BinaryProtocol, Conn, QueryResult, Statement, Value as Field};
use pyql_base::runtime::Runtime;
use pyql_db_server::query::{
    Cancellation, PushdownQuery, QueryFailure, RowBatches, Untranslatable,
};
use pyql_engine::StorageError;
use pyql_macros::boxed_async;
use pyql_types::datetime::{Civil, days_of_month};
use pyql_types::{Numeric, Row, Type, Value, row_bytes};

use super::result::Reception;
use crate::config::{Config, SessionName};
use crate::errors::storage_error;
use crate::native::{self, Literal, Native};
use crate::session::Session;
use crate::source::values;

/// The maximum number of rows, and about the number of bytes, in a batch.
const BATCH_ROWS: usize = 1024;
const BATCH_BYTES: usize = 1 << 20;

/// The maximum size in bytes of the result of a statement that may fail after its first row. It is
/// held back until its end, because rows that a client has got cannot be fetched again.
const HELD_BYTES_MAX: usize = 32 << 20;

/// The server's errors for a shutdown, a failed network, and a killed or idle session.
const ENDED: [u16; 13] = [
    1053, 1152, 1154, 1156, 1158, 1159, 1160, 1161, 1184, 1317, 1927, 3169, 4031,
];

type Result<T> = std::result::Result<T, QueryFailure>;

/// A running statement. Its session counts as closed until the last row is read.
struct Cursor<'a> {
    session: &'a mut Session,
    connection: Conn,
    statement: Statement,
    reception: Reception,
}

/// Runs the query that was translated together with `reception`.
pub(crate) async fn run<'a>(
    session: &'a mut Session,
    query: &PushdownQuery,
    reception: Option<Reception>,
) -> Result<RowBatches<'a>> {
    let reception = reception.filter(|it| it.text == query.text);
    let reception = reception
        .ok_or_else(|| StorageError::failed("the query is not the one translated last"))?;
    let can_fail = reception.can_fail;
    let parameters: Vec<Field> = query.parameters.iter().map(parameter).collect();
    let mut connection = session.lend()?;
    let started = async {
        // The driver keeps a bounded number of statements.
        let statement = connection.prep(query.text.as_str()).await?;
        connection.exec_iter(&statement, parameters).await?;
        Ok(statement)
    };
    let statement = session.wait(query.text.len(), started).await?;
    let cursor = Cursor {
        statement: statement.map_err(failure)?,
        session,
        connection,
        reception,
    };
    let batches = try_unfold(Some(cursor), |cursor| async move {
        match cursor {
            Some(cursor) => cursor.advance().await.map(Some),
            None => Ok(None),
        }
    });
    let mut batches = batches.try_filter(|it| ready(!it.is_empty())).boxed();
    if !can_fail {
        return Ok(batches);
    }
    let mut held = Vec::new();
    let mut bytes = 0;
    while let Some(rows) = batches.try_next().await? {
        bytes += rows.iter().map(|row| row_bytes(row)).sum::<usize>();
        if bytes > HELD_BYTES_MAX {
            return Err(refusal("a large result of operations that may fail"));
        }
        held.push(Ok(rows));
    }
    Ok(iter(held).boxed())
}

impl Cursor<'_> {
    /// Reads a batch. Also returns the cursor, unless the batch is the last one.
    async fn advance(mut self) -> Result<(Vec<Row>, Option<Self>)> {
        let reading = read_batch(&mut self.connection, &self.reception);
        let (rows, is_last) = self.session.wait(BATCH_BYTES, reading).await??;
        if !is_last {
            return Ok((rows, Some(self)));
        }
        // The server only warns when it has truncated or rounded a value.
        if self.connection.get_warnings() > 0 {
            return Err(refusal("a warning of the server"));
        }
        if !self.reception.is_reusable || self.connection.opts().stmt_cache_size() == 0 {
            let closing = self.connection.close(self.statement);
            self.session.wait(0, closing).await?.map_err(failure)?;
        }
        self.session.take_back(self.connection);
        Ok((rows, None))
    }
}

/// Reads the next rows of the pending result, and whether they are its last ones.
async fn read_batch(connection: &mut Conn, reception: &Reception) -> Result<(Vec<Row>, bool)> {
    let mut answer = QueryResult::<BinaryProtocol>::new(connection);
    let mut rows = Vec::new();
    let mut received = Vec::new();
    let mut bytes = 0;
    while rows.len() < BATCH_ROWS && bytes < BATCH_BYTES {
        let Some(fields) = answer.next().await.map_err(failure)? else {
            return Ok((rows, true));
        };
        received.clear();
        for (position, ty) in reception.types.iter().enumerate() {
            let value = match (fields.as_ref(position), &reception.converted[position]) {
                (Some(Field::Bytes(bytes)), Some(column)) => values::decode(bytes, column).ok(),
                (field, _) => field.and_then(|it| read(it, ty)),
            };
            received.push(value.ok_or_else(|| refusal("an unexpected value of the server"))?);
        }
        let row = reception
            .output(&received)
            .map_err(QueryFailure::Statement)?;
        bytes += row_bytes(&row);
        rows.push(row);
    }
    Ok((rows, false))
}

/// Converts a value for its placeholder, which the statement casts to the type.
fn parameter((ty, value): &(Type, Value)) -> Field {
    if let Value::Float(number) = value {
        return Field::Double(*number);
    }
    match Native::of(ty).nearest(value, ty).0 {
        Literal::Integer(number) => Field::Int(number),
        // The server may check that a string is valid in the character set of the connection.
        Literal::Bytes(bytes) => {
            let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
            let digits = digits.map(|it| b"0123456789abcdef"[usize::from(it)]);
            Field::Bytes(digits.collect())
        }
        other => other.parameter().into(),
    }
}

/// Reads a field of the binary protocol. `None` if it is not of this type.
fn read(field: &Field, ty: &Type) -> Option<Value> {
    let microseconds = |hours: u32, minutes: u8, seconds: u8, fraction: u32| {
        let seconds = i64::from(hours) * 3600 + i64::from(minutes) * 60 + i64::from(seconds);
        seconds * 1_000_000 + i64::from(fraction)
    };
    match (field, ty) {
        (Field::NULL, _) => Some(Value::Null),
        (Field::UInt(number), _) => read(&Field::Int(i64::try_from(*number).ok()?), ty),
        (Field::Int(number), Type::Bool) => Some(Value::Bool(*number != 0)),
        (Field::Int(number), Type::Int2 | Type::Int4 | Type::Int8 | Type::Oid) => {
            Some(Value::Int(*number))
        }
        (Field::Int(number), Type::Numeric(_)) => read(&number.to_string().into(), ty),
        (Field::Double(number), Type::Float4 | Type::Float8) => Some(Value::Float(*number)),
        (Field::Bytes(bytes), Type::Numeric(Some((precision, scale)))) => {
            let number = Numeric::parse(std::str::from_utf8(bytes).ok()?).ok()?;
            number.fit(*precision, *scale).ok().map(Value::Numeric)
        }
        (Field::Bytes(bytes), _) => native::read(bytes, ty),
        (&Field::Time(false, days @ 0..=1, hours, minutes, seconds, fraction), Type::Time(_)) => {
            let hours = days * 24 + u32::from(hours);
            Some(Value::Time(microseconds(hours, minutes, seconds, fraction)))
        }
        (&Field::Date(year, month @ 1..=12, day @ 1.., hours, minutes, seconds, fraction), _)
            if u32::from(day) <= days_of_month(year.into(), month.into()) =>
        {
            let civil = Civil {
                year: year.into(),
                month: month.into(),
                day: day.into(),
                time: microseconds(hours.into(), minutes, seconds, fraction),
            };
            match ty {
                Type::Date => Some(Value::Date(civil.days() as i32)),
                Type::Timestamp(_) => civil.timestamp().ok().map(Value::Timestamp),
                Type::Timestamptz(_) => civil.timestamp().ok().map(Value::Timestamptz),
                _ => None,
            }
        }
        _ => None,
    }
}

/// Classifies an error of the driver. The server's message is left out, since it may quote values.
fn failure(error: mysql_async::Error) -> QueryFailure {
    match error {
        mysql_async::Error::Server(found) if !ENDED.contains(&found.code) => {
            refusal(&format!("error {} of the server", found.code))
        }
        other => storage_error(other).into(),
    }
}

fn refusal(reason: &str) -> QueryFailure {
    Untranslatable(reason.to_owned()).into()
}

/// Ends a session from another connection. Unlike KILL QUERY, that also stops a statement that is
/// still on its way, and releases the locks of the snapshot.
pub(crate) struct SessionKiller {
    config: Config,
    runtime: Runtime,
    name: SessionName,
}

impl SessionKiller {
    pub(crate) fn of(config: &Config, runtime: &Runtime, name: SessionName) -> SessionKiller {
        SessionKiller {
            config: config.clone(),
            runtime: runtime.clone(),
            name,
        }
    }
}

#[boxed_async]
impl Cancellation for SessionKiller {
    async fn cancel(&self) {
        let ended = async {
            let mut other = Session::connect(&self.config, &self.runtime).await?;
            other.end(self.name, None).await
        };
        if let Err(error) = ended.await {
            tracing::warn!(%error, "a cancelled query may still run");
        }
    }
}
