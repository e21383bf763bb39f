//! Reads the binary format: a header, rows whose fields follow their lengths, and a trailer.

use bytes::{Buf, BytesMut};
use pyql_base::error::{Error, Result, SqlState};
use pyql_plan::statement::CopyFrom;
use pyql_types::encoding::Encoding;
use pyql_types::modifier::fit;
use pyql_types::{Type, Value, binary};

use crate::malformed;
use crate::row::{InputRow, Origin};

/// The signature at the start of a binary stream.
pub(crate) const SIGNATURE: &[u8] = b"PGCOPY\n\xff\r\n\0";

/// The flag of a stream whose rows have oids.
const WITH_OIDS: u32 = 1 << 16;

/// The flags that a reader must understand.
const CRITICAL_FLAGS: u32 = 0xffff_0000;

/// The length from which on PostgreSQL refuses a field without waiting for it.
const FIELD_BYTES_LIMIT: usize = (1 << 30) - 1;

/// Cuts a binary stream into rows.
pub(crate) struct BinaryReader {
    pending: BytesMut,
    /// The client's encoding. As in PostgreSQL, the option ENCODING has no effect.
    encoding: Encoding,
    expected: Part,
    /// The number of the row that is being read.
    number: u64,
    is_closed: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Part {
    Header,
    Row,
    /// The trailer was read.
    Nothing,
}

impl BinaryReader {
    pub(crate) fn new(encoding: Encoding) -> BinaryReader {
        BinaryReader {
            pending: BytesMut::new(),
            encoding,
            expected: Part::Header,
            number: 1,
            is_closed: false,
        }
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.pending.extend_from_slice(bytes);
    }

    pub(crate) fn close(&mut self) {
        self.is_closed = true;
    }

    /// The number of bytes that are buffered.
    pub(crate) fn waiting(&self) -> usize {
        self.pending.len()
    }

    /// The number of the row that is being read.
    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    /// Returns the next row, or `None` if that is incomplete or the data have ended.
    pub(crate) fn next(&mut self, copy: &CopyFrom) -> Result<Option<InputRow>> {
        if self.expected == Part::Header {
            let Some(length) = self.header_length()? else {
                return Ok(None);
            };
            self.pending.advance(length);
            self.expected = Part::Row;
        }
        let origin = Origin::of_line(self.number);
        if self.expected == Part::Row && self.pending.starts_with(&(-1_i16).to_be_bytes()) {
            self.pending.advance(size_of::<i16>());
            self.expected = Part::Nothing;
        }
        if self.expected == Part::Nothing && !self.pending.is_empty() {
            return Err(origin.locate(copy, malformed("received copy data after EOF marker")));
        }

        // As in PostgreSQL, the trailer may be missing or incomplete. The start of a row proves that the
        // file is cut, which PostgreSQL overlooks.
        if self.is_closed && matches!(self.pending[..], [0..=0x7f]) {
            return Err(origin.locate(copy, malformed("COPY data end in a row's field count")));
        }
        let mut rest = &self.pending[..];
        let Ok(count) = rest.try_get_i16() else {
            return Ok(None);
        };
        let width = copy.columns.len();
        if usize::try_from(count) != Ok(width) {
            let message = format!("row field count is {count}, expected {width}");
            return Err(origin.locate(copy, malformed(message)));
        }
        if !self.is_closed && !has_fields(rest, width) {
            return Ok(None);
        }

        let mut values = Vec::with_capacity(width);
        for position in 0..width {
            let value = self.value(&mut rest, &copy.column_of(position).ty);
            values.push(value.map_err(|error| origin.locate_field(copy, position, error))?);
        }
        let length = self.pending.len() - rest.len();
        self.pending.advance(length);
        self.number += 1;
        Ok(Some(InputRow {
            values,
            defaulted: Vec::new(),
            origin,
        }))
    }

    /// Checks the header. Returns `None` if it is incomplete.
    fn header_length(&self) -> Result<Option<usize>> {
        const UNRECOGNIZED: &str = "COPY file signature not recognized";
        let invalid = |reason: &str| malformed(format!("invalid COPY file header ({reason})"));
        let incomplete = |error| if self.is_closed { Err(error) } else { Ok(None) };
        let Some((signature, mut rest)) = self.pending.split_at_checked(SIGNATURE.len()) else {
            return incomplete(malformed(UNRECOGNIZED));
        };
        if signature != SIGNATURE {
            return Err(malformed(UNRECOGNIZED));
        }
        let Ok(flags) = rest.try_get_u32() else {
            return incomplete(invalid("missing flags"));
        };
        if flags & WITH_OIDS != 0 {
            return Err(invalid("WITH OIDS"));
        }
        if flags & CRITICAL_FLAGS != 0 {
            return Err(malformed("unrecognized critical flags in COPY file header"));
        }
        let Ok(extension) = rest.try_get_i32() else {
            return incomplete(invalid("missing length"));
        };
        let extension = usize::try_from(extension).map_err(|_| invalid("missing length"))?;
        match rest.get(extension..) {
            Some(rows) => Ok(Some(self.pending.len() - rows.len())),
            None => incomplete(invalid("wrong length")),
        }
    }

    fn value(&self, rest: &mut &[u8], ty: &Type) -> Result<Value> {
        let bytes = match take_field(rest) {
            RawField::Bytes(bytes) => self.encoding.decode_binary(bytes, ty)?,
            RawField::Null => return Ok(Value::Null),
            RawField::Incomplete => return Err(malformed("unexpected EOF in COPY data")),
            RawField::NegativeLength => return Err(malformed("invalid field size")),
            RawField::TooLong(length) => {
                let error = Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "out of memory");
                return Err(error.detail(format!("The field claims to have {length} bytes.")));
            }
        };
        let ty = ty.keeping_blanks();
        fit(binary::receive(&bytes, ty)?, ty, false)
    }
}

enum RawField<'a> {
    Bytes(&'a [u8]),
    Null,
    Incomplete,
    NegativeLength,
    TooLong(usize),
}

fn take_field<'a>(rest: &mut &'a [u8]) -> RawField<'a> {
    match rest
        .try_get_i32()
        .map(|length| (length, usize::try_from(length)))
    {
        Ok((_, Ok(length @ FIELD_BYTES_LIMIT..))) => RawField::TooLong(length),
        Ok((_, Ok(length))) => rest
            .split_off(..length)
            .map_or(RawField::Incomplete, RawField::Bytes),
        Ok((-1, _)) => RawField::Null,
        Ok(_) => RawField::NegativeLength,
        Err(_) => RawField::Incomplete,
    }
}

/// Whether more bytes would not change what reading this many fields gives.
fn has_fields(mut rest: &[u8], count: usize) -> bool {
    for _ in 0..count {
        match take_field(&mut rest) {
            RawField::Bytes(_) | RawField::Null => {}
            RawField::Incomplete => return false,
            RawField::NegativeLength | RawField::TooLong(_) => break,
        }
    }
    true
}
