//! Follows the slot of a source.

use std::time::Duration;

use pyql_base::runtime::Runtime;
use pyql_engine::source::message::{Following, SourceError};
use pyql_source::engine::{Catalog, Event, StreamLink};

use super::added::Attributes;
use super::capture::free_slot;
use super::connection::SourceConnection;
use super::pgoutput::Decoder;
use super::replication::{Replication, Streamed};
use crate::Config;

/// The interval at which the server is told what the log has, and asked how far it has read.
const STATUS_PERIOD: Duration = Duration::from_millis(100);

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
    let from = &following.from;
    let mut connection = SourceConnection::open(config, runtime).await?;
    free_slot(&mut connection).await?;
    let mut replication = Replication::connect(config, runtime).await?;
    let end = replication.identify().await?;
    if end.origin != from.origin || end.offset < from.offset {
        return Err(SourceError::Lost(
            "the server is another one, or was restored".to_owned(),
        ));
    }
    let slot = usable_slot(&mut connection, following.start()).await?;
    let layouts = connection.layouts(&following.schema).await?;
    let attributes = Attributes::read(&mut connection).await?;
    let mut decoder = Decoder::new(following, layouts, attributes, end.offset, config.shard);
    let publication = connection.publication();
    drop(connection);
    replication
        .start(&slot, &publication, following.start())
        .await?;
    let mut received = 0;
    let mut told = runtime.now();
    let mut heard = runtime.now();
    loop {
        if runtime.now().since(told) >= STATUS_PERIOD {
            let logged = *link.logged.borrow();
            replication.acknowledge(logged, received).await?;
            told = runtime.now();
        }
        let event = match runtime.timeout(STATUS_PERIOD, replication.next()).await {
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
