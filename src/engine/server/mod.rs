//! A replica in a database server: what is the same for PostgreSQL and MySQL.
//!
//! No rule of the server decides an outcome. The rows that entries may touch are fetched
//! into a [`Partial`](crate::engine::sqlite::apply::Partial) database, on which the code of
//! the embedded replicas applies them. The changes are then written in one transaction with
//! the position, see [`writer`]. Rows are read, hashed and copied in a [`snapshot`].
//!
//! This module has no SQL. An engine provides it by the traits in [`connection`].

pub mod connection;
mod copy;
mod groups;
mod hash;
pub(super) mod pages;
pub mod snapshot;
#[cfg(test)]
pub(super) mod tests;
pub mod tls;
pub mod writer;
