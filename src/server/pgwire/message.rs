//! Decodes the client's messages.
//!
//! The library pgwire also has decoders, but they accept a missing terminator, and
//! replace invalid UTF-8. Here every read is checked: a body that is too
//! short or too long is an error 08P01, and invalid text is an error 22021.

use std::borrow::Cow;

use pgwire::messages::extendedquery::{TARGET_TYPE_BYTE_PORTAL, TARGET_TYPE_BYTE_STATEMENT};
use pyql_base::error::{Error, Result, SqlState};
use pyql_parser::parse::refuse_escaped_quotes;
use pyql_types::encoding::{Encoding, utf8};
use pyql_types::settings::Io;
use pyql_types::{Type, Value, text as text_format};

use super::error::protocol_violation;

/// Reads the body of a message from its start.
#[derive(Clone)]
pub(super) struct MessageReader<'a> {
    rest: &'a [u8],
}

pub(super) struct Parse<'a> {
    pub(super) name: &'a str,
    pub(super) sql: &'a str,
    pub(super) types: Vec<u32>,
}

pub(super) struct Bind<'a> {
    pub(super) portal: &'a str,
    pub(super) statement: &'a str,
    pub(super) parameter_formats: Codes<'a>,
    pub(super) parameters: Parameters<'a>,
    pub(super) result_formats: Codes<'a>,
}

/// The arguments and formats of a call are those of a Bind message without names.
pub(super) struct FunctionCall<'a> {
    pub(super) oid: u32,
    pub(super) bind: Bind<'a>,
}

/// Format codes in the encoding of the message.
#[derive(Clone, Copy)]
pub(super) struct Codes<'a>(&'a [u8]);

/// Parameters in the encoding of the message. They were already checked.
#[derive(Clone)]
pub(super) struct Parameters<'a> {
    left: usize,
    reader: MessageReader<'a>,
}

/// The object of a Describe or Close message.
pub(super) enum StatementOrPortal<'a> {
    Statement(&'a str),
    Portal(&'a str),
}

pub(super) struct Execute<'a> {
    pub(super) portal: &'a str,
    /// The maximum number of rows; `None` for all. As in PostgreSQL, a negative
    /// limit means all.
    pub(super) limit: Option<usize>,
}

impl<'a> MessageReader<'a> {
    pub(super) fn new(body: &'a [u8]) -> MessageReader<'a> {
        MessageReader { rest: body }
    }

    pub(super) fn bytes(&mut self, length: usize) -> Result<&'a [u8]> {
        let (bytes, rest) = self
            .rest
            .split_at_checked(length)
            .ok_or_else(|| protocol_violation("insufficient data left in message"))?;
        self.rest = rest;
        Ok(bytes)
    }

    pub(super) fn byte(&mut self) -> Result<u8> {
        Ok(self.bytes(1)?[0])
    }

    pub(super) fn i16(&mut self) -> Result<i16> {
        let bytes = self.bytes(2)?;
        Ok(i16::from_be_bytes([bytes[0], bytes[1]]))
    }

    pub(super) fn i32(&mut self) -> Result<i32> {
        let bytes = self.bytes(4)?;
        Ok(i32::from_be_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]))
    }

    /// Reads an unsigned 16-bit number.
    pub(super) fn count(&mut self) -> Result<usize> {
        Ok(usize::from(self.i16()? as u16))
    }

    /// Reads a string up to its terminating zero byte.
    pub(super) fn string(&mut self) -> Result<&'a str> {
        utf8(self.terminated()?)
    }

    /// Like [`MessageReader::string`], for bytes that need not be UTF-8.
    pub(super) fn terminated(&mut self) -> Result<&'a [u8]> {
        let end = self
            .rest
            .iter()
            .position(|byte| *byte == 0)
            .ok_or_else(|| protocol_violation("invalid string in message"))?;
        let bytes = self.bytes(end)?;
        self.bytes(1)?;
        Ok(bytes)
    }

    /// Reads a length and as many bytes. The length -1 stands for null.
    pub(super) fn value(&mut self) -> Result<Option<&'a [u8]>> {
        match self.i32()? {
            -1 => Ok(None),
            length => {
                let length = usize::try_from(length)
                    .map_err(|_| protocol_violation("invalid length of a value in message"))?;
                self.bytes(length).map(Some)
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    pub(super) fn rest(&self) -> &'a [u8] {
        self.rest
    }

    pub(super) fn end(self) -> Result<()> {
        match self.rest {
            [] => Ok(()),
            _ => Err(protocol_violation("invalid message format")),
        }
    }
}

