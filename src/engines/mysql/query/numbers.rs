//! Translates the division and rounding of decimals.

use pyql_expression::expression::Expression;
use pyql_expression::function::Function;
use pyql_types::Type;
use pyql_unparser::{Result, refuse};

use super::exact::{Class, fill};
use super::expression::too_many_digits;
use super::translator::{Term, Translator};

/// The largest scale of a quotient. It suffices for those above 0.00000001.
const QUOTIENT_SCALE_MAX: u16 = 24;

/// The decimal digits in one digit of PostgreSQL's `numeric`.
const GROUP_DIGITS: u16 = 4;

impl Translator<'_> {
    pub(super) fn number_call(
        &mut self,
        function: &Function,
        arguments: &[Expression],
        ty: &Type,
    ) -> Result<Option<Term>> {
        let (name, value, scale) = match (function.operator.unwrap_or(function.name), arguments) {
            _ if Class::of(ty) != Class::Decimal => return Ok(None),
            ("/", [dividend, divisor]) => {
                let both = self.terms([dividend, divisor])?;
                return self.quotient(&both[0], &both[1]).map(Some);
            }
            ("round", [value, scale]) => ("ROUND", value, self.count_from(0, scale)?),
            ("round", [value]) => ("ROUND", value, 0),
            ("floor", [value]) => ("FLOOR", value, 0),
            ("ceil" | "ceiling", [value]) => ("CEILING", value, 0),
            _ => return Ok(None),
        };
        let value = self.term(value)?;
        let digits = u16::try_from(scale)
            .ok()
            .and_then(|scale| value.digits.rounded(scale));
        let digits = digits.map_or_else(too_many_digits, Ok)?;
        let sql = match name {
            _ if value.class != Class::Decimal => {
                return refuse(format!("function {}", function.name));
            }
            // The cast rounds half away from zero.
            "ROUND" => value.sql.clone(),
            _ => format!("{name}({})", value.sql),
        };
        let sql = format!("CAST({sql} AS DECIMAL(65, {scale}))");
        Ok(Some(Term {
            digits,
            ..value.mapped(sql, Class::Decimal)
        }))
    }

    /// Divides as PostgreSQL does, which chooses the scale by the leading digits of the operands, so
    /// that the quotient has at least 16 significant digits.
    pub(super) fn quotient(&mut self, dividend: &Term, divisor: &Term) -> Result<Term> {
        if dividend.class != Class::Decimal || divisor.class != Class::Decimal {
            return refuse("operator / for numeric without a precision");
        }
        let digits = dividend.digits.divided(divisor.digits, QUOTIENT_SCALE_MAX);
        let digits = digits.map_or_else(too_many_digits, Ok)?;
        let (weight, first) = leading_group(dividend);
        let (other_weight, other_first) = leading_group(divisor);
        let least = dividend.digits.scale.max(divisor.digits.scale);
        let scale = format!(
            "GREATEST({least}, 16 - 4 * ({weight} - {other_weight} - ({first} <= {other_first})))"
        );
        // The server cuts the quotient off after 30 digits or more, which does not change its rounding.
        let template = "CAST(ROUND(CAST({0} AS DECIMAL(65, 30)) / {1}, {2}) AS DECIMAL(65, {3}))";
        let most = QUOTIENT_SCALE_MAX.to_string();
        let sql = fill(template, &[&dividend.sql, &divisor.sql, &scale, &most]);
        let template = "{1} = 0 AND {0} IS NOT NULL OR {2} > {3}";
        let is_lost = fill(template, &[&dividend.sql, &divisor.sql, &scale, &most]);
        Ok(Term {
            digits,
            scale: Some(scale),
            ..Term::new(self.failing_if(&is_lost, &sql), Class::Decimal)
        })
    }
}

/// The position and the value of the first digit of a number in base 10,000. Zero has 0 for both.
fn leading_group(number: &Term) -> (String, String) {
    let groups = number.digits.scale.div_ceil(GROUP_DIGITS);
    let factor = 10_u64.pow(u32::from(groups * GROUP_DIGITS));
    let whole = format!("CAST(ABS({}) * {factor} AS DECIMAL(65, 0))", number.sql);
    let weight = format!(
        "IF({} = 0, 0, (LENGTH({whole}) - 1) DIV 4 - {groups})",
        number.sql
    );
    let first = format!("CAST(LEFT({whole}, (LENGTH({whole}) - 1) % 4 + 1) AS SIGNED)");
    (weight, first)
}
