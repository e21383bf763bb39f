//! Walks the tree of an expression.

use sqlparser::ast::{
    BinaryOperator as Binary, CaseWhen, CastKind, CeilFloorKind, DateTimeField, Expr, InTarget,
    TrimWhereField, UnaryOperator as Unary, Value,
};

use super::compare::{SAME, name_of};
use super::parse::bare;
use super::scope::{Scope, last_name};
use super::term::{Encoding, Kind, Rule, Term, Whole, chained, listed};
use super::time::time_constant;
use super::{Translated, differs};

/// The maximum length of a translation, which may repeat operands.
const BYTES_MAX: usize = 256 << 10;

/// The translations of the functions that give another value at each call.
const RANDOM: &str = "random()";
const RANDOM_UUID: &str = "gen_random_uuid()";

impl Scope<'_> {
    pub(super) fn term(self, expr: &Expr) -> Translated<Term> {
        let before = self.job.random_calls.get();
        let term = self.deeper()?.value(bare(expr))?;
        self.limit_size(term.sql.len())?;
        if let Whole::When(condition) = &term.digits.whole {
            self.limit_size(condition.len())?;
        }
        let calls = self.job.random_calls.get();
        if calls > 0
            && term
                .sql
                .matches(RANDOM)
                .chain(term.sql.matches(RANDOM_UUID))
                .count()
                > calls - before
        {
            return differs("a random value that is needed twice");
        }
        Ok(term)
    }

    pub(super) fn limit_size(self, bytes: usize) -> Translated<()> {
        if bytes > BYTES_MAX {
            return Err("it is too complex".to_owned());
        }
        Ok(())
    }

    pub(super) fn terms<'e>(
        self,
        all: impl IntoIterator<Item = &'e Expr>,
    ) -> Translated<Vec<Term>> {
        let mut terms = Vec::new();
        let mut bytes = 0;
        for expr in all {
            let term = self.term(expr)?;
            bytes += term.sql.len();
            self.limit_size(bytes)?;
            terms.push(term);
        }
        Ok(terms)
    }

    pub(super) fn condition(self, expr: &Expr) -> Translated<Term> {
        self.truth(&self.term(expr)?)
    }

    /// Translates an optional clause such as WHERE, with a blank before it.
    pub(super) fn clause(self, keyword: &str, condition: Option<&Expr>) -> Translated<String> {
        match condition {
            Some(expr) => Ok(format!(" {keyword} {}", self.condition(expr)?.sql)),
            None => Ok(String::new()),
        }
    }

    fn value(self, expr: &Expr) -> Translated<Term> {
        match expr {
            Expr::Identifier(_) | Expr::CompoundIdentifier(_) => self.column(name_of(expr)),
            Expr::Value(value) => self.literal(&value.value),
            Expr::Prefixed { prefix, value } if self.is_mysql() => {
                let term = self.term(value)?;
                let is_ascii =
                    ["_latin1", "_ascii"].contains(&prefix.value.as_str()) && term.sql.is_ascii();
                if term.kind != Kind::Text || !(is_ascii || prefix.value.starts_with("_utf8")) {
                    return differs(format!("a text with {prefix}"));
                }
                Ok(term)
            }
            Expr::TypedString(typed) if self.is_mysql() => {
                let name = typed.data_type.to_string().to_ascii_lowercase();
                let time = time_constant(&self.literal(&typed.value.value)?);
                time.filter(|time| time.kind.name() == name)
                    .map_or_else(|| differs(expr), Ok)
            }
            Expr::UnaryOp { op, expr } => match op {
                Unary::Not => Ok(negated(self.condition(expr)?, true)),
                Unary::Plus => Ok(Term {
                    has_affinity: false,
                    ..self.term(expr)?
                }),
                Unary::Minus => self.negative(&self.term(expr)?),
                _ => differs(op),
            },
            Expr::BinaryOp { left, op, right } => self.binary(left, op, right),
            Expr::Function(function) => self.function(function),
            Expr::Case {
                operand,
                conditions,
                else_result,
                ..
            } => {
                let results = conditions
                    .iter()
                    .map(|condition| &condition.result)
                    .chain(else_result.as_deref());
                self.case(
                    &self.branches(operand.as_deref(), conditions)?,
                    &self.terms(results)?,
                )
            }
            Expr::Cast {
                kind: CastKind::Cast,
                expr,
                data_type,
                format: None,
            } => self.cast(
                &self.term(expr)?,
                &data_type.to_string().to_ascii_lowercase(),
            ),
            Expr::Convert {
                expr,
                data_type: None,
                charset: Some(charset),
                ..
            } if last_name(charset).starts_with("utf8") => self.cast(&self.term(expr)?, "char"),
            Expr::Subquery(query) => self.scalar(query),
            _ => match as_call(expr) {
                Some((name, arguments)) => self.call(&name, &self.terms(arguments)?),
                None => self.predicate(expr),
            },
        }
    }

    pub(super) fn literal(self, value: &Value) -> Translated<Term> {
        let term = match value {
            Value::Null => Some(Term::null()),
            Value::Boolean(boolean) => {
                Term::number(if *boolean { "1" } else { "0" }, self.dialect())
            }
            Value::Number(text, false) => Term::number(text, self.dialect()),
            Value::SingleQuotedString(text) if text.contains('\0') => {
                return differs("the character NUL");
            }
            Value::SingleQuotedString(text) => Some(Term::text(text)),
            Value::HexStringLiteral(digits) => Some(Term::bytes(digits)),
            _ => None,
        };
        term.map_or_else(|| differs(format!("the constant {value}")), Ok)
    }

    fn binary(self, left: &Expr, op: &Binary, right: &Expr) -> Translated<Term> {
        let sign = op.to_string();
        match (op, right) {
            (Binary::And | Binary::Or | Binary::Xor, _) => {
                let both = [self.condition(left)?, self.condition(right)?];
                Ok(Term::condition(chained(
                    &both,
                    if *op == Binary::Xor { "<>" } else { &sign },
                )))
            }
            (
                Binary::Eq | Binary::NotEq | Binary::Lt | Binary::LtEq | Binary::Gt | Binary::GtEq,
                _,
            ) => self.comparison(left, &sign, right),
            (Binary::Spaceship, _) => self.comparison(left, SAME, right),
            (Binary::StringConcat, _) => self.concatenated(&self.terms([left, right])?),
            (Binary::Plus | Binary::Minus, Expr::Interval(interval)) => {
                self.shifted(left, &sign, interval)
            }
            (
                Binary::Plus
                | Binary::Minus
                | Binary::Multiply
                | Binary::Divide
                | Binary::Modulo
                | Binary::MyIntegerDivide,
                _,
            ) => self.arithmetic(&self.term(left)?, &sign, &self.term(right)?),
            _ => differs(format!("the operator {sign}")),
        }
    }

    fn predicate(self, expr: &Expr) -> Translated<Term> {
        let is = |operand: Term, what: &str| Term::condition(format!("{operand} IS {what}"));
        let quantified = |left: &Expr, op: &Binary, word: &str, right: &Expr| match right {
            Expr::Subquery(query) => self.quantified(left, &op.to_string(), word, query),
            _ => differs(word),
        };
        Ok(match expr {
            Expr::IsNull(operand) | Expr::IsUnknown(operand) => is(self.term(operand)?, "NULL"),
            Expr::IsNotNull(operand) | Expr::IsNotUnknown(operand) => {
                is(self.term(operand)?, "NOT NULL")
            }
            Expr::IsTrue(operand) => is(self.condition(operand)?, "TRUE"),
            Expr::IsNotTrue(operand) => is(self.condition(operand)?, "NOT TRUE"),
            Expr::IsFalse(operand) => is(self.condition(operand)?, "FALSE"),
            Expr::IsNotFalse(operand) => is(self.condition(operand)?, "NOT FALSE"),
            Expr::Between {
                expr,
                negated: not,
                low,
                high,
            } => negated(self.between(expr, low, high)?, *not),
            Expr::In {
                expr,
                target: InTarget::List(list),
                global: false,
                negated: not,
            } => negated(self.in_list(expr, list)?, *not),
            Expr::In {
                expr,
                target: InTarget::Subquery(subquery),
                global: false,
                negated: not,
            } => negated(self.quantified(expr, "=", "ANY", subquery)?, *not),
            Expr::AnyOp {
                left,
                compare_op,
                right,
                ..
            } => quantified(left, compare_op, "ANY", right)?,
            Expr::AllOp {
                left,
                compare_op,
                right,
            } => quantified(left, compare_op, "ALL", right)?,
            Expr::Exists {
                subquery,
                negated: not,
            } => negated(
                Term::condition(format!("EXISTS ({})", self.query(subquery)?.sql)),
                *not,
            ),
            Expr::Like {
                negated: not,
                any: false,
                expr,
                pattern,
                escape_char,
            } => negated(self.like(expr, pattern, escape_char.as_deref())?, *not),
            _ => {
                let text = expr.to_string().replace('\0', "");
                return differs(format!("{text:.100}"));
            }
        })
    }

    /// The conditions of a CASE.
    fn branches(self, operand: Option<&Expr>, branches: &[CaseWhen]) -> Translated<Vec<Term>> {
        let tests = self.terms(branches.iter().map(|branch| &branch.condition))?;
        let Some(operand) = operand else {
            return tests.iter().map(|test| self.truth(test)).collect();
        };
        let pairs = self.pairs(&self.term(operand)?, "=", &tests)?;
        Ok(pairs
            .iter()
            .map(|pair| Term::condition(chained(pair, "=")))
            .collect())
    }

    /// A CASE with a result for each condition, and perhaps one more for ELSE.
    fn case(self, conditions: &[Term], results: &[Term]) -> Translated<Term> {
        let written = |results: &[String]| {
            let branches = results.iter().enumerate().map(|(position, result)| {
                match conditions.get(position) {
                    Some(condition) => format!("WHEN {condition} THEN {result} "),
                    None => format!("ELSE {result} "),
                }
            });
            format!("CASE {}END", branches.collect::<String>())
        };
        let (results, mut chosen) = self.common(results)?;
        if chosen.kind == Kind::Null {
            return Ok(chosen);
        }
        // A view returns a choice between booleans as 0 or 1.
        if chosen.kind == Kind::Bool {
            chosen.column_type = None;
        }
        if chosen.digits.whole == Whole::Unknown
            && let Some(tests) = results
                .iter()
                .map(Term::integer_test)
                .collect::<Option<Vec<_>>>()
        {
            chosen.digits.whole = Whole::When(written(&tests));
        }
        let results: Vec<_> = results.iter().map(Term::to_string).collect();
        Ok(chosen.derived(written(&results)).enclosed())
    }

    /// Translates a call of a function that is no aggregate. The name is in lower case.
    pub(super) fn call(self, name: &str, arguments: &[Term]) -> Translated<Term> {
        match (name, arguments) {
            ("if" | "iif", [condition, results @ ..]) if results.len() == 2 => {
                self.case(&[self.truth(condition)?], results)
            }
            ("coalesce", [only]) => Ok(only.clone()),
            ("coalesce" | "ifnull", [first @ .., _]) => {
                let tests: Vec<_> = first
                    .iter()
                    .map(|term| Term::condition(format!("{term} IS NOT NULL")))
                    .collect();
                let chosen = self.case(&tests, arguments)?;
                Ok(match chosen.kind {
                    Kind::Null => chosen,
                    _ => {
                        chosen.derived(format!("coalesce({})", listed(&self.common(arguments)?.0)))
                    }
                })
            }
            ("nullif", [value, other]) => {
                let [value, other] = [value, other].map(|term| Term {
                    has_affinity: false,
                    ..term.clone()
                });
                self.case(
                    &[self.compared(&value, "=", &other)?],
                    &[Term::null(), value],
                )
            }
            ("isnull", [value]) => Ok(Term::condition(format!("{value} IS NULL"))),
            ("rand" | "uuid", []) if self.is_mysql() => {
                self.unless_generated("a random value")?;
                self.job.random_calls.set(self.job.random_calls.get() + 1);
                Ok(match name {
                    "rand" => Term::simple(RANDOM, Kind::Float),
                    _ => Term::simple(RANDOM_UUID, Kind::Uuid),
                })
            }
            ("json_array", []) => Ok(Term::simple("'[]'", Kind::Json)),
            ("json_object", []) => Ok(Term::simple("'{}'", Kind::Json)),
            _ => {
                for family in [
                    Self::number_function,
                    Self::text_function,
                    Self::time_function,
                ] {
                    if let Some(term) = family(self, name, arguments)? {
                        return Ok(term);
                    }
                }
                differs(format!("the function {name}"))
            }
        }
    }

    fn cast(self, value: &Term, target: &str) -> Translated<Term> {
        let base = target.split(['(', ' ']).next().unwrap_or_default();
        let term = match (self.is_mysql(), base) {
            // The result has the collation of the connection.
            (true, "char") if target == base && value.letters.rule < Rule::Collated => {
                let mut text = self.text(value)?;
                text.letters.encoding = Some(Encoding::Utf8);
                Some(text)
            }
            (false, "text" | "char" | "varchar" | "nvarchar") => Some(self.text(value)?),
            (true, "date" | "datetime") if target == base => {
                self.time_function(base, std::slice::from_ref(value))?
            }
            _ => self.number_cast(value, base, target)?,
        };
        match term {
            Some(term) if term.constant.is_some() => Ok(Term {
                has_affinity: true,
                ..term.derived(term.cast(term.kind).sql)
            }),
            Some(term) => Ok(Term {
                has_affinity: true,
                ..term
            }),
            None => differs(format!("a cast of {} to {target}", value.described())),
        }
    }
}

