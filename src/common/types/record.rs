//! The text form of composite values, `(1,"a b",)`.

use pyql_base::error::{Error, Result, SqlState};

/// Splits a literal into the texts of this many fields. `None` stands for NULL.
pub(super) fn split(literal: &str, count: usize) -> Result<Vec<Option<String>>> {
    let malformed = |detail: &str| {
        let message = format!("malformed record literal: \"{literal}\"");
        Error::new(SqlState::INVALID_TEXT_REPRESENTATION, message).detail(detail)
    };
    let mut rest = literal.trim_ascii_start().chars().peekable();
    if rest.next() != Some('(') {
        return Err(malformed("Missing left parenthesis."));
    }
    let mut fields = Vec::with_capacity(count);
    for position in 0..count {
        if position > 0 && rest.next() != Some(',') {
            return Err(malformed("Too few columns."));
        }
        let mut field = None::<String>;
        let mut is_quoted = false;
        while is_quoted || !matches!(rest.peek(), Some(',' | ')')) {
            let text = field.get_or_insert_default();
            match rest.next() {
                None => return Err(malformed("Unexpected end of input.")),
                Some('\\') => text.extend(rest.next()),
                Some('"') if is_quoted && rest.peek() == Some(&'"') => text.extend(rest.next()),
                Some('"') => is_quoted = !is_quoted,
                Some(other) => text.push(other),
            }
        }
        fields.push(field);
    }
    if rest.next() != Some(')') {
        return Err(malformed("Too many columns."));
    }
    if rest.all(|character| character.is_ascii_whitespace()) {
        Ok(fields)
    } else {
        Err(malformed("Junk after right parenthesis."))
    }
}
