//! Writes defaults and checks for the server, if they mean the same there.

use std::sync::Arc;

use pyql_binder::constant_context;
use pyql_catalog::schema::{Schema, Table};
use pyql_engine::expression::TypeConversion;
use pyql_expression::binding::{Binding, canonical_expression};
use pyql_expression::context::Context;
use pyql_expression::evaluate::{NoScope, evaluate};
use pyql_expression::expression::{Expression, ExpressionKind as Kind};
use pyql_expression::function::{FunctionRef, Intrinsic, Volatility};
use pyql_introspection::translate::MYSQL_RANDOM_UUID;
use pyql_types::name::{joined, quote};
use pyql_types::{Numeric, Type, Value};

use super::field::OrdinaryColumn;
use crate::column_types::{Literal, Native};

/// Translates the stored expressions of a table. `None` means that the server has no equivalent.
pub(super) struct Expressions<'a> {
    table: &'a Arc<Table>,
    fields: &'a [OrdinaryColumn],
    is_mariadb: bool,
    context: Context,
}

impl<'a> Expressions<'a> {
    pub(super) fn new(
        table: &'a Arc<Table>,
        schema: &Arc<Schema>,
        fields: &'a [OrdinaryColumn],
        is_mariadb: bool,
    ) -> Expressions<'a> {
        Expressions {
            table,
            fields,
            is_mariadb,
            context: constant_context(schema),
        }
    }

    fn bind(&self, text: &str) -> Option<Expression> {
        let context = &self.context;
        let binding = Binding {
            schema: &context.schema,
            system: &context.system,
            context,
        };
        Some(canonical_expression(text, self.table, &binding).ok()?.0)
    }

    pub(super) fn constant_default(&self, value: &Value, field: &OrdinaryColumn) -> Option<String> {
        let literal = field.literal(value)?;
        // In MySQL, only an expression can be the default of a long column.
        match field.bytes {
            Some(_) => Some(literal.to_string()),
            None => Some(format!("({})", self.stored(&literal)?)),
        }
    }

    pub(super) fn default(&self, text: &str, field: &OrdinaryColumn) -> Option<String> {
        let bound = self.bind(text)?;
        if is_constant(&bound) {
            let conversion =
                TypeConversion::parse(text, self.table, &self.context.schema, &field.column.ty);
            let value = conversion.and_then(|conversion| conversion.of(&[])).ok()?;
            return self.constant_default(&value, field);
        }
        let mut is_date = field.column.ty == Type::Date;
        let is = |expression: &Expression, words: [&str; 2]| matches!(self.value(expression), Some(Value::Text(text)) if words.contains(&&*text));
        let mut inner = &bound;
        let mut names_utc = false;
        // The clocks of tables that came from MySQL are cut to the digits of their columns.
        let function = loop {
            is_date |= inner.ty == Type::Date;
            inner = match &inner.kind {
                Kind::Cast { operand, .. } => &**operand,
                Kind::Call {
                    function,
                    arguments,
                    ..
                } => match (function.intrinsic?, &arguments[..]) {
                    (Intrinsic::DateTrunc, [unit, time])
                        if is(unit, ["second", "milliseconds"]) =>
                    {
                        time
                    }
                    (Intrinsic::AtTimeZone, [zone, time])
                        if is(zone, ["UTC", "utc"])
                            && !is_date
                            && matches!(field.column.ty, Type::Timestamp(_)) =>
                    {
                        names_utc = true;
                        time
                    }
                    _ => break function,
                },
                _ => return None,
            };
        };
        match (function.intrinsic?, field.native) {
            (Intrinsic::NewUuid, _) => Some(format!("({MYSQL_RANDOM_UUID})")),
            (clock, _) if clock == Intrinsic::CurrentDate || is_date && clock == Intrinsic::Now => {
                Some("(curdate())".to_owned())
            }
            (Intrinsic::LocalTime | Intrinsic::Now, Native::Time(digits)) => {
                Some(format!("(curtime({digits}))"))
            }
            (Intrinsic::Now, Native::Datetime(digits)) => {
                let is_in_utc = matches!(field.column.ty, Type::Timestamptz(_))
                    && field.declared.starts_with("DATETIME");
                Some(if is_in_utc || names_utc {
                    format!("(utc_timestamp({digits}))")
                } else {
                    format!("CURRENT_TIMESTAMP({digits})")
                })
            }
            _ => None,
        }
    }

    pub(super) fn condition(&self, text: &str) -> Option<String> {
        self.truth(&self.bind(text)?)
    }

    pub(super) fn scalar(&self, text: &str) -> Option<String> {
        self.write(&self.bind(text)?)
    }

    /// The position of the column that an expression consists of, apart from casts to `ty` and to text.
    pub(super) fn cast_column(&self, text: &str, ty: &Type) -> Option<usize> {
        let mut inner = &self.bind(text)?;
        loop {
            let is_harmless = [ty, &ty.without_modifier(), &Type::Text].contains(&&inner.ty);
            match &inner.kind {
                Kind::Cast { operand, .. } if is_harmless => inner = operand,
                Kind::Column { column, .. } => return Some(*column),
                _ => return None,
            }
        }
    }

    /// Whether a condition only limits a column to the range of one of the server's integer types.
    pub(super) fn is_integer_range(&self, text: &str, field: &OrdinaryColumn) -> bool {
        let is_bound = |comparison: &Expression| {
            let Some((function, left, right)) = comparison.as_binary_call() else {
                return false;
            };
            let is_of_column = self
                .field(left)
                .is_some_and(|other| other.position == field.position);
            is_of_column
                && match (function.operator, self.value(right)) {
                    (Some(">="), Some(Value::Int(min))) => min <= 0,
                    (Some("<="), Some(Value::Int(max))) => {
                        (max.unsigned_abs() + 1).is_power_of_two()
                    }
                    _ => false,
                }
        };
        self.bind(text)
            .is_some_and(|condition| match &condition.kind {
                Kind::And(bounds) => bounds.iter().all(is_bound),
                _ => is_bound(&condition),
            })
    }

    /// The part of an index for an expression that returns the beginning of a column.
    pub(super) fn prefix(&self, text: &str) -> Option<String> {
        let bound = self.bind(text)?;
        let Kind::Call {
            function,
            arguments,
        } = &bound.kind
        else {
            return None;
        };
        let integer = |expression: &Expression| match self.value(expression)? {
            Value::Int(number) => u32::try_from(number).ok(),
            _ => None,
        };
        let (whole, length) = match (function.intrinsic?, &arguments[..]) {
            (Intrinsic::Left, [whole, length]) => (whole, length),
            (Intrinsic::Substring, [whole, start, length]) if integer(start) == Some(1) => {
                (whole, length)
            }
            _ => return None,
        };
        let field = match &whole.kind {
            Kind::Cast { operand, .. } if whole.ty == Type::Text && operand.ty.is_string() => {
                self.field(operand)?
            }
            _ => self.field(whole)?,
        };
        let length = match field.native {
            Native::Varchar(limit) => integer(length)?.min(limit),
            _ => integer(length)?,
        };
        Some(format!("{}({length})", quote(&field.name)))
    }

    /// Translates a condition. MySQL does not take a bare column as one.
    fn truth(&self, expression: &Expression) -> Option<String> {
        let sql = self.write(expression)?;
        Some(if matches!(expression.kind, Kind::Column { .. }) {
            format!("({sql} = true)")
        } else {
            sql
        })
    }

    fn write(&self, expression: &Expression) -> Option<String> {
        if is_constant(expression) {
            return self.constant(&self.value(expression)?, &expression.ty);
        }
        let not = |negated: &bool| if *negated { "NOT " } else { "" };
        let truths = |all: &[Expression]| {
            all.iter()
                .map(|operand| self.truth(operand))
                .collect::<Option<Vec<_>>>()
        };
        Some(match &expression.kind {
            Kind::Column { .. } => {
                let field = self.field(expression)?;
                let ty = &expression.ty;
                (field.native.keeps_equality(ty) || ty.is_citext()).then(|| quote(&field.name))?
            }
            Kind::Cast { operand, .. } if keeps_value(&operand.ty, &expression.ty) => {
                self.write(operand)?
            }
            Kind::And(all) => format!("({})", truths(all)?.join(" AND ")),
            Kind::Or(all) => format!("({})", truths(all)?.join(" OR ")),
            Kind::Not(operand) => format!("(NOT {})", self.truth(operand)?),
            Kind::IsNull { operand, negated } if !operand.ty.is_composite() => {
                let name = self.field(operand).map(|field| quote(&field.name));
                format!(
                    "({} IS {}NULL)",
                    name.or_else(|| self.write(operand))?,
                    not(negated)
                )
            }
            Kind::Coalesce(all) => format!("coalesce({})", joined(self.list(all)?)),
            Kind::InList {
                operand,
                list,
                negated,
                ..
            } => format!(
                "({} {}IN ({}))",
                self.write(operand)?,
                not(negated),
                joined(self.list(list)?)
            ),
            Kind::AnyArray {
                operand,
                array,
                operator,
                all,
            } if operator.operator == Some(if *all { "<>" } else { "=" }) => {
                let Value::Array(array) = self.value(array)? else {
                    return None;
                };
                let list: Option<Vec<_>> = array
                    .values
                    .iter()
                    .map(|value| self.constant(value, &operand.ty))
                    .collect();
                format!(
                    "({} {}IN ({}))",
                    self.write(operand)?,
                    not(all),
                    joined(list?)
                )
            }
            Kind::Call {
                function,
                arguments,
            } => self.call(*function, arguments)?,
            _ => return None,
        })
    }

    fn call(&self, function: FunctionRef, arguments: &[Expression]) -> Option<String> {
        let all = |is: fn(&Type) -> bool| arguments.iter().all(|argument| is(&argument.ty));
        let written = self.list(arguments)?;
        let Some(name) = function.operator else {
            let name = match function.intrinsic? {
                Intrinsic::Abs if all(Type::is_number) => "abs",
                Intrinsic::CharLength => "char_length",
                Intrinsic::OctetLength => "octet_length",
                Intrinsic::Trim => "trim",
                Intrinsic::TrimStart => "ltrim",
                Intrinsic::TrimEnd => "rtrim",
                _ => return None,
            };
            return (written.len() == 1).then(|| format!("{name}({})", written[0]));
        };
        Some(match (name, written.as_slice()) {
            ("=" | "<>", [left, right]) => format!("({left} {name} {right})"),
            ("<" | "<=" | ">" | ">=", [left, right])
                if all(|argument| argument.shape().is_none()) =>
            {
                format!("({left} {name} {right})")
            }
            ("+" | "-" | "*" | "%", [left, right]) if all(Type::is_number) => {
                format!("({left} {name} {right})")
            }
            ("~~", [left, right]) => format!("({left} LIKE {right})"),
            ("!~~", [left, right]) => format!("({left} NOT LIKE {right})"),
            ("-", [only]) if all(Type::is_number) => format!("{name}({only})"),
            _ => return None,
        })
    }

    fn list(&self, all: &[Expression]) -> Option<Vec<String>> {
        all.iter()
            .map(|expression| self.write(expression))
            .collect()
    }

    fn field(&self, expression: &Expression) -> Option<&OrdinaryColumn> {
        let Kind::Column { column, .. } = expression.kind else {
            return None;
        };
        self.fields.iter().find(|field| field.position == column)
    }

    fn value(&self, expression: &Expression) -> Option<Value> {
        is_constant(expression).then(|| evaluate(expression, &NoScope, &self.context).ok())?
    }

    fn constant(&self, value: &Value, ty: &Type) -> Option<String> {
        match value {
            Value::Numeric(number @ Numeric::Finite { .. }) => Some(number.to_string()),
            Value::Bool(truth) => Some(truth.to_string()),
            // A time would be read in the zone of each session.
            Value::Numeric(_) | Value::Timestamptz(_) => None,
            _ => match Native::of(&ty.without_modifier()).nearest(value, ty) {
                (literal, true) => self.stored(&literal),
                (_, false) => None,
            },
        }
    }

    /// The servers store expressions as text, and read some characters back as others.
    fn stored(&self, literal: &Literal<'_>) -> Option<String> {
        let is_kept = |character: char| {
            !character.is_control() && (self.is_mariadb || character.len_utf8() < 4)
        };
        match literal {
            Literal::Text(text) if !text.chars().all(is_kept) => None,
            _ => Some(literal.to_string()),
        }
    }
}

fn is_constant(expression: &Expression) -> bool {
    match &expression.kind {
        Kind::Constant(_) => true,
        Kind::Cast { operand, .. } | Kind::Checked { operand, .. } => is_constant(operand),
        Kind::Array(all) | Kind::Record(all) => all.iter().all(is_constant),
        Kind::Call {
            function,
            arguments,
        } => {
            matches!(function.volatility, Volatility::Immutable)
                && arguments.iter().all(is_constant)
        }
        _ => false,
    }
}

/// Whether the server needs no cast between these types.
fn keeps_value(from: &Type, to: &Type) -> bool {
    match to {
        Type::Text | Type::Varchar(None) => from.is_string() || from.is_enum(),
        Type::Int4 | Type::Int8 => from.is_integer() || *from == Type::Bool,
        Type::Numeric(None) | Type::Float8 => from.is_number(),
        _ => from.without_modifier() == *to,
    }
}
