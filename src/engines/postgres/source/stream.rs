//! Follows the slot of a source, and advances it over what the log has.
//!
//! A client advances its slot by reporting a flushed offset. The server takes that report for a
//! standby's too if `synchronous_standby_names` has `*` or the client's name, and confirms commits that
//! no standby has. So while that setting names anybody, pyql reports no such offset. It ends the stream
//! from time to time instead, advances the slot with SQL, and resumes. That costs more, since the
//! server reads its log again from the start of its oldest open transaction.

use std::time::Duration;

use pyql_base::runtime::Runtime;
use pyql_engine::source::message::{Following, Position, SourceError};
use pyql_source::engine::{Catalog, Event, Queries, StreamLink};

use super::added::Attributes;
use super::capture::free_slot;
use super::connection::SourceConnection;
use super::pgoutput::Decoder;
use super::replication::{ChangeStream, Replication, Streamed, offset_text};
use crate::Config;

/// The interval at which the server is asked how far it has read.
const STATUS_PERIOD: Duration = Duration::from_millis(100);

/// The interval at which the slot is advanced.
const ADVANCE_PERIOD: Duration = Duration::from_secs(1);

/// The least time between two interruptions of the stream, and the least multiple of the last one's length.
const INTERRUPTION_PERIOD: Duration = Duration::from_secs(10);
const INTERRUPTION_FACTOR: u32 = 20;

/// The time without a message after which the connection is given up.
const SILENCE_MAX: Duration = Duration::from_secs(90);

/// The interval at which a stream that is held up looks whether the server shuts down.
const SHUTDOWN_POLL: Duration = Duration::from_secs(2);

pub(super) async fn run(
    config: &Config,
    following: &Following,
    link: StreamLink,
    runtime: &Runtime,
) -> Result<!, SourceError> {
    let mut connection = SourceConnection::open(config, runtime).await?;
    free_slot(&mut connection).await?;
    let (replication, end) = connect(config, &following.from, runtime).await?;
    let slot = usable_slot(&mut connection, following.start()).await?;
    let layouts = connection.layouts(&following.schema).await?;
    let attributes = Attributes::read(&mut connection).await?;
    let mut decoder = Decoder::new(following, layouts, attributes, end, config.shard);
    let publication = connection.publication();
    let mut reached = following.start();
    let mut stream = replication.start(&slot, &publication, reached).await?;
    let mut received = 0;
    let mut told = runtime.now();
    let mut heard = runtime.now();
    let mut advance_due = runtime.now();
    loop {
        if runtime.now() >= advance_due && !decoder.is_in_transaction {
            // The setting is read after this, so no commit before it can still wait for a standby.
            let logged = *link.logged.borrow();
            let mut pause = ADVANCE_PERIOD;
            match how_to_advance(&mut connection, logged).await? {
                Advance::Needless => {}
                Advance::InStream => {
                    stream.confirm(logged)?;
                    stream.report(received).await?;
                }
                Advance::WithSql => {
                    let began = runtime.now();
                    let replication = advance(stream, &mut connection, following, logged).await?;
                    stream = replication.start(&slot, &publication, reached).await?;
                    heard = runtime.now();
                    pause = INTERRUPTION_PERIOD.max(heard.since(began) * INTERRUPTION_FACTOR);
                }
            }
            advance_due = runtime.now() + pause;
        }
        if runtime.now().since(told) >= STATUS_PERIOD {
            stream.report(received).await?;
            told = runtime.now();
        }
        let event = match runtime.timeout(STATUS_PERIOD, stream.next()).await {
            Ok(Ok(Streamed::Data(message))) => decoder.decode(message)?,
            Ok(Ok(Streamed::KeepAlive(offset))) => {
                received = offset;
                (!decoder.is_in_transaction).then_some(Event::Reached(offset))
            }
            Ok(Err(error)) => return Err(error.into()),
            Err(_) if runtime.now().since(heard) < SILENCE_MAX => continue,
            Err(_) => {
                return Err(SourceError::Failed(
                    "the replication connection is silent".to_owned(),
                ));
            }
        };
        if let Some(Event::Reached(offset)) = event {
            reached = reached.max(offset);
        }
        if let Some(event) = event {
            tokio::select! {
                biased;
                sent = link.send(event) => sent?,
                failure = shutdown(config, runtime) => return Err(failure),
            }
        }
        heard = runtime.now();
    }
}

/// Opens a replication connection to the server that has a position. Also returns the end of its log.
async fn connect(
    config: &Config,
    position: &Position,
    runtime: &Runtime,
) -> Result<(Replication, u64), SourceError> {
    let replication = Replication::connect(config, runtime).await?;
    let end = replication.identify().await?;
    if end.origin != position.origin || end.offset < position.offset {
        return Err(SourceError::Lost(
            "the server is another one, or was restored".to_owned(),
        ));
    }
    Ok((replication, end.offset))
}

/// How the slot gets to the offset that the log has.
enum Advance {
    Needless,
    InStream,
    WithSql,
}

async fn how_to_advance(
    connection: &mut SourceConnection,
    logged: u64,
) -> Result<Advance, SourceError> {
    let sql = format!(
        "SELECT pg_catalog.current_setting('synchronous_standby_names') FROM pg_catalog.pg_replication_slots \
         WHERE slot_name = {} AND confirmed_flush_lsn < '{}'",
        connection.slot(),
        offset_text(logged)
    );
    Ok(match connection.list(&sql).await?.pop().as_deref() {
        None => Advance::Needless,
        Some("") => Advance::InStream,
        Some(_) => Advance::WithSql,
    })
}

/// Ends a stream, and advances its slot. Returns the connection for the next stream.
async fn advance(
    stream: ChangeStream,
    connection: &mut SourceConnection,
    following: &Following,
    logged: u64,
) -> Result<Replication, SourceError> {
    stream.end().await?;
    let sql = format!(
        "SELECT pg_catalog.pg_replication_slot_advance({}, '{}')",
        connection.slot(),
        offset_text(logged)
    );
    connection.run(&sql).await?;
    let connected = connect(&connection.config, &following.from, &connection.runtime);
    Ok(connected.await?.0)
}

/// Completes when the server shuts down. It would wait for a stream that nobody reads.
async fn shutdown(config: &Config, runtime: &Runtime) -> SourceError {
    loop {
        runtime.sleep(SHUTDOWN_POLL).await;
        if Box::pin(config.is_shutting_down(runtime)).await {
            return SourceError::Failed("the server is shutting down".to_owned());
        }
    }
}

/// Returns the name of the slot. A slot that is ahead would skip changes without a word.
async fn usable_slot(connection: &mut SourceConnection, from: u64) -> Result<String, SourceError> {
    let publication = connection.publication();
    let slot = connection.slot();
    let sql = format!(
        "SELECT slot_name, wal_status = 'lost', confirmed_flush_lsn - '0/0' > {from} FROM pg_replication_slots \
         WHERE slot_name = {slot} AND EXISTS (SELECT FROM pg_publication WHERE pubname = '{publication}')"
    );
    let reason = match connection.texts(&sql).await?.pop() {
        None => "the replication slot or the publication is gone",
        Some([_, is_lost, _]) if is_lost == "t" => {
            "the server has removed a part of its log that was not followed yet"
        }
        Some([_, _, is_ahead]) if is_ahead == "t" => {
            "the replication slot has passed changes that were not followed"
        }
        Some([name, ..]) => return Ok(name),
    };
    Err(SourceError::Lost(reason.to_owned()))
}
