//! Renders expressions: as those of SQLite where they give the same result as
//! in PostgreSQL.

use pyql_base::error::{Error, Result};
use pyql_base::limits::scope;
use pyql_expression::evaluate::is_evaluable;
use pyql_expression::evaluate::walk::{each_child, names_column};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::FunctionRef;
use pyql_expression::query::RelationId;
use pyql_expression::visit;
use pyql_optimizer::native::{
    NativeCast, class, comparison, is_same_integer, is_text_ordered, keeps_blanks, native_cast,
};
use pyql_optimizer::terms::joins;
use pyql_types::{Type, Value};

use super::volatility::{has_volatile_subquery, is_row_filter};
use super::{BoundParameter, ColumnNaming, FunctionSource, Renderer, alias, quoted, walk};
use crate::values::collation;

/// The maximum number of bound constants. After that, constants are written
/// into the SQL text if possible.
const MAX_BINDINGS: usize = 10_000;

impl Renderer<'_> {
    pub(super) fn expression(&mut self, expression: &Expression) -> Result<String> {
        use ExpressionKind as K;
        match &expression.kind {
            K::Constant(value) => return Ok(self.constant(value)),
            K::Parameter(index) => return Ok(self.parameter(*index)),
            K::Column { relation, column } => return self.column(*relation, *column),
            // Both types are stored in the same way, so `int8 = int4` can
            // compare the parameter itself.
            K::Cast { operand, .. }
                if matches!(operand.kind, K::Parameter(_))
                    && is_same_integer(&operand.ty, &expression.ty) =>
            {
                return self.expression(operand);
            }
            _ if self.lazy == 0 && walk::is_fixed(expression) => {
                return Ok(self.bind(BoundParameter::Computed(expression.clone())));
            }
            _ => {}
        }
        let sql = self.composite(expression)?;
        // Some forms repeat an operand, so nesting can double the text at each level.
        scope::check_allocation(sql.len())?;
        Ok(sql)
    }

    /// Renders an expression from its parts.
    fn composite(&mut self, expression: &Expression) -> Result<String> {
        use ExpressionKind as K;
        match &expression.kind {
            K::Constant(_) | K::Parameter(_) | K::Column { .. } => self.computed(expression),
            K::Call {
                function,
                arguments,
            } => self.call(expression, *function, arguments),
            K::Cast { operand, .. } => self.cast(expression, operand),
            K::And(items) => self.logical(expression, items, "AND"),
            K::Or(items) => self.logical(expression, items, "OR"),
            K::Not(operand) => Ok(format!("(NOT {})", self.expression(operand)?)),
            K::IsNull { operand, .. } if operand.ty.is_record() => self.computed(expression),
            K::IsNull { operand, negated } => {
                let operand = self.expression(operand)?;
                Ok(format!("({operand} IS{} NULL)", not(*negated)))
            }
            K::IsTruth {
                operand,
                value,
                negated,
            } => {
                let operand = self.expression(operand)?;
                let value = value.map_or("NULL", |value| if value { "1" } else { "0" });
                Ok(format!("({operand} IS{} {value})", not(*negated)))
            }
            K::IsDistinct {
                left,
                right,
                negated,
            } => self.is_distinct(expression, left, right, *negated),
            K::Case { .. } | K::CaseOperand | K::Coalesce(_) | K::NullIf { .. } => {
                self.choice(expression)
            }
            K::InList {
                operand,
                list,
                equal,
                negated,
            } => self.in_list(expression, operand, list, *equal, *negated),
            K::AnyArray {
                operand,
                array,
                operator,
                all,
            } => self.any_array(expression, operand, array, *operator, *all),
            K::AnyQuery { .. } | K::Exists { .. } | K::Scalar(_) | K::ArrayQuery(_) => {
                self.subquery(expression)
            }
            K::Aggregate(aggregate) => self.aggregate(aggregate, &expression.ty),
            K::Grouping(_) => Err(Error::unsupported("GROUPING at this place")),
            K::Window(window) => self.window(window, &expression.ty),
            K::Extreme { .. } | K::Array(_) | K::Record(_) => self.computed(expression),
            K::Subscript { .. } | K::Slice { .. } | K::Checked { .. } => self.computed(expression),
        }
    }

    /// Renders AND or OR outside of a condition, where SQLite evaluates operands
    /// after the result is already decided.
    fn logical(
        &mut self,
        expression: &Expression,
        items: &[Expression],
        word: &str,
    ) -> Result<String> {
        if self.is_volatile && items.iter().skip(1).any(has_volatile_subquery) {
            // `pyql_compute` would get the results of all subqueries as arguments. SQLite goes from left
            // to right and skips what it does not need, if each operand contains a subquery.
            self.joined(items, word, &|this, item| {
                let sql = this.lazily(|renderer| renderer.expression(item))?;
                Ok(format!("(CASE WHEN 0 THEN (SELECT 0) ELSE {sql} END)"))
            })
        } else if visit::is_volatile(expression) || items.iter().skip(1).any(walk::may_fail) {
            self.computed(expression)
        } else {
            self.joined(items, word, &Self::expression)
        }
    }

    fn choice(&mut self, expression: &Expression) -> Result<String> {
        use ExpressionKind as K;
        match &expression.kind {
            K::Case {
                operand: None,
                branches,
                otherwise,
            } => self.case("", branches, otherwise.as_deref()),
            K::Case {
                operand: Some(operand),
                branches,
                otherwise,
            } => self.simple_case(expression, operand, branches, otherwise.as_deref()),
            K::Coalesce(items) => self.coalesce(items),
            K::NullIf { left, right, equal } if is_native_equality(*equal, &left.ty, &right.ty) => {
                let left = self.collated(left)?;
                Ok(format!("nullif({left}, {})", self.expression(right)?))
            }
            K::NullIf { .. } => self.computed(expression),
            _ => Err(Error::internal("a CASE operand outside its CASE")),
        }
    }

    fn constant(&mut self, value: &Value) -> String {
        match value {
            Value::Null => "NULL".to_owned(),
            Value::Bool(b) => i64::from(*b).to_string(),
            // The lowest integer cannot be written as a literal, because SQLite
            // parses the minus sign as an operator.
            Value::Int(i) if *i >= 0 => i.to_string(),
            Value::Int(i) if *i > i64::MIN => format!("({i})"),
            other => {
                if self.out.bindings.len() < MAX_BINDINGS {
                    self.bind(BoundParameter::Constant(other.clone()))
                } else {
                    self.literal(other)
                }
            }
        }
    }

    /// Writes the value into the SQL text if it is stored as text. This is
    /// needed because SQLite limits the number of parameters.
    fn literal(&mut self, value: &Value) -> String {
        match crate::values::as_text(value) {
            Some(text) => format!("'{}'", text.replace('\'', "''")),
            None => self.bind(BoundParameter::Constant(value.clone())),
        }
    }

    pub(super) fn column(&mut self, relation: RelationId, column: usize) -> Result<String> {
        let name = match self.relations.get(&relation) {
            Some(ColumnNaming::Table(table)) => match table.columns.get(column) {
                Some(column) => quoted(&column.storage_name()),
                None => return Err(Error::internal("a plan names a column that is not there")),
            },
            Some(ColumnNaming::Derived) => format!("c{column}"),
            Some(ColumnNaming::Hashed) => format!("c{}", self.hashed_column(relation, column)),
            Some(ColumnNaming::Written) => return Ok(format!("{}w.c{column}", alias(relation))),
            Some(ColumnNaming::Either(table)) => {
                let either = super::written::either(relation, table, column);
                return either
                    .ok_or_else(|| Error::internal("a plan names a column that is not there"));
            }
            None => {
                return Err(Error::internal(
                    "a plan names a relation that is not in FROM",
                ));
            }
        };
        Ok(format!("{}.{name}", alias(relation)))
    }

    /// Renders AND and OR as a balanced tree, because SQLite limits the depth
    /// of expressions.
    pub(super) fn joined<T>(
        &mut self,
        items: &[T],
        word: &str,
        render: &dyn Fn(&mut Self, &T) -> Result<String>,
    ) -> Result<String> {
        match items {
            [] => Ok(i64::from(word == "AND").to_string()),
            [item] => render(self, item),
            _ => {
                let (left, right) = items.split_at(items.len() / 2);
                let left = self.joined(left, word, render)?;
                let right = self.joined(right, word, render)?;
                Ok(format!("({left} {word} {right})"))
            }
        }
    }

    fn call(
        &mut self,
        expression: &Expression,
        function: FunctionRef,
        arguments: &[Expression],
    ) -> Result<String> {
        if let [left, right] = arguments
            && let Some(symbol) = comparison(function, &left.ty, &right.ty)
            && (collation(&left.ty).is_none()
                || !self.is_worth_computing(arguments)
                || symbol == "=" && is_join_key(left, right))
        {
            return self.compared(left, symbol, right);
        }
        self.computed(expression)
    }

    /// Whether it is cheaper to evaluate the whole comparison in one call than
    /// to convert an operand to text and back for the collation.
    fn is_worth_computing(&self, operands: &[Expression]) -> bool {
        let plain = operands.iter().all(is_plain);
        let engine = operands.iter().any(|e| walk::any(e, &walk::needs_engine));
        !plain && !engine
    }

    pub(super) fn compared(
        &mut self,
        left: &Expression,
        symbol: &str,
        right: &Expression,
    ) -> Result<String> {
        let mut left_sql = self.expression(left)?;
        let mut right_sql = self.expression(right)?;
        let blanks = keeps_blanks(left) || keeps_blanks(right);
        if let Some(collation) = collation(&left.ty).or(blanks.then_some(UNPADDED)) {
            // Put COLLATE on the side that is not a column, so that an index on
            // the column can be used.
            if is_column(left) {
                right_sql = format!("{right_sql} COLLATE {collation}");
            } else {
                left_sql = format!("{left_sql} COLLATE {collation}");
            }
        } else if is_text_ordered(&left.ty) {
            if !self.has_own_collation(left) {
                left_sql.push_str(" COLLATE BINARY");
            } else if !self.has_own_collation(right) {
                right_sql.push_str(" COLLATE BINARY");
            }
        }
        Ok(format!("({left_sql} {symbol} {right_sql})"))
    }

    /// Renders the expression with the collation of its type, for ORDER BY,
    /// GROUP BY, DISTINCT and IN.
    pub(super) fn collated(&mut self, expression: &Expression) -> Result<String> {
        let sql = self.expression(expression)?;
        Ok(match collation(&expression.ty) {
            Some(collation) => format!("{sql} COLLATE {collation}"),
            None if keeps_blanks(expression) => format!("{sql} COLLATE {UNPADDED}"),
            None if is_text_ordered(&expression.ty) && !self.has_own_collation(expression) => {
                format!("{sql} COLLATE BINARY")
            }
            None => sql,
        })
    }

    /// Whether SQLite compares the expression by bytes without a COLLATE
    /// clause. This is so for stored columns, parameters and constants. SQLite searches no index for an
    /// OR that has such a clause.
    fn has_own_collation(&self, expression: &Expression) -> bool {
        match &expression.kind {
            ExpressionKind::Constant(_) | ExpressionKind::Parameter(_) => true,
            ExpressionKind::Column { relation, .. } => {
                let naming = self.relations.get(relation);
                naming.is_some_and(|naming| !matches!(naming, ColumnNaming::Derived))
            }
            ExpressionKind::Cast { operand, .. } => {
                matches!(
                    native_cast(&operand.ty, &expression.ty),
                    Some(NativeCast::Same)
                ) && self.has_own_collation(operand)
            }
            _ => false,
        }
    }

    fn cast(&mut self, expression: &Expression, operand: &Expression) -> Result<String> {
        match native_cast(&operand.ty, &expression.ty) {
            Some(NativeCast::Same) => self.expression(operand),
            Some(NativeCast::Real) => Ok(format!("CAST({} AS REAL)", self.expression(operand)?)),
            Some(NativeCast::Text) => Ok(format!("CAST({} AS TEXT)", self.expression(operand)?)),
            None => self.computed(expression),
        }
    }

    fn is_distinct(
        &mut self,
        expression: &Expression,
        left: &Expression,
        right: &Expression,
        negated: bool,
    ) -> Result<String> {
        match class(&left.ty) {
            Some(kind) if Some(kind) == class(&right.ty) => {
                let symbol = if negated { "IS" } else { "IS NOT" };
                self.compared(left, symbol, right)
            }
            _ => self.computed(expression),
        }
    }

    /// Renders `CASE operand WHEN value` in the same form if SQLite compares
    /// the two as PostgreSQL does.
    fn simple_case(
        &mut self,
        expression: &Expression,
        operand: &Expression,
        branches: &[(Expression, Expression)],
        otherwise: Option<&Expression>,
    ) -> Result<String> {
        // The evaluator skips the comparisons with a constant NULL, and so their errors.
        let is_computed = |(condition, _): &(Expression, Expression)| {
            let compared = condition.as_binary_call();
            compared.is_none_or(|(_, _, value)| !walk::is_cast_value(value))
        };
        if walk::is_fixed(operand) && branches.iter().any(is_computed) && is_evaluable(expression) {
            return self.computed(expression);
        }
        let value = |(condition, result): &(Expression, Expression)| {
            Some((compared_value(operand, condition)?.clone(), result.clone()))
        };
        if let Some(values) = branches.iter().map(value).collect::<Option<Vec<_>>>() {
            let operand = format!(" {}", self.collated(operand)?);
            return self.case(&operand, &values, otherwise);
        }
        if visit::is_volatile(operand) {
            return self.computed(expression);
        }
        let mut branches = branches.to_vec();
        for (condition, _) in &mut branches {
            write_out(condition, operand);
        }
        self.case("", &branches, otherwise)
    }

    fn case(
        &mut self,
        operand: &str,
        branches: &[(Expression, Expression)],
        otherwise: Option<&Expression>,
    ) -> Result<String> {
        self.lazily(|this| {
            let mut sql = format!("(CASE{operand}");
            for (when, then) in branches {
                let when = this.expression(when)?;
                let then = this.expression(then)?;
                sql.push_str(&format!(" WHEN {when} THEN {then}"));
            }
            if let Some(otherwise) = otherwise {
                sql.push_str(" ELSE ");
                sql.push_str(&this.expression(otherwise)?);
            }
            sql.push_str(" END)");
            Ok(sql)
        })
    }

    fn coalesce(&mut self, items: &[Expression]) -> Result<String> {
        if let [item] = items {
            return self.expression(item);
        }
        let items = self.lazily(|this| this.list(items))?;
        Ok(format!("coalesce({items})"))
    }

    pub(super) fn list(&mut self, items: &[Expression]) -> Result<String> {
        let items: Result<Vec<String>> = items.iter().map(|item| self.expression(item)).collect();
        Ok(items?.join(", "))
    }

    fn in_list(
        &mut self,
        expression: &Expression,
        operand: &Expression,
        list: &[Expression],
        equal: FunctionRef,
        negated: bool,
    ) -> Result<String> {
        if self.is_volatile
            && let Some(search) = as_array_search(operand, list, equal)
        {
            return Ok(format!("({} {})", not(negated), self.computed(&search)?));
        }
        let native = list
            .iter()
            .all(|item| comparison(equal, &operand.ty, &item.ty) == Some("="));
        if !native {
            return self.computed(expression);
        }
        let operand = if list.iter().any(keeps_blanks) {
            format!("{} COLLATE {UNPADDED}", self.expression(operand)?)
        } else {
            self.collated(operand)?
        };
        let list = self.list(list)?;
        Ok(format!("({operand}{} IN ({list}))", not(negated)))
    }

    /// Renders `= ANY (array)` as IN, which can use an index, if the array is
    /// the same for all rows.
    fn any_array(
        &mut self,
        expression: &Expression,
        operand: &Expression,
        array: &Expression,
        operator: FunctionRef,
        all: bool,
    ) -> Result<String> {
        let Type::Array(element) = &array.ty else {
            return self.computed(expression);
        };
        let negated = match (comparison(operator, &operand.ty, element), all) {
            (Some("="), false) => false,
            (Some("<>"), true) => true,
            _ => return self.computed(expression),
        };
        if !(walk::is_fixed(array) || runs_once(array)) || keeps_blanks(operand) {
            return self.computed(expression);
        }
        let number = self.out.sources.len();
        self.out
            .sources
            .push(FunctionSource::Elements((**element).clone()));
        let operand = self.collated(operand)?;
        let array = self.expression(array)?;
        let rows = super::compute::call("_pyql_rows", number, &[array]);
        Ok(format!(
            "({operand}{} IN (SELECT c0 FROM {rows}))",
            not(negated)
        ))
    }
}

