//! Converts the texts of the binary log to UTF-8, exactly as the server does for a query.
//!
//! The server's character sets differ from the standards of the same names. So it is asked for the
//! meaning of each character.

use std::collections::HashMap;

use pyql_db_server::connection::Result;

use crate::session::Session;

/// The character sets with up to two bytes in a character, or three after the byte 143.
const WITH_SEVERAL_BYTES: [&str; 8] = [
    "big5", "cp932", "eucjpms", "euckr", "gb2312", "gbk", "sjis", "ujis",
];
const CHARACTER_BYTES_MAX: usize = 3;

/// The character set that has too many characters to ask for.
pub(super) const UNREADABLE: &str = "gb18030";

/// The conversion of one character set.
pub(super) enum TextDecoder {
    /// For UTF-8, and for values that are no text.
    Unchanged,
    Utf16(fn([u8; 2]) -> u16),
    Utf32,
    /// The UTF-8 of each character.
    Listed(HashMap<Vec<u8>, Vec<u8>>),
}

/// The name of a collation's character set.
pub(super) fn charset(collation: &str) -> &str {
    collation.split('_').next().unwrap_or_default()
}

impl TextDecoder {
    pub(super) async fn new(session: &mut Session, charset: &str) -> Result<TextDecoder> {
        Ok(match charset {
            "" | "binary" | "utf8" | "utf8mb3" | "utf8mb4" => TextDecoder::Unchanged,
            "ucs2" | "utf16" => TextDecoder::Utf16(u16::from_be_bytes),
            "utf16le" => TextDecoder::Utf16(u16::from_le_bytes),
            "utf32" => TextDecoder::Utf32,
            _ => {
                let rows = session.fetch(&characters(charset)).await?;
                let pairs = rows
                    .iter()
                    .filter_map(|row| Some((row.bytes(0)?.to_vec(), row.bytes(1)?.to_vec())));
                TextDecoder::Listed(pairs.collect())
            }
        })
    }

    /// Returns `None` if the bytes are no text of the character set.
    pub(super) fn decode(&self, bytes: Vec<u8>) -> Option<Vec<u8>> {
        match self {
            TextDecoder::Unchanged => Some(bytes),
            TextDecoder::Utf16(unit) => {
                let units = bytes
                    .chunks(2)
                    .map(|chunk| chunk.try_into().ok().map(*unit));
                let units = units.collect::<Option<Vec<u16>>>()?;
                Some(String::from_utf16(&units).ok()?.into_bytes())
            }
            TextDecoder::Utf32 => {
                let character =
                    |bytes: &[u8]| char::from_u32(u32::from_be_bytes(bytes.try_into().ok()?));
                Some(
                    bytes
                        .chunks(4)
                        .map(character)
                        .collect::<Option<String>>()?
                        .into_bytes(),
                )
            }
            TextDecoder::Listed(characters) => {
                let mut rest = &bytes[..];
                let mut text = Vec::with_capacity(bytes.len());
                while !rest.is_empty() {
                    let (code, character) = (1..=CHARACTER_BYTES_MAX)
                        .find_map(|length| characters.get_key_value::<[u8]>(rest.get(..length)?))?;
                    text.extend_from_slice(character);
                    rest = &rest[code.len()..];
                }
                Some(text)
            }
        }
    }
}

/// The query for the bytes and the UTF-8 of all characters of a set. MySQL converts the mere beginning of
/// some characters to an empty text.
fn characters(charset: &str) -> String {
    let is_wide = WITH_SEVERAL_BYTES.contains(&charset);
    let text = format!("CONVERT(code USING {charset})");
    format!(
        "WITH RECURSIVE bytes (b) AS (SELECT 0 UNION ALL SELECT b + 1 FROM bytes WHERE b < 255), \
         codes (code) AS (SELECT char(b) FROM bytes \
             UNION ALL SELECT char(x.b, y.b) FROM bytes x, bytes y WHERE {is_wide} AND x.b > 127 AND y.b > 63 \
             UNION ALL SELECT char(143, x.b, y.b) FROM bytes x, bytes y WHERE {is_wide} AND x.b > 160 AND y.b > 160) \
         SELECT code, CONVERT({text} USING utf8mb4) FROM codes WHERE char_length(CONVERT({text} USING utf8mb4)) = 1 AND hex({text}) = hex(code)"
    )
}
