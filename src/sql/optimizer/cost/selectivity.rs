//! Estimates which part of the rows a condition keeps. Columns count as independent.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use pyql_catalog::schema::Table;
use pyql_expression::evaluate::walk;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::Intrinsic;
use pyql_expression::query::{Query, RelationId};
use pyql_expression::visit;
use pyql_types::Value;
use pyql_types::compare::compare;

use crate::plan::Estimate;
use crate::rewrite::disjunctions;
use crate::statistics::{ColumnSample, Statistics, TableStatistics};
use crate::terms::{ColumnRef, Comparison, as_column, conjuncts};
use crate::values::KnownValues;

/// The guesses where there is no sample: for a bound, for another call, and for any other term.
pub(super) const BOUND: f64 = 1.0 / 3.0;
const CALL: f64 = 0.1;
const UNKNOWN: f64 = 0.5;

/// The guess for the number of values of a column without a sample, and of a list.
const DISTINCT: f64 = 200.0;
const LIST_VALUES: f64 = 10.0;

/// A value that is at most this often in a sample counts as rare.
const RARE: usize = 2;

/// The maximum number of sampled values for which terms are evaluated, and of nodes in such a term.
const TESTS_MAX: usize = 200;
const TESTED_PARTS_MAX: usize = 32;

/// An item of the SELECT that is planned.
pub(crate) struct Source {
    pub(crate) table: Option<(Arc<Table>, Arc<TableStatistics>)>,
    /// Its rows, and for a subquery their cost.
    pub(crate) whole: Estimate,
    /// Whether it includes rows of the transaction, which are in no B-tree.
    pub(crate) has_written_rows: bool,
}

/// Estimates for one SELECT. Columns of outer queries count as unknown constants.
pub(crate) struct Estimator<'a> {
    pub(crate) values: &'a KnownValues<'a>,
    pub(crate) statistics: &'a dyn Statistics,
    pub(crate) sources: BTreeMap<RelationId, Source>,
    /// The rows of the subqueries in its expressions, by their addresses.
    pub(crate) subqueries: HashMap<*const Query, f64>,
}

