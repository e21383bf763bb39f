//! Translates expressions.

use pyql_expression::coerce::is_relabel;
use pyql_expression::expression::{Expression, ExpressionKind as Kind};
use pyql_expression::function::{Function, FunctionRef, Intrinsic};
use pyql_expression::visit;
use pyql_types::name::joined;
use pyql_types::{Type, Value};
use pyql_unparser::walk::nested;
use pyql_unparser::{Result, refuse};

use super::digits::Digits;
use super::exact::{Class, Name, Operation, fill};
use super::local::is_fixed;
use super::translator::{Source, Term, Translator, expect_short};

impl Translator<'_> {
    pub(super) fn term(&mut self, expression: &Expression) -> Result<Term> {
        // In HAVING the server finds only columns that are selected or are keys by themselves.
        let is_own_column = matches!(expression.kind, Kind::Column { relation, .. }
            if self.walk.level.relations.contains(&relation));
        let is_of_group = |keys: &mut Vec<Expression>| {
            is_own_column || keys.contains(expression) && !is_fixed(expression)
        };
        let keys = self.having_keys.take_if(is_of_group);
        let mut term = nested(self, |translator| translator.plain_term(expression))?;
        if keys.is_some() {
            term.sql = format!("MIN({})", term.sql);
            self.having_keys = keys;
        }
        expect_short(&term.sql)?;
        Ok(term)
    }

    pub(super) fn terms<'e>(
        &mut self,
        all: impl IntoIterator<Item = &'e Expression>,
    ) -> Result<Vec<Term>> {
        all.into_iter()
            .map(|expression| self.term(expression))
            .collect()
    }

    fn plain_term(&mut self, expression: &Expression) -> Result<Term> {
        if let Some(term) = self.collation_key(expression)? {
            return Ok(term);
        }
        if is_fixed(expression) {
            return self.value(self.evaluate(expression)?, &expression.ty);
        }
        if let Some(term) = self.collated_equality(expression)? {
            return Ok(term);
        }
        if let Some(term) = self.caseless_equality(expression)? {
            return Ok(term);
        }
        let ty = &expression.ty;
        match &expression.kind {
            Kind::Column { relation, column } => self.column(*relation, *column),
            Kind::Call {
                function,
                arguments,
            } => self.call(function, arguments, ty),
            Kind::Aggregate(call) => self.aggregate(call, call.function.intrinsic, ty, ""),
            Kind::Cast { operand, .. } => self.cast(operand, ty),
            Kind::Case {
                operand,
                branches,
                otherwise,
            } => self.case(operand.as_deref(), branches, otherwise.as_deref()),
            Kind::CaseOperand => match self.case_operands.last() {
                Some(operand) => Ok(operand.clone()),
                None => refuse("a CASE of this form"),
            },
            Kind::Coalesce(all) => {
                let all = self.terms(all)?;
                let sql = format!(
                    "COALESCE({})",
                    joined(all.iter().map(|term| term.sql.clone()))
                );
                let scale = |scales: &[String]| format!("COALESCE({})", scales.join(", "));
                let mut term = one_of(sql, &all)?.with_scale(&all, scale);
                term.is_nullable = all.iter().all(|term| term.is_nullable);
                Ok(term)
            }
            Kind::NullIf { left, right, equal } => {
                let both = self.terms([&**left, &**right])?;
                let is_equal = self.operate(name_of(equal)?, &both, &Type::Bool)?;
                let sql = format!("IF({}, NULL, {})", is_equal.sql, both[0].sql);
                one_of(sql, &both[..1])
            }
            Kind::Scalar(query) => self.scalar(query),
            Kind::Window(window) => self.window(window, ty),
            Kind::Extreme {
                greatest,
                arguments,
            } => self.extreme(*greatest, arguments),
            Kind::Checked { .. } => refuse("a cast to a domain"),
            _ => Ok(Term::new(self.predicate(expression)?, Class::Bool)),
        }
    }

    fn predicate(&mut self, expression: &Expression) -> Result<String> {
        let not = |negated: &bool| if *negated { "NOT " } else { "" };
        Ok(match &expression.kind {
            Kind::And(all) => self.connected(all, " AND ")?,
            Kind::Or(all) => self.connected(all, " OR ")?,
            Kind::Not(operand) => {
                let term = self.term(operand)?;
                // The server would move NOT inwards and arrive at NOT IN, see `among`.
                if visit::any(operand, &mut is_list) {
                    format!("({} = 0)", term.sql)
                } else {
                    format!("(NOT {})", term.sql)
                }
            }
            // For a row, the test is about its fields.
            Kind::IsNull { operand, negated } if !operand.ty.is_composite() => {
                format!("({} IS {}NULL)", self.term(operand)?.sql, not(negated))
            }
            Kind::IsTruth {
                operand,
                value,
                negated,
            } => {
                let value = value.map_or("NULL", |is_true| if is_true { "TRUE" } else { "FALSE" });
                format!("({} IS {}{value})", self.term(operand)?.sql, not(negated))
            }
            Kind::IsDistinct {
                left,
                right,
                negated,
            } => {
                let mut left = self.term(left)?;
                let right = self.term(right)?;
                self.equate(&mut left, &right)?;
                format!("({}({} <=> {}))", not(&!negated), left.sql, right.sql)
            }
            Kind::InList {
                operand,
                list,
                equal,
                negated,
            } if equal.operator == Some("=") => {
                let list = self.terms(list)?;
                self.among(operand, &list, *negated)?
            }
            Kind::AnyArray {
                operand,
                array,
                operator,
                all,
            } if is_membership(operator, *all) && is_fixed(array) => {
                let list = self.elements(array)?;
                self.among(operand, &list, *all)?
            }
            Kind::AnyQuery { .. } => self.membership(expression, false)?,
            Kind::Exists { query, negated } => {
                let rows =
                    self.apart(|translator| pyql_unparser::walk::exists(translator, query))?;
                format!("({}EXISTS {rows})", not(negated))
            }
            _ => return refuse("an expression over arrays or rows"),
        })
    }

    /// Translates IN or NOT IN with a subquery. `is_filter` says that NULL counts as false.
    pub(super) fn membership(&mut self, test: &Expression, is_filter: bool) -> Result<String> {
        let Kind::AnyQuery {
            operands,
            query,
            operators,
            all,
        } = &test.kind
        else {
            return refuse("a subquery of this form");
        };
        // MariaDB finds no row for `min` or `max` of a group.
        if operands.iter().any(visit::contains_aggregate) {
            return refuse("an aggregate before IN with a subquery");
        }
        let mut operand = match (&operands[..], &operators[..]) {
            ([operand], [operator]) if is_membership(operator, *all) => self.term(operand)?,
            _ => return refuse("ANY or ALL of this form"),
        };
        let rows = self.set(query)?;
        self.equate(&mut operand, &rows)?;
        let not = if *all { "NOT " } else { "" };
        if !rows.is_nullable || is_filter && !*all {
            let sql = format!("({} {not}IN {})", operand.sql, rows.sql);
            // If MySQL finds the operand to be constant, its semijoin may lose the comparison.
            let is_column = matches!(operand.source, Source::Column(_));
            return Ok(if self.is_mariadb || is_column {
                sql
            } else {
                format!("({sql} + 0)")
            });
        }
        // MariaDB overlooks the NULLs for a value that does not fit the subquery's column.
        if visit::depends_on_outside(query) {
            return refuse("IN or NOT IN over a correlated subquery that may return NULL");
        }
        let template = "({2}({0} IN {1} OR IF(EXISTS (SELECT 1 FROM {1} AS s WHERE c0 IS NULL), NULL, FALSE)))";
        Ok(fill(template, &[&operand.sql, &rows.sql, not]))
    }

    fn equate(&mut self, left: &mut Term, right: &Term) -> Result<()> {
        if left.class != right.class || matches!(left.class, Class::Other | Class::Citext) {
            return refuse("a comparison of these types");
        }
        self.check_precision(left, right)?;
        self.meet(left, right);
        Ok(())
    }

    fn connected(&mut self, all: &[Expression], word: &str) -> Result<String> {
        let all: Vec<String> = self.terms(all)?.into_iter().map(|term| term.sql).collect();
        Ok(format!("({})", all.join(word)))
    }

    fn elements(&mut self, array: &Expression) -> Result<Vec<Term>> {
        let Value::Array(values) = self.evaluate(array)? else {
            return refuse("ANY or ALL without an array");
        };
        let ty = array.ty.element().by_itself();
        let values = values.values.iter();
        values.map(|value| self.value(value.clone(), ty)).collect()
    }

    fn among(&mut self, operand: &Expression, list: &[Term], negated: bool) -> Result<String> {
        let mut operand = self.term(operand)?;
        // MySQL compares the texts of the times in a list.
        if !self.is_mariadb && operand.class == Class::Time {
            return refuse("a list of times, which may have different precisions");
        }
        list.iter()
            .try_for_each(|term| self.equate(&mut operand, term))?;
        if list.is_empty() {
            return Ok(format!("(1 = {})", u8::from(negated)));
        }
        let list = joined(list.iter().map(|term| term.sql.clone()));
        let is_among = format!("({} IN ({list}))", operand.sql);
        // For NOT IN, MariaDB skips entries of an index if a value does not fit the column.
        Ok(if negated {
            format!("({is_among} = 0)")
        } else {
            is_among
        })
    }

    fn call(&mut self, function: &Function, arguments: &[Expression], ty: &Type) -> Result<Term> {
        if let (Some(Intrinsic::Conversion), [operand]) = (function.intrinsic, arguments) {
            return self.cast(operand, ty);
        }
        for special in [
            Self::like,
            Self::text_call,
            Self::number_call,
            Self::time_call,
            Self::json_field,
        ] {
            if let Some(term) = special(self, function, arguments, ty)? {
                return Ok(term);
            }
        }
        let name = name_of(function)?;
        let operands = match (name, arguments) {
            (Name::Operator(_), [left, right]) if *ty == Type::Bool => {
                let mut one = self.compared(left, right)?;
                let other = self.compared(right, left)?;
                // The server turns NOT (a <> b) into an equality. For a time of day, it also rounds
                // the bound of a range.
                if matches!(name, Name::Operator("=" | "<>")) || one.class == Class::Time {
                    self.check_precision(&one, &other)?;
                }
                self.meet(&mut one, &other);
                vec![one, other]
            }
            _ => self.terms(arguments)?,
        };
        self.operate(name, &operands, ty).or_else(|reason| {
            let classes: Vec<Class> = operands.iter().map(|operand| operand.class).collect();
            if Operation::find(name, &classes).is_some() {
                return Err(reason);
            }
            let types = joined(arguments.iter().map(|argument| argument.ty.to_string()));
            refuse(format!("{} for {types}", described(function)))
        })
    }

    fn cast(&mut self, operand: &Expression, ty: &Type) -> Result<Term> {
        let term = self.term(operand)?;
        if term.class != Class::Other && is_relabel(&operand.ty, ty) {
            return Ok(term);
        }
        let is_whole = ty.modifier() == -1;
        match (term.class, ty) {
            (_, Type::Text | Type::Varchar(None)) => return self.printed(term, &operand.ty),
            (Class::Text, _) if Class::of(ty) == Class::Citext => {
                return Ok(term.mapped(term.sql.clone(), Class::Citext));
            }
            (Class::Text, _) if ty.is_integer() => return self.parsed(&term, ty),
            (Class::Integer | Class::Decimal, Type::Float8) => {
                return Ok(term.mapped(format!("CAST({} AS DOUBLE)", term.sql), Class::Float));
            }
            (Class::Timestamptz, Type::Date | Type::Timestamp(_))
            | (Class::Date | Class::Timestamp, Type::Timestamptz(_))
                if is_whole =>
            {
                return self.zone_cast(&term, ty);
            }
            _ => {}
        }
        let name = Name::Cast(Class::of(ty));
        if !is_whole || Operation::find(name, &[term.class]).is_none() {
            return refuse(format!("a cast from {} to {ty}", operand.ty));
        }
        self.operate(name, &[term], ty)
    }

    /// Applies a row of the table of operations.
    pub(super) fn operate(&mut self, name: Name, operands: &[Term], ty: &Type) -> Result<Term> {
        let classes: Vec<Class> = operands.iter().map(|operand| operand.class).collect();
        let class = match classes[..] {
            [Class::Key] if matches!(name, Name::Aggregate(_)) => Class::Key,
            _ => Class::of(ty),
        };
        let operation = match Operation::find(name, &classes) {
            Some(operation) if class != Class::Other => operation,
            _ => return refuse("an operation on these types"),
        };
        // An adopted column may be unsigned, and would then overflow at other values.
        let may_be_unsigned = operation.can_fail && self.layouts.is_source();
        let form = if may_be_unsigned {
            "CAST({0} AS SIGNED)"
        } else {
            "{0}"
        };
        let sql: Vec<_> = operands
            .iter()
            .map(|operand| fill(form, &[&operand.sql]))
            .collect();
        let sql: Vec<&str> = sql.iter().map(String::as_str).collect();
        let mut term = Term::new(fill(operation.sql, &sql), class);
        if class == Class::Decimal {
            let digits: Vec<Digits> = operands.iter().map(|operand| operand.digits).collect();
            term.digits = (operation.digits)(&digits).map_or_else(too_many_digits, Ok)?;
        }
        if operation.can_fail {
            self.can_fail = true;
            term.sql = within_range(term.sql, ty);
        }
        term.is_long &= operands.iter().any(|operand| operand.is_long);
        term.is_nullable = operands.iter().any(|operand| operand.is_nullable);
        Ok(match name {
            Name::Operator("*") => {
                term.with_scale(operands, |all| format!("({})", all.join(" + ")))
            }
            Name::Operator(_) => {
                term.with_scale(operands, |all| format!("GREATEST(0, {})", all.join(", ")))
            }
            _ => term,
        })
    }

    /// Translates GREATEST or LEAST, which in the server return NULL if any argument is.
    fn extreme(&mut self, greatest: bool, arguments: &[Expression]) -> Result<Term> {
        use Class::{Date, Decimal, Integer, Timestamp, Timestamptz};
        let all = self.terms(arguments)?;
        let any = joined(all.iter().map(|term| term.sql.clone()));
        let each = joined(
            all.iter()
                .map(|term| format!("COALESCE({}, {any})", term.sql)),
        );
        let name = if greatest { "GREATEST" } else { "LEAST" };
        match one_of(format!("{name}({each})"), &all)? {
            term if all.len() > 1
                && matches!(
                    term.class,
                    Integer | Decimal | Date | Timestamp | Timestamptz
                ) =>
            {
                Ok(term)
            }
            _ => refuse(format!("{name} of this form")),
        }
    }

    fn case(
        &mut self,
        operand: Option<&Expression>,
        branches: &[(Expression, Expression)],
        otherwise: Option<&Expression>,
    ) -> Result<Term> {
        let outer = self.case_operands.len();
        let operand = self.terms(operand)?;
        self.case_operands.extend(operand);
        let conditions = self.terms(branches.iter().map(|branch| &branch.0))?;
        self.case_operands.truncate(outer);
        let results = self.terms(branches.iter().map(|branch| &branch.1).chain(otherwise))?;
        let choice = |results: &[String]| {
            let mut sql = "(CASE".to_owned();
            for (at, result) in results.iter().enumerate() {
                sql += &match conditions.get(at) {
                    Some(condition) => format!(" WHEN {} THEN {result}", condition.sql),
                    None => format!(" ELSE {result}"),
                };
            }
            sql + " END)"
        };
        let list: Vec<String> = results.iter().map(|term| term.sql.clone()).collect();
        Ok(one_of(choice(&list), &results)?.with_scale(&results, choice))
    }
}

