//! Translated parts of an expression, and the conversions between their kinds.

use std::fmt;

use pyql_expression::function::string::quote_literal;
use pyql_types::Type;

/// Types that behave alike. Numbers are in the order in which they are widened.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Null,
    Text,
    Bool,
    Integer,
    Decimal,
    Float,
    Bytes,
    Date,
    Timestamp,
    /// A timestamp with time zone.
    Instant,
    Time,
    Uuid,
    Json,
    Other,
}

/// An expression of PostgreSQL. It is displayed as an operand.
#[derive(Clone)]
pub(super) struct Term {
    pub(super) sql: String,
    pub(super) kind: Kind,
    /// The value of a literal text or number.
    pub(super) constant: Option<String>,
    needs_parentheses: bool,
}

impl Kind {
    pub(super) fn of(ty: &Type) -> Kind {
        match ty {
            Type::Bool => Kind::Bool,
            Type::Numeric(_) => Kind::Decimal,
            Type::Float4 | Type::Float8 => Kind::Float,
            Type::Bytea => Kind::Bytes,
            Type::Date => Kind::Date,
            Type::Timestamp(_) => Kind::Timestamp,
            Type::Timestamptz(_) => Kind::Instant,
            Type::Time(_) => Kind::Time,
            Type::Uuid => Kind::Uuid,
            Type::Json => Kind::Json,
            _ if ty.is_integer() => Kind::Integer,
            _ if ty.is_string() => Kind::Text,
            _ => Kind::Other,
        }
    }

    pub(super) fn is_number(self) -> bool {
        matches!(self, Kind::Integer | Kind::Decimal | Kind::Float)
    }
}

impl Term {
    /// A name, a call or the like.
    pub(super) fn simple(sql: impl Into<String>, kind: Kind) -> Term {
        Term {
            sql: sql.into(),
            kind,
            constant: None,
            needs_parentheses: false,
        }
    }

    pub(super) fn operation(sql: String, kind: Kind) -> Term {
        Term {
            needs_parentheses: true,
            ..Term::simple(sql, kind)
        }
    }

    pub(super) fn literal(text: &str, kind: Kind) -> Term {
        let sql = if kind == Kind::Text {
            quote_literal(text)
        } else {
            text.to_owned()
        };
        Term {
            constant: Some(text.to_owned()),
            needs_parentheses: sql.starts_with('-'),
            sql,
            kind,
        }
    }

    pub(super) fn bytes(hexadecimal: &str) -> Term {
        Term::literal(&format!("\\x{hexadecimal}"), Kind::Text).cast("bytea", Kind::Bytes)
    }

    pub(super) fn cast(&self, ty: &str, kind: Kind) -> Term {
        Term::simple(format!("{self}::{ty}"), kind)
    }

    /// The term as a condition: numbers other than zero are true.
    pub(super) fn truth(self) -> Option<Term> {
        match self.kind {
            Kind::Bool | Kind::Null => Some(self),
            kind => kind
                .is_number()
                .then(|| Term::operation(format!("{self} <> 0"), Kind::Bool)),
        }
    }

    /// Turns a boolean into 0 or 1.
    pub(super) fn number(self) -> Term {
        match self.kind {
            Kind::Bool => self.cast("integer", Kind::Integer),
            _ => self,
        }
    }

    /// Both databases compute with 64 bits.
    pub(super) fn widened(&self, kind: Kind) -> Term {
        match kind {
            Kind::Integer => self.cast("bigint", kind),
            Kind::Float => self.cast("float8", kind),
            _ => self.clone(),
        }
    }

    pub(super) fn integer(&self) -> Option<i32> {
        self.constant
            .as_ref()
            .filter(|_| self.kind == Kind::Integer)?
            .parse()
            .ok()
    }
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.needs_parentheses {
            write!(f, "({})", self.sql)
        } else {
            f.write_str(&self.sql)
        }
    }
}

/// Converts terms that are compared, or of which one is chosen, to their common kind.
pub(super) fn alike(terms: Vec<Term>) -> Option<(Vec<Term>, Kind)> {
    let kind = terms
        .iter()
        .map(|it| it.kind)
        .max()
        .filter(|it| *it < Kind::Json)?;
    let converted = terms
        .into_iter()
        .map(|term| match (term.kind, kind, &term.constant) {
            (own, ..) if own == kind => Some(term),
            (Kind::Null, ..) | (Kind::Date, Kind::Timestamp, _) => Some(term),
            (Kind::Text, Kind::Date | Kind::Timestamp | Kind::Time, Some(text)) => text
                .starts_with(|it: char| it.is_ascii_digit())
                .then_some(term),
            _ if !kind.is_number() => None,
            (Kind::Text, _, text) => text
                .as_ref()
                .filter(|it| it.parse::<i64>().is_ok())
                .map(|it| Term::literal(it, kind)),
            _ => Some(term.number()),
        });
    Some((converted.collect::<Option<_>>()?, kind))
}

pub(super) fn listed(terms: &[Term], separator: &str) -> String {
    terms
        .iter()
        .map(Term::to_string)
        .collect::<Vec<_>>()
        .join(separator)
}

pub(super) fn is_number(text: &str) -> bool {
    text.parse().is_ok_and(f64::is_finite)
}