impl Estimator<'_> {
    /// The part of the rows for which all terms are true.
    pub(crate) fn all(&self, terms: &[&Expression]) -> f64 {
        let mut by_column: BTreeMap<ColumnRef, (_, Vec<_>)> = BTreeMap::new();
        let mut part = 1.0;
        for term in terms {
            match self
                .tested_column(term)
                .and_then(|column| Some((column, self.readable_sample(column)?)))
            {
                Some((column, sample)) => by_column
                    .entry(column)
                    .or_insert((sample, Vec::new()))
                    .1
                    .push(*term),
                None => part *= self.by_form(term).clamp(0.0, 1.0),
            }
        }
        let sampled = by_column
            .iter()
            .map(|(column, (sample, terms))| self.by_sample(*column, sample, terms));
        part * sampled.product::<f64>()
    }

    /// The number of different values of an expression.
    pub(crate) fn distinct(&self, expression: &Expression) -> f64 {
        let mut most: f64 = 1.0;
        visit::columns(expression, &mut |relation, position| {
            if let Some(Source { whole, table, .. }) = self.sources.get(&relation) {
                let guess = if table.is_some() {
                    whole.rows.min(DISTINCT)
                } else {
                    whole.rows
                };
                most = most.max(
                    self.sample((relation, position))
                        .map_or(guess, |sample| sample.distinct),
                );
            }
        });
        most
    }

    pub(super) fn sample(&self, (relation, position): ColumnRef) -> Option<Arc<ColumnSample>> {
        let (table, _) = self.sources.get(&relation)?.table.as_ref()?;
        self.statistics.column(table, position)
    }

    /// The sample of a column, if the user may read its whole table. Otherwise estimates would tell the
    /// values that a policy or a view hides.
    pub(super) fn readable_sample(&self, column: ColumnRef) -> Option<Arc<ColumnSample>> {
        let (_, statistics) = self.sources.get(&column.0)?.table.as_ref()?;
        let context = self.values.context;
        context
            .actor
            .sees_all_of(&context.schema, statistics.source)
            .then(|| self.sample(column))?
    }

    /// The number of values with which IN or ANY compares.
    pub(super) fn list_length(&self, term: &Expression) -> f64 {
        match &term.kind {
            ExpressionKind::InList { list, .. } => list.len() as f64,
            ExpressionKind::AnyArray { array, .. } => match self.values.get(array) {
                Some(Value::Array(array)) => array.values.len() as f64,
                _ => LIST_VALUES,
            },
            ExpressionKind::AnyQuery { query, .. } => *self
                .subqueries
                .get(&&raw const **query)
                .unwrap_or(&LIST_VALUES),
            _ => 1.0,
        }
    }

    /// The only column of a term that is cheap and harmless to evaluate for sampled values.
    fn tested_column(&self, term: &Expression) -> Option<ColumnRef> {
        use {ExpressionKind as K, Intrinsic as I};
        let mut found = None;
        let mut parts = 0;
        let is_cheap = walk::all(term, &mut |part| {
            parts += 1;
            match &part.kind {
                K::Column { relation, column } => {
                    *found.get_or_insert((*relation, *column)) == (*relation, *column)
                }
                K::Call { function, .. } => {
                    function.operator.is_some()
                        || matches!(
                            function.intrinsic,
                            Some(
                                I::Abs
                                    | I::CharLength
                                    | I::Conversion
                                    | I::DateTrunc
                                    | I::Extract
                                    | I::Left
                                    | I::Substring
                            )
                        )
                }
                K::Constant(_) | K::Parameter(_) | K::Cast { .. } | K::Coalesce(_) | K::Not(_) => {
                    true
                }
                K::IsNull { .. } | K::IsTruth { .. } | K::IsDistinct { .. } => true,
                K::InList { operand, .. } => as_column(operand).is_none(),
                _ => false,
            }
        });
        if is_cheap && parts <= TESTED_PARTS_MAX {
            found
        } else {
            None
        }
    }

    fn by_sample(
        &self,
        (relation, position): ColumnRef,
        sample: &ColumnSample,
        terms: &[&Expression],
    ) -> f64 {
        let mut range = &sample.values[..];
        let mut others = Vec::new();
        for term in terms {
            let mut bounds =
                Comparison::native(term).filter(|comparison| as_column(comparison.left).is_some());
            match bounds.find_map(|bound| Some((bound.symbol, self.values.get(bound.right)?))) {
                Some(("=", value)) => return frequency(sample, value),
                Some((symbol, value)) => range = narrow(range, symbol, value),
                None => others.push(*term),
            }
        }
        let mut row = vec![Value::Null; position + 1];
        let matches_null = terms
            .iter()
            .all(|term| self.values.holds(term, relation, &row));
        let stride = if others.is_empty() {
            1
        } else {
            range.len().div_ceil(TESTS_MAX).max(1)
        };
        let tested = range
            .iter()
            .skip(stride / 2)
            .step_by(stride)
            .filter(|value| {
                others.iter().all(|other| {
                    row[position] = (*value).clone();
                    self.values.holds(other, relation, &row)
                })
            });
        match tested.count() * stride + if matches_null { sample.nulls } else { 0 } {
            // The geometric mean of one row and of as many as one tested value stands for.
            0 => (stride as f64 / sample.size() / self.sources[&relation].whole.rows).sqrt(),
            matches => (matches as f64 / sample.size()).min(1.0),
        }
    }

    fn by_form(&self, term: &Expression) -> f64 {
        use ExpressionKind as K;
        match &term.kind {
            K::And(_) => self.all(&conjuncts(term)),
            K::Or(arms) => self.any(arms),
            K::Not(operand) => unless(true, self.all(&[operand])),
            K::IsNull { negated, .. } => unless(*negated, CALL),
            K::IsDistinct {
                left,
                right,
                negated,
            } => unless(!negated, self.equal(left, right)),
            K::InList {
                operand,
                list,
                negated,
                ..
            } => {
                let known = list.iter().map(|element| self.values.get(element));
                unless(*negated, self.among(operand, known))
            }
            K::AnyArray {
                operand,
                array,
                operator,
                all,
            } if matches!(
                (operator.operator, all),
                (Some("="), false) | (Some("<>"), true)
            ) =>
            {
                unless(
                    *all,
                    match self.values.get(array) {
                        Some(Value::Array(array)) => {
                            self.among(operand, array.values.iter().map(Some))
                        }
                        _ => LIST_VALUES / self.distinct(operand).max(DISTINCT),
                    },
                )
            }
            K::AnyQuery { operands, all, .. } => {
                let distinct = operands
                    .iter()
                    .map(|operand| self.distinct(operand))
                    .fold(1.0, f64::max);
                unless(*all, self.list_length(term) / distinct)
            }
            K::Call {
                function,
                arguments,
            } => match (function.operator, &arguments[..]) {
                (Some(symbol @ ("=" | "<>")), [left, right]) => {
                    unless(symbol == "<>", self.equal(left, right))
                }
                (Some("<" | "<=" | ">" | ">="), _) => BOUND,
                (symbol, _) => unless(symbol.is_some_and(|symbol| symbol.starts_with('!')), CALL),
            },
            K::Constant(_) | K::Parameter(_) => {
                f64::from(self.values.get(term) == Some(&Value::Bool(true)))
            }
            _ => UNKNOWN,
        }
    }

    fn any(&self, arms: &[Expression]) -> f64 {
        let arms: Vec<_> = arms.iter().map(conjuncts).collect();
        let either = arms
            .iter()
            .map(|arm| self.all(arm))
            .fold(0.0, |a, b| a + b - a * b);
        // The restrictions that it implies are terms too, and must not count twice.
        let implied = disjunctions::restrictions(&arms, self.values);
        either
            / self
                .all(&implied.iter().collect::<Vec<_>>())
                .max(f64::MIN_POSITIVE)
    }

    fn equal(&self, left: &Expression, right: &Expression) -> f64 {
        // A function may map many values to one.
        let distinct = |operand| match as_column(operand).and_then(|column| self.sample(column)) {
            Some(sample) => sample.distinct,
            None => self.distinct(operand).min(DISTINCT),
        };
        1.0 / distinct(left).max(distinct(right))
    }

    /// The part of the rows whose operand is one of these values, of which some may be unknown.
    fn among<'v>(
        &self,
        operand: &Expression,
        list: impl ExactSizeIterator<Item = Option<&'v Value>>,
    ) -> f64 {
        let average = self.equal(operand, operand);
        match as_column(operand).and_then(|column| self.readable_sample(column)) {
            Some(sample) if list.len() <= TESTS_MAX => list
                .map(|element| element.map_or(average, |value| frequency(&sample, value)))
                .sum(),
            _ => list.len() as f64 * average,
        }
    }
}

/// The complement of a guess is never taken for very small.
fn unless(negated: bool, part: f64) -> f64 {
    if negated {
        (1.0 - part).max(CALL)
    } else {
        part
    }
}

fn frequency(sample: &ColumnSample, value: &Value) -> f64 {
    match narrow(&sample.values, "=", value).len() {
        count @ ..=RARE => (count.max(1) as f64 / sample.size()).min(1.0 / sample.distinct),
        count => count as f64 / sample.size(),
    }
}

/// The sorted values that compare with `bound` as `symbol` says.
fn narrow<'v>(sorted: &'v [Value], symbol: &str, bound: &Value) -> &'v [Value] {
    if bound.is_null() {
        return &[];
    }
    let below = sorted.partition_point(|value| compare(value, bound).is_lt());
    let up_to = below + sorted[below..].partition_point(|value| compare(value, bound).is_le());
    match symbol {
        "<" => &sorted[..below],
        "<=" => &sorted[..up_to],
        ">" => &sorted[up_to..],
        ">=" => &sorted[below..],
        _ => &sorted[below..up_to],
    }
}
