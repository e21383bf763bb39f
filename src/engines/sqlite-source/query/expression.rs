//! Translates expressions, and finds the conditions that an index can serve.

use pyql_expression::coerce::is_relabel;
use pyql_expression::evaluate::{is_evaluable, walk};
use pyql_expression::expression::{Expression, ExpressionKind as Kind};
use pyql_expression::function::FunctionRef;
use pyql_expression::query::{Query, RelationId, Select};
use pyql_expression::visit;
use pyql_plan::point::comparable;
use pyql_plan::pushdown::add_terms;
use pyql_source::layout::PLAIN;
use pyql_types::fetch::Comparison;
use pyql_types::{Type, Value};
use pyql_unparser::walk::{exists, is_one_group, select_of, subquery};
use pyql_unparser::{Dialect, Result, refuse};

use super::FUNCTION;
use super::select::{Term, Translator};
use crate::connection::SYNTAX;
use crate::values::{ENCODED, literal};

/// The number of values up to which each gets its own search. SQLite limits the depth of an expression.
const MATCHED_MAX: usize = 100;

/// The relation whose columns are the arguments of a [`Computation`].
pub(super) const ARGUMENTS: RelationId = RelationId(0);

/// An expression that SQLite hands to pyql's evaluator.
pub(super) struct Computation {
    pub(super) expression: Expression,
    pub(super) arguments: Vec<Term>,
    pub(super) output: Output,
}

/// The form in which SQLite gets a value, unless its type [is native](is_native).
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Output {
    Value,
    /// Bytes that compare as the values do.
    Key,
    /// The key followed by the value, for `min` and `max`.
    SortedValue,
}

/// Whether computed values of this type are SQLite's integers.
pub(super) fn is_native(ty: &Type) -> bool {
    matches!(ty, Type::Bool | Type::Int2 | Type::Int4 | Type::Int8)
}

/// Whether SQLite has the values as numbers, whether they are stored or computed.
pub(super) fn is_integer(ty: &Type) -> bool {
    is_native(ty) && *ty != Type::Bool
}

/// Whether the term is a column that SQLite stores as text.
pub(super) fn is_plain_text(term: &Term) -> bool {
    matches!(term.ty, Type::Text | Type::Varchar(_)) && term.compared == Some(PLAIN)
}

/// The term for SQL that returns an integer, or else a value in the form [`ENCODED`].
pub(super) fn computed(sql: String, ty: &Type) -> Term {
    Term {
        name: sql,
        form: ENCODED.to_owned(),
        compared: None,
        ..Term::plain("", ty.clone())
    }
}

/// The SQL that calls one of pyql's functions for the computation or aggregate with this number.
pub(super) fn call(function: &str, number: usize, arguments: &[Term]) -> String {
    let list = arguments.iter().flat_map(|term| [", ", term.name.as_str()]);
    format!("{function}({number}{})", list.collect::<String>())
}

/// Whether only SQLite can supply the value.
fn is_supplied(expression: &Expression) -> bool {
    visit::subquery(expression).is_some()
        || matches!(
            expression.kind,
            Kind::Column { .. } | Kind::Aggregate(_) | Kind::Window(_) | Kind::Grouping(_)
        )
}

