//! Translates the SQL of MySQL and SQLite to PostgreSQL: views, triggers, checks, defaults and
//! generated columns.
//!
//! The text is parsed with the source's precedence of operators, and each name is resolved, so the
//! type of every operand is known. The conversions that the source makes silently are written out.
//! What could give another result is refused with a reason, and the planner must accept the rest.
//!
//! `docs/reference/mysql-schemas.md` lists what is translated, and the differences that remain.

mod aggregate;
mod column;
mod compare;
mod convert;
mod expression;
mod from;
mod number;
mod parse;
mod query;
mod rows;
mod scope;
mod script;
mod term;
#[cfg(test)]
mod tests;
mod text;
mod time;
mod translator;
mod trigger;
mod write;

pub use self::column::{
    MYSQL_RANDOM_UUID, bytes, condition, constant, default, generated, index_key,
};
pub use self::parse::Dialect;
pub use self::translator::Translator;
pub use self::trigger::TranslatedTrigger;
pub(crate) use self::trigger::trigger_definitions;

/// A translation, or the reason why there is none.
type Translated<T> = Result<T, String>;

/// Refuses an operation whose result is not known to be the same.
fn differs<T>(what: impl std::fmt::Display) -> Translated<T> {
    Err(format!("{what} may differ in PostgreSQL"))
}

/// Refuses the first of these clauses that a statement has.
fn refuse_clauses(clauses: &[(bool, &str)]) -> Translated<()> {
    match clauses.iter().find(|(is_present, _)| *is_present) {
        Some((_, name)) => Err(format!("{name} is not translated")),
        None => Ok(()),
    }
}
