//! A translated expression, with what the source knows about its type.

use std::fmt;

use pyql_expression::function::string::quote_literal;
use pyql_types::Type;
use pyql_types::name::{joined, quote};

use super::parse::Dialect;
use crate::{Column, Form};

/// Types that behave alike. Numbers and dates are in the order in which they are widened.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    #[default]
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
    Enum,
    Other,
}

/// How the source compares a text. Of two operands in MySQL, the later rule wins.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rule {
    /// No column decides. MySQL then ignores case, and SQLite does not.
    #[default]
    Unset,
    /// Without regard to case, although the type in pyql regards it.
    Lowered,
    /// As `citext`.
    Caseless,
    /// By the collation that the column also has in pyql.
    Collated,
    Exact,
    /// `COLLATE NOCASE`.
    ExplicitNocase,
    /// COLLATE with a binary collation.
    ExplicitExact,
}

/// When SQLite has a decimal or a float as an integer, which it divides and prints in another way.
#[derive(Clone, Default, PartialEq)]
pub(super) enum Whole {
    #[default]
    Never,
    /// When it has no fraction, as in a NUMERIC column.
    ByValue,
    /// When this condition holds.
    When(String),
    Unknown,
}

/// What only concerns numbers, and the fractions of seconds.
#[derive(Clone, Default)]
pub(super) struct Digits {
    /// The digits after the point that MySQL shows.
    pub(super) scale: u8,
    /// The digits that MySQL computes with, if the value is still to be rounded to `scale`.
    pub(super) unrounded: Option<u8>,
    pub(super) whole: Whole,
    /// Whether the type already has 64 bits.
    pub(super) is_wide: bool,
    /// Whether the text that the source makes of the number is unknown, as with `zerofill`.
    pub(super) is_unprintable: bool,
}

/// The character set in which MySQL counts the bytes of a text. Of two operands, the later wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Encoding {
    SingleByte,
    Utf8,
    Other,
}

/// What only concerns texts.
#[derive(Clone, Copy, Default)]
pub(super) struct Letters {
    pub(super) rule: Rule,
    /// `None` unless a column decides.
    pub(super) encoding: Option<Encoding>,
    pub(super) is_citext: bool,
    /// Whether the translation inherits the collation of a column.
    pub(super) is_collated: bool,
    /// Whether MySQL sorts the text by the positions of its labels.
    pub(super) has_labels: bool,
    /// Whether SQLite reads the whole text as an integer.
    pub(super) are_digits: bool,
}

/// An expression of PostgreSQL. It is displayed as an operand.
#[derive(Clone, Default)]
pub(super) struct Term {
    pub(super) sql: String,
    pub(super) kind: Kind,
    /// The value of a literal text or number.
    pub(super) constant: Option<String>,
    pub(super) needs_parentheses: bool,
    /// The exact type, if the value comes straight from a column.
    pub(super) column_type: Option<String>,
    /// Whether SQLite converts a constant to the term's kind before it compares the two.
    pub(super) has_affinity: bool,
    pub(super) form: Form,
    pub(super) digits: Digits,
    pub(super) letters: Letters,
}

impl Encoding {
    fn of(collation: &str) -> Option<Encoding> {
        let is_among =
            |prefixes: &[&str]| prefixes.iter().any(|prefix| collation.starts_with(prefix));
        match collation {
            "" => None,
            _ if is_among(&["utf8"]) => Some(Encoding::Utf8),
            _ if is_among(&["ascii", "latin", "cp125", "cp8", "koi8"]) => {
                Some(Encoding::SingleByte)
            }
            _ => Some(Encoding::Other),
        }
    }
}

impl Kind {
    fn of(ty: &Type) -> Kind {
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

    /// The widest type of this kind.
    pub(super) fn name(self) -> &'static str {
        match self {
            Kind::Null | Kind::Text | Kind::Enum | Kind::Other => "text",
            Kind::Bool => "boolean",
            Kind::Integer => "bigint",
            Kind::Decimal => "numeric",
            Kind::Float => "float8",
            Kind::Bytes => "bytea",
            Kind::Date => "date",
            Kind::Timestamp => "timestamp",
            Kind::Instant => "timestamptz",
            Kind::Time => "time",
            Kind::Uuid => "uuid",
            Kind::Json => "json",
        }
    }

    /// Whether the source has it as a number.
    pub(super) fn is_number(self) -> bool {
        (Kind::Bool..=Kind::Float).contains(&self)
    }

    pub(super) fn has_date(self) -> bool {
        (Kind::Date..=Kind::Instant).contains(&self)
    }

    pub(super) fn is_temporal(self) -> bool {
        self.has_date() || self == Kind::Time
    }
}

impl Term {
    /// Creates a term that needs no parentheses, such as a name or a call.
    pub(super) fn simple(sql: impl Into<String>, kind: Kind) -> Term {
        Term {
            sql: sql.into(),
            kind,
            ..Term::default()
        }
    }

    pub(super) fn operation(sql: String, kind: Kind) -> Term {
        Term::simple(sql, kind).enclosed()
    }

    pub(super) fn condition(sql: String) -> Term {
        Term::operation(sql, Kind::Bool)
    }

    pub(super) fn null() -> Term {
        Term::simple("NULL", Kind::Null)
    }

    pub(super) fn text(text: &str) -> Term {
        Term {
            constant: Some(text.to_owned()),
            ..Term::simple(quote_literal(text), Kind::Text)
        }
    }