fn name_of(function: &Function) -> Result<Name> {
    match (function.operator, function.intrinsic) {
        (Some(symbol), _) => Ok(Name::Operator(symbol)),
        (None, Some(intrinsic)) if !function.calls_routine() => Ok(Name::Function(intrinsic)),
        (None, _) => refuse(described(function)),
    }
}

fn described(function: &Function) -> String {
    match function.operator {
        Some(symbol) => format!("operator {symbol}"),
        None if function.calls_routine() => "a user's function".to_owned(),
        None => format!("function {}", function.name),
    }
}

fn is_list(expression: &Expression) -> bool {
    matches!(expression.kind, Kind::InList { .. } | Kind::AnyArray { .. })
}

/// Whether ANY or ALL with this operator is IN or NOT IN.
fn is_membership(operator: &FunctionRef, all: bool) -> bool {
    operator.operator == Some(if all { "<>" } else { "=" })
}

/// The term for SQL that returns one of these values, or NULL.
pub(super) fn one_of(sql: String, all: &[Term]) -> Result<Term> {
    let class = all.first().map_or(Class::Other, |term| term.class);
    if class == Class::Other || all.iter().any(|term| term.class != class) {
        return refuse("a choice among values of this type");
    }
    let mut term = Term::new(sql, class);
    if class == Class::Decimal {
        let digits: Vec<Digits> = all.iter().map(|term| term.digits).collect();
        term.digits = Digits::either(&digits).map_or_else(too_many_digits, Ok)?;
    }
    term.is_long = all.iter().any(|term| term.is_long);
    Ok(term)
}

pub(super) fn too_many_digits() -> Result<Digits> {
    refuse("a number that may have more digits than the server's")
}

/// Makes the statement fail if an integer is out of the range of its type. The server computes
/// with 64 bits, which the product exceeds in exactly that case.
fn within_range(sql: String, ty: &Type) -> String {
    let factor: i64 = match ty {
        Type::Int2 => 1 << 48,
        Type::Int4 => 1 << 32,
        _ => return sql,
    };
    format!("({sql} * {factor} DIV {factor})")
}
