//! Arithmetic. MySQL computes decimals to a number of digits that follows from the types. SQLite
//! has only integers and floats, and one column can hold both.

use super::scope::{Place, Scope};
use super::term::{Digits, Kind, Term, Whole};
use super::{Translated, differs};

/// The digits that MySQL adds to a dividend's scale: the default of `div_precision_increment`.
const QUOTIENT_DIGITS: u8 = 4;

/// MySQL computes decimals in groups of so many digits.
const GROUP_DIGITS: u8 = 9;

/// The largest scale that both MySQL and MariaDB have, and the most digits computed after the point.
const SCALE_MAX: u8 = 30;
const UNROUNDED_MAX: u8 = 45;

impl Term {
    /// Widens a number to the type with which the source computes values of a kind.
    pub(super) fn widened(&self, kind: Kind) -> Term {
        if self.kind == kind && (self.digits.is_wide || kind == Kind::Decimal) {
            return self.clone();
        }
        let mut digits = Digits {
            is_wide: true,
            unrounded: None,
            ..self.digits.clone()
        };
        if self.kind == Kind::Integer {
            digits.whole = Whole::ByValue;
        }
        Term {
            digits,
            ..self.cast(kind)
        }
    }

    /// Rounds a decimal to the digits that MySQL shows.
    pub(super) fn rounded(&self) -> Term {
        if self.kind != Kind::Decimal || self.digits.unrounded.is_none() {
            return self.clone();
        }
        decimal(
            format!("round({}, {})", self.sql, self.digits.scale),
            self.digits.scale,
        )
    }

    /// The digits after the point that MySQL computes with.
    pub(super) fn precise_scale(&self) -> u8 {
        self.digits.unrounded.unwrap_or(self.digits.scale)
    }

    /// The condition under which SQLite has the number as an integer, if that is known.
    pub(super) fn integer_test(&self) -> Option<String> {
        match &self.digits.whole {
            _ if self.kind == Kind::Integer => Some("true".to_owned()),
            Whole::Never => Some("false".to_owned()),
            Whole::ByValue => Some(format!("({self} = trunc({self}))")),
            Whole::When(condition) => Some(format!("({condition})")),
            Whole::Unknown => None,
        }
    }

    fn is_always_float(&self) -> bool {
        self.kind != Kind::Integer && self.digits.whole == Whole::Never
    }
}

/// A decimal that has exactly so many digits after the point.
fn decimal(sql: String, scale: u8) -> Term {
    let mut term = Term::simple(sql, Kind::Decimal);
    term.digits.scale = scale;
    term
}

/// When SQLite computes with two numbers as integers.
fn both_whole(left: &Term, right: &Term) -> Whole {
    match (left.integer_test(), right.integer_test()) {
        _ if left.is_always_float() || right.is_always_float() => Whole::Never,
        (Some(one), Some(other)) => Whole::When(format!("{one} AND {other}")),
        _ => Whole::Unknown,
    }
}