    /// Creates a literal number; `None` if the text is no number.
    pub(super) fn number(text: &str, dialect: Dialect) -> Option<Term> {
        let text = text.strip_prefix('+').unwrap_or(text);
        let mut term = match text.parse::<i64>() {
            Ok(number) => Term::simple(number.to_string(), Kind::Integer),
            Err(_) if !is_number(text) => return None,
            Err(_) if dialect == Dialect::Sqlite || text.contains(['e', 'E']) => {
                Term::simple(text, Kind::Float)
            }
            Err(_) => Term::simple(text, Kind::Decimal),
        };
        term.digits.scale =
            u8::try_from(text.split_once('.').map_or(0, |parts| parts.1.len())).ok()?;
        term.constant = Some(term.sql.clone());
        term.needs_parentheses = text.starts_with('-');
        Some(term)
    }

    pub(super) fn bytes(hexadecimal: &str) -> Term {
        Term::text(&format!("\\x{hexadecimal}")).cast(Kind::Bytes)
    }

    /// The unqualified name of a column.
    pub(super) fn column(column: &Column, dialect: Dialect) -> Term {
        let is_mysql = dialect == Dialect::Mysql;
        let untyped = if is_mysql { Kind::Enum } else { Kind::Text };
        let kind = column.ty.as_ref().map_or(untyped, Kind::of);
        let declared = column.declared.to_ascii_lowercase();
        let has = |words: &[&str]| words.iter().any(|word| declared.contains(word));
        let has_affinity = match kind {
            Kind::Text => has(&["char", "clob", "text"]) && !has(&["int"]),
            _ => !declared.is_empty() && declared != "any",
        };
        let digits = Digits {
            scale: match column.ty {
                Some(Type::Numeric(Some((_, scale)))) => u8::try_from(scale).unwrap_or(0),
                Some(
                    Type::Time(precision)
                    | Type::Timestamp(precision)
                    | Type::Timestamptz(precision),
                ) => precision.unwrap_or(6),
                _ => 0,
            },
            whole: match kind {
                Kind::Decimal if !is_mysql && has_affinity => Whole::ByValue,
                Kind::Decimal if !is_mysql => Whole::Unknown,
                _ => Whole::Never,
            },
            is_unprintable: is_mysql
                && kind.is_number()
                && has(&["zerofill", "bit", "float", "double("]),
            ..Digits::default()
        };
        let rule = match kind {
            _ if column.ignores_case => Rule::Caseless,
            _ if column.collation.is_some() => Rule::Collated,
            _ if column.declared_collation.ends_with("_ci") => Rule::Lowered,
            Kind::Text | Kind::Enum | Kind::Json => Rule::Exact,
            _ => Rule::Unset,
        };
        Term {
            column_type: Some(column.type_name()),
            has_affinity,
            form: column.form.clone(),
            digits,
            letters: Letters {
                rule,
                encoding: Encoding::of(&column.declared_collation),
                is_citext: column.ignores_case,
                is_collated: column.collation.is_some(),
                has_labels: is_mysql && has(&["enum(", "set("]),
                are_digits: false,
            },
            ..Term::simple(quote(&column.name), kind)
        }
    }

    /// The same value under another name, such as that of a subquery's column.
    pub(super) fn renamed(&self, sql: String) -> Term {
        let mut term = Term {
            sql,
            constant: None,
            needs_parentheses: false,
            ..self.clone()
        };
        if let Whole::When(_) = term.digits.whole {
            term.digits.whole = Whole::Unknown;
        }
        term
    }

    /// A value of the same type that is computed from this one.
    pub(super) fn derived(&self, sql: String) -> Term {
        Term {
            sql,
            constant: None,
            needs_parentheses: false,
            has_affinity: false,
            ..self.clone()
        }
    }

    /// Marks the term as an operation.
    pub(super) fn enclosed(self) -> Term {
        Term {
            needs_parentheses: true,
            ..self
        }
    }

    pub(super) fn cast(&self, kind: Kind) -> Term {
        Term::simple(format!("{self}::{}", kind.name()), kind)
    }

    /// The widest type that has the term's values and compares them in the same way.
    pub(super) fn type_name(&self) -> &str {
        match (self.kind, &self.column_type) {
            (Kind::Enum | Kind::Other, Some(name)) => name,
            _ if self.letters.is_citext => "public.citext",
            (kind, _) => kind.name(),
        }
    }

    /// Names the term in a refusal.
    pub(super) fn described(&self) -> String {
        let mixed = if self.form == Form::Mixed {
            " in mixed formats"
        } else {
            ""
        };
        format!("{:.60} ({}{mixed})", self.sql, self.type_name())
    }

    /// The value of a small literal integer.
    pub(super) fn integer(&self) -> Option<i32> {
        if self.kind != Kind::Integer {
            return None;
        }
        self.constant.as_ref()?.parse().ok()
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

/// Separates terms by commas.
pub(super) fn listed(terms: &[Term]) -> String {
    joined(terms.iter().map(Term::to_string))
}

/// Puts an operator between terms.
pub(super) fn chained(terms: &[Term], operator: &str) -> String {
    terms
        .iter()
        .map(Term::to_string)
        .collect::<Vec<_>>()
        .join(&format!(" {operator} "))
}

pub(super) fn is_number(text: &str) -> bool {
    text.parse().is_ok_and(f64::is_finite)
}
