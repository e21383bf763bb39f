//! Tests that run the real program: SQL scripts, REST, faults, comparisons with
//! PostgreSQL.

#![allow(
    clippy::print_stdout,
    clippy::print_stderr,
    clippy::disallowed_methods,
    reason = "tests print their seed, and their tasks end with the runtime"
)]

mod backup;
mod clients;
mod cluster;
mod deployment;
mod engines;
mod harness;
mod moves;
mod original;
mod protocol;
mod rest;
mod security;
mod sql;
mod transparency;

use harness::{directory, program, report, seed};
use pyql_fixtures::left_out;