impl Scope<'_> {
    pub(super) fn negative(self, operand: &Term) -> Translated<Term> {
        let number = self.number(operand)?;
        let constant = number
            .constant
            .as_ref()
            .and_then(|constant| Term::number(&format!("-{constant}"), self.dialect()));
        let wide = number.widened(number.kind);
        Ok(constant.unwrap_or_else(|| wide.derived(format!("-{wide}")).enclosed()))
    }

    /// Translates `+`, `-`, `*`, `/`, `%` and `DIV`.
    pub(super) fn arithmetic(self, left: &Term, sign: &str, right: &Term) -> Translated<Term> {
        let left = self.number(left)?;
        let mut right = self.number(right)?;
        let kind = match (left.kind.max(right.kind), self.is_mysql()) {
            (Kind::Decimal, false) => Kind::Float,
            (Kind::Integer, true) if sign == "/" => Kind::Decimal,
            (kind, _) => kind,
        };
        let mut digits = Digits::default();
        if kind == Kind::Float && self.is_mysql() {
            digits.is_unprintable = left.digits.is_unprintable || right.digits.is_unprintable;
        } else if kind == Kind::Float {
            // Versions of SQLite print 0.1 + 0.2 with different numbers of digits.
            (digits.whole, digits.is_unprintable) = (both_whole(&left, &right), true);
        }
        if ["/", "%", "DIV"].contains(&sign) {
            right = self.divisor(&right)?;
        }
        let wide = left.widened(kind);
        let sql = match (kind, sign, &digits.whole) {
            (Kind::Decimal, "/", _) if !matches!(self.job.place, Place::View | Place::Trigger) => {
                return differs("a quotient, whose digits depend on the server,");
            }
            (Kind::Decimal, "/", _) if self.job.rounds_quotients => {
                return Ok(decimal_arithmetic(&left, sign, &right)?.rounded());
            }
            (Kind::Decimal, ..) => return decimal_arithmetic(&left, sign, &right),
            (Kind::Integer, "DIV", _) => format!("{wide} / {right}"),
            (Kind::Float, "%" | "DIV", _) => return differs(format!("{sign} with a float")),
            (Kind::Float, "/", Whole::Unknown) => {
                return differs("a division of numbers that are integers in only some rows");
            }
            (Kind::Float, "/", Whole::When(test)) => {
                format!("CASE WHEN {test} THEN trunc({wide} / {right}) ELSE {wide} / {right} END")
            }
            _ => format!("{wide} {sign} {right}"),
        };
        Ok(Term {
            digits,
            ..Term::operation(sql, kind)
        })
    }

    /// Converts a float to a decimal. A direct cast would keep only 15 digits.
    pub(super) fn exact(self, float: &Term) -> Translated<Term> {
        self.unless_generated("a float as a decimal")?;
        Ok(float
            .widened(Kind::Float)
            .cast(Kind::Text)
            .cast(Kind::Decimal))
    }

    /// Makes a division by zero NULL, where the source does.
    fn divisor(self, term: &Term) -> Translated<Term> {
        if self.is_strict
            || term
                .constant
                .as_ref()
                .is_some_and(|constant| constant.parse::<f64>() != Ok(0.0))
        {
            return Ok(term.clone());
        }
        if self.is_mysql() && !matches!(self.job.place, Place::View | Place::Trigger) {
            return differs("a division by zero, which depends on each client's sql_mode,");
        }
        Ok(term.derived(format!("nullif({}, 0)", term.sql)))
    }

    pub(super) fn printed_number(self, number: &Term) -> Translated<Term> {
        let refused = || differs(format!("{} as a text", number.described()));
        if number.digits.is_unprintable {
            return refused();
        }
        if number.kind == Kind::Integer || self.is_mysql() && number.kind == Kind::Decimal {
            return Ok(number.rounded().cast(Kind::Text));
        }
        self.unless_generated("a float as a text")?;
        let float = number.widened(Kind::Float);
        let with_point = format!(
            "regexp_replace({float}::numeric::float8::text, '^(-?[0-9]+)(e|$)', E'\\\\1.0\\\\2')"
        );
        let sql = match number.integer_test() {
            _ if self.is_mysql() => format!(
                "CASE WHEN {float} = 0 OR abs({float}) >= 1e-15 AND abs({float}) < 1e15 \
                 THEN {float}::text::numeric::text ELSE replace({float}::text, '+', '') END"
            ),
            _ if number.is_always_float() => with_point,
            Some(test) => {
                format!("CASE WHEN {test} THEN {number}::bigint::text ELSE {with_point} END")
            }
            None => return refused(),
        };
        Ok(Term::operation(sql, Kind::Text))
    }

    /// Translates a call; `None` if the function is not among those for numbers.
    pub(super) fn number_function(
        self,
        name: &str,
        arguments: &[Term],
    ) -> Translated<Option<Term>> {
        Ok(Some(match (name, arguments) {
            ("abs", [value]) if value.kind != Kind::Text => {
                let number = self.number(value)?;
                let wide = number.widened(number.kind);
                wide.derived(format!("abs({wide})"))
            }
            ("ceil" | "ceiling" | "floor", [value]) => {
                let number = self.number(value)?;
                let sql = format!("{name}({})", number.widened(number.kind));
                match number.kind {
                    Kind::Integer => number.widened(Kind::Integer),
                    Kind::Decimal if self.is_mysql() => decimal(sql, 0),
                    kind => {
                        let mut term = Term::simple(sql, kind);
                        term.digits.whole = both_whole(&number, &Term::simple("0", Kind::Integer));
                        term
                    }
                }
            }
            ("mod", [left, right]) if self.is_mysql() => self.arithmetic(left, "%", right)?,
            ("round", [value]) => self.round(value, 0)?,
            ("round", [value, digits]) => match digits.integer() {
                Some(digits) if digits.unsigned_abs() <= f64::DIGITS => {
                    self.round(value, digits)?
                }
                _ => return differs(format!("rounding to {} digits", digits.sql)),
            },
            _ => return Ok(None),
        }))
    }

    fn round(self, value: &Term, digits: i32) -> Translated<Term> {
        /// The fraction of a float times this is an integer, which becomes a decimal without loss.
        const TWO_TO_62: u64 = 1 << 62;
        let number = self.number(value)?;
        let float = number.widened(Kind::Float);
        let unit = digits.unsigned_abs();
        let sql = match (self.is_mysql(), number.kind) {
            (true, Kind::Integer) => {
                return Ok(Term::simple(
                    format!("round({number}::numeric, {digits})::bigint"),
                    Kind::Integer,
                ));
            }
            (true, Kind::Decimal) => {
                return Ok(decimal(
                    format!("round({number}, {digits})"),
                    u8::try_from(digits).unwrap_or(0),
                ));
            }
            // Both round a float to the nearest even number.
            (true, _) if digits < 0 => format!("round({float} / 1e{unit}) * 1e{unit}"),
            (true, _) => format!("round({float} * 1e{unit}) / 1e{unit}"),
            (false, Kind::Integer) => float.sql,
            (false, _) if digits <= 0 => format!("trunc({float} + sign({float}) * 0.5)"),
            // SQLite rounds the binary value, which for 2.675 is a little less.
            (false, _) => {
                self.unless_generated("round")?;
                format!(
                    "CASE WHEN abs({float}) < 4e15 THEN round(trunc({float})::bigint + \
                     (({float} - trunc({float})) * {TWO_TO_62})::bigint::numeric(50, 30) / {TWO_TO_62}, {digits})::float8 \
                     ELSE {float} END"
                )
            }
        };
        let mut term = Term::operation(sql, Kind::Float);
        // MariaDB fills the digits with zeros, and MySQL does not.
        term.digits.is_unprintable = self.is_mysql();
        Ok(term)
    }

    /// Translates a cast to a type whose name begins with `base`; `None` if the result may differ.
    pub(super) fn number_cast(
        self,
        value: &Term,
        base: &str,
        target: &str,
    ) -> Translated<Option<Term>> {
        let number = match self.number(value) {
            Ok(number) if value.kind != Kind::Text || value.letters.are_digits => number,
            _ => return Ok(None),
        };
        let wide = number.widened(number.kind);
        Ok(match (self.is_mysql(), base, number.kind) {
            (true, "signed", _) | (false, "integer" | "int" | "bigint", Kind::Integer) => {
                Some(wide.cast(Kind::Integer))
            }
            (false, "integer" | "int" | "bigint", _) => Some(Term::simple(
                format!("trunc({wide})::bigint"),
                Kind::Integer,
            )),
            (true, "double", _) if target == base => Some(number.cast(Kind::Float)),
            (false, "real" | "float" | "double", _) => {
                let mut float = number.cast(Kind::Float);
                float.digits.is_unprintable = number.digits.is_unprintable;
                Some(float)
            }
            (true, "decimal", kind) => {
                let exact = if kind == Kind::Float {
                    self.exact(&number)?
                } else {
                    number
                };
                let mut sizes = target
                    .split(['(', ',', ')'])
                    .filter_map(|part| part.trim().parse::<u8>().ok());
                let size = sizes.next().unwrap_or(10);
                let scale = sizes.next().unwrap_or(0);
                Some(decimal(format!("{exact}::numeric({size}, {scale})"), scale))
            }
            _ => None,
        })
    }
}

