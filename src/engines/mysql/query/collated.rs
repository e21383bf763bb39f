//! Translates comparisons under the collations that the columns of a source have kept.

use pyql_expression::collated::{as_equality, texts_in};
use pyql_expression::expression::Expression;
use pyql_source::layout::NUL_SUBSTITUTE;
use pyql_types::{Type, Value};

use super::exact::Class;
use super::local::is_fixed;
use super::translator::{Result, Term, Translator, refuse};
use crate::existing::charset::Charset;
use crate::existing::collation::locale;

impl Translator<'_> {
    /// Translates the equality of a column with texts, or with a column of the same collation. The
    /// server then compares as it would without pyql, and uses the column's indexes.
    pub(super) fn collated_equality(&mut self, test: &Expression) -> Result<Option<Term>> {
        let Some(equality) = as_equality(test) else {
            return Ok(None);
        };
        let column = self.wrapped(equality.text);
        let is_own = |column: &(String, String)| locale(&column.1).as_deref() == Some(equality.tag);
        let (column, collation) = match column.filter(is_own) {
            Some(found) if self.level.having_keys.is_none() => found,
            _ => return refuse("a comparison under another collation than the column's"),
        };

        let mut list = Vec::new();
        for other in equality.others {
            match self.wrapped(other) {
                Some((other, alike)) if alike == collation => list.push(other),
                None if is_fixed(other) => {
                    for text in texts_in(self.evaluate(other)?) {
                        list.push(self.in_collation(text, &collation)?);
                    }
                }
                _ => return refuse("a comparison of texts in different collations"),
            }
        }
        let sql = match &list[..] {
            [] => "(1 = 0)".to_owned(),
            [only] => format!("({column} = {only})"),
            _ => format!("({column} IN ({}))", list.join(", ")),
        };
        // The server must not arrive at NOT IN, see `among`.
        let sql = if equality.is_negated {
            format!("({sql} = 0)")
        } else {
            sql
        };
        Ok(Some(Term::new(sql, Class::Bool)))
    }

    fn in_collation(&mut self, text: Value, collation: &str) -> Result<String> {
        if let Value::Text(text) = &text
            && (text.contains(NUL_SUBSTITUTE) || !Charset::of(collation).holds(text))
        {
            return refuse("a text that the character set of its column cannot hold");
        }
        let charset = collation.split('_').next().unwrap_or_default();
        let value = self.placeholder(text, Type::Text);
        Ok(format!(
            "CONVERT({value} USING {charset}) COLLATE {collation}"
        ))
    }
}
