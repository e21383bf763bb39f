//! A replica in a database server: the code that PostgreSQL and MySQL share.
//!
//! No rule of the server decides an outcome. The rows that entries may touch are fetched
//! into a [partial replica](pyql_engine::partial), on which the code of
//! the embedded replicas applies them. The changes are then written in one transaction with
//! the position, see [`writer`]. Rows are read, hashed and copied in a [`snapshot`].
//!
//! This crate has no SQL. An engine provides it by the traits in [`connection`].

pub mod connection;
mod copy;
mod findings;
mod groups;
mod hash;
pub mod index_builder;
pub mod pages;
pub mod password_file;
pub mod pool;
pub mod pooler;
pub mod query;
pub mod snapshot;
pub mod term;
pub mod tls;
pub mod writer;