/// MariaDB's arithmetic. It cuts a quotient off after whole groups of digits, and rounds only the
/// final result: 1 / 3 is 0.3333, and 1 / 3 * 3 is 1.0000.
pub(super) fn decimal_arithmetic(left: &Term, sign: &str, right: &Term) -> Translated<Term> {
    let one = left.precise_scale();
    let other = right.precise_scale();
    let too_long = || {
        differs(format!(
            "a decimal with more than {SCALE_MAX} digits after the point"
        ))
    };
    if one.max(other) > UNROUNDED_MAX {
        return too_long();
    }
    let mut sql = format!("{left} {sign} {right}");
    let (scale, precise) = match sign {
        "DIV" => {
            return Ok(Term::simple(
                format!("div({left}, {right})::bigint"),
                Kind::Integer,
            ));
        }
        "/" => {
            let filled = |digits: u8| digits.next_multiple_of(GROUP_DIGITS);
            let precise = (filled(one) + filled(other)).max(filled(one + other + QUOTIENT_DIGITS));
            sql = format!("div({left} * 1e{precise}, {right}) * 1e-{precise}");
            (left.digits.scale + QUOTIENT_DIGITS, precise)
        }
        "*" => (left.digits.scale + right.digits.scale, one + other),
        _ => (left.digits.scale.max(right.digits.scale), one.max(other)),
    };
    if scale > SCALE_MAX || precise > UNROUNDED_MAX {
        return too_long();
    }
    let is_exact = sign != "/" && left.digits.unrounded.or(right.digits.unrounded).is_none();
    let mut term = decimal(sql, scale).enclosed();
    term.digits.unrounded = (!is_exact).then_some(precise);
    Ok(term)
}
