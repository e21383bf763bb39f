//! `where`: a list of conditions on columns and of groups of conditions, which must all be true.

use std::cmp::Ordering;

use pyql_base::error::{Error, Result, SqlState};
use pyql_types::compare::compare;
use pyql_types::settings::Io;
use pyql_types::{Type, Value};

use crate::json::Json;
use crate::value::comparand;
use crate::{Scope, Translation};

/// The maximum number of values in all lists of one `where`. Every engine
/// accepts this many parameters in a statement.
const MAX_LISTED_VALUES: usize = 10_000;
/// The maximum number of conditions in one `where`.
const MAX_CONDITIONS: usize = 1_000;
/// The maximum number of groups inside each other.
const MAX_DEPTH: usize = 16;

/// A condition on the columns of the scope.
#[derive(Clone, Debug, PartialEq)]
pub struct Condition(Node);

#[derive(Clone, Debug, PartialEq)]
enum Node {
    Column(ColumnTest),
    All(Vec<Condition>),
    Any(Vec<Condition>),
    Not(Box<Condition>),
}

/// A condition on one column.
#[derive(Clone, Debug, PartialEq)]
struct ColumnTest {
    table: usize,
    column: usize,
    test: Test,
}

#[derive(Clone, Debug, PartialEq)]
enum Test {
    IsNull,
    /// An SQL comparison. It is never true for a null operand.
    Compare(&'static str, Value, Type),
    In {
        values: Vec<(Value, Type)>,
        negated: bool,
    },
    /// The parts of the pattern between the wildcards.
    Like {
        segments: Vec<String>,
        negated: bool,
    },
}

/// What a statement does with the rows that match.
#[derive(Clone, Copy, PartialEq)]
enum Purpose {
    Read,
    Write,
}

/// Parses an object of equalities, or a list of such objects, of
/// `[column, operator, value]` and of groups such as `["or", […]]`.
pub fn conditions(json: &Json, scope: &Scope, io: Io<'_>) -> Result<Vec<Condition>> {
    parse(json, scope, Purpose::Read, io)
}

/// Parses the conditions of an update or a delete. Fails if there are none, or if one is true for
/// every row because its list is empty, since the statement would change those rows by mistake.
pub fn write_conditions(json: &Json, scope: &Scope, io: Io<'_>) -> Result<Vec<Condition>> {
    let conditions = parse(json, scope, Purpose::Write, io)?;
    if conditions.is_empty() {
        return Err(Error::new(
            SqlState::SYNTAX_ERROR,
            "where must not be empty: it would mean every row",
        ));
    }
    Ok(conditions)
}

fn parse(json: &Json, scope: &Scope, purpose: Purpose, io: Io<'_>) -> Result<Vec<Condition>> {
    let mut parser = WhereParser {
        scope,
        io,
        purpose,
        is_negated: false,
        listed: 0,
        tests: 0,
    };
    match json {
        Json::Object(_) => parser.item(json, 0),
        Json::List(items) => {
            let mut conditions = Vec::new();
            for item in items {
                conditions.extend(parser.item(item, 0)?);
            }
            Ok(conditions)
        }
        _ => Err(wrong_shape()),
    }
}

/// The state while a `where` is parsed.
struct WhereParser<'a> {
    scope: &'a Scope,
    io: Io<'a>,
    purpose: Purpose,
    /// Whether the current item is inside an odd number of groups `"not"`.
    is_negated: bool,
    /// The number of values in lists so far.
    listed: usize,
    /// The number of conditions on columns so far.
    tests: usize,
}

