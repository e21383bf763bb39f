//! The agent's side of a source: a user's database that joins with its own tables, and keeps them
//! as they are. `docs/guides/move.md` describes what users see.
//!
//! The leader drives every step with a [message](pyql_engine::source::message), which the [`service`] carries out:
//! - [`import`] finds out which of its definitions a data cluster accepts;
//! - `snapshot` reads tables at a known position of the change stream, and [`compare`] sums them up;
//! - `stream` cuts the change stream into pages, and [`capture`] checks that it is complete;
//! - `switch` closes and opens the write fence, which refuses the writes of other programs;
//! - [`refill`] creates the tables of an emptied source again;
//! - `in_place` makes the tables a replica while the write fence is closed, and `arrival` adds more.
//!
//! A PostgreSQL [`mirror`] is written and read by the same code.
//!
//! pyql's own tables are in [`state`]. An engine provides its SQL through [`engine`] and [`layout`].
//! Several data clusters can each have a [`shard`] of one database; [`shard_tables`] keeps their tables apart.
//!
//! This crate never decides which side accepts writes, and knows nothing of nodes or the log.

mod arrival;
pub mod auth_query;
pub mod capture;
pub mod compare;
pub mod conversion;
mod counters;
mod drift;
pub mod engine;
pub mod fingerprint;
pub mod import;
mod in_place;
mod keyless;
pub mod large_entries;
pub mod layout;
pub mod lineage;
mod locks;
pub mod migration;
pub mod mirror;
mod numbering;
mod ownership;
pub mod refill;
pub mod restore;
pub mod service;
pub mod shard;
pub mod shard_tables;
pub mod sizes;
mod snapshot;
pub mod standing;
pub mod state;
pub mod statement;
mod stream;
mod suspend;
mod switch;
pub mod views;

pub use self::ownership::name_is_taken;
pub use self::switch::run_each;