/// Converts the strings at the start of a message's body to UTF-8.
#[inline]
pub(super) fn with_utf8(body: &[u8], strings: usize, encoding: Encoding) -> Result<Cow<'_, [u8]>> {
    if !encoding.converts() {
        return Ok(Cow::Borrowed(body));
    }
    let parts = body.split_inclusive(|byte| *byte == 0);
    let (text, rest) = body.split_at(parts.take(strings).map(<[u8]>::len).sum());
    Ok(match encoding.decode(text)? {
        Cow::Borrowed(_) => Cow::Borrowed(body),
        Cow::Owned(text) => Cow::Owned([&text, rest].concat()),
    })
}

/// Fails if a statement is not safe in the encoding in which the client has written it.
#[inline]
pub(super) fn check_quotes(sql: &str, encoding: Encoding) -> Result<()> {
    if encoding.converts() && encoding.hides_backslashes() {
        refuse_escaped_quotes(sql)
    } else {
        Ok(())
    }
}

/// Converts a value in text format.
pub(super) fn text_value(bytes: &[u8], ty: &Type, io: Io<'_>) -> Result<Value> {
    let text = utf8(bytes)?;
    if text.contains('\0') {
        return Err(Error::new(
            SqlState::CHARACTER_NOT_IN_REPERTOIRE,
            "invalid byte sequence for encoding \"UTF8\": 0x00",
        ));
    }
    match ty {
        Type::Text => Ok(Value::text(text)),
        ty => text_format::input(text, ty, io),
    }
}

/// Decodes a body that consists of one string, as in Query and CopyFail.
pub(super) fn lone_string(body: &[u8]) -> Result<&str> {
    let mut reader = MessageReader::new(body);
    let text = reader.string()?;
    reader.end()?;
    Ok(text)
}

impl<'a> Parse<'a> {
    pub(super) fn decode(body: &'a [u8]) -> Result<Parse<'a>> {
        let mut reader = MessageReader::new(body);
        let name = reader.string()?;
        let sql = reader.string()?;
        let types = (0..reader.count()?)
            .map(|_| reader.i32().map(|oid| oid as u32))
            .collect::<Result<_>>()?;
        reader.end()?;
        Ok(Parse { name, sql, types })
    }
}

impl<'a> Bind<'a> {
    pub(super) fn decode(body: &'a [u8]) -> Result<Bind<'a>> {
        let mut reader = MessageReader::new(body);
        let portal = reader.string()?;
        let statement = reader.string()?;
        let parameter_formats = Codes::decode(&mut reader)?;
        let parameters = Parameters::decode(&mut reader)?;
        let result_formats = Codes::decode(&mut reader)?;
        reader.end()?;
        Ok(Bind {
            portal,
            statement,
            parameter_formats,
            parameters,
            result_formats,
        })
    }
}

impl<'a> FunctionCall<'a> {
    pub(super) fn decode(body: &'a [u8]) -> Result<FunctionCall<'a>> {
        let mut reader = MessageReader::new(body);
        let oid = reader.i32()? as u32;
        let bind = Bind {
            portal: "",
            statement: "",
            parameter_formats: Codes::decode(&mut reader)?,
            parameters: Parameters::decode(&mut reader)?,
            result_formats: Codes(reader.bytes(2)?),
        };
        reader.end()?;
        Ok(FunctionCall { oid, bind })
    }
}

impl<'a> Parameters<'a> {
    fn decode(reader: &mut MessageReader<'a>) -> Result<Parameters<'a>> {
        let left = reader.count()?;
        let parameters = Parameters {
            left,
            reader: reader.clone(),
        };
        (0..left).try_for_each(|_| reader.value().map(drop))?;
        Ok(parameters)
    }
}

impl<'a> Codes<'a> {
    fn decode(reader: &mut MessageReader<'a>) -> Result<Codes<'a>> {
        let count = reader.count()?;
        reader.bytes(2 * count).map(Codes)
    }

    pub(super) fn iter(self) -> impl ExactSizeIterator<Item = i16> {
        let (codes, _) = self.0.as_chunks::<2>();
        codes.iter().map(|code| i16::from_be_bytes(*code))
    }
}

impl<'a> Iterator for Parameters<'a> {
    type Item = Option<&'a [u8]>;