impl WhereParser<'_> {
    /// Parses an item of a list, inside `depth` groups. All of its conditions must be true.
    fn item(&mut self, item: &Json, depth: usize) -> Result<Vec<Condition>> {
        match item {
            Json::Object(members) => members
                .iter()
                .map(|(name, value)| self.equality(name, value))
                .collect(),
            Json::List(parts) => Ok(vec![match parts.as_slice() {
                [Json::Text(word), Json::List(items)] => self.group(word, items, depth + 1)?,
                parts => self.operation(parts)?,
            }]),
            _ => Err(wrong_shape()),
        }
    }

    /// Parses `["or", items]`, `["and", items]` or `["not", items]`.
    fn group(&mut self, word: &str, items: &[Json], depth: usize) -> Result<Condition> {
        if !["or", "and", "not"].contains(&word) {
            return Err(wrong_shape());
        }
        if depth > MAX_DEPTH {
            let message = format!("conditions are nested more than {MAX_DEPTH} deep");
            return Err(Error::new(SqlState::STATEMENT_TOO_COMPLEX, message));
        }
        // An empty part would be true for every row, which a delete must not get by mistake.
        let empty = || {
            let message = format!("\"{word}\" needs conditions, and none of them may be empty");
            Error::new(SqlState::SYNTAX_ERROR, message)
        };
        let mut parts = Vec::new();
        let outside = self.is_negated;
        self.is_negated ^= word == "not";
        for item in items {
            let conditions = self.item(item, depth)?;
            if conditions.is_empty() {
                return Err(empty());
            }
            parts.push(Condition(Node::All(conditions)));
        }
        self.is_negated = outside;
        Ok(Condition(match word {
            _ if parts.is_empty() => return Err(empty()),
            "or" => Node::Any(parts),
            "and" => Node::All(parts),
            _ => Node::Not(Box::new(Condition(Node::All(parts)))),
        }))
    }

    fn equality(&mut self, name: &str, value: &Json) -> Result<Condition> {
        let (table, column) = self.scope.resolve(name)?;
        let condition = Condition::equal(self.scope, table, column, value, self.io)?;
        self.counted(condition)
    }

    fn counted(&mut self, condition: Condition) -> Result<Condition> {
        if self.tests == MAX_CONDITIONS {
            return Err(Error::new(
                SqlState::STATEMENT_TOO_COMPLEX,
                format!("more than {MAX_CONDITIONS} conditions"),
            ));
        }
        self.tests += 1;
        Ok(condition)
    }

    /// Parses `[column, operator, value]`.
    fn operation(&mut self, parts: &[Json]) -> Result<Condition> {
        let [Json::Text(name), Json::Text(operator), value] = parts else {
            return Err(wrong_shape());
        };
        let (table, column) = self.scope.resolve(name)?;
        let definition = self.scope.column(table, column);
        let test = match (operator.as_str(), value) {
            ("in" | "not in", Json::List(list)) => {
                self.listed += list.len();
                if self.listed > MAX_LISTED_VALUES {
                    return Err(Error::new(
                        SqlState::TOO_MANY_ARGUMENTS,
                        format!("more than {MAX_LISTED_VALUES} values in lists"),
                    ));
                }
                let values = list
                    .iter()
                    .map(|value| comparand(value, definition, self.io));
                Test::In {
                    values: values.collect::<Result<_>>()?,
                    negated: operator == "not in",
                }
            }
            ("like" | "not like", Json::Text(pattern)) => Test::Like {
                segments: segments(pattern),
                negated: operator == "not like",
            },
            ("in" | "not in" | "like" | "not like", _) => return Err(wrong_shape()),
            (operator, value) => {
                let operator = comparison(operator)?;
                let (value, ty) = comparand(value, definition, self.io)?;
                Test::Compare(operator, value, ty)
            }
        };
        self.check_exclusion(name, &test)?;
        self.counted(Condition(Node::Column(ColumnTest {
            table,
            column,
            test,
        })))
    }

    /// Refuses a test that excludes values, and would surprise its author: with null it excludes
    /// every row, and with an empty list none.
    fn check_exclusion(&self, name: &str, test: &Test) -> Result<()> {
        let (is_negative, has_null, is_empty) = match test {
            Test::Compare(operator @ ("=" | "<>"), value, _) => {
                (*operator == "<>", value.is_null(), false)
            }
            Test::In { values, negated } => {
                let has_null = values.iter().any(|(value, _)| value.is_null());
                (*negated, has_null, values.is_empty())
            }
            _ => return Ok(()),
        };
        let excludes = is_negative || self.is_negated;
        let name = serde_json::Value::from(name);
        let message = if excludes && has_null {
            format!(
                "no value of {name} differs from null in a comparison: for IS NOT NULL, write [\"not\", [{{{name}: null}}]]"
            )
        } else if excludes && is_empty && self.purpose == Purpose::Write {
            format!(
                "the list of excluded values of {name} must not be empty in an update or a delete: it would mean every row"
            )
        } else {
            return Ok(());
        };
        Err(Error::new(SqlState::SYNTAX_ERROR, message))
    }
}

