//! The parts of a backup: its [`Head`], its [`Definitions`], rows, and an end.
//!
//! A part consists of these fields, with numbers in big-endian order:
//!
//! | bytes | |
//! |---|---|
//! | 8 | `PYQLBAK` and the version, `1` |
//! | 16 | the id of the backup |
//! | 4 | the number of the part, from 0 |
//! | 1 | its [`PartKind`] |
//! | 8 | the number of rows in this part and all before it |
//! | 4 | the length of the next field |
//! | | the content, compressed by DEFLATE (RFC 1951) |
//! | 32 | the SHA-256 of all other fields |
//!
//! The head and the definitions are MessagePack with named fields.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::sync::Arc;

use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::msgpack;
use pyql_catalog::SequenceValues;
use pyql_catalog::group::Format;
use pyql_catalog::privilege::Privileges;
use pyql_catalog::schema::Schema;
use pyql_macros::Msgpack;
use pyql_types::datetime::UNIX_EPOCH;
use pyql_types::id::{ClusterId, Index, UserId};
use pyql_types::settings::Io;
use pyql_types::{Type, Value, text};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use uuid::Uuid;

/// The SQLSTATE of the errors for backups that cannot be used.
pub const DAMAGED: SqlState = SqlState::DATA_CORRUPTED;

const MAGIC: &[u8; 8] = b"PYQLBAK1";

/// The length of the fields before the content.
pub const HEADER_BYTES: usize = 41;
const CHECKSUM_BYTES: usize = 32;

/// The maximum length of a part, which is that of a request's body.
pub const PART_BYTES_MAX: usize = 16 << 20;

/// What a part contains. The variants are in the order in which they occur in a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum PartKind {
    /// The first part, with the [`Head`].
    Head = b'H',
    /// The second part, with the [`Definitions`].
    Definitions = b'D',
    /// Rows of one table. A large table has many such parts.
    Rows = b'R',
    /// An empty part, which proves that the backup was not truncated.
    End = b'E',
}

/// The fields that identify a part: its backup and its position in it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Header {
    /// The id that all parts of one backup share.
    pub backup: Uuid,
    /// The position of the part in its backup, from 0.
    pub number: u32,
    /// How the content is to be decoded.
    pub kind: PartKind,
    /// The number of rows in this part and in all parts before it.
    pub rows: u64,
}

/// A part of a backup whose checksum was verified.
pub struct BackupPart<'a> {
    /// The fields that can be read without decompressing the content.
    pub header: Header,
    compressed: &'a [u8],
}

/// The first part of a backup, which identifies the data cluster and the point in its log.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct Head {
    /// The format of the nodes that made it.
    pub format: Format,
    /// The id of the cluster that made the backup.
    pub group: Uuid,
    /// The number of recoveries of the group.
    pub epoch: u64,
    /// The id of the data cluster, by which point-in-time recovery finds its log.
    pub cluster: ClusterId,
    /// The name of the data cluster at the time of the backup.
    pub name: String,
    /// The name of the role that owned the data cluster.
    pub owner: String,
    /// The backup has the effects of the log up to this entry.
    pub index: Index,
    /// The time of the backup, in microseconds since 1970.
    pub time: i64,
    /// The number of rows in all tables together.
    pub rows: u64,
    /// Whether the backup leaves out tables that were being imported, to which the log refers.
    #[serde(rename = "lacks_arrivals")]
    pub lacks_imports: bool,
    /// What the source has and the backup [does not](crate::lacks), such as a procedure.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lacks: Vec<String>,
}

/// Everything in a backup but the rows.
#[derive(Clone, Debug, Serialize, Deserialize, Msgpack)]
pub struct Definitions {
    /// The tables, views, routines and other objects.
    pub schema: Arc<Schema>,
    /// The position of each sequence when the rows were copied.
    #[serde(rename = "counters")]
    pub sequence_values: SequenceValues,
    /// The names of the roles that the schema names.
    pub roles: BTreeMap<UserId, String>,
    /// The defaults of ALTER DATABASE.
    pub settings: Vec<(String, String)>,
    /// The users with whom the data cluster was shared.
    pub sharers: Vec<String>,
    /// The privileges from `GRANT … ON DATABASE`, by the name of the role.
    pub granted: Vec<(String, Privileges)>,
}

impl PartKind {
    const ALL: [PartKind; 4] = [
        PartKind::Head,
        PartKind::Definitions,
        PartKind::Rows,
        PartKind::End,
    ];

    /// The maximum length of the content before compression. The definitions must fit in a
    /// log entry, and the text of a row may be several times as long as the row.
    fn bytes_max(self) -> usize {
        match self {
            PartKind::Head => 64 << 10,
            PartKind::Definitions => 7 << 20,
            PartKind::Rows => 64 << 20,
            PartKind::End => 0,
        }
    }
}