/// Rewrites IN as a search in an array if its list has side effects and no columns. PostgreSQL then
/// evaluates the whole list, where SQLite would stop at the first match.
fn as_array_search(
    operand: &Expression,
    list: &[Expression],
    equal: FunctionRef,
) -> Option<Expression> {
    let element = list.first()?.ty.without_modifier();
    let is_needed = list.iter().any(is_row_filter)
        && !list.iter().any(names_column)
        && !matches!(element, Type::Array(_));
    is_needed.then(|| Expression {
        kind: ExpressionKind::AnyArray {
            operand: Box::new(operand.clone()),
            array: Box::new(Expression {
                kind: ExpressionKind::Array(list.to_vec()),
                ty: Type::Array(Box::new(element)),
            }),
            operator: equal,
            all: false,
        },
        ty: Type::Bool,
    })
}

/// Whether an expression is a subquery that SQLite runs only once.
fn runs_once(expression: &Expression) -> bool {
    let is_alone = |query| !visit::depends_on_outside(query) && !visit::is_volatile_query(query);
    visit::subquery(expression).is_some_and(is_alone)
}

/// The value that a condition of a simple CASE compares the operand with, if
/// SQLite's `=` gives the same result.
fn compared_value<'a>(operand: &Expression, condition: &'a Expression) -> Option<&'a Expression> {
    let (function, left, right) = condition.as_binary_call()?;
    let unchanged = match &left.kind {
        ExpressionKind::CaseOperand => true,
        ExpressionKind::Cast { operand, .. } => {
            let same = matches!(native_cast(&operand.ty, &left.ty), Some(NativeCast::Same));
            same && operand.kind == ExpressionKind::CaseOperand
        }
        _ => false,
    };
    let alike = unchanged
        && is_native_equality(function, &operand.ty, &right.ty)
        && is_native_equality(function, &left.ty, &right.ty);
    alike.then_some(right)
}

