//! The built-in types whose values are packed into a list of simpler values, their *parts*:
//! networks, ranges, bit strings, the types of text search and others.
//!
//! Each type chooses its parts so that they sort as its values do. Comparison, hashes, keys,
//! the log and the engines therefore treat all of these types alike, as they treat records.
//! A new type needs a line in [`Kind`], a module, and its cases in [`format`](mod@format).
//!
//! Replicas store the parts, so they must not change.

pub mod analyzer;
pub mod bits;
pub(super) mod cast;
pub mod configuration;
pub(super) mod format;
pub mod jsonpath;
mod kind;
pub mod ltree;
pub mod mac;
pub mod money;
pub mod network;
mod parts;
pub mod point;
pub mod range;
mod range_format;
#[cfg(test)]
mod tests;
pub mod tid;
pub mod tsquery;
pub mod tsquery_text;
pub mod tsvector;
pub mod vector;
pub mod word;
pub mod xml;

pub use kind::{Kind, Subtype};