impl Header {
    /// Returns the part with this content. Fails with 54000 if it could not be restored.
    pub fn seal(&self, content: &[u8]) -> Result<Vec<u8>> {
        let mut encoder = DeflateEncoder::new(Vec::new(), Compression::fast());
        let compressed = encoder.write_all(content).and_then(|()| encoder.finish());
        let compressed = compressed.map_err(|error| Error::internal(error.to_string()))?;
        let length = HEADER_BYTES + compressed.len() + CHECKSUM_BYTES;
        if content.len() > self.kind.bytes_max() || length > PART_BYTES_MAX {
            let message = "the definitions or a row are too large for a backup";
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        let mut part = [
            &MAGIC[..],
            self.backup.as_bytes(),
            &self.number.to_be_bytes(),
            &[self.kind as u8],
            &self.rows.to_be_bytes(),
            &(compressed.len() as u32).to_be_bytes(),
            &compressed,
        ]
        .concat();
        part.extend_from_slice(&Sha256::digest(&part));
        Ok(part)
    }

    /// Reads the first bytes of a part, and returns its length too. Nothing is verified yet.
    pub fn parse(mut bytes: &[u8]) -> Result<(Header, usize)> {
        let input = &mut bytes;
        if take(input)? != *MAGIC {
            return Err(damaged(
                "a part does not begin like those that this version writes",
            ));
        }
        let backup = take(input)?;
        let number = take(input)?;
        let [kind] = take(input)?;
        let kind = PartKind::ALL
            .into_iter()
            .find(|candidate| *candidate as u8 == kind);
        let header = Header {
            backup: Uuid::from_bytes(backup),
            number: u32::from_be_bytes(number),
            kind: kind.ok_or_else(|| damaged("a part is of an unknown kind"))?,
            rows: u64::from_be_bytes(take(input)?),
        };
        match HEADER_BYTES + u32::from_be_bytes(take(input)?) as usize + CHECKSUM_BYTES {
            length @ ..=PART_BYTES_MAX => Ok((header, length)),
            _ => Err(damaged("a part is too long")),
        }
    }
}

impl BackupPart<'_> {
    /// Parses the header. Fails with [`DAMAGED`] if the length or the checksum is wrong.
    pub fn open(bytes: &[u8]) -> Result<BackupPart<'_>> {
        let (header, length) = Header::parse(bytes)?;
        let number = header.number;
        if bytes.len() != length {
            return Err(damaged(format!("part {number} has the wrong length")));
        }
        let (checked, checksum) = bytes.split_at(length - CHECKSUM_BYTES);
        if Sha256::digest(checked)[..] != *checksum {
            return Err(damaged(format!("part {number} has the wrong checksum")));
        }
        let compressed = &checked[HEADER_BYTES..];
        Ok(BackupPart { header, compressed })
    }

    /// Decompresses the content. Fails with [`DAMAGED`] if it is invalid or too long for its kind.
    pub fn content(&self) -> Result<Vec<u8>> {
        let most = self.header.kind.bytes_max();
        let mut content = Vec::new();
        let mut decoder = DeflateDecoder::new(self.compressed).take(most as u64 + 1);
        match decoder.read_to_end(&mut content) {
            Ok(length) if length <= most => Ok(content),
            Ok(_) => Err(damaged("the content of a part is too long")),
            Err(error) => Err(damaged(error)),
        }
    }

    /// Decodes the first part of a backup. Fails with [`DAMAGED`] for any other part.
    pub fn head(&self) -> Result<Head> {
        match self.header.kind {
            PartKind::Head if self.header.number == 0 => self.decode(),
            _ => Err(damaged("its first part is missing")),
        }
    }

    pub(super) fn decode<T: DeserializeOwned>(&self) -> Result<T> {
        let content = self.content()?;
        // The length of the content is limited, and with it the memory.
        msgpack::decode_untrusted(&content, &|| true).map_err(damaged)
    }
}

pub(super) fn encode(value: &impl Serialize) -> Result<Vec<u8>> {
    msgpack::encode(value).map_err(|error| Error::internal(error.to_string()))
}

/// Takes bytes from the beginning of the input.
pub(super) fn take<const N: usize>(input: &mut &[u8]) -> Result<[u8; N]> {
    let (bytes, rest) = input.split_first_chunk().ok_or_else(cut_off)?;
    *input = rest;
    Ok(*bytes)
}

/// The error for a truncated backup.
pub fn cut_off() -> Error {
    damaged("it ends too early")
}

/// An error with the code [`DAMAGED`], whose message ends with `reason`.
pub fn damaged(reason: impl std::fmt::Display) -> Error {
    Error::new(DAMAGED, format!("the backup is damaged: {reason}"))
}

/// Prints microseconds since 1970 as a timestamp in UTC.
pub fn shown_time(micros: i64) -> String {
    let time = Value::Timestamptz(micros.clamp(0, 1 << 57) + UNIX_EPOCH);
    text::to_text(&time, &Type::TIMESTAMPTZ, Io::stored())
}
