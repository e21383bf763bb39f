//! Finds the expressions in the text of a CREATE TABLE, and has them translated.

use pyql_existing::expression::Dialect;
use pyql_existing::{Column, Constraint, Existing, Table, advice_with_statement, expression};
use pyql_types::Type;
use pyql_types::name::quote;

use super::token::Token;

/// Adds the checks and the expressions of generated columns to a table that has its columns.
pub(super) fn add_expressions(definition: &[Token], table: &mut Table, found: &mut Existing) {
    let body = definition
        .iter()
        .position(|it| it.is("("))
        .map_or(&[][..], |at| enclosed(&definition[at..]));
    let mut depth = 0;
    let parts: Vec<&[Token]> = body
        .split(|it| enter(&mut depth, it) == 0 && it.is(","))
        .collect();
    // The columns come first. In PostgreSQL, one generated column cannot use another.
    let plain = table
        .columns
        .iter()
        .zip(&parts)
        .filter(|(_, part)| after("AS", part).next().is_none());
    let plain: Vec<Column> = plain.map(|(column, _)| column.clone()).collect();
    for (column, part) in table.columns.iter_mut().zip(&parts) {
        let (Some(sql), Some(ty)) = (after("AS", part).next(), &column.ty) else {
            continue;
        };
        column.generated = expression::value(&sql, Dialect::Sqlite, &plain, ty);
        if column.generated.is_none() {
            let drop = format!(
                "ALTER TABLE {} DROP COLUMN {}",
                quote(&table.name),
                quote(&column.name)
            );
            found.refuse(
                format!("column {} of table {}", column.name, table.name),
                format!("its expression {sql} may differ in PostgreSQL"),
                advice_with_statement("Drop it, and compute it in a view later.", &drop),
            );
        }
    }
    for sql in after("CHECK", body) {
        match expression::condition(&sql, Dialect::Sqlite, &table.columns) {
            Some(condition) if is_boolean_range(&condition, &table.columns) => {}
            Some(condition) => table.constraints.push(Constraint::check(&condition)),
            None => found.refuse(
                format!("table {}", table.name),
                format!("its check {sql} may differ in PostgreSQL"),
                "Create the table again without it, or with a simple comparison.",
            ),
        }
    }
}

/// Whether this was `column IN (0, 1)` for a boolean column, which some programs add.
fn is_boolean_range(condition: &str, columns: &[Column]) -> bool {
    let mut booleans = columns.iter().filter(|it| it.ty == Some(Type::Bool));
    booleans.any(|it| condition == format!("{}::integer IN (0, 1)", quote(&it.name)))
}

/// The texts in the parentheses that follow a keyword.
fn after(keyword: &str, tokens: &[Token]) -> impl Iterator<Item = String> {
    let positions =
        (1..tokens.len()).filter(move |at| tokens[at - 1].is(keyword) && tokens[*at].is("("));
    positions.map(|at| written(enclosed(&tokens[at..])))
}

/// Returns the contents of the parentheses with which the tokens begin.
fn enclosed(tokens: &[Token]) -> &[Token] {
    let mut depth = 0;
    let end = tokens.iter().position(|it| enter(&mut depth, it) == 0);
    end.and_then(|end| tokens.get(1..end)).unwrap_or_default()
}

/// Counts a token, and returns the number of parentheses that are open after it.
fn enter(depth: &mut i32, token: &Token) -> i32 {
    *depth += i32::from(token.is("(")) - i32::from(token.is(")"));
    *depth
}

fn written(tokens: &[Token]) -> String {
    let mut sql = String::new();
    for (position, token) in tokens.iter().enumerate() {
        let follows = |word| position > 0 && tokens[position - 1].is(word);
        let is_bytes = follows("X") && matches!(token, Token::Text(_));
        if position > 0
            && !(is_bytes || follows(".") || follows("(") || token.is(")") || token.is(","))
        {
            sql.push(' ');
        }
        sql += &match token {
            Token::Word(text) | Token::Number(text) | Token::Sign(text) => text.clone(),
            Token::Name(name) => quote(name),
            Token::Text(text) => format!("'{}'", text.replace('\'', "''")),
        };
    }
    sql
}
