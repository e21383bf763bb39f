//! Translates defaults and checks of SQLite to PostgreSQL.
//!
//! Only expressions that mean the same in both are translated: comparisons of
//! columns with constants, joined by AND, OR and NOT. Everything else is refused
//! by the caller.

use super::token::{Token, tokens};
use crate::engine::existing::Column;
use crate::plan::parse::literal;
use crate::types::Type;
use crate::types::name::quote;

/// Keywords that mean the same in both databases.
const KEYWORDS: [&str; 8] = ["AND", "OR", "NOT", "IN", "IS", "NULL", "BETWEEN", "LENGTH"];

/// Operators that mean the same in both databases.
const SIGNS: [&str; 11] = ["(", ")", ",", "=", "<>", "!=", "<", "<=", ">", ">=", "+"];

/// Translates a column's default. Returns `None` if it cannot be translated, and
/// an empty text for NULL.
pub(super) fn default(sql: &str, ty: &Type) -> Option<String> {
    let tokens = tokens(sql);
    let mut tokens = tokens.as_slice();
    while let [first, inner @ .., last] = tokens
        && first.is("(")
        && last.is(")")
    {
        tokens = inner;
    }
    let constant = match tokens {
        [word] if word.is("NULL") => return Some(String::new()),
        [word] if word.is("CURRENT_TIMESTAMP") => return current_time(ty),
        [word @ Token::Word(text)] if word.is("TRUE") || word.is("FALSE") => text.clone(),
        [Token::Text(text) | Token::Name(text) | Token::Number(text)] => text.clone(),
        [sign, Token::Number(number)] if sign.is("-") => format!("-{number}"),
        [sign, Token::Number(number)] if sign.is("+") => number.clone(),
        _ => return None,
    };
    Some(match (ty, constant.to_ascii_uppercase().as_str()) {
        (Type::Bool, "1" | "TRUE") => "true".to_owned(),
        (Type::Bool, "0" | "FALSE") => "false".to_owned(),
        (Type::Bool | Type::Bytea, _) => return None,
        (ty, "TRUE") if ty.is_number() => "1".to_owned(),
        (ty, "FALSE") if ty.is_number() => "0".to_owned(),
        (ty, _) if ty.is_number() => constant.parse::<f64>().ok().map(|_| constant)?,
        _ => literal(&constant),
    })
}

/// SQLite's CURRENT_TIMESTAMP is in UTC, without fractions of a second.
fn current_time(ty: &Type) -> Option<String> {
    let now = "date_trunc('second', timezone('UTC', now()))";
    match ty {
        Type::Timestamp(_) => Some(now.to_owned()),
        ty if ty.is_string() => Some(format!("to_char({now}, 'YYYY-MM-DD HH24:MI:SS')")),
        _ => None,
    }
}

/// The conditions of all CHECK constraints in the text of a CREATE TABLE, as far
/// as they can be translated.
pub(super) fn checks(definition: &[Token], columns: &[Column]) -> Vec<Option<String>> {
    let mut checks = Vec::new();
    for (place, token) in definition.iter().enumerate() {
        if !token.is("CHECK") {
            continue;
        }
        let mut depth = 0_usize;
        let condition = definition[place + 1..].iter().take_while(|token| {
            if token.is("(") {
                depth += 1;
            } else if token.is(")") {
                depth = depth.saturating_sub(1);
            }
            depth > 0
        });
        let condition: Vec<&Token> = condition.skip(1).collect();
        match boolean_range(&condition, columns) {
            // A boolean column has no other values.
            true => {}
            false => checks.push(translate(&condition, columns)),
        }
    }
    checks
}

/// Whether this is `column IN (0, 1)` for a boolean column, which some programs
/// add.
fn boolean_range(condition: &[&Token], columns: &[Column]) -> bool {
    let [column, keyword, open, first, comma, second, close] = condition else {
        return false;
    };
    let is_number = |token: &Token, text: &str| *token == Token::Number(text.to_owned());
    let column = named(column, columns);
    column.is_some_and(|column| column.ty == Some(Type::Bool))
        && (keyword.is("IN") && open.is("(") && comma.is(",") && close.is(")"))
        && is_number(first, "0")
        && is_number(second, "1")
}

fn named<'a>(token: &Token, columns: &'a [Column]) -> Option<&'a Column> {
    let (Token::Word(name) | Token::Name(name)) = token else {
        return None;
    };
    let mut columns = columns.iter();
    columns.find(|column| column.name.eq_ignore_ascii_case(name))
}

fn translate(condition: &[&Token], columns: &[Column]) -> Option<String> {
    let mut text = String::new();
    for token in condition {
        let part = match token {
            Token::Word(word) if KEYWORDS.iter().any(|it| word.eq_ignore_ascii_case(it)) => {
                word.clone()
            }
            Token::Sign(sign) if sign == "==" => "=".to_owned(),
            Token::Sign(sign) if SIGNS.contains(&sign.as_str()) => sign.clone(),
            Token::Number(number) if number.parse::<f64>().is_ok() => number.clone(),
            Token::Text(text) => literal(text),
            token => quote(&named(token, columns)?.name),
        };
        if !text.is_empty() {
            text.push(' ');
        }
        text.push_str(&part);
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn column(name: &str, ty: Type) -> Column {
        Column {
            name: name.to_owned(),
            declared: ty.to_string(),
            ty: Some(ty),
            not_null: false,
            default: None,
            identity: None,
            generated: None,
        }
    }

    #[test]
    fn defaults() {
        let cases = [
            ("5", Type::Int8, Some("5")),
            ("(-1.5)", Type::Float8, Some("-1.5")),
            ("'it''s'", Type::Text, Some("'it''s'")),
            ("\"abc\"", Type::Text, Some("'abc'")),
            ("NULL", Type::Int8, Some("")),
            ("1", Type::Bool, Some("true")),
            ("'x'", Type::Bool, None),
            ("'x'", Type::Int8, None),
            ("abs(1)", Type::Int8, None),
            ("x'00'", Type::Bytea, None),
            ("CURRENT_TIMESTAMP", Type::Int8, None),
        ];
        for (sql, ty, expected) in cases {
            assert_eq!(default(sql, &ty).as_deref(), expected, "{sql} as {ty}");
        }
    }

    #[test]
    fn conditions() {
        let columns = [column("Qty", Type::Int8), column("ok", Type::Bool)];
        let cases = [
            (
                "qty > 0 AND qty == 1",
                vec![Some("\"Qty\" > 0 AND \"Qty\" = 1")],
            ),
            (
                "length(\"Qty\") IN (1, 'a')",
                vec![Some("length ( \"Qty\" ) IN ( 1 , 'a' )")],
            ),
            ("ok IN (0, 1)", vec![]),
            ("qty LIKE 'a'", vec![None]),
            ("qty / 2 > 1", vec![None]),
            ("abs(qty) > 1", vec![None]),
        ];
        for (sql, expected) in cases {
            let definition = tokens(&format!(
                "CREATE TABLE t (Qty INT CHECK ({sql}), ok BOOLEAN)"
            ));
            let found = checks(&definition, &columns);
            let found: Vec<Option<&str>> = found.iter().map(|it| it.as_deref()).collect();
            assert_eq!(found, expected, "{sql}");
        }
    }
}
