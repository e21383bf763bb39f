//! Recognizes an ALTER TABLE in the binary log that changes no value of existing columns.
//!
//! Whatever is not listed here may have changed rows, so its table is copied again.

use super::statement::tokens;
use super::text::charset;
use crate::existing::listed::ListedColumn;

/// An ALTER TABLE that keeps the rows, provided that its columns have the types of the catalog.
pub(super) struct AlterTable {
    pub(super) database: Option<String>,
    pub(super) table: String,
    pub(super) columns: Vec<ColumnClause>,
}

/// A clause with the definition of a column.
pub(super) struct ColumnClause {
    pub(super) verb: Verb,
    pub(super) name: String,
    pub(super) default: StatedDefault,
    /// The column after which this one is put.
    pub(super) after: Option<String>,
    ty: String,
    charset: Option<String>,
    not_null: bool,
    is_numbered: bool,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Verb {
    Add,
    AddIfMissing,
    Modify,
}

#[derive(Debug, PartialEq)]
pub(super) enum StatedDefault {
    /// There is none, or it is NULL.
    Missing,
    Number(String),
    Text(String),
    Other,
}

impl AlterTable {
    pub(super) fn parse(sql: &str) -> Option<AlterTable> {
        // The meaning of these depends on the session's mode, its character set and the server's version.
        if ["\\'", "\\\"", "\u{fffd}", "/*!", "/*M!"]
            .iter()
            .any(|pattern| sql.contains(pattern))
        {
            return None;
        }
        let all = tokens(sql);
        let (head, rest) = all.split_at_checked(2)?;
        let (database, table, rest) = match rest {
            _ if !head.join(" ").eq_ignore_ascii_case("alter table") => return None,
            [database, ".", table, rest @ ..] => (Some(unquoted(database)), table, rest),
            [table, rest @ ..] => (None, table, rest),
            [] => return None,
        };
        let terms = terms(rest);
        let terms: Vec<_> = terms.iter().map(String::as_str).collect();
        let clauses = terms
            .split(|term| *term == ",")
            .filter(|clause| !is_harmless(clause));
        let columns = clauses.map(ColumnClause::parse).collect::<Option<_>>()?;
        Some(AlterTable {
            database,
            table: unquoted(table),
            columns,
        })
    }
}

/// Puts words in lower case, and makes one term of each number and of each list in parentheses.
fn terms(tokens: &[&str]) -> Vec<String> {
    let mut terms = Vec::<String>::new();
    let mut depth = 0;
    for token in tokens {
        match terms.last_mut() {
            Some(last) if depth > 0 || is_numeral(last) && is_numeral(token) => {
                last.push_str(token)
            }
            _ if token.starts_with(['\'', '"']) => terms.push((*token).to_owned()),
            _ => terms.push(token.to_lowercase()),
        }
        depth += i32::from(*token == "(") - i32::from(*token == ")");
    }
    terms
}

fn is_numeral(term: &str) -> bool {
    term.chars()
        .all(|character| matches!(character, '0'..='9' | '.' | '-'))
}

fn unquoted(token: &str) -> String {
    let inner = |quote: &str| {
        let text = token.strip_prefix(quote)?.strip_suffix(quote)?;
        Some(text.replace(&quote.repeat(2), quote))
    };
    ["`", "\"", "'"]
        .into_iter()
        .find_map(inner)
        .unwrap_or_else(|| token.to_owned())
}

fn is_harmless(clause: &[&str]) -> bool {
    match clause {
        // The actions of foreign keys are derived from the present catalog.
        [
            "add",
            "index" | "key" | "unique" | "fulltext" | "spatial" | "check" | "constraint"
            | "foreign",
            rest @ ..,
        ] => !rest
            .iter()
            .any(|term| matches!(*term, "primary" | "cascade" | "set" | "partition")),
        ["drop", "index" | "key" | "check", name] => unquoted(name) != "primary",
        [
            "comment" | "algorithm" | "lock" | "auto_increment",
            rest @ ..,
        ] => matches!(rest, [_] | ["=", _]),
        ["rename", "index" | "key", _, "to", _]
        | ["enable" | "disable", "keys"]
        | ["alter", .., "drop", "default"]
        | ["alter", .., "set", "default", _] => true,
        _ => false,
    }
}

/// Splits off a type, in the same form for all its spellings.
fn split_type<'a>(terms: &'a [&'a str]) -> Option<(String, &'a [&'a str])> {
    let (base, size, rest) = match terms {
        ["double", "precision", rest @ ..] => ("double", "", rest),
        [base, size, rest @ ..] if size.starts_with('(') => (*base, *size, rest),
        [base, rest @ ..] => (*base, "", rest),
        [] => return None,
    };
    let ty = match (base, size) {
        ("bool" | "boolean", _) => "tinyint".to_owned(),
        ("integer", _) => "int".to_owned(),
        ("decimal" | "numeric", "") => "decimal(10)".to_owned(),
        ("decimal" | "numeric", _) => format!("decimal{}", size.replace(",0)", ")")),
        ("tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "year", _)
        | ("time" | "datetime" | "timestamp", "(0)")
        | ("char" | "bit", "(1)") => base.to_owned(),
        _ => format!("{base}{size}"),
    };
    Some(match rest {
        ["unsigned", rest @ ..] => (ty + " unsigned", rest),
        _ => (ty, rest),
    })
}

impl StatedDefault {
    fn parse(term: &str) -> StatedDefault {
        match term {
            "null" => StatedDefault::Missing,
            "true" | "false" => StatedDefault::Number(u8::from(term == "true").to_string()),
            _ if is_numeral(term) => StatedDefault::Number(term.to_owned()),
            _ if term.starts_with('\'') && !term.contains('\\') => {
                StatedDefault::Text(unquoted(term))
            }
            _ => StatedDefault::Other,
        }
    }
}

impl ColumnClause {
    fn parse(clause: &[&str]) -> Option<ColumnClause> {
        let (verb, rest) = clause.split_first()?;
        let (verb, name, rest) = match (*verb, rest.strip_prefix(&["column"]).unwrap_or(rest)) {
            ("add", ["primary" | "partition" | "system" | "period", ..]) => return None,
            ("add", ["if", "not", "exists", name, rest @ ..]) => (Verb::AddIfMissing, name, rest),
            ("add", [name, rest @ ..]) => (Verb::Add, name, rest),
            ("modify", [name, rest @ ..]) => (Verb::Modify, name, rest),
            ("change", [old, name, rest @ ..]) if old == name => (Verb::Modify, name, rest),
            _ => return None,
        };
        let (ty, mut rest) = split_type(rest)?;
        let mut column = ColumnClause {
            verb,
            name: unquoted(name),
            default: StatedDefault::Missing,
            after: None,
            ty,
            charset: None,
            not_null: false,
            is_numbered: false,
        };
        while !rest.is_empty() {
            rest = column.read_attribute(rest)?;
        }
        Some(column)
    }

    /// Returns the terms after the attribute.
    fn read_attribute<'a>(&mut self, terms: &'a [&'a str]) -> Option<&'a [&'a str]> {
        Some(match terms {
            ["not", "null", rest @ ..] => {
                self.not_null = true;
                rest
            }
            ["default", value, rest @ ..] => {
                self.default = StatedDefault::parse(value);
                rest
            }
            ["character", "set", name, rest @ ..] | ["charset" | "collate", name, rest @ ..] => {
                self.charset = Some(charset(&unquoted(name)).to_lowercase());
                rest
            }
            ["auto_increment", rest @ ..] if self.verb == Verb::Modify => {
                self.is_numbered = true;
                rest
            }
            ["after", name, rest @ ..] => {
                self.after = Some(unquoted(name));
                rest
            }
            // The arguments of a function, or the condition of a check.
            [list, rest @ ..] if list.starts_with('(') => rest,
            ["null" | "unique" | "check", rest @ ..]
            | ["comment", _, rest @ ..]
            | ["on", "update", _, rest @ ..] => rest,
            _ => return None,
        })
    }

    /// Whether the clause stores values as this column does, in a table with this collation.
    pub(super) fn declares(&self, field: &ListedColumn, collation: &str) -> bool {
        let declared = terms(&tokens(&field.declared));
        let declared: Vec<_> = declared.iter().map(String::as_str).collect();
        let stated = self.charset.as_deref().unwrap_or(charset(collation));
        let is_same_type = if field.base == "json" {
            self.ty == "json"
        } else {
            split_type(&declared).is_some_and(|(ty, rest)| ty == self.ty && rest.is_empty())
                && (field.collation.is_empty() || stated == charset(&field.collation))
        };
        let allows_null = self.verb == Verb::Modify && !self.not_null;
        is_same_type
            && (self.not_null != field.is_nullable || allows_null)
            && self.is_numbered == field.is_numbered()
            && field.generated.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_clauses_keep_the_rows() {
        let sql = "ALTER TABLE shop.`T` COMMENT = 'a, b', ADD COLUMN `N` NUMERIC(5, 2) NOT NULL DEFAULT -1.5, \
            ADD s varchar(9) DEFAULT 'It''s', ADD INDEX i (n, s), ALTER n DROP DEFAULT";
        let found = AlterTable::parse(sql).unwrap();
        assert_eq!(
            (found.database.as_deref(), &*found.table),
            (Some("shop"), "T")
        );
        let columns = found
            .columns
            .iter()
            .map(|column| format!("{} {} {:?}", column.name, column.ty, column.default));
        assert_eq!(
            columns.into_iter().collect::<Vec<_>>(),
            [
                r#"n decimal(5,2) Number("-1.5")"#,
                r#"s varchar(9) Text("It's")"#
            ]
        );
        for rest in [
            "IGNORE TABLE t ADD UNIQUE (n)",
            "TABLE t COMMENT 'a' ENGINE = BLACKHOLE",
            "TABLE t ADD n int, DROP m",
            "TABLE t ADD n int FIRST",
            "TABLE t ADD n int AS (m)",
            "TABLE t ADD n int DEFAULT 1 + 1",
            "TABLE t ADD PRIMARY KEY (n)",
            "TABLE t CHANGE m n int",
            "TABLE t TRUNCATE PARTITION p",
        ] {
            assert!(
                AlterTable::parse(&format!("ALTER {rest}")).is_none(),
                "{rest}"
            );
        }
    }
}
