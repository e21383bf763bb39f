//! Writes out the conversions that MySQL and SQLite make silently.

use super::scope::{Place, Scope};
use super::term::{Digits, Kind, Letters, Rule, Term, Whole};
use super::time::time_constant;
use super::{Translated, differs};
use crate::Form;

impl Scope<'_> {
    /// Undoes the import's choice of a type, where the source has a text or a number.
    pub(super) fn plain(self, term: &Term) -> Translated<Term> {
        Ok(match (&term.form, term.kind) {
            (Form::Words([no, yes]), _) => Term::operation(
                format!("CASE WHEN {term} THEN '{yes}' WHEN NOT {term} THEN '{no}' END"),
                Kind::Text,
            ),
            (Form::Epoch, _) => {
                self.unless_generated("a timestamp")?;
                let scale = term.digits.scale;
                Term::simple(
                    format!("(extract(epoch FROM {term}) * 1e{scale})::bigint"),
                    Kind::Integer,
                )
            }
            (Form::Usual, Kind::Enum | Kind::Json) => Term {
                letters: term.letters,
                ..term.cast(Kind::Text)
            },
            (Form::Usual, Kind::Bool) => Term {
                kind: Kind::Integer,
                column_type: None,
                ..term.renamed(format!("{term}::integer"))
            },
            _ => term.clone(),
        })
    }

    /// Converts to an integer, a decimal or a float.
    pub(super) fn number(self, term: &Term) -> Translated<Term> {
        let term = self.plain(term)?;
        let written = term
            .constant
            .as_ref()
            .and_then(|constant| Term::number(constant, self.dialect()));
        match (term.kind, written) {
            (Kind::Null, _) => Ok(term.cast(Kind::Integer)),
            (Kind::Text, Some(number)) if self.is_mysql() => Ok(number.widened(Kind::Float)),
            (Kind::Text, Some(number)) => Ok(number),
            (Kind::Text, None) if term.letters.are_digits => Ok(term.cast(Kind::Integer)),
            (kind, _) if kind.is_number() && term.form == Form::Usual => Ok(term),
            _ => differs(format!("{} as a number", term.described())),
        }
    }

    /// Converts to a condition: numbers other than zero are true.
    pub(super) fn truth(self, term: &Term) -> Translated<Term> {
        Ok(match (term.kind, &term.form) {
            (Kind::Bool, Form::Usual) => term.clone(),
            _ => Term::condition(format!("{} <> 0", self.number(term)?)),
        })
    }

    /// Converts to the type `text`, and remembers how the source compares the result.
    pub(super) fn text(self, term: &Term) -> Translated<Term> {
        let term = self.plain(term)?;
        let letters = Letters {
            is_citext: false,
            has_labels: false,
            ..term.letters
        };
        match term.kind {
            Kind::Text if term.letters.is_citext => Ok(Term {
                letters,
                ..term.cast(Kind::Text)
            }),
            Kind::Text => Ok(Term {
                letters,
                form: Form::Usual,
                ..term
            }),
            Kind::Null | Kind::Uuid => Ok(term.cast(Kind::Text)),
            kind if kind.is_number() && term.form == Form::Usual => self.printed_number(&term),
            kind if kind.is_temporal() && term.form != Form::Mixed => self.printed_time(&term),
            _ => differs(format!("{} as a text", term.described())),
        }
    }

    pub(super) fn texts(self, terms: &[Term]) -> Translated<Vec<Term>> {
        terms.iter().map(|term| self.text(term)).collect()
    }

    /// A text that is computed from others. Only MySQL passes their collation on.
    pub(super) fn text_from(self, sql: String, parts: &[Term]) -> Term {
        let letters = Letters {
            rule: if self.is_mysql() {
                self.rule(parts)
            } else {
                Rule::Unset
            },
            encoding: parts.iter().filter_map(|part| part.letters.encoding).max(),
            is_collated: parts.iter().any(|part| part.letters.is_collated),
            ..Letters::default()
        };
        Term {
            letters,
            ..Term::simple(sql, Kind::Text)
        }
    }

    /// Converts terms of which one is chosen to a common type. Also returns a term without SQL that
    /// describes the result.
    pub(super) fn common(self, terms: &[Term]) -> Translated<(Vec<Term>, Term)> {
        let known = || terms.iter().filter(|term| term.kind != Kind::Null);
        let Some(widest) = known().max_by_key(|term| term.kind) else {
            return Ok((terms.to_vec(), Term::null()));
        };
        let is_alike = |term: &Term| {
            term.kind == widest.kind
                && term.form == widest.form
                && term.type_name() == widest.type_name()
        };
        let is_converted = matches!(
            widest.kind,
            Kind::Text | Kind::Enum | Kind::Integer | Kind::Decimal | Kind::Float
        );
        let as_widest = |term: &Term| match term.kind {
            Kind::Null => Some(widest.derived(format!("NULL::{}", widest.type_name()))),
            _ if is_alike(term) => Some(term.clone()),
            kind if self.is_mysql()
                && kind.has_date()
                && widest.kind.has_date()
                && self.job.place != Place::Generated =>
            {
                Some(term.cast(widest.kind))
            }
            _ => time_constant(term).filter(is_alike),
        };
        if !is_converted && let Some(same) = terms.iter().map(as_widest).collect::<Option<Vec<_>>>()
        {
            let mut result = widest.derived(String::new());
            result.digits.scale = known().map(|term| term.digits.scale).max().unwrap_or(0);
            return Ok((same, result));
        }
        let terms: Vec<Term> = terms
            .iter()
            .map(|term| self.plain(term))
            .collect::<Translated<_>>()?;
        if terms
            .iter()
            .all(|term| term.kind == Kind::Null || term.kind.is_number())
        {
            return self.common_number(&terms);
        }
        if self.is_mysql() && terms.iter().all(|term| term.kind != Kind::Text) {
            return differs(format!(
                "a choice between {} and another type",
                widest.described()
            ));
        }
        let texts = self.texts(&terms)?;
        let mut result = self.text_from(String::new(), &texts);
        if !self.is_mysql()
            && terms
                .iter()
                .any(|term| term.kind.is_number() || term.form == Form::Mixed)
        {
            result.form = Form::Mixed;
        }
        Ok((texts, result))
    }

    fn common_number(self, terms: &[Term]) -> Translated<(Vec<Term>, Term)> {
        let kind = terms
            .iter()
            .map(|term| term.kind)
            .max()
            .unwrap_or(Kind::Integer);
        let known = || terms.iter().filter(|term| term.kind != Kind::Null);
        let scale = known().map(|term| term.digits.scale).max().unwrap_or(0);
        let is_even =
            known().all(|term| term.digits.scale == scale && term.digits.unrounded.is_none());
        let digits = Digits {
            scale,
            unrounded: if self.is_mysql() && !is_even {
                known().map(Term::precise_scale).max()
            } else {
                None
            },
            whole: match kind {
                _ if self.is_mysql() => Whole::Never,
                Kind::Float
                    if known()
                        .all(|term| term.kind == kind && term.digits.whole == Whole::Never) =>
                {
                    Whole::Never
                }
                _ if known().all(|term| {
                    term.kind == Kind::Integer || term.digits.whole == Whole::ByValue
                }) =>
                {
                    Whole::ByValue
                }
                _ => Whole::Unknown,
            },
            is_wide: kind == Kind::Float,
            is_unprintable: known().any(|term| term.digits.is_unprintable),
        };
        let mut numbers = Vec::new();
        for term in terms {
            let number = self.number(term)?;
            numbers.push(if kind == Kind::Float {
                number.widened(kind)
            } else {
                number
            });
        }
        Ok((
            numbers,
            Term {
                digits,
                ..Term::simple("", kind)
            },
        ))
    }

    /// Converts a value to what the source would store in a column, short of PostgreSQL's own cast
    /// in an assignment.
    pub(super) fn assigned(self, value: &Term, column: &Term) -> Translated<Term> {
        let is_mysql = self.is_mysql();
        let refused = || {
            differs(format!(
                "storing {} in {}",
                value.described(),
                column.described()
            ))
        };
        let through_text = || {
            self.unless_generated("a conversion")?;
            let sql = format!("{}::{}", self.text(value)?, column.type_name());
            Ok(Term::simple(sql, column.kind))
        };
        match (value.kind, column.kind) {
            (Kind::Null, _) => Ok(value.clone()),
            (Kind::Text, Kind::Text) => Ok(value.clone()),
            (from, Kind::Text) if from.is_number() && column.letters.has_labels => refused(),
            // MySQL stores more or fewer digits than it shows.
            (Kind::Decimal, Kind::Text) if value.digits.unrounded.is_some() => refused(),
            (_, Kind::Text) => self.text(value),
            (Kind::Decimal | Kind::Float, Kind::Integer) if !is_mysql => refused(),
            (Kind::Decimal | Kind::Float, Kind::Decimal)
                if !is_mysql && self.job.place == Place::Generated =>
            {
                refused()
            }
            (Kind::Float, Kind::Decimal) => self.exact(value),
            (Kind::Text, Kind::Integer | Kind::Decimal | Kind::Float | Kind::Instant)
                if value.letters.are_digits =>
            {
                self.assigned(&self.number(value)?, column)
            }
            (Kind::Text, to) if to.is_number() && column.form == Form::Usual => {
                let number = value
                    .constant
                    .as_ref()
                    .and_then(|constant| Term::number(constant, self.dialect()));
                number.map_or_else(refused, |number| self.assigned(&number, column))
            }
            (Kind::Float, Kind::Integer) => Ok(value.widened(Kind::Float)),
            (_, Kind::Integer | Kind::Decimal | Kind::Float) => self.number(value),
            (from, to) if from == to && value.type_name() == column.type_name() => {
                Ok(value.clone())
            }
            // A value that the type cannot hold, such as 2 for a boolean, is an error.
            (Kind::Integer | Kind::Text, Kind::Bool)
            | (Kind::Text | Kind::Enum, Kind::Enum)
            | (Kind::Text, Kind::Json | Kind::Uuid) => through_text(),
            (Kind::Text | Kind::Json, Kind::Other) if column.type_name() == "jsonb" => {
                through_text()
            }
            (Kind::Text, Kind::Bytes) if !is_mysql || value.constant.is_some() => {
                self.unless_generated("a conversion")?;
                Ok(Term::simple(
                    format!("convert_to({}, 'UTF8')", self.text(value)?),
                    Kind::Bytes,
                ))
            }
            (_, to) if to.is_temporal() => {
                self.assigned_time(value, column)?.map_or_else(refused, Ok)
            }
            _ => refused(),
        }
    }

    /// Converts a value of another kind for a column of dates or times; `None` if the result may differ.
    fn assigned_time(self, value: &Term, column: &Term) -> Translated<Option<Term>> {
        let is_mysql = self.is_mysql();
        Ok(Some(match (value.kind, column.kind) {
            (Kind::Text, _) => {
                return time_constant(value)
                    .map(|time| self.assigned(&time, column))
                    .transpose();
            }
            (Kind::Integer, Kind::Instant) if column.form == Form::Epoch => {
                let sql = format!("to_timestamp({value} / 1e{}::float8)", column.digits.scale);
                Term::simple(sql, Kind::Instant)
            }
            (Kind::Date, Kind::Timestamp) => value.clone(),
            (Kind::Timestamp, Kind::Date) if is_mysql => value.clone(),
            (from, to) if is_mysql && from.has_date() && (to.has_date() || from != Kind::Date) => {
                self.unless_generated("a time zone")?;
                value.clone()
            }
            (Kind::Timestamp, Kind::Instant) | (Kind::Instant, Kind::Timestamp) => {
                Term::simple(format!("timezone('UTC', {value})"), column.kind)
            }
            _ => return Ok(None),
        }))
    }
}
