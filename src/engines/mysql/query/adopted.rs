//! Translates the columns of adopted tables, which have the types and collations of their user.

use std::slice::from_ref;

use pyql_expression::expression::{Expression, ExpressionKind as Kind};
use pyql_source::layout::{NUL_SUBSTITUTE, PLAIN, StoredColumn};
use pyql_types::{Type, Value};
use pyql_unparser::{Result, refuse};

use super::exact::Class;
use super::local::is_fixed;
use super::translator::{Relation, Source, Term, Translator, as_column};
use crate::names::backquoted;
use crate::source::values::{AS_NULL, form};

impl Translator<'_> {
    /// Adapts the term that a mirror has for a column, so that it has the same values in a source.
    /// If no SQL can do that, the column can only be returned and tested for NULL.
    pub(super) fn as_stored(&self, term: Term, column: &StoredColumn) -> Term {
        let (base, detail) = form(column);
        let own = term.sql.clone();
        let is_date = matches!(
            term.class,
            Class::Date | Class::Timestamp | Class::Timestamptz
        );
        let is_alike = match term.class {
            Class::Bool | Class::Integer => base.ends_with("int"),
            Class::Decimal => base == "decimal",
            Class::Float => base == "double" && column.compared == Some(PLAIN),
            Class::Time => base == "time",
            Class::Bytes => base == "varbinary" || base.ends_with("blob"),
            _ => is_date && detail.is_empty(),
        };
        let sql = match term.class {
            _ if is_alike => return term,
            _ if is_date && detail == AS_NULL => {
                format!("IF({}, NULL, {own})", column.is_null.replace(PLAIN, &own))
            }
            Class::Text | Class::Citext | Class::Enum if !detail.is_empty() => self.as_read(&own),
            class => {
                let to = if class == Class::Bytes {
                    "BINARY"
                } else {
                    "CHAR"
                };
                let sql = format!("CAST({} AS {to})", column.selected.replace(PLAIN, &own));
                let converted = Some(Box::new(column.clone()));
                return Term {
                    converted,
                    ..Term::new(sql, Class::Other)
                };
            }
        };
        Term {
            sql,
            source: Source::Computed,
            ..term
        }
    }

    /// The text of a stored column as pyql reads it, in the collation of a replica.
    fn as_read(&self, stored: &str) -> String {
        format!(
            "REPLACE(CONVERT({stored} USING utf8mb4) COLLATE {}, _utf8mb4 x'00', '{NUL_SUBSTITUTE}')",
            self.collation
        )
    }

    /// Makes a term with a [`Term::stored_collation`] an ordinary one.
    pub(super) fn in_own_collation(&self, mut term: Term) -> Term {
        if term.stored_collation.take().is_some() {
            term.sql = self.as_read(&term.sql);
        }
        term
    }

    /// The plain name and the detail of the form, if [`Translator::as_stored`] hides a column from
    /// its indexes.
    pub(super) fn wrapped(&self, expression: &Expression) -> Option<(String, String)> {
        let (relation, column) = as_column(expression)?;
        if let Relation::Derived(columns) = self.relations.get(&relation)? {
            let collation = columns.get(column)?.stored_collation.clone()?;
            return Some((format!("r{}.c{column}", relation.0), collation));
        }
        let (relation, layout, position) = self.stored(expression)?;
        let (_, detail) = form(self.layouts.adopted_column(layout.table.id, position)?);
        let name = backquoted(&layout.table.columns[position].name);
        (!detail.is_empty()).then(|| (format!("r{}.{name}", relation.0), detail.to_owned()))
    }

    /// Translates the equality of a case-insensitive column with ASCII texts. The column's collation
    /// lets an index find the rows, but may also ignore accents and trailing blanks.
    pub(super) fn caseless_equality(&mut self, condition: &Expression) -> Result<Option<Term>> {
        let Some((operand, symbol @ ("=" | "<>" | "IN"), list)) = comparison(condition) else {
            return Ok(None);
        };
        let is_plain = operand.ty.is_citext()
            && self.having_keys.is_none()
            && !list.is_empty()
            && list.iter().all(is_fixed);
        let found = is_plain.then(|| self.wrapped(operand)).flatten();
        let Some((own, detail)) = found.filter(|wrapped| wrapped.1.ends_with("_ci")) else {
            return Ok(None);
        };
        let charset = detail.split('_').next().unwrap_or_default();
        let binary = self.collation;
        let lowered = |sql: &str| format!("LOWER(CONVERT({sql} USING utf8mb4) COLLATE {binary})");
        let mut loose = Vec::new();
        let mut exact = Vec::new();
        for item in list {
            let value = match self.evaluate(item)? {
                Value::Citext(text) if text.is_ascii() => {
                    self.placeholder(Value::Text(text), Type::Text)
                }
                _ => return Ok(None),
            };
            loose.push(format!("CONVERT({value} USING {charset}) COLLATE {detail}"));
            exact.push(lowered(&value));
        }
        let loose = loose.join(", ");
        let exact = exact.join(", ");
        let mut sql = format!("({own} IN ({loose}) AND {} IN ({exact}))", lowered(&own));
        if symbol == "<>" {
            sql = format!("({sql} = 0)");
        }
        Ok(Some(Term::new(sql, Class::Bool)))
    }

    /// For a condition on such a column, returns a weaker condition that an index can serve.
    pub(super) fn index_search(&mut self, condition: &Expression) -> Result<Option<String>> {
        let Some((operand, symbol, list)) = comparison(condition) else {
            return Ok(None);
        };
        let Some((own, detail)) = self.wrapped(operand) else {
            return Ok(None);
        };
        let is_date = detail == AS_NULL;
        if list.is_empty() || symbol == "<>" || !(is_date || matches!(symbol, "=" | "IN")) {
            return Ok(None);
        }
        let charset = detail.split('_').next().unwrap_or_default();
        let mut values = Vec::with_capacity(list.len());
        for item in list {
            values.push(match self.wrapped(item) {
                Some((other, alike)) if alike == detail => other,
                Some(_) => return refuse("a join of texts in different collations"),
                None if !is_fixed(item) => return Ok(None),
                None if is_date && item.ty.same_base(&operand.ty) => self.term(item)?.sql,
                None => match self.evaluate(item)? {
                    Value::Text(text) if holds(charset, &text) => {
                        let value = self.placeholder(Value::Text(text), Type::Text);
                        format!("CONVERT({value} USING {charset}) COLLATE {detail}")
                    }
                    _ => return Ok(None),
                },
            });
        }
        Ok(Some(format!("{own} {symbol} ({})", values.join(", "))))
    }
}

/// Splits a comparison into an operand, the operator, and what the operand is compared with.
fn comparison(condition: &Expression) -> Option<(&Expression, &str, &[Expression])> {
    if let Kind::InList {
        operand,
        list,
        negated: false,
        ..
    } = &condition.kind
    {
        return Some((&**operand, "IN", &list[..]));
    }
    let (function, left, right) = condition.as_binary_call()?;
    match function.operator? {
        "=" if is_fixed(left) => Some((right, "=", from_ref(left))),
        symbol @ ("=" | "<>" | "<" | "<=" | ">" | ">=") => Some((left, symbol, from_ref(right))),
        _ => None,
    }
}

/// Whether a text is certain to be stored unchanged in a character set.
fn holds(charset: &str, text: &str) -> bool {
    let bytes_max = match charset {
        "utf8mb4" => 4,
        "utf8" | "utf8mb3" => 3,
        _ => 1,
    };
    !text.contains(NUL_SUBSTITUTE)
        && text
            .chars()
            .all(|character| character.len_utf8() <= bytes_max)
}