impl Translator<'_> {
    /// Translates an expression. A truth value becomes 0 or 1, however it is stored.
    pub(super) fn term(&mut self, expression: &Expression) -> Result<Term> {
        self.term_as(expression, Output::Value)
    }

    pub(super) fn term_as(&mut self, expression: &Expression, output: Output) -> Result<Term> {
        let ty = &expression.ty;
        let is_ready = is_integer(ty) || (output == Output::Value && *ty != Type::Bool);
        if is_ready && is_supplied(expression) {
            return self.supplied(expression);
        }
        let mut own = expression.clone();
        let mut arguments = Vec::new();
        self.supply(&mut own, &mut arguments)?;
        Ok(self.computation(own, arguments, output))
    }

    /// Calls [`FUNCTION`] for an expression over [`ARGUMENTS`].
    pub(super) fn computation(
        &mut self,
        expression: Expression,
        arguments: Vec<Term>,
        output: Output,
    ) -> Term {
        let sql = call(FUNCTION, self.computations.len(), &arguments);
        let term = computed(sql, &expression.ty);
        self.computations.push(Computation {
            expression,
            arguments,
            output,
        });
        term
    }

    /// Replaces the parts that SQLite supplies by columns of [`ARGUMENTS`]. Fails unless the rest can
    /// be evaluated, with the same result whenever SQLite asks.
    pub(super) fn supply(
        &mut self,
        expression: &mut Expression,
        arguments: &mut Vec<Term>,
    ) -> Result<()> {
        self.extract(expression, arguments)?;
        if !is_evaluable(expression) || visit::is_volatile(expression) {
            return refuse("a function that is volatile or returns a set");
        }
        Ok(())
    }

    fn extract(&mut self, expression: &mut Expression, arguments: &mut Vec<Term>) -> Result<()> {
        if is_supplied(expression) {
            arguments.push(self.supplied(expression)?);
            *expression = Expression::column(ARGUMENTS, arguments.len() - 1, expression.ty.clone());
            return Ok(());
        }
        let mut outcome = Ok(());
        walk::each_child(expression, &mut |part| {
            if outcome.is_ok() {
                outcome = self.extract(part, arguments);
            }
        });
        outcome
    }

    fn supplied(&mut self, expression: &Expression) -> Result<Term> {
        let sql = match &expression.kind {
            Kind::Column { .. } => {
                let column = self.column(expression).cloned();
                return column
                    .map_or_else(|| refuse("a column that the replica does not store"), Ok);
            }
            Kind::Aggregate(call) => self.aggregate(call, &expression.ty, None)?,
            Kind::Window(window) => return self.window(window, &expression.ty),
            Kind::Exists { query, negated } => {
                let not = if *negated { "NOT " } else { "" };
                format!("({not}EXISTS {})", exists(self, query)?)
            }
            Kind::Scalar(query) => return self.scalar(query),
            Kind::AnyQuery {
                operands,
                query,
                operators,
                all,
            } => self.membership(operands, query, operators, *all)?,
            _ => return refuse("ARRAY over a subquery, or GROUPING"),
        };
        Ok(computed(sql, &expression.ty))
    }

    fn scalar(&mut self, query: &Query) -> Result<Term> {
        let column = |translator: &mut Self, value: &Expression, _: &Select| translator.term(value);
        let (clauses, mut columns) = subquery(self, query, false, column)?;
        let Some(column) = columns.pop() else {
            return refuse("a subquery without columns");
        };
        let mut name = clauses.subquery(self, &[column.name]);
        if !is_one_group(select_of(query)?.0) && !clauses.is_limited_to_one() {
            // SQLite would take the first of several rows. No computation has a negative number.
            name = format!("(SELECT iif(count(*) > 1, {FUNCTION}(-count(*)), c0) FROM {name})");
            self.can_fail = true;
        }
        Ok(Term { name, ..column })
    }

    /// Translates IN or NOT IN with a subquery.
    fn membership(
        &mut self,
        operands: &[Expression],
        query: &Query,
        operators: &[FunctionRef],
        all: bool,
    ) -> Result {
        let symbol = Some(if all { "<>" } else { "=" });
        let mut pairs = operands.iter().zip(&query.columns);
        if operands.len() != query.columns.len()
            || operators.iter().any(|equal| equal.operator != symbol)
            || !pairs.all(|(operand, column)| is_alike(&operand.ty, &column.ty))
        {
            return refuse("ANY or ALL of this form");
        }
        let keys = operands
            .iter()
            .map(|operand| Ok(self.term_as(operand, Output::Key)?.name));
        let keys = keys.collect::<Result<Vec<_>>>()?.join(", ");
        let column = |translator: &mut Self, value: &Expression, _: &Select| {
            translator.term_as(value, Output::Key)
        };
        let (clauses, columns) = subquery(self, query, true, column)?;
        let list: Vec<_> = columns.into_iter().map(|column| column.name).collect();
        let not = if all { "NOT " } else { "" };
        Ok(format!(
            "(({keys}) {not}IN {})",
            clauses.subquery(self, &list)
        ))
    }

    /// The term of a column, also behind a cast that keeps its values.
    fn column(&self, expression: &Expression) -> Option<&Term> {
        match &expression.kind {
            Kind::Column { relation, column } => self.relations.get(relation)?.get(*column),
            Kind::Cast { operand, .. } if is_relabel(&operand.ty, &expression.ty) => {
                self.column(operand)
            }
            _ => None,
        }
    }

    /// The SQL by which rows are sorted or grouped.
    pub(super) fn key(&mut self, expression: &Expression) -> Result {
        if let Some(column) = self
            .column(expression)
            .filter(|column| is_plain_text(column))
        {
            return Ok(format!("{} COLLATE BINARY", column.name));
        }
        if matches!(expression.ty, Type::Char(None)) {
            return refuse("comparing values of type bpchar");
        }
        Ok(self.term_as(expression, Output::Key)?.name)
    }

    /// Translates WHERE or ON.
    pub(super) fn filter(&mut self, all: &Expression) -> Result {
        let mut terms = Vec::new();
        let mut parts = Vec::new();
        add_terms(all, &mut terms);
        for term in terms {
            match (self.search(term), term.as_binary_call()) {
                (Some((sql, true)), _) => parts.push(sql),
                (Some((sql, false)), _) => parts.extend([sql, self.term(term)?.name]),
                // SQLite would compare all pairs of rows, where a node has a hash join.
                (None, Some((function, left, right)))
                    if function.operator == Some("=")
                        && walk::names_outside(left)
                        && walk::names_outside(right) =>
                {
                    return refuse("a join on computed or converted values");
                }
                _ if matches!(term.kind, Kind::AnyQuery { .. }) => {
                    parts.push(self.supplied(term)?.name)
                }
                _ => parts.push(self.term(term)?.name),
            }
        }
        Ok(parts.join(" AND "))
    }

    /// Returns a condition on stored values that holds at least where the given one does, and
    /// whether it holds only there.
    fn search(&self, condition: &Expression) -> Option<(String, bool)> {
        match &condition.kind {
            Kind::IsNull {
                operand,
                negated: false,
            } if !operand.ty.is_record() => {
                Some((format!("{} IS NULL", self.column(operand)?.name), true))
            }
            Kind::Or(terms) => {
                let all = terms.iter().map(|term| Some(self.search(term)?.0));
                Some((
                    format!("({})", all.collect::<Option<Vec<_>>>()?.join(" OR ")),
                    false,
                ))
            }
            Kind::InList {
                operand,
                list,
                negated: false,
                ..
            } => {
                let column = self.column(operand)?;
                if column.matched.is_some() {
                    let values = list
                        .iter()
                        .map(|element| self.constant_for(column, element));
                    return matching(column, &values.collect::<Option<Vec<_>>>()?);
                }
                let list = list
                    .iter()
                    .map(|element| self.compared_with(column, element));
                among(column, list.collect::<Option<_>>()?)
            }
            Kind::AnyArray {
                operand,
                array,
                operator,
                all: false,
            } if operator.operator == Some("=") => {
                let column = self
                    .column(operand)
                    .filter(|column| is_alike(&column.ty, array.ty.element()))?;
                let Value::Array(array) = self.fixed(array)? else {
                    return None;
                };
                if column.matched.is_some() {
                    return matching(column, &array.values);
                }
                among(
                    column,
                    array
                        .values
                        .iter()
                        .map(|value| literal(column, value))
                        .collect::<Option<_>>()?,
                )
            }
            _ => {
                let (function, left, right) = condition.as_binary_call()?;
                let comparison = Comparison::of(function.operator?)?;
                self.comparison(left, comparison, right)
                    .or_else(|| self.comparison(right, comparison.mirrored(), left))
            }
        }
    }

    fn comparison(
        &self,
        left: &Expression,
        comparison: Comparison,
        right: &Expression,
    ) -> Option<(String, bool)> {
        let column = self.column(left)?;
        if comparison == Comparison::Equal && column.matched.is_some() {
            return matching(column, &[self.constant_for(column, right)?]);
        }
        let other = self.compared_with(column, right)?;
        let collation = match comparison {
            Comparison::Equal if is_searchable(column) => "",
            _ if is_integer(&column.ty) => "",
            _ if is_plain_text(column) => " COLLATE BINARY",
            _ => return None,
        };
        let sql = format!(
            "{}{collation} {} {other}",
            column.name,
            comparison.operator()
        );
        Some((sql, is_integer(&column.ty)))
    }

    /// The value of a constant that is compared with `column`.
    fn constant_for(&self, column: &Term, other: &Expression) -> Option<Value> {
        is_alike(&column.ty, &other.ty).then(|| self.fixed(other))?
    }

    /// The SQL of a constant or another column, in the form in which `column` is stored.
    fn compared_with(&self, column: &Term, other: &Expression) -> Option<String> {
        match self.column(other) {
            _ if !is_alike(&column.ty, &other.ty) => None,
            Some(other) => {
                let is_same =
                    is_searchable(other) && other.ty == column.ty && other.form == column.form;
                (is_integer(&other.ty) || is_plain_text(other) || is_same)
                    .then(|| other.name.clone())
            }
            None => literal(column, &self.fixed(other)?),
        }
    }
}

/// Whether equal values of two types have equal keys.
fn is_alike(one: &Type, other: &Type) -> bool {
    comparable(one, other) && !matches!(one, Type::Char(_))
}

/// Whether equal values are stored alike.
fn is_searchable(column: &Term) -> bool {
    is_integer(&column.ty) || (column.compared == Some(PLAIN) && !column.ty.is_citext())
}

/// Searches a column for values that it may spell in several ways.
fn matching(column: &Term, values: &[Value]) -> Option<(String, bool)> {
    if values.is_empty() || values.len() > MATCHED_MAX {
        return None;
    }
    let each = values.iter().map(|value| SYNTAX.equals(column, value));
    let each = each.collect::<Option<Vec<_>>>()?;
    Some((format!("({})", each.join(" OR ")), false))
}

fn among(column: &Term, list: Vec<String>) -> Option<(String, bool)> {
    let sql = format!("{} IN ({})", column.name, list.join(", "));
    is_searchable(column).then_some((sql, is_integer(&column.ty)))
}
