//! Limits for the answers of agents, which are untrusted because any user can run one.
//!
//! A byte of MessagePack can become dozens in memory, so the allocator's count is checked while
//! an answer is decoded.

use pyql_base::limits::{NodeLimits, memory};
use pyql_base::msgpack;
use pyql_base::msgpack::MsgpackError;
use pyql_endpoint::message::{CallResult, EndpointCall, EndpointRequest, PinStep};
use pyql_endpoint::{Fault, message};

/// The size that is allowed for any answer.
pub(super) const SHORT_BYTES: usize = 64 << 10;

/// The maximum size of an answer that has neither rows nor a schema.
const PLAIN_BYTES_MAX: usize = 8 << 20;

/// The maximum size of an answer with rows or a schema, if the node has the memory. Rows come in
/// parts of about 8 MiB, unless they are much larger than those before them.
const ROWS_BYTES_MAX: usize = 1 << 30;

/// The memory that an answer may take when it is decoded, even if statements get less.
const DECODED_BYTES_MIN: usize = 64 << 20;

/// The maximum length of the text of a fault, which may be stored in the log.
const TEXT_BYTES_MAX: usize = 2000;

/// The maximum size of the answer to an encoded call.
pub(super) fn answer_max(call: &[u8], limits: &NodeLimits) -> usize {
    match message::decode::<EndpointCall>(call).map(|call| call.request) {
        Ok(
            EndpointRequest::Fetch(_)
            | EndpointRequest::FetchMore(_)
            | EndpointRequest::Pinned(_, PinStep::Fetch(_) | PinStep::FetchMore(_))
            | EndpointRequest::LookUp(..)
            | EndpointRequest::Query(..)
            | EndpointRequest::Source(_)
            | EndpointRequest::CopyOut(_)
            | EndpointRequest::SavedRows
            | EndpointRequest::KeepDifferences(..),
        ) => decoded_max(limits).min(ROWS_BYTES_MAX),
        _ => PLAIN_BYTES_MAX,
    }
}

fn decoded_max(limits: &NodeLimits) -> usize {
    limits.statement_bytes.max(DECODED_BYTES_MIN)
}

/// Decodes an answer. Fails if it is nested too deeply or needs too much memory.
pub(super) fn decode(bytes: &[u8], limits: &NodeLimits) -> Result<CallResult, MsgpackError> {
    let before = memory::of_thread();
    let has_memory = || {
        let held = usize::try_from(memory::of_thread() - before).unwrap_or(0);
        held <= PLAIN_BYTES_MAX || held <= decoded_max(limits) && limits.check_available(0).is_ok()
    };
    msgpack::decode_untrusted(bytes, &has_memory).map(with_short_fault)
}

/// Shortens the text of a fault, which may quote a database.
pub(crate) fn with_short_fault(mut outcome: CallResult) -> CallResult {
    if let Err(
        Fault::Tampered(text)
        | Fault::Failed(text)
        | Fault::Unreachable(text)
        | Fault::PairedElsewhere(text)
        | Fault::Abandoned(text)
        | Fault::Locked { message: text, .. }
        | Fault::Poisoned { message: text, .. },
    ) = &mut outcome
    {
        *text = shortened(text);
    }
    if let Err(Fault::Poisoned { refusal, .. }) = &mut outcome {
        refusal.take_if(|error| !error.state.iter().all(u8::is_ascii_alphanumeric));
        if let Some(error) = refusal.as_deref_mut() {
            let texts = [
                &mut error.detail,
                &mut error.table,
                &mut error.schema,
                &mut error.column,
                &mut error.constraint,
            ];
            for text in texts.into_iter().flatten().chain([&mut error.message]) {
                *text = shortened(text);
            }
        }
    }
    outcome
}

/// The beginning of a text from an agent, without NUL, which would end it in a client's protocol.
pub(crate) fn shortened(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].replace('\0', " ")
}
