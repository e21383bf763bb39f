//! The formats of a replica's file.

use pyql_catalog::schema::Table;
use pyql_executor::layout::Layout;
use pyql_vfs::checksum;
use rusqlite::Connection;

/// The page size of a new file, in bytes. With smaller pages, rows of a few hundred bytes waste
/// half of the file. With larger pages, each commit writes more to the write-ahead log.
pub(crate) const PAGE_BYTES: u32 = 4096;

/// What a file may contain. The checksums in a file tell which format it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileFormat {
    /// Only clustered tables, and no checksums. Other programs can write to it.
    Portable,
    /// Wide tables are heaps, and each page has a checksum.
    Current,
}

impl FileFormat {
    pub(crate) fn of(connection: &Connection) -> rusqlite::Result<FileFormat> {
        if checksum::is_enabled(connection)? {
            Ok(FileFormat::Current)
        } else {
            Ok(FileFormat::Portable)
        }
    }

    /// Gives this format to an empty file, which was just opened.
    pub(crate) fn initialize(self, connection: &Connection) -> rusqlite::Result<()> {
        connection.execute_batch(&format!("PRAGMA page_size = {PAGE_BYTES}"))?;
        match self {
            FileFormat::Portable => Ok(()),
            FileFormat::Current => checksum::reserve(connection),
        }
    }

    /// The layout in which a file of this format creates a table.
    pub(crate) fn layout_for(self, table: &Table) -> Layout {
        match self {
            FileFormat::Portable => Layout::Clustered,
            FileFormat::Current => Layout::best_for(table),
        }
    }
}
