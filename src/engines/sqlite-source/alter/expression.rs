//! Translates the expressions of checks, indexes and generated columns.
//!
//! Unlike a query, they must work without pyql, so they use only what SQLite itself has. `None` means
//! that SQLite has no equivalent.

use pyql_catalog::schema::Column;
use pyql_catalog::stored_sql::StoredSql;
use pyql_expression::binding::{Binding, table_expression};
use pyql_expression::evaluate::{NoScope, evaluate, walk};
use pyql_expression::expression::{Expression, ExpressionKind as Kind};
use pyql_expression::function::{FunctionRef, Intrinsic, Volatility};
use pyql_expression::stored;
use pyql_source::engine::Translation;
use pyql_source::layout::{StoredColumn, fits_float};
use pyql_types::name::joined;
use pyql_types::{Type, Value};

use super::definitions::Definitions;
use crate::values::{self, DIGITS, literal};

/// PostgreSQL's functions of texts, each with its name in SQLite.
const TEXT_FUNCTIONS: [[&str; 2]; 5] = [
    ["lower", "lower"],
    ["upper", "upper"],
    ["replace", "replace"],
    ["strpos", "instr"],
    ["position", "instr"],
];

/// A random UUID of version 4.
const NEW_UUID: &str = "lower(hex(randomblob(4)) || '-' || hex(randomblob(2)) || '-4' || substr(hex(randomblob(2)), 2) || '-' \
    || substr('89ab', 1 + (random() & 3), 1) || substr(hex(randomblob(2)), 2) || '-' || hex(randomblob(6)))";

/// A random number from 0 up to 1, of 53 bits.
const RANDOM: &str = "((random() & 9007199254740991) / 9007199254740992.0)";

pub(super) fn is_text(ty: &Type) -> bool {
    matches!(ty, Type::Text | Type::Varchar(_))
}

pub(super) fn is_time(ty: &Type) -> bool {
    matches!(
        ty,
        Type::Date | Type::Time(_) | Type::Timestamp(_) | Type::Timestamptz(_)
    )
}

/// Whether SQLite sorts the translated values of a type as PostgreSQL does.
fn is_ordered(ty: &Type) -> bool {
    ty.is_number()
        || ty.is_string()
        || ty.is_citext()
        || is_time(ty)
        || matches!(ty, Type::Bool | Type::Bytea | Type::Uuid)
}

/// Writes a value in the form of a column, without pyql's functions.
pub(super) fn plain_literal(column: &StoredColumn, value: &Value) -> Option<String> {
    match value {
        Value::Float(number) => number.is_finite().then(|| format!("{number:?}")),
        Value::Numeric(number) if column.form != DIGITS => {
            (!number.is_nan() && !number.is_infinite()).then(|| number.to_string())
        }
        _ => literal(column, value),
    }
}

/// Shows how a column spells its values, if its type has several spellings.
fn spelling(column: &StoredColumn) -> Option<String> {
    let sample = match column.ty {
        Type::Bool => Value::Bool(true),
        Type::Bytea => Value::Bytes(Vec::new().into()),
        Type::Date => Value::Date(0),
        Type::Time(_) => Value::Time(0),
        Type::Timestamp(_) => Value::Timestamp(0),
        Type::Timestamptz(_) => Value::Timestamptz(0),
        _ => return None,
    };
    literal(column, &sample)
}

/// The form of constants and computed values.
fn usual(ty: &Type) -> StoredColumn {
    StoredColumn::plain("", ty.without_modifier())
}

fn is_usual(column: &StoredColumn) -> bool {
    spelling(column) == spelling(&usual(&column.ty))
}