fn negated(condition: Term, is_negated: bool) -> Term {
    if is_negated {
        Term::condition(format!("NOT {condition}"))
    } else {
        condition
    }
}

/// The name and the arguments of a function for which the parser has a node of its own.
fn as_call(expr: &Expr) -> Option<(String, Vec<&Expr>)> {
    let (name, first, rest): (&str, &Expr, Vec<&Expr>) = match expr {
        Expr::Ceil {
            expr,
            field: CeilFloorKind::DateTimeField(DateTimeField::NoDateTime),
        } => ("ceil", &**expr, Vec::new()),
        Expr::Floor {
            expr,
            field: CeilFloorKind::DateTimeField(DateTimeField::NoDateTime),
        } => ("floor", &**expr, Vec::new()),
        Expr::Extract { field, expr, .. } => {
            return Some((field.to_string().to_ascii_lowercase(), vec![&**expr]));
        }
        Expr::Substring {
            expr,
            substring_from: Some(from),
            substring_for,
            ..
        } => (
            "substr",
            &**expr,
            std::iter::once(&**from)
                .chain(substring_for.as_deref())
                .collect(),
        ),
        Expr::Trim {
            expr,
            trim_where,
            trim_what,
            trim_characters,
        } => {
            let name = match trim_where {
                Some(TrimWhereField::Leading) => "ltrim",
                Some(TrimWhereField::Trailing) => "rtrim",
                Some(TrimWhereField::Both) | None => "trim",
            };
            (
                name,
                &**expr,
                trim_characters
                    .iter()
                    .flatten()
                    .chain(trim_what.as_deref())
                    .collect(),
            )
        }
        _ => return None,
    };
    Some((
        name.to_owned(),
        std::iter::once(first).chain(rest).collect(),
    ))
}