/// Returns the SQL spelling of a comparison operator.
fn comparison(operator: &str) -> Result<&'static str> {
    Ok(match operator {
        "=" | "==" => "=",
        "<>" | "!=" => "<>",
        ">" => ">",
        ">=" => ">=",
        "<" => "<",
        "<=" => "<=",
        other => {
            return Err(Error::new(
                SqlState::SYNTAX_ERROR,
                format!(
                    "unknown operator '{other}', expected one of = == <> != > >= < <= in, not in, like, not like"
                ),
            ));
        }
    })
}

/// Splits a pattern at its wildcards `*`. A pattern without a wildcard matches
/// any text that contains it.
fn segments(pattern: &str) -> Vec<String> {
    if pattern.contains('*') {
        pattern.split('*').map(str::to_owned).collect()
    } else {
        vec![String::new(), pattern.to_owned(), String::new()]
    }
}

fn wrong_shape() -> Error {
    Error::new(
        SqlState::SYNTAX_ERROR,
        "where must be {\"column\": value} or a list of such objects and of [\"column\", \"operator\", value]",
    )
}

impl Condition {
    /// Returns an equality condition, or IS NULL if the value is null.
    pub(super) fn equal(
        scope: &Scope,
        table: usize,
        column: usize,
        value: &Json,
        io: Io<'_>,
    ) -> Result<Condition> {
        let test = if *value == Json::Null {
            Test::IsNull
        } else {
            let (value, ty) = comparand(value, scope.column(table, column), io)?;
            Test::Compare("=", value, ty)
        };
        Ok(Condition(Node::Column(ColumnTest {
            table,
            column,
            test,
        })))
    }

    /// Appends the condition in a form that can be an operand of AND, OR and NOT.
    pub(super) fn render(self, scope: &Scope, translation: &mut Translation) {
        let (parts, word) = match self.0 {
            Node::Column(test) => return test.render(scope, translation),
            Node::Not(inner) => {
                translation.sql.push_str("NOT (");
                inner.render(scope, translation);
                return translation.sql.push(')');
            }
            Node::All(parts) => (parts, " AND "),
            Node::Any(parts) => (parts, " OR "),
        };
        let (open, close) = if parts.len() > 1 {
            ("(", ")")
        } else {
            ("", "")
        };
        for (number, part) in parts.into_iter().enumerate() {
            translation
                .sql
                .push_str(if number == 0 { open } else { word });
            part.render(scope, translation);
        }
        translation.sql.push_str(close);
    }

    /// Whether the condition is true for a row of the scope's own table. This
    /// is used for relations that no engine stores.
    pub fn holds(&self, row: &[Value]) -> bool {
        self.truth(row) == Some(true)
    }

    /// Evaluates the condition as SQL does; `None` is NULL.
    fn truth(&self, row: &[Value]) -> Option<bool> {
        let (parts, decisive) = match &self.0 {
            Node::Column(test) => return test.truth(row),
            Node::Not(inner) => return inner.truth(row).map(|truth| !truth),
            Node::All(parts) => (parts, false),
            Node::Any(parts) => (parts, true),
        };
        let truths: Vec<_> = parts.iter().map(|part| part.truth(row)).collect();
        if truths.contains(&Some(decisive)) {
            Some(decisive)
        } else {
            (!truths.contains(&None)).then_some(!decisive)
        }
    }
}

