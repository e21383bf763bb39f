//! The interface between the cluster and its storage engines: SQLite, PostgreSQL and MySQL.
//!
//! Whatever its engine, a replica:
//! - [applies](apply) log entries, and stores its [`position`] in the same transaction;
//! - computes a [`hash`] of its rows, by which it is compared with the other replicas;
//! - is filled from a [`copy`], row by row if that comes from another engine ([`transfer`]);
//! - touches only the objects that pyql owns ([`ownership`]);
//! - fails with a [`StorageError`].
//!
//! A database server decides no outcome itself: its entries are applied to a [`partial`] replica.
//! [`source`] has the messages for a database that joins with its own tables, and [`database`] the
//! interface through which an agent answers REST requests itself.
//!
//! This crate opens no database and runs no SQL.

pub mod apply;
pub mod copy;
pub mod database;
pub mod difference;
mod error;
pub mod expression;
pub mod hash;
pub mod index_build;
pub mod ownership;
pub mod partial;
pub mod pending;
pub mod position;
pub mod recent;
pub mod release;
pub mod sequences;
pub mod source;
pub mod transfer;
pub mod unique;

pub use error::{
    ErrorCode, Reason, StorageError, blames_values, describe, may_be_transient, reports_bad_storage,
};
