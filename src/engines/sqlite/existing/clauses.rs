//! Finds the expressions in the text of a CREATE TABLE, and has them translated.

use pyql_introspection::translate::Dialect;
use pyql_introspection::{Column, Constraint, Existing, Index, Table, translate};
use pyql_types::Type;
use pyql_types::name::quote;

use super::token::Token;

/// Adds the checks and the expressions of generated columns to a table that has its columns.
pub(super) fn add_expressions(definition: &[Token], table: &mut Table, found: &mut Existing) {
    let body = definition
        .iter()
        .position(|token| token.is("("))
        .map_or(&[][..], |at| enclosed(&definition[at..]));
    let mut depth = 0;
    let parts: Vec<&[Token]> = body
        .split(|token| enter(&mut depth, token) == 0 && token.is(","))
        .collect();
    // The columns come first.
    for (column, part) in table.columns.iter_mut().zip(&parts) {
        note_collation(column, part, &table.name, found);
    }
    // In PostgreSQL, one generated column cannot use another.
    let generated = table
        .columns
        .iter()
        .zip(&parts)
        .filter(|(_, part)| after("AS", part).next().is_some());
    let mut plain = table.clone();
    plain.omit_columns(generated.map(|(column, _)| column.name.clone()).collect());
    let mut omitted = Vec::new();
    for (column, part) in table.columns.iter_mut().zip(&parts) {
        let Some(sql) = after("AS", part).next() else {
            continue;
        };
        column.generated = column
            .ty
            .as_ref()
            .and_then(|ty| translate::generated(&sql, Dialect::Sqlite, &plain, ty));
        if column.generated.is_none() {
            let object = format!("generated column {} of table {}", column.name, table.name);
            found.note(
                &object,
                "not carried",
                &format!("its expression {sql} may differ in PostgreSQL"),
            );
            omitted.push(column.name.clone());
        }
    }
    table.omit_columns(omitted);
    let object = |what: &str| format!("{what} of table {}", table.name);
    for sql in after("CHECK", body) {
        match translate::condition(&sql, Dialect::Sqlite, table) {
            Some(condition) if is_boolean_range(&condition, &table.columns) => {}
            Some(condition) => table.constraints.push(Constraint::check(&condition)),
            None => found.omit(
                &object("a check"),
                &format!("{sql} may differ in PostgreSQL"),
            ),
        }
    }
    for pair in body
        .windows(2)
        .filter(|pair| pair[0].is("CONFLICT") && (pair[1].is("REPLACE") || pair[1].is("IGNORE")))
    {
        found.omit(
            &object(&format!("ON {}", written(pair))),
            "a conflict is an error in a data cluster",
        );
    }
}

fn note_collation(column: &mut Column, definition: &[Token], table: &str, found: &mut Existing) {
    let mut depth = 0;
    let outer: Vec<_> = definition
        .iter()
        .filter(|token| enter(&mut depth, token) == 0)
        .collect();
    let Some([_, Token::Word(name) | Token::Name(name) | Token::Text(name)]) =
        outer.windows(2).find(|pair| pair[0].is("COLLATE"))
    else {
        return;
    };
    let how = match name.to_uppercase().as_str() {
        "BINARY" => return,
        _ if column.ty != Some(Type::Text) => return,
        "NOCASE" => {
            column.ignores_case = true;
            "as citext it ignores the case of all letters, not only of those in ASCII"
        }
        _ => "texts are compared by their bytes",
    };
    found.note(
        &format!(
            "the collation {name} of column {} of table {table}",
            column.name
        ),
        "not carried",
        how,
    );
}

/// Translates an index with expressions, collations or a condition. `parts` has the column, if any, the
/// direction and the collation of each key; `definition` is empty for the index of a constraint.
pub(super) fn index(
    name: &str,
    unique: bool,
    definition: &[Token],
    parts: &[(Option<String>, bool, String)],
    table: &Table,
) -> Option<Index> {
    let body = definition
        .iter()
        .position(|token| token.is("("))
        .map_or(&[][..], |at| enclosed(&definition[at..]));
    let mut depth = 0;
    let mut texts = body.split(|token| enter(&mut depth, token) == 0 && token.is(","));
    let mut keys = Vec::new();
    for (column, descends, collation) in parts {
        let text = texts.next().unwrap_or_default();
        let text = &text[..text
            .iter()
            .position(|token| token.is("COLLATE") || token.is("ASC") || token.is("DESC"))
            .unwrap_or(text.len())];
        let ignores_case = table
            .columns
            .iter()
            .any(|candidate| Some(&candidate.name) == column.as_ref() && candidate.ignores_case);
        let key = match column {
            Some(column) => quote(column),
            None => translate::index_key(&written(text), Dialect::Sqlite, table)?,
        };
        keys.push(match (collation.to_uppercase().as_str(), ignores_case) {
            ("BINARY", false) | ("NOCASE", true) => (format!("({key})"), *descends),
            ("BINARY", true) => (format!("({key}::text)"), *descends),
            ("NOCASE", false) => (format!("lower({key})"), *descends),
            _ => return None,
        });
    }
    let mut index = Index::over(&table.name, name.to_owned(), unique, keys.into_iter());
    if let Some(at) = definition.iter().position(|token| token.is("WHERE")) {
        index.definition += &format!(
            " WHERE {}",
            translate::condition(&written(&definition[at + 1..]), Dialect::Sqlite, table)?
        );
    }
    Some(index)
}

/// Whether this was `column IN (0, 1)` for a boolean column, which some programs add.
fn is_boolean_range(condition: &str, columns: &[Column]) -> bool {
    let mut booleans = columns
        .iter()
        .filter(|column| column.ty == Some(Type::Bool));
    booleans.any(|column| condition == format!("{}::integer IN (0, 1)", quote(&column.name)))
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
    let end = tokens
        .iter()
        .position(|token| enter(&mut depth, token) == 0);
    end.and_then(|end| tokens.get(1..end)).unwrap_or_default()
}

/// Counts a token, and returns the number of parentheses that are open after it.
fn enter(depth: &mut i32, token: &Token) -> i32 {
    *depth += i32::from(token.is("(")) - i32::from(token.is(")"));
    *depth
}

pub(super) fn written(tokens: &[Token]) -> String {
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
