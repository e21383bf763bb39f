//! Values, their types, and the encoding that all replicas and log entries use.
//!
//! This crate knows no schema, no statement and no engine.

pub mod array;
pub mod binary;
pub mod cast;
pub mod chunk;
pub mod collation;
pub mod compare;
pub mod datetime;
mod defined;
pub mod difference;
pub mod digest;
pub mod encode;
pub mod encoding;
pub mod fetch;
mod float;
pub mod hstore;
pub mod id;
pub mod idempotency;
pub mod interval;
#[cfg(test)]
mod invalid_input;
pub mod json;
pub mod label;
pub mod lock;
pub mod modifier;
pub mod name;
pub mod nested;
pub mod numeric;
pub mod opaque;
pub mod ordered;
pub mod overlay;
pub mod packed;
mod reading;
mod record;
pub mod regex;
pub mod settings;
pub mod signal;
#[cfg(test)]
mod testing;
pub mod text;
pub mod two_phase;
pub mod ty;
pub mod unicode;
pub mod value;
pub mod write;

pub use interval::Interval;
pub use numeric::Numeric;
pub use ty::Type;
pub use value::{Array, MAXIMUM_BYTES, Row, Value, row_bytes};
