//! Compares, groups and sorts values as the source does.

use sqlparser::ast::{Expr, Ident, ObjectName, Query};

use super::parse::bare;
use super::scope::{Scope, last_name};
use super::term::{Kind, Letters, Rule, Term, chained, is_number, listed};
use super::time::time_constant;
use super::{Translated, differs};
use crate::Form;

/// The operator for MySQL's `<=>` and SQLite's IS.
pub(super) const SAME: &str = "IS NOT DISTINCT FROM";

impl Scope<'_> {
    /// Translates an operand of a comparison or a sort key, which are the places for COLLATE.
    pub(super) fn operand(self, expr: &Expr) -> Translated<Term> {
        let Expr::Collate { expr, collation } = bare(expr) else {
            return self.term(expr);
        };
        collated(self.term(expr)?, collation)
    }

    /// The rule by which texts are compared with each other.
    pub(super) fn rule(self, terms: &[Term]) -> Rule {
        let rules = || terms.iter().map(|term| term.letters.rule);
        let chosen = if self.is_mysql() {
            rules().max()
        } else {
            rules()
                .find(|rule| *rule > Rule::Exact)
                .or_else(|| rules().find(|rule| *rule != Rule::Unset))
        };
        chosen.unwrap_or_default()
    }

    /// Gives a text the type and the collation that come closest to a rule. The value stays.
    pub(super) fn typed_by(self, rule: Rule, term: &Term) -> Term {
        let is_citext = rule == Rule::Caseless;
        let mut typed = match (term.letters.is_citext, is_citext) {
            (false, true) => term.renamed(format!("{term}::public.citext")),
            (true, false) => term.renamed(format!("{term}::text")),
            _ => term.clone(),
        };
        if rule >= Rule::Exact && typed.letters.is_collated {
            typed = typed.renamed(format!("({typed} COLLATE \"C\")"));
            typed.letters.is_collated = false;
        }
        typed.letters = Letters {
            rule,
            is_citext,
            ..typed.letters
        };
        typed
    }

    /// The value that PostgreSQL must compare in place of a text.
    pub(super) fn key_by(self, rule: Rule, term: &Term) -> Term {
        let typed = self.typed_by(rule, term);
        match rule {
            Rule::Unset | Rule::Lowered if self.is_mysql() => {
                typed.derived(format!("lower({typed})"))
            }
            Rule::ExplicitNocase => typed.derived(format!("lower({typed} COLLATE \"C\")")),
            _ => typed,
        }
    }

    /// The value as a query returns it, and as it is grouped.
    pub(super) fn settled(self, term: &Term) -> Term {
        match term.kind {
            Kind::Text => self.typed_by(term.letters.rule, term),
            Kind::Float if term.constant.is_some() => term.widened(Kind::Float),
            _ => term.rounded(),
        }
    }

    /// The value that sorts as the term does in the source.
    pub(super) fn sort_key(self, term: &Term) -> Translated<Term> {
        let is_mixed =
            term.form == Form::Mixed && !term.kind.is_temporal() && term.kind != Kind::Bytes;
        if is_mixed || term.letters.has_labels || matches!(term.kind, Kind::Uuid | Kind::Other) {
            return differs(format!("the order of {}", term.described()));
        }
        Ok(match term.kind {
            Kind::Text => self.key_by(term.letters.rule, term),
            _ => self.settled(term),
        })
    }

    /// Converts the operands of a comparison.
    fn comparable(self, pair: [&Term; 2], operator: &str) -> Translated<[Term; 2]> {
        let [left, right] = pair;
        let refused = || {
            differs(format!(
                "comparing {} with {}",
                left.described(),
                right.described()
            ))
        };
        let is_equality = ["=", "<>", SAME].contains(&operator);
        let is_mixed = left.form == Form::Mixed || right.form == Form::Mixed;
        let is_direct = match left.kind {
            _ if left.kind == Kind::Null || right.kind == Kind::Null => true,
            kind if kind != right.kind => false,
            Kind::Instant if left.form == Form::Epoch => {
                right.form == Form::Epoch && left.digits.scale == right.digits.scale
            }
            kind if kind.is_temporal() => is_mixed || left.form == right.form,
            _ if left.form != right.form => false,
            Kind::Uuid | Kind::Other => is_equality,
            Kind::Text => is_mixed && is_equality,
            Kind::Bool | Kind::Bytes => !is_mixed || is_equality,
            _ => false,
        };
        if is_direct {
            return Ok([left.clone(), right.clone()]);
        }
        // A word equals no number, so it does not matter which rows have numbers.
        let has_word = pair.iter().any(|term| {
            term.constant
                .as_ref()
                .is_some_and(|constant| !is_number(constant.trim()))
        });
        if is_mixed && !(is_equality && has_word) {
            return refused();
        }
        let left = self.plain(left)?;
        let right = self.plain(right)?;
        let both = [self.adapted(&left, &right)?, self.adapted(&right, &left)?];
        let all = |test: fn(Kind) -> bool| both.iter().all(|term| test(term.kind));
        if all(|kind| kind == Kind::Text) {
            let rule = self.rule(&both);
            Ok(both.map(|term| self.key_by(rule, &term)))
        } else if all(Kind::is_number) {
            let is_float = self.is_mysql() && !all(|kind| kind != Kind::Float);
            Ok(both.map(|term| {
                if is_float {
                    term.widened(Kind::Float)
                } else {
                    term
                }
            }))
        } else if both[0].kind == both[1].kind && (all(Kind::is_temporal) || is_equality) {
            Ok(both)
        } else if self.is_mysql() && all(Kind::has_date) {
            if !all(|kind| kind != Kind::Instant) {
                self.unless_generated("a time zone")?;
            }
            Ok(both)
        } else if !self.is_mysql()
            && all(|kind| kind.is_temporal() || kind == Kind::Text)
            && (has_word
                || both
                    .iter()
                    .all(|term| term.constant.is_none() && !term.letters.are_digits))
        {
            // SQLite compares times as texts.
            Ok([self.text(&both[0])?, self.text(&both[1])?])
        } else {
            refused()
        }
    }

    /// Converts a constant to the kind of the other operand, where the source does so.
    fn adapted(self, term: &Term, other: &Term) -> Translated<Term> {
        let is_mysql = self.is_mysql();
        let converted = match (&term.constant, term.kind, other.kind) {
            (Some(text), Kind::Text, kind)
                if kind.is_number() && (is_mysql || other.has_affinity) =>
            {
                Term::number(text, self.dialect())
            }
            (Some(_), Kind::Text, kind) if kind.is_temporal() => time_constant(term)
                .filter(|time| is_mysql || time.kind == kind && time.form == other.form),
            (Some(_), Kind::Text, Kind::Uuid) => Some(term.cast(Kind::Uuid)),
            (Some(text), Kind::Text, Kind::Bytes) if is_mysql && text.is_ascii() => {
                Some(Term::text(&text.replace('\\', "\\\\")).cast(Kind::Bytes))
            }
            (Some(_), kind, Kind::Text) if kind.is_number() && !is_mysql && other.has_affinity => {
                Some(self.text(term)?)
            }
            _ => None,
        };
        Ok(converted.unwrap_or_else(|| term.clone()))
    }

    pub(super) fn compared(self, left: &Term, operator: &str, right: &Term) -> Translated<Term> {
        // MariaDB rounds a quotient here, but not for IN and BETWEEN.
        let both = self
            .comparable([left, right], operator)?
            .map(|term| term.rounded());
        Ok(Term::condition(chained(&both, operator)))
    }

    pub(super) fn comparison(self, left: &Expr, operator: &str, right: &Expr) -> Translated<Term> {
        let owner = |expr: &Expr| self.owner_of_rowid(name_of(expr));
        // The key takes the place of the rowid with which a trigger finds its row.
        if let (Some(one), "=", Some(other)) = (owner(left), operator, owner(right))
            && let Some((_, key)) = &one.key
            && one.key == other.key
        {
            let mut parts = Vec::new();
            for name in key {
                parts.push(Term::condition(format!(
                    "{} = {}",
                    one.value(name)?,
                    other.value(name)?
                )));
            }
            return Ok(Term::condition(chained(&parts, "AND")));
        }
        if let (Expr::Tuple(left), "=" | "<>", Expr::Tuple(right)) =
            (bare(left), operator, bare(right))
        {
            let pairs = left
                .iter()
                .zip(right)
                .map(|(one, other)| self.comparison(one, operator, other));
            let parts: Vec<Term> = pairs.collect::<Translated<_>>()?;
            return Ok(Term::condition(chained(
                &parts,
                if operator == "=" { "AND" } else { "OR" },
            )));
        }
        self.compared(&self.operand(left)?, operator, &self.operand(right)?)
    }

    /// Compares a value with each of several others. MySQL takes one collation for all of them.
    pub(super) fn pairs(
        self,
        value: &Term,
        operator: &str,
        others: &[Term],
    ) -> Translated<Vec<[Term; 2]>> {
        self.limit_size(value.sql.len().saturating_mul(others.len()))?;
        let mut value = value.clone();
        if self.is_mysql() {
            value.letters.rule = value.letters.rule.max(self.rule(others));
        }
        others
            .iter()
            .map(|other| self.comparable([&value, other], operator))
            .collect()
    }

    pub(super) fn between(self, value: &Expr, low: &Expr, high: &Expr) -> Translated<Term> {
        let pairs = self.pairs(
            &self.operand(value)?,
            "<=",
            &[self.operand(low)?, self.operand(high)?],
        )?;
        let [value, low] = &pairs[0];
        let [again, high] = &pairs[1];
        Ok(Term::condition(if value.sql == again.sql {
            format!("{value} BETWEEN {low} AND {high}")
        } else {
            format!("{value} >= {low} AND {again} <= {high}")
        }))
    }

    pub(super) fn in_list(self, value: &Expr, list: &[Expr]) -> Translated<Term> {
        let mut list = self.terms(list)?;
        // In SQLite only the left operand decides how values are compared.
        if !self.is_mysql() {
            for member in list.iter_mut() {
                (member.has_affinity, member.letters.rule) = (false, Rule::Unset);
            }
        }
        let pairs = self.pairs(&self.operand(value)?, "=", &list)?;
        let groups = pairs
            .chunk_by(|one, other| one[0].sql == other[0].sql)
            .map(|group| {
                let members: Vec<_> = group.iter().map(|pair| pair[1].clone()).collect();
                format!("{} IN ({})", group[0][0], listed(&members))
            });
        Ok(Term::condition(
            groups.into_iter().collect::<Vec<_>>().join(" OR "),
        ))
    }

    /// Translates IN, ANY or ALL with a subquery.
    pub(super) fn quantified(
        self,
        value: &Expr,
        operator: &str,
        quantifier: &str,
        query: &Query,
    ) -> Translated<Term> {
        let values = match bare(value) {
            Expr::Tuple(parts) => self.terms(parts)?,
            _ => vec![self.operand(value)?],
        };
        let rows = self.query(query)?;
        let mut left = Vec::new();
        let mut right = Vec::new();
        for (value, column) in values.iter().zip(rows.columns(values.len())?) {
            let [value, column] = self.comparable([value, &column], operator)?;
            left.push(value.rounded());
            right.push(column);
        }
        let rows = rows.converted(&right);
        Ok(Term::condition(format!(
            "({}) {operator} {quantifier} ({rows})",
            listed(&left)
        )))
    }
}

/// The parts of a column's name; none for any other expression.
pub(super) fn name_of(expr: &Expr) -> &[Ident] {
    match bare(expr) {
        Expr::Identifier(name) => std::slice::from_ref(name),
        Expr::CompoundIdentifier(parts) => parts,
        _ => &[],
    }
}

/// Applies COLLATE to a term.
pub(super) fn collated(mut term: Term, collation: &ObjectName) -> Translated<Term> {
    term.letters.rule = match (
        term.kind,
        last_name(collation).to_ascii_lowercase().as_str(),
    ) {
        (Kind::Text, "nocase") => Rule::ExplicitNocase,
        (Kind::Text, "binary" | "utf8mb4_bin" | "utf8mb3_bin") => Rule::ExplicitExact,
        _ => return differs(format!("COLLATE {collation} on {}", term.described())),
    };
    Ok(term)
}