impl ColumnTest {
    fn render(self, scope: &Scope, translation: &mut Translation) {
        let name = scope.name(self.table, self.column);
        match self.test {
            Test::IsNull => {
                translation.sql.push_str(&name);
                translation.sql.push_str(" IS NULL");
            }
            Test::Compare(operator, value, ty) => {
                translation.sql.push_str(&format!("{name} {operator} "));
                translation.push_parameter(value, ty);
            }
            // SQL has no empty list, and in SQLite a column can hide the words TRUE and FALSE.
            Test::In { values, negated } if values.is_empty() => {
                translation
                    .sql
                    .push_str(if negated { "1 = 1" } else { "1 = 0" });
            }
            Test::In { values, negated } => {
                translation.sql.push_str(&name);
                translation
                    .sql
                    .push_str(if negated { " NOT IN (" } else { " IN (" });
                for (number, (value, ty)) in values.into_iter().enumerate() {
                    translation
                        .sql
                        .push_str(if number == 0 { "" } else { ", " });
                    translation.push_parameter(value, ty);
                }
                translation.sql.push(')');
            }
            Test::Like { segments, negated } => {
                if scope.column(self.table, self.column).ty.is_string() {
                    translation.sql.push_str(&name);
                } else {
                    translation.sql.push_str(&format!("{name}::text"));
                }
                translation
                    .sql
                    .push_str(if negated { " NOT LIKE " } else { " LIKE " });
                let escaped: Vec<String> = segments.iter().map(|segment| escape(segment)).collect();
                translation.push_parameter(Value::text(escaped.join("%")), Type::Text);
            }
        }
    }

    /// See [`Condition::truth`].
    fn truth(&self, row: &[Value]) -> Option<bool> {
        let value = row.get(self.column).unwrap_or(&Value::Null);
        match &self.test {
            Test::IsNull => Some(value.is_null()),
            Test::In { values, negated } if values.is_empty() => Some(*negated),
            _ if value.is_null() => None,
            Test::Compare(operator, operand, _) => {
                (!operand.is_null()).then(|| ordered(operator, compare(value, operand)))
            }
            Test::In { values, negated } => {
                let found = values
                    .iter()
                    .any(|(item, _)| !item.is_null() && compare(value, item) == Ordering::Equal);
                let unknown = !found && values.iter().any(|(item, _)| item.is_null());
                (!unknown).then_some(found != *negated)
            }
            Test::Like { segments, negated } => match value {
                Value::Text(text) => Some(matches(segments, text) != *negated),
                _ => None,
            },
        }
    }
}

fn ordered(operator: &str, ordering: Ordering) -> bool {
    match operator {
        "=" => ordering.is_eq(),
        "<>" => ordering.is_ne(),
        ">" => ordering.is_gt(),
        ">=" => ordering.is_ge(),
        "<" => ordering.is_lt(),
        _ => ordering.is_le(),
    }
}

/// Escapes a part of a pattern for LIKE.
fn escape(segment: &str) -> String {
    let mut out = String::with_capacity(segment.len());
    for character in segment.chars() {
        if matches!(character, '%' | '_' | '\\') {
            out.push('\\');
        }
        out.push(character);
    }
    out
}

/// Whether a text consists of these parts in order, with any text between them.
fn matches(segments: &[String], text: &str) -> bool {
    let [first, middle @ .., last] = segments else {
        return segments.first().is_some_and(|segment| segment == text);
    };
    let Some(mut rest) = text.strip_prefix(first.as_str()) else {
        return false;
    };
    for segment in middle {
        let Some(at) = rest.find(segment.as_str()) else {
            return false;
        };
        rest = &rest[at + segment.len()..];
    }
    rest.ends_with(last.as_str())
}
