//! Converts single characters outside of ASCII.
//!
//! The tables are those of encoding_rs, which follows the standard for web pages. That standard
//! reads some encodings as larger ones, so these are restricted here.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::LazyLock;

use encoding_rs::{DecoderResult, EncoderResult, Encoding as Table};

/// The maximum length of a character in any encoding.
pub(super) const CHARACTER_BYTES_MAX: usize = 4;

/// The bytes of the two-byte characters in EUC.
const EUC_BYTES: RangeInclusive<u8> = 0xa1..=0xfe;

/// The control characters of ISO 8859, which have the same numbers in Unicode.
const CONTROLS: RangeInclusive<u32> = 0x80..=0x9f;

const PRIVATE_USE: RangeInclusive<char> = '\u{e000}'..='\u{f8ff}';

/// The characters of EUC_JP with three bytes, which its table only decodes.
static SUPPLEMENT: LazyLock<HashMap<char, [u8; 3]>> = LazyLock::new(|| {
    let charset = Charset(ByteLayout::EucJp, encoding_rs::EUC_JP);
    let all = EUC_BYTES.flat_map(|row| EUC_BYTES.map(move |cell| [0x8f, row, cell]));
    all.filter_map(|bytes| Some((charset.decode(&bytes)?, bytes)))
        .collect()
});

/// How an encoding uses its table.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum ByteLayout {
    /// One byte, with control characters where the table may have those of Windows.
    Iso,
    /// One byte. Where the table has control characters, there are none.
    Windows,
    /// As `Windows`, with two box-drawing characters where the table has Belarusian letters.
    Ukrainian,
    /// Two of [`EUC_BYTES`].
    Euc,
    /// Two of [`EUC_BYTES`], or a shift byte followed by one or two of them.
    EucJp,
    ShiftJis,
    /// Any two bytes.
    Pair,
    /// Two bytes, or four if the second is a digit.
    Gb18030,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Charset(pub(super) ByteLayout, pub(super) &'static Table);

impl Charset {
    /// The length of the character at the start of the bytes, which may be more than there are.
    pub(super) fn length(self, bytes: &[u8]) -> usize {
        match (self.0, bytes) {
            (_, [] | [..0x80, ..])
            | (ByteLayout::Iso | ByteLayout::Windows | ByteLayout::Ukrainian, _) => 1,
            (ByteLayout::ShiftJis, [0xa1..=0xdf, ..]) => 1,
            (ByteLayout::EucJp, [0x8f, ..]) => 3,
            (ByteLayout::Gb18030, [_, b'0'..=b'9', ..]) => 4,
            _ => 2,
        }
    }

    /// Whether the bytes have the form of one character, even if there is no such character.
    pub(super) fn is_well_formed(self, bytes: &[u8]) -> bool {
        let are_euc = |bytes: &[u8]| bytes.iter().all(|byte| EUC_BYTES.contains(byte));
        bytes.len() == self.length(bytes)
            && match (self.0, bytes) {
                (_, [_]) => true,
                (ByteLayout::EucJp, [0x8e, kana]) => (0xa1..=0xdf).contains(kana),
                (ByteLayout::EucJp, [0x8f, rest @ ..]) => are_euc(rest),
                (ByteLayout::Euc | ByteLayout::EucJp, _) => are_euc(bytes),
                (ByteLayout::ShiftJis, [0x81..=0x9f | 0xe0..=0xfc, 0x40..=0x7e | 0x80..=0xfc]) => {
                    true
                }
                (ByteLayout::Pair, [_, 1..=0xff]) => true,
                (ByteLayout::Gb18030, [0x81..=0xfe, 0x40..=0x7e | 0x80..=0xfe]) => true,
                (ByteLayout::Gb18030, [0x81..=0xfe, _, 0x81..=0xfe, b'0'..=b'9']) => true,
                _ => false,
            }
    }

    pub(super) fn decode(self, bytes: &[u8]) -> Option<char> {
        let table = match (self.0, bytes) {
            _ if !self.is_well_formed(bytes) => return None,
            (ByteLayout::Iso, [byte @ ..=0x9f]) => return Some(char::from(*byte)),
            // Later additions to the tables, some of which only their decoders know.
            (ByteLayout::Windows, [0xca]) if self.1 == encoding_rs::WINDOWS_1255 => return None,
            (ByteLayout::Pair, [..=0xa0 | 0xfa.., _]) if self.1 == encoding_rs::BIG5 => {
                return None;
            }
            (ByteLayout::Ukrainian, [0xae | 0xbe]) => encoding_rs::KOI8_R,
            _ => self.1,
        };
        let mut buffer = [0; 4 * CHARACTER_BYTES_MAX];
        let mut decoder = table.new_decoder_without_bom_handling();
        let (result, _, length) =
            decoder.decode_to_utf8_without_replacement(bytes, &mut buffer, true);
        let mut decoded = str::from_utf8(&buffer[..length]).ok()?.chars();
        if result != DecoderResult::InputEmpty {
            return None;
        }
        let character = decoded.next()?;
        let is_control = self.0 == ByteLayout::Windows && CONTROLS.contains(&character.into());
        let is_private = self.0 != ByteLayout::Gb18030 && PRIVATE_USE.contains(&character);
        (!is_control && !is_private && decoded.next().is_none()).then_some(character)
    }

    /// Appends a character. Returns `false` if the encoding lacks it.
    pub(super) fn encode(self, character: char, out: &mut Vec<u8>) -> bool {
        let table = match (self.0, character) {
            (ByteLayout::Iso, '\u{80}'..='\u{9f}') => {
                out.push(character as u8);
                return true;
            }
            (ByteLayout::Ukrainian, '╝' | '╬') => encoding_rs::KOI8_R,
            _ => self.1,
        };
        let mut text = [0; CHARACTER_BYTES_MAX];
        let mut buffer = [0; 4 * CHARACTER_BYTES_MAX];
        let text = character.encode_utf8(&mut text);
        let mut encoder = table.new_encoder();
        let (result, _, length) =
            encoder.encode_from_utf8_without_replacement(text, &mut buffer, true);
        let bytes = &buffer[..length];
        // Some tables give similar characters, among them the backslash.
        let is_same = result == EncoderResult::InputEmpty && self.decode(bytes) == Some(character);
        let found = match self.0 {
            _ if is_same => Some(bytes),
            ByteLayout::EucJp => SUPPLEMENT.get(&character).map(|bytes| bytes.as_slice()),
            _ => None,
        };
        out.extend_from_slice(found.unwrap_or_default());
        found.is_some()
    }
}
