//! Finds the casts in a stored text, which are the only places where it names types.

use std::ops::Range;

use pyql_base::error::Result;

use super::lexer::{self, Token};

/// The type after a `::`.
pub struct Cast {
    pub path: Vec<String>,
    /// The bytes of the path in the text.
    pub range: Range<usize>,
    pub is_array: bool,
    /// The operand and its bytes in the text, if it is a string literal.
    pub literal: Option<(String, Range<usize>)>,
}

/// Returns the casts in the order of the text.
pub fn find(text: &str) -> Result<Vec<Cast>> {
    let tokens = lexer::tokens(text)?;
    let token = |at: usize| tokens.get(at).map(|it| &it.token);
    let is_mark = |at, mark| token(at) == Some(&Token::Punctuation(mark));
    let mut casts = Vec::new();
    for at in (1..tokens.len().saturating_sub(1)).filter(|at| is_mark(*at, "::")) {
        let mut path = Vec::new();
        let mut last = at;
        while let Some(Token::Word { text, .. }) = token(last + 1) {
            path.push(text.clone());
            last += 1;
            if !is_mark(last + 1, ".") {
                break;
            }
            last += 1;
        }
        let operand = &tokens[at - 1];
        let literal = match &operand.token {
            Token::String(value) => Some((value.clone(), operand.start..operand.end)),
            _ => None,
        };
        casts.push(Cast {
            path,
            range: tokens[at + 1].start..tokens[last].end,
            is_array: is_mark(last + 1, "["),
            literal,
        });
    }
    Ok(casts)
}
