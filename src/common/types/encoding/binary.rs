//! Finds the texts in PostgreSQL's binary formats.
//!
//! What does not have the expected form is copied unchanged, for its reader to refuse.

use pyql_base::error::Result;

use crate::Type;
use crate::packed::Kind;
use crate::ty::Shape;

/// Appends a text in another encoding.
type Convert<'a> = &'a dyn Fn(&[u8], &mut Vec<u8>) -> Result<()>;

/// The size of a count, a length or an oid.
const WORD: usize = 4;

/// Appends a value with its texts converted.
pub(super) fn convert(
    mut bytes: &[u8],
    ty: &Type,
    out: &mut Vec<u8>,
    text: Convert<'_>,
) -> Result<()> {
    let input = &mut bytes;
    match (ty, ty.shape()) {
        (_, Some(Shape::Domain(over))) => return convert(input, over, out, text),
        (Type::Array(element), _) => {
            let dimensions = copy_word(input, out).unwrap_or(0) as usize;
            copy(
                input,
                dimensions.saturating_add(1).saturating_mul(2 * WORD),
                out,
            );
            while sized(input, element, out, text)? {}
        }
        (_, Some(Shape::Hstore)) => {
            copy(input, WORD, out);
            while sized(input, &Type::Text, out, text)? {}
        }
        (Type::Record | Type::Row(_), _) | (_, Some(Shape::Composite { .. })) => {
            fields(input, ty, out, text)?;
        }
        (Type::Packed(Kind::Tsvector, _), _) => lexemes(input, out, text)?,
        (Type::Packed(Kind::Tsquery, _), _) => query_items(input, out, text)?,
        // The version of jsonb is in ASCII.
        (
            Type::Json
            | Type::Jsonb
            | Type::Packed(Kind::Xml | Kind::Refcursor | Kind::Jsonpath, _)
            | Type::Packed(Kind::Ltree | Kind::Lquery | Kind::Ltxtquery, _)
            | Type::Name
            | Type::Unknown,
            _,
        )
        | (Type::Text | Type::Varchar(_) | Type::Char(_), _)
        | (_, Some(Shape::Enum(_) | Shape::Citext | Shape::AsciiCitext)) => {
            return text(input, out);
        }
        _ => {}
    }
    out.extend_from_slice(input);
    Ok(())
}

fn fields(input: &mut &[u8], ty: &Type, out: &mut Vec<u8>, text: Convert<'_>) -> Result<()> {
    for position in 0..copy_word(input, out).unwrap_or(0) as usize {
        let oid = copy_word(input, out);
        let field = match ty {
            Type::Record => oid.and_then(Type::from_oid),
            _ => ty.field(position).map(|field| field.1.clone()),
        };
        if !sized(input, &field.unwrap_or(Type::Bytea), out, text)? {
            break;
        }
    }
    Ok(())
}

/// Converts the lexemes of a tsvector. Each is followed by a 16-bit count and 16-bit positions.
fn lexemes(input: &mut &[u8], out: &mut Vec<u8>, text: Convert<'_>) -> Result<()> {
    copy(input, WORD, out);
    while terminated(input, out, text)? {
        let count = input.first_chunk().copied().map_or(0, u16::from_be_bytes);
        copy(input, 2 + 2 * usize::from(count), out);
    }
    Ok(())
}

fn query_items(input: &mut &[u8], out: &mut Vec<u8>, text: Convert<'_>) -> Result<()> {
    const OPERAND: u8 = 1;
    const PHRASE: u8 = 4;
    copy(input, WORD, out);
    while let Some(&[kind, operator]) = input.first_chunk() {
        match kind {
            // Weights and the mark of a prefix precede the lexeme.
            OPERAND => {
                copy(input, 3, out);
                terminated(input, out, text)?;
            }
            _ if operator == PHRASE => copy(input, 4, out),
            _ => copy(input, 2, out),
        }
    }
    Ok(())
}

/// Converts a text up to a zero byte. Returns `false` if there is none.
fn terminated(input: &mut &[u8], out: &mut Vec<u8>, text: Convert<'_>) -> Result<bool> {
    let Some(length) = input.iter().position(|byte| *byte == 0) else {
        return Ok(false);
    };
    text(&input[..length], out)?;
    *input = &input[length..];
    copy(input, 1, out);
    Ok(true)
}

/// Converts a value after its length. Returns `false` if there is no complete one.
fn sized(input: &mut &[u8], ty: &Type, out: &mut Vec<u8>, text: Convert<'_>) -> Result<bool> {
    let length = match copy_word(input, out) {
        None => return Ok(false),
        Some(u32::MAX) => return Ok(true),
        Some(length) => length as usize,
    };
    let Some(value) = input.split_off(..length) else {
        return Ok(false);
    };
    let start = out.len();
    convert(value, ty, out, text)?;
    let length = (out.len() - start) as u32;
    out[start - WORD..start].copy_from_slice(&length.to_be_bytes());
    Ok(true)
}

fn copy_word(input: &mut &[u8], out: &mut Vec<u8>) -> Option<u32> {
    let word = input.first_chunk().copied().map(u32::from_be_bytes);
    copy(input, WORD, out);
    word
}

fn copy(input: &mut &[u8], length: usize, out: &mut Vec<u8>) {
    let (copied, rest) = input.split_at(length.min(input.len()));
    out.extend_from_slice(copied);
    *input = rest;
}
