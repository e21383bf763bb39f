//! The text, CSV and binary formats of COPY, as PostgreSQL 17 reads and writes them.
//!
//! [`CopyReader`] takes a stream of bytes that may be cut anywhere. `decode` converts it to UTF-8,
//! `lines` finds its lines and `fields` splits them; `binary` reads the binary format.
//! [`CopyEncoder`] writes rows.
//!
//! This crate knows no protocol, and does no I/O.

mod binary;
mod decode;
mod fields;
mod input;
mod lines;
mod output;
mod row;

use pyql_base::error::{Error, SqlState};

pub use input::CopyReader;
pub use output::CopyEncoder;
pub use row::{InputRow, Origin};

fn malformed(message: impl Into<String>) -> Error {
    Error::new(SqlState::BAD_COPY_FILE_FORMAT, message)
}
