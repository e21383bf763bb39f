//! Translates the expressions in the definition of a table. `None` means that the result may differ.

use pyql_expression::function::string::quote_literal;
use pyql_types::Type;

use super::Translated;
use super::parse::{Dialect, Language};
use super::scope::{Job, Place, Relation, Scope};
use super::term::{Term, is_number};
use crate::{Column, Table};

/// A random UUID of version 4 in MySQL's SQL. The server's own `uuid()` can be guessed from the time.
pub const MYSQL_RANDOM_UUID: &str = "lower(concat(hex(random_bytes(4)), '-', hex(random_bytes(2)), '-4', substr(hex(random_bytes(2)), 2), '-', \
    hex(8 + ascii(random_bytes(1)) % 4), substr(hex(random_bytes(2)), 2), '-', hex(random_bytes(6))))";

/// The words and numbers of an expression, however a server of MySQL prints it.
fn words(sql: &str) -> Vec<&str> {
    let all = sql.split(|character: char| !character.is_alphanumeric() && character != '_');
    let all = all.filter(|word| !["", "_utf8mb4", "MOD"].contains(word));
    all.map(|word| if word == "lcase" { "lower" } else { word })
        .collect()
}

fn translate(
    sql: &str,
    dialect: Dialect,
    place: Place,
    table: Option<&Table>,
    finish: &dyn Fn(Scope<'_>, Term) -> Translated<Term>,
) -> Option<String> {
    let job = Job::new(Language::of_catalog(dialect), place);
    let sources: Vec<_> = table
        .map(|table| Relation::of_table(table, dialect))
        .into_iter()
        .collect();
    let scope = job.scope(&sources);
    let term = scope.term(&job.language.expression(sql).ok()?).ok()?;
    finish(scope, term).ok().map(|term| term.sql)
}

/// Translates the condition of a CHECK constraint or of a partial index.
pub fn condition(sql: &str, dialect: Dialect, table: &Table) -> Option<String> {
    translate(sql, dialect, Place::Table, Some(table), &|scope, term| {
        scope.truth(&term)
    })
}

/// Translates an expression in an index.
pub fn index_key(sql: &str, dialect: Dialect, table: &Table) -> Option<String> {
    translate(sql, dialect, Place::IndexKey, Some(table), &|_, term| {
        Ok(term)
    })
}

/// Translates the default of a column of this type.
pub fn default(sql: &str, dialect: Dialect, ty: &Type) -> Option<String> {
    let is_random_uuid = words(sql) == words(MYSQL_RANDOM_UUID);
    let sql = if is_random_uuid { "uuid()" } else { sql };
    translate(sql, dialect, Place::Table, None, &|scope, term| {
        stored(scope, &term, ty)
    })
}

/// Translates the expression of a generated column of this type. `table` has the columns that the
/// expression may use.
pub fn generated(sql: &str, dialect: Dialect, table: &Table, ty: &Type) -> Option<String> {
    translate(
        sql,
        dialect,
        Place::Generated,
        Some(table),
        &|scope, term| stored(scope, &term, ty),
    )
}

fn stored(scope: Scope<'_>, value: &Term, ty: &Type) -> Translated<Term> {
    let column = Column {
        ty: Some(ty.clone()),
        ..Column::default()
    };
    let column = Term::column(&column, scope.dialect());
    match &value.constant {
        Some(text) => {
            Ok(column.derived(constant(text, ty).ok_or("the type cannot hold the constant")?))
        }
        None => scope.assigned(value, &column),
    }
}

/// The expression for the value that a column of this type stores for a text or number.
pub fn constant(text: &str, ty: &Type) -> Option<String> {
    match (ty, text.to_ascii_lowercase().as_str()) {
        (Type::Bytea, _) => Some(bytes(text.as_bytes())),
        (Type::Bool, "1" | "true") => Some("true".to_owned()),
        (Type::Bool, "0" | "false") => Some("false".to_owned()),
        (Type::Bool, _) => None,
        (Type::Timestamptz(_), _) => Some(quote_literal(&format!("{text}+00"))),
        _ if ty.is_number() => is_number(text).then(|| text.to_owned()),
        _ => (!text.contains('\0')).then(|| quote_literal(text)),
    }
}

/// The expression for a constant of type `bytea`.
pub fn bytes(bytes: &[u8]) -> String {
    let digits: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    Term::bytes(&digits).sql
}