/// Whether the function is `=` over two types that are stored in the same way.
/// Not for char(n), where trailing blanks are ignored.
fn is_native_equality(function: FunctionRef, left: &Type, right: &Type) -> bool {
    let blanks = matches!(left, Type::Char(_)) || matches!(right, Type::Char(_));
    !blanks && comparison(function, left, right) == Some("=")
}

/// Replaces [`ExpressionKind::CaseOperand`] in a condition with the operand.
fn write_out(condition: &mut Expression, operand: &Expression) {
    if condition.kind == ExpressionKind::CaseOperand {
        condition.kind = operand.kind.clone();
        return;
    }
    // The conditions of a nested simple CASE refer to its own operand.
    if !matches!(
        condition.kind,
        ExpressionKind::Case {
            operand: Some(_),
            ..
        }
    ) {
        each_child(condition, &mut |part| write_out(part, operand));
    }
}

pub(super) fn not(negated: bool) -> &'static str {
    if negated { " NOT" } else { "" }
}

/// SQLite's collation that ignores trailing blanks.
pub(super) const UNPADDED: &str = "RTRIM";

pub(super) fn is_column(expression: &Expression) -> bool {
    matches!(expression.kind, ExpressionKind::Column { .. })
}

fn is_plain(expression: &Expression) -> bool {
    use ExpressionKind as K;
    matches!(
        expression.kind,
        K::Constant(_) | K::Parameter(_) | K::Column { .. }
    ) || walk::is_fixed(expression)
}

/// Whether SQLite could use or build an index for the equality of these operands.
fn is_join_key(left: &Expression, right: &Expression) -> bool {
    (is_column(left) || is_column(right)) && joins(left, right)
}
