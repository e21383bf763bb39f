//! A database behind `pyql proxy` behaves like an equal database that is used directly.

mod case_file;
mod case_servers;
mod cases;
mod expected;
mod life;
mod matrix;
mod postgres;
mod random_migrations;
