//! The character sets of columns.

use encoding_rs::Encoding;
use pyql_source::layout::NUL_SUBSTITUTE;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Charset {
    Unicode,
    /// UTF-8 of at most three bytes.
    BasicPlane,
    Ascii,
    Other(&'static Encoding),
    /// Only the server knows which characters it has.
    Unknown,
}

impl Charset {
    /// The character set of a collation, or the one with this name.
    pub(crate) fn of(collation: &str) -> Charset {
        let label = match collation.split('_').next().unwrap_or_default() {
            "" | "utf8mb4" | "binary" => return Charset::Unicode,
            "utf8" | "utf8mb3" => return Charset::BasicPlane,
            "ascii" => return Charset::Ascii,
            "ucs2" | "utf16" => "utf-16be",
            "latin7" => "iso-8859-13",
            "cp932" => "shift_jis",
            "koi8r" => "koi8-r",
            label @ ("latin1" | "latin2" | "cp1250" | "cp1251" | "cp1257" | "cp866" | "gbk"
            | "utf16le") => label,
            _ => return Charset::Unknown,
        };
        Encoding::for_label(label.replace("utf16le", "utf-16le").as_bytes())
            .map_or(Charset::Unknown, Charset::Other)
    }

    /// Whether a text can be stored, as far as that is known.
    pub(crate) fn holds(self, text: &str) -> bool {
        match self {
            Charset::Unicode | Charset::Unknown => true,
            Charset::BasicPlane => text.chars().all(|character| character.len_utf8() < 4),
            Charset::Ascii => text.is_ascii(),
            Charset::Other(encoding) => !encoding.encode(text).2,
        }
    }

    /// The condition of PostgreSQL that a column has only characters of this set, if there is one.
    pub(crate) fn condition(self, column: &str) -> Option<String> {
        let others = match self {
            Charset::BasicPlane => {
                return Some(format!(
                    "{column}::text COLLATE \"C\" !~ '[\\U00010000-\\U0010FFFF]'"
                ));
            }
            Charset::Ascii => String::new(),
            Charset::Other(encoding) if encoding.is_single_byte() => {
                let upper: Vec<_> = (0x80..=0xff_u8).collect();
                let text = encoding.decode_without_bom_handling(&upper).0;
                let escaped = |character: char| {
                    if character.is_alphanumeric() {
                        character.to_string()
                    } else {
                        format!("\\u{:04x}", u32::from(character))
                    }
                };
                text.chars()
                    .filter(|character| *character != char::REPLACEMENT_CHARACTER)
                    .map(escaped)
                    .collect()
            }
            _ => return None,
        };
        Some(format!(
            "{column}::text COLLATE \"C\" !~ '[^\\u0001-\\u007f{others}{NUL_SUBSTITUTE}]'"
        ))
    }
}