impl Definitions<'_> {
    /// Binds an expression, and has `write` translate it. `what` begins the error.
    pub(super) fn translate(
        &self,
        what: &str,
        sql: &StoredSql,
        write: impl Fn(&Expression) -> Option<String>,
    ) -> Translation<String> {
        let context = &self.context;
        let binding = Binding {
            schema: &context.schema,
            system: &context.system,
            context,
        };
        let bound = table_expression(sql, self.table, &binding).ok();
        bound.and_then(|(bound, _)| write(&bound)).ok_or_else(|| {
            let text = stored::text(sql, Some(self.table), &context.schema);
            format!("{what} {text}, which SQLite cannot express,")
        })
    }

    /// The value of an expression that is the same for all rows and at all times.
    pub(super) fn constant(&self, expression: &Expression) -> Option<Value> {
        let is_constant = walk::all(expression, &mut |part| match &part.kind {
            Kind::Column { .. } | Kind::CaseOperand => false,
            // The text may be `now`.
            Kind::Cast { operand, .. } => !(is_time(&part.ty) && operand.ty.is_string()),
            Kind::Call { function, .. } => function.volatility == Volatility::Immutable,
            _ => true,
        });
        is_constant.then(|| evaluate(expression, &NoScope, &self.context).ok())?
    }

    /// Translates a value that is stored in a column.
    pub(super) fn assigned(&self, expression: &Expression, column: &Column) -> Option<String> {
        let stored = self.stored(column);
        if !is_usual(&stored) || stored.form == DIGITS {
            return None;
        }
        self.cast(
            expression,
            if is_text(&column.ty) {
                &Type::Text
            } else {
                &column.ty
            },
        )
    }

    fn column_in(&self, expression: &Expression) -> Option<StoredColumn> {
        let Kind::Column { column, .. } = expression.kind else {
            return None;
        };
        Some(self.stored(self.table.columns.get(column)?))
    }

    /// Translates an expression to one that has its values in the [usual] form.
    pub(super) fn value(&self, expression: &Expression) -> Option<String> {
        let ty = &expression.ty;
        if !is_ordered(ty) && !ty.is_enum() {
            return None;
        }
        if let Some(value) = self.constant(expression) {
            return plain_literal(&usual(ty), &value);
        }
        let not = |negated: bool| if negated { "NOT " } else { "" };
        Some(match &expression.kind {
            Kind::Column { column, .. } => self.read(self.table.columns.get(*column)?)?,
            Kind::Cast { operand, .. } => self.cast(operand, ty)?,
            Kind::And(all) => format!("({})", self.values(all)?.join(" AND ")),
            Kind::Or(all) => format!("({})", self.values(all)?.join(" OR ")),
            Kind::Not(operand) => format!("(NOT {})", self.value(operand)?),
            Kind::IsNull { operand, negated } if !operand.ty.is_composite() => {
                let name = self.column_in(operand).map(|column| column.name);
                format!(
                    "({} IS {}NULL)",
                    name.or_else(|| self.value(operand))?,
                    not(*negated)
                )
            }
            Kind::IsTruth {
                operand,
                value,
                negated,
            } => {
                let truth = value.map_or("NULL", |truth| if truth { "1" } else { "0" });
                format!("({} IS {}{truth})", self.value(operand)?, not(*negated))
            }
            Kind::IsDistinct {
                left,
                right,
                negated,
            } => self.comparison(left, if *negated { "IS" } else { "IS NOT" }, right)?,
            Kind::Coalesce(all) if all.len() > 1 => {
                format!("coalesce({})", joined(self.values(all)?))
            }
            Kind::NullIf { left, right, .. } => {
                format!("nullif({}, {})", self.value(left)?, self.value(right)?)
            }
            Kind::Case {
                operand,
                branches,
                otherwise,
            } => self.case(operand.as_deref(), branches, otherwise.as_deref())?,
            Kind::InList {
                operand,
                list,
                negated,
                ..
            } => self.among(operand, *negated, list)?,
            Kind::AnyArray {
                operand,
                array,
                operator,
                all,
            } if operator.operator == Some(if *all { "<>" } else { "=" }) => {
                self.among(operand, *all, &self.elements(array)?)?
            }
            Kind::Call {
                function,
                arguments,
            } => self.call(expression, *function, arguments)?,
            _ => return None,
        })
    }

    fn read(&self, column: &Column) -> Option<String> {
        let value = column_value(self.stored(column))?;
        Some(if self.untyped.contains(&column.id) {
            format!("CAST({value} AS TEXT)")
        } else {
            value
        })
    }

    fn values(&self, all: &[Expression]) -> Option<Vec<String>> {
        all.iter()
            .map(|expression| self.value(expression))
            .collect()
    }

    fn elements(&self, array: &Expression) -> Option<Vec<Expression>> {
        let Value::Array(found) = self.constant(array)? else {
            return None;
        };
        let element =
            |value: &Value| Expression::constant(value.clone(), array.ty.element().clone());
        Some(found.values.iter().map(element).collect())
    }

    fn among(&self, operand: &Expression, negated: bool, list: &[Expression]) -> Option<String> {
        let operator = if negated { "NOT IN" } else { "IN" };
        Some(format!(
            "({} {operator} ({}))",
            self.value(operand)?,
            joined(self.values(list)?)
        ))
    }

    fn case(
        &self,
        operand: Option<&Expression>,
        branches: &[(Expression, Expression)],
        otherwise: Option<&Expression>,
    ) -> Option<String> {
        let mut sql = "CASE".to_owned();
        if let Some(operand) = operand {
            sql += &format!(" {}", self.value(operand)?);
        }
        for (condition, result) in branches {
            let tested = match operand {
                Some(_) => condition.as_binary_call()?.2,
                None => condition,
            };
            sql += &format!(" WHEN {} THEN {}", self.value(tested)?, self.value(result)?);
        }
        if let Some(otherwise) = otherwise {
            sql += &format!(" ELSE {}", self.value(otherwise)?);
        }
        Some(sql + " END")
    }

    fn cast(&self, operand: &Expression, to: &Type) -> Option<String> {
        let from = &operand.ty;
        let sql = self.value(operand)?;
        let is_to_text = matches!(to, Type::Text | Type::Varchar(None));
        Some(match to {
            _ if from == to || from.widens_to(to) => sql,
            _ if is_to_text && (from.is_string() || from.is_enum() || *from == Type::Uuid) => sql,
            _ if is_to_text && from.is_citext() => format!("({sql} COLLATE BINARY)"),
            _ if is_to_text && from.is_integer() => format!("CAST({sql} AS TEXT)"),
            _ if to.is_integer() && (from.is_integer() || *from == Type::Bool) => sql,
            _ if to.is_integer() && from.is_number() => format!("CAST(round({sql}) AS INTEGER)"),
            Type::Numeric(None) if from.is_number() => sql,
            Type::Numeric(Some((_, scale))) if from.is_number() && fits_float(to) => {
                format!("round({sql}, {scale})")
            }
            Type::Float8 if from.is_number() => format!("CAST({sql} AS REAL)"),
            Type::Date if matches!(from, Type::Timestamp(_)) => format!("date({sql})"),
            _ => return None,
        })
    }

    fn comparison(&self, left: &Expression, operator: &str, right: &Expression) -> Option<String> {
        let both = |write: &dyn Fn(&Expression) -> Option<String>| {
            Some(format!("({} {operator} {})", write(left)?, write(right)?))
        };
        if !is_time(&left.ty) {
            return both(&|side| self.value(side));
        }
        // Times compare as they are stored only if both sides spell them alike.
        let form =
            |side: &Expression| spelling(&self.column_in(side).unwrap_or_else(|| usual(&side.ty)));
        let as_stored = |side: &Expression| {
            self.column_in(side)
                .map(|column| column.name)
                .or_else(|| self.value(side))
        };
        if form(left) == form(right)
            && let Some(exact) = both(&as_stored)
        {
            return Some(exact);
        }
        both(&|side| self.julian_day(side))
    }

    /// Translates a time to a number, which is exact to a millisecond.
    fn julian_day(&self, time: &Expression) -> Option<String> {
        let arguments = match (self.column_in(time), &time.kind, &time.ty) {
            (Some(column), _, Type::Timestamptz(digits)) if values::is_epoch(&column) => {
                format!("{} / 1e{}, 'unixepoch'", column.name, digits.unwrap_or(6))
            }
            (Some(column), ..) => column.name,
            (_, Kind::Cast { operand, .. }, Type::Timestamp(None) | Type::Timestamptz(None))
                if is_time(&operand.ty) =>
            {
                return self.julian_day(operand);
            }
            _ => self.value(time)?,
        };
        Some(format!("julianday({arguments})"))
    }

    fn call(
        &self,
        call: &Expression,
        function: FunctionRef,
        arguments: &[Expression],
    ) -> Option<String> {
        let all = |is: fn(&Type) -> bool| arguments.iter().all(|argument| is(&argument.ty));
        let (Some(operator), [left, right]) = (function.operator, arguments) else {
            return self.function(function, arguments);
        };
        let infix = || {
            Some(format!(
                "({} {operator} {})",
                self.value(left)?,
                self.value(right)?
            ))
        };
        match operator {
            "=" | "<>" => self.comparison(left, operator, right),
            "<" | "<=" | ">" | ">=" if all(is_ordered) => self.comparison(left, operator, right),
            "+" | "-" | "*" | "/" | "%" | "&" | "|" if all(Type::is_integer) => infix(),
            "+" | "-" | "*" | "/" if call.ty == Type::Float8 => infix(),
            // SQLite computes with floats, where 0.1 + 0.2 is not 0.3.
            "+" | "-" | "*" if matches!(call.ty, Type::Numeric(_)) => {
                Some(format!("round({}, {})", infix()?, self.scale(call)?))
            }
            "||" if all(|ty| is_text(ty) || ty.is_integer()) => infix(),
            "~~" | "!~~" if all(is_text) => {
                let Value::Text(pattern) = self.constant(right)? else {
                    return None;
                };
                let operator = if operator == "~~" { "GLOB" } else { "NOT GLOB" };
                Some(format!(
                    "({} {operator} {})",
                    self.value(left)?,
                    values::text(&glob(&pattern)?)
                ))
            }
            _ => None,
        }
    }

    fn function(&self, function: FunctionRef, arguments: &[Expression]) -> Option<String> {
        let all = |is: fn(&Type) -> bool| arguments.iter().all(|argument| is(&argument.ty));
        // SQLite has no MD5, but this idiom only stands for random digits.
        if let [
            Expression {
                kind: Kind::Cast { operand, .. },
                ..
            },
        ] = arguments
            && function.name == "md5"
            && self.value(operand)? == RANDOM
        {
            return Some("lower(hex(randomblob(16)))".to_owned());
        }
        let list = joined(self.values(arguments)?);
        let is_positive =
            |number: &Expression| matches!(self.constant(number), Some(Value::Int(1..)));
        let name = match (function.intrinsic, arguments) {
            (Some(Intrinsic::NewUuid), []) => return Some(NEW_UUID.to_owned()),
            (Some(Intrinsic::Abs), [_]) => "abs",
            (Some(Intrinsic::CharLength), [_]) => "length",
            (Some(Intrinsic::OctetLength), [only])
                if is_text(&only.ty) || only.ty == Type::Bytea =>
            {
                return Some(format!("length(CAST({list} AS BLOB))"));
            }
            (Some(Intrinsic::Trim), _) if all(is_text) => "trim",
            (Some(Intrinsic::TrimStart), _) if all(is_text) => "ltrim",
            (Some(Intrinsic::TrimEnd), _) if all(is_text) => "rtrim",
            (Some(Intrinsic::Substring), [_, bounds @ ..]) if bounds.iter().all(is_positive) => {
                "substr"
            }
            (None, []) if function.name == "random" => return Some(RANDOM.to_owned()),
            (None, [_]) if function.operator == Some("-") && all(Type::is_number) => "-",
            (None, _) if all(is_text) => TEXT_FUNCTIONS
                .iter()
                .find(|[own, _]| *own == function.name)?[1],
            _ => return None,
        };
        Some(format!("{name}({list})"))
    }

    /// The number of digits after the point that a decimal number has at most.
    fn scale(&self, number: &Expression) -> Option<usize> {
        if let Some(Value::Numeric(constant)) = self.constant(number) {
            return Some(values::fraction_digits(&constant.to_string()));
        }
        match (&number.ty, &number.kind) {
            (ty, _) if ty.is_integer() => Some(0),
            (ty @ Type::Numeric(Some((_, scale))), _) if fits_float(ty) => {
                usize::try_from(*scale).ok()
            }
            (_, Kind::Cast { operand, .. }) => self.scale(operand),
            _ => {
                let (function, left, right) = number.as_binary_call()?;
                match function.operator? {
                    "+" | "-" => Some(self.scale(left)?.max(self.scale(right)?)),
                    "*" => Some(self.scale(left)? + self.scale(right)?),
                    _ => None,
                }
            }
        }
    }
}

fn column_value(column: StoredColumn) -> Option<String> {
    let name = &column.name;
    match column.ty {
        Type::Numeric(_) if column.form == DIGITS => Some(format!("CAST({name} AS NUMERIC)")),
        Type::Char(_) => Some(format!("rtrim({name})")),
        _ if is_usual(&column) => Some(column.name),
        Type::Bool => Some(format!("({name} IN (1, 't', 'true'))")),
        Type::Bytea => Some(format!("CAST({name} AS BLOB)")),
        _ => None,
    }
}

/// Converts a pattern of LIKE to one of GLOB, since SQLite's LIKE ignores case.
fn glob(like: &str) -> Option<String> {
    let mut pattern = String::new();
    let mut characters = like.chars();
    while let Some(character) = characters.next() {
        let plain = if character == '\\' {
            characters.next()?
        } else {
            character
        };
        match character {
            '%' => pattern.push('*'),
            '_' => pattern.push('?'),
            _ if "*?[".contains(plain) => pattern.extend(['[', plain, ']']),
            _ => pattern.push(plain),
        }
    }
    Some(pattern)
}
