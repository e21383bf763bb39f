//! Tests of what only PostgreSQL has. The others are those of all servers.

mod bench;
mod existing;
mod faults;

use super::config::Config;

use super::session::Session;
use super::testing::Server;
use crate::catalog::schema::Table;
use crate::engine::server::tests::{Running, insert, open, portion};
use crate::engine::server::writer::Writer;
use crate::engine::sqlite::StorageError;
use crate::runtime::Runtime;
use crate::types::id::Index;
use crate::types::write::Write;
use crate::types::{Row, Value};

type Pair = crate::engine::server::tests::Pair<Server>;
