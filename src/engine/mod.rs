//! The database engines that store the replicas.

pub mod database;
pub mod existing;
pub mod mysql;
pub mod postgres;
pub mod recent;
pub mod server;
pub mod sqlite;