    fn next(&mut self) -> Option<Option<&'a [u8]>> {
        self.left = self.left.checked_sub(1)?;
        self.reader.value().ok()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl ExactSizeIterator for Parameters<'_> {}

impl<'a> StatementOrPortal<'a> {
    /// Decodes the body. `message` is DESCRIBE or CLOSE, for error messages.
    pub(super) fn decode(body: &'a [u8], message: &str) -> Result<StatementOrPortal<'a>> {
        let mut reader = MessageReader::new(body);
        let kind = reader.byte()?;
        let name = reader.string()?;
        reader.end()?;
        match kind {
            TARGET_TYPE_BYTE_STATEMENT => Ok(StatementOrPortal::Statement(name)),
            TARGET_TYPE_BYTE_PORTAL => Ok(StatementOrPortal::Portal(name)),
            other => Err(protocol_violation(format!(
                "invalid {message} message subtype {other}"
            ))),
        }
    }
}

impl<'a> Execute<'a> {
    pub(super) fn decode(body: &'a [u8]) -> Result<Execute<'a>> {
        let mut reader = MessageReader::new(body);
        let portal = reader.string()?;
        let limit = usize::try_from(reader.i32()?)
            .ok()
            .filter(|limit| *limit > 0);
        reader.end()?;
        Ok(Execute { portal, limit })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_messages_are_decoded() {
        let parse = Parse::decode(b"n\0SELECT $1\0\0\x01\0\0\0\x17").unwrap();
        assert_eq!((parse.name, parse.sql), ("n", "SELECT $1"));
        assert_eq!(parse.types, [23]);
        let bind =
            Bind::decode(b"p\0n\0\0\x01\0\x01\0\x02\0\0\0\x01x\xff\xff\xff\xff\0\0").unwrap();
        let parameters: Vec<_> = bind.parameters.collect();
        assert_eq!(parameters, [Some(&b"x"[..]), None]);
        assert_eq!(bind.parameter_formats.iter().collect::<Vec<_>>(), [1]);
        let limit = |bytes: &[u8]| Execute::decode(bytes).unwrap().limit;
        assert_eq!(limit(b"\0\0\0\0\x05"), Some(5));
        assert_eq!(limit(b"\0\0\0\0\0"), None);
        assert_eq!(limit(b"\0\xff\xff\xff\xff"), None);
    }

    #[test]
    fn truncated_and_overlong_messages_are_rejected() {
        let bind: &[u8] = b"p\0n\0\0\x01\0\x01\0\x01\0\0\0\x01x\0\x01\0\x01";
        for end in 0..bind.len() {
            assert!(Bind::decode(&bind[..end]).is_err(), "{end}");
        }
        assert!(Bind::decode(bind).is_ok());
        assert!(Bind::decode(&[bind, b"\0"].concat()).is_err());
        assert!(Bind::decode(b"\0\0\0\0\0\x01\xff\xff\xff\xfe\0\0").is_err());
        assert!(Parse::decode(b"\0\0\xff\xff").is_err());
        assert!(StatementOrPortal::decode(b"X\0", "CLOSE").is_err());
    }

    #[test]
    fn text_must_be_utf8() {
        let error = lone_string(b"a\xc3(\0").unwrap_err();
        assert_eq!(error.state(), SqlState::CHARACTER_NOT_IN_REPERTOIRE);
        assert_eq!(
            error.message(),
            "invalid byte sequence for encoding \"UTF8\": 0xc3"
        );
    }
}
