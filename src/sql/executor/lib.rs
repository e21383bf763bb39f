//! Runs typed queries on a SQLite connection.
//!
//! [`dialect`] renders a query as SQLite's SQL. What SQLite would compute differently from
//! PostgreSQL, or slowly, is done by functions and virtual tables of this crate: expressions,
//! aggregates, hash joins and windows. [`read`] keeps the connections and threads of one file.
//! `optimized` has long queries planned, with the samples of `statistics`.
//! [`layout`] and [`values`] define how tables and values are stored.
//!
//! It never changes a replica, and knows nothing of the log.

mod aggregates;
mod cache_budget;
pub mod collations;
pub mod connections;
pub mod dialect;
pub mod execution;
mod functions;
mod group_table;
mod groups;
mod hash_join;
mod helpers;
mod join_table;
pub mod layout;
mod measuring;
mod memo;
pub mod memory;
mod optimized;
pub mod page;
mod page_cache;
mod parallel_scan;
mod plans;
pub mod query;
pub mod read;
mod rows;
pub mod sizes;
pub mod slow;
mod statistics;
mod table_function;
mod temporary_table;
#[cfg(debug_assertions)]
pub mod testing;
pub mod values;
mod windows;
mod write_set;
mod written_rows;
