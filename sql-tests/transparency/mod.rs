//! A database behind `pyql proxy` behaves like an equal database that is used directly.

pub(crate) mod case_file;
pub(crate) mod case_servers;
mod cases;
mod expected;
mod life;
mod matrix;
mod postgres;
mod random_migrations;
