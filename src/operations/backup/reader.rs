//! Reads the parts of a backup in their order, and checks each.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::group::{Format, RESTORE_HINT};
use pyql_catalog::schema::Schema;
use uuid::Uuid;

use super::check::checked;
use super::format::{BackupPart, Definitions, Head, Header, PartKind, damaged};
use super::rows::{self, RowSink};

/// Checks that parts belong to one backup, come in order, and add up to its number of rows.
pub struct BackupReader {
    /// The content of the first part.
    pub head: Head,
    /// `None` before the second part.
    pub definitions: Option<Definitions>,
    /// The last part that was read.
    pub last: Header,
    /// The relations of the system, which views may use.
    system: Arc<Schema>,
}

impl BackupReader {
    /// Creates a reader from the first part of a backup.
    pub fn new(part: &BackupPart<'_>, system: Arc<Schema>) -> Result<BackupReader> {
        let head = part.head()?;
        if head.format > Format::own() {
            let message = "the backup was made by a later version of pyql";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        if head.format < Format::OLDEST_STORED {
            let message =
                "the backup was made by a pyql older than 0.5.0, which this version cannot read";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).hint(RESTORE_HINT));
        }
        Ok(BackupReader {
            head,
            definitions: None,
            last: Header {
                rows: 0,
                ..part.header
            },
            system,
        })
    }

    /// The id that all parts of one backup share.
    pub fn backup(&self) -> Uuid {
        self.last.backup
    }

    /// Whether the last part has been read.
    pub fn is_complete(&self) -> bool {
        self.last.kind == PartKind::End
    }

    /// Reads the next part, and passes its rows on.
    pub fn read(&mut self, part: &BackupPart<'_>, add: RowSink<'_>) -> Result<()> {
        let header = part.header;
        let number = self.last.number.saturating_add(1);
        if header.backup != self.backup() {
            return Err(damaged(format!("part {number} belongs to another backup")));
        }
        if header.number != number || self.is_complete() {
            return Err(damaged(format!(
                "part {} is in the place of part {number}",
                header.number
            )));
        }
        let rows = match (header.kind, &self.definitions) {
            (PartKind::Definitions, None) => {
                let mut definitions: Definitions = part.decode()?;
                definitions.schema = checked(&definitions.schema, &self.system)?;
                self.definitions = Some(definitions);
                0
            }
            (PartKind::Rows, Some(definitions)) => {
                rows::read(&part.content()?, &definitions.schema, add)?
            }
            (PartKind::End, Some(_)) if self.last.rows == self.head.rows => 0,
            _ => {
                return Err(damaged(format!(
                    "part {number} is not of the expected kind"
                )));
            }
        };
        if header.rows != self.last.rows + rows || header.rows > self.head.rows {
            return Err(damaged(format!(
                "part {number} has the wrong number of rows"
            )));
        }
        self.last = header;
        Ok(())
    }
}
