//! Describes each item of a join in numbers, so that the search for an order needs no expressions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pyql_expression::evaluate::{is_evaluable, walk};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{Query, RelationId};
use pyql_expression::visit;

use super::selectivity::{BOUND, Estimator};
use crate::join::Join;
use crate::native::{class, comparison, has_collation, is_text_ordered, keeps_blanks};
use crate::plan::Estimate;
use crate::statistics::TableStatistics;
use crate::terms::{
    ColumnRef, Comparison, as_column, conjuncts, hash_key, mentioned, repeats_subquery, sides,
    uses_only,
};

/// A table has unused keys if it has this many times as many as a larger table refers to. A smaller
/// difference may be an error of the samples.
const UNUSED_KEYS_FACTOR: f64 = 4.0;

/// Items of a join, with a bit for each position.
pub(crate) type ItemSet = u32;

/// What the optimizer knows of one item.
pub(crate) struct ItemModel {
    pub(super) relation: RelationId,
    /// `None` if its indexes cannot be chosen.
    pub(super) table: Option<Arc<TableStatistics>>,
    pub(super) has_written_rows: bool,
    pub(super) whole: Estimate,
    /// The number of rows that its own terms keep.
    pub(super) selected: f64,
    /// For the nullable side of an outer join, the items that must come before it.
    pub(super) follows: Option<ItemSet>,
    pub(super) links: Vec<Link>,
    pub(super) searches: Vec<Search>,
    /// For each OR, the searches of each arm.
    pub(super) alternatives: Vec<Vec<Vec<Search>>>,
    /// The columns that the query uses.
    pub(super) used: BTreeSet<usize>,
}

impl ItemModel {
    /// Whether an index begins with two columns for which `one` and `other` provide the values.
    pub(super) fn has_index_for(&self, one: ItemSet, other: ItemSet) -> bool {
        let provides = |items: ItemSet, column: usize| {
            self.searches.iter().any(|search| {
                search.column == column && search.values.is_some() && search.needs & items != 0
            })
        };
        let mut indexes = self.table.iter().flat_map(|table| table.indexes());
        indexes.any(|index| matches!(index.columns[..], [first, second, ..] if provides(one, first) && provides(other, second)))
    }

    /// Replaces the estimates for its own terms by the true number of rows.
    pub(crate) fn set_selected(&mut self, rows: f64) {
        self.selected = rows.max(1.0);
        let arms = self.alternatives.iter_mut().flatten().flatten();
        for search in self
            .searches
            .iter_mut()
            .chain(arms)
            .filter(|search| search.needs == 0)
        {
            search.selectivity = self.selected / self.whole.rows.max(self.selected);
        }
    }
}

/// A term that joins an item with others.
pub(super) struct Link {
    pub(super) needs: ItemSet,
    pub(super) selectivity: f64,
    pub(super) is_hash_key: bool,
    /// The item's column, if the term equates one with a value of the others.
    pub(super) column: Option<usize>,
}

/// A term by which an index on a column can be searched.
pub(super) struct Search {
    pub(super) column: usize,
    /// The items that provide the values.
    pub(super) needs: ItemSet,
    /// The number of values that are looked up; `None` for a range.
    pub(super) values: Option<f64>,
    pub(super) selectivity: f64,
    /// Whether the matching rows are stored together.
    pub(super) is_clustered: bool,
    /// Whether the values ascend when their item is scanned.
    pub(super) ascends: bool,
}

/// Describes the items of a query's join, of which there are at most [`ItemSet::BITS`].
pub(crate) fn describe(
    query: &Query,
    join: &Join<'_>,
    estimator: &Estimator<'_>,
) -> Vec<ItemModel> {
    let mut analysis = JoinAnalysis {
        join,
        estimator,
        constant: BTreeSet::new(),
    };
    let comparisons = join.filter.iter().flat_map(|term| Comparison::native(term));
    let constant = comparisons
        .filter(|comparison| comparison.symbol == "=" && analysis.items_of(comparison.right) == 0);
    analysis.constant = constant
        .filter_map(|comparison| as_column(comparison.left))
        .collect();
    let filter: Vec<_> = join
        .filter
        .iter()
        .map(|term| (*term, analysis.items_of(term)))
        .collect();
    let mut items: Vec<_> = (0..join.items.len())
        .map(|position| analysis.item(position, &filter))
        .collect();
    visit::own_expressions(query, &mut |part| {
        visit::columns(part, &mut |relation, column| {
            if let Some(item) = items.iter_mut().find(|item| item.relation == relation) {
                item.used.insert(column);
            }
        });
    });
    items
}

struct JoinAnalysis<'a> {
    join: &'a Join<'a>,
    estimator: &'a Estimator<'a>,
    /// The columns that WHERE equates with one value.
    constant: BTreeSet<ColumnRef>,
}

impl JoinAnalysis<'_> {
    fn items_of(&self, expression: &Expression) -> ItemSet {
        let used = mentioned(expression);
        let items = self.join.items.iter().enumerate();
        items
            .filter(|(_, join_item)| used.contains(&join_item.relation))
            .map(|(at, _)| 1 << at)
            .sum()
    }

    fn item(&self, position: usize, filter: &[(&Expression, ItemSet)]) -> ItemModel {
        let item = &self.join.items[position];
        let bit = 1 << position;
        let source = &self.estimator.sources[&item.relation];
        let on = item.on.as_ref().map(|on| {
            on.iter()
                .map(|term| (*term, self.items_of(term)))
                .collect::<Vec<_>>()
        });
        let mut terms = Vec::new();
        let mut own = Vec::new();
        let mut links = Vec::new();
        for (term, items) in on
            .as_deref()
            .unwrap_or(filter)
            .iter()
            .filter(|term| term.1 & bit != 0)
        {
            terms.push(*term);
            if *items != bit {
                links.push(self.link(term, item.relation, items & !bit));
            } else if !repeats_subquery(term) {
                own.push(*term);
            }
        }
        let alternatives = terms.iter().filter_map(|term| match &term.kind {
            ExpressionKind::Or(arms) if !arms.iter().flat_map(conjuncts).any(names_collation) => {
                Some(
                    arms.iter()
                        .map(|arm| self.searches(&conjuncts(arm), position))
                        .collect(),
                )
            }
            _ => None,
        });
        ItemModel {
            relation: item.relation,
            table: source.table.as_ref().map(|table| table.1.clone()),
            has_written_rows: source.has_written_rows,
            whole: source.whole,
            selected: (source.whole.rows * self.estimator.all(&own)).max(1.0),
            follows: on.map(|on| on.iter().fold(0, |all, term| all | term.1) & !bit),
            links,
            searches: self.searches(&terms, position),
            alternatives: alternatives.collect(),
            used: BTreeSet::new(),
        }
    }

    fn link(&self, term: &Expression, relation: RelationId, needs: ItemSet) -> Link {
        let key = hash_key(term, relation);
        let is_looked_up = |(operand, is_range): &(&Expression, bool)| {
            !is_range && as_column(operand).is_some_and(|column| column.0 == relation)
        };
        let distinct = |side: &Expression| match as_column(side) {
            Some(column) if self.constant.contains(&column) => 1.0,
            _ => self.estimator.distinct(side),
        };
        Link {
            needs,
            selectivity: match key {
                Some([own, other]) => self
                    .dimension_selectivity(term)
                    .unwrap_or_else(|| 1.0 / distinct(own).max(distinct(other))),
                None if repeats_subquery(term)
                    && !searched_operands(term).iter().any(is_looked_up) =>
                {
                    1.0
                }
                None => self.estimator.all(&[term]),
            },
            is_hash_key: key.is_some(),
            column: key.and_then(|[own, _]| Some(as_column(own)?.1)),
        }
    }

    /// The selectivity of an equality, if a large table uses only few keys of a smaller table, such as
    /// five years of a calendar. The terms on the smaller table are assumed to ask for keys in use.
    fn dimension_selectivity(&self, term: &Expression) -> Option<f64> {
        let [one, other] = sides(term)?.map(|side| {
            let column = as_column(side).filter(|column| !self.constant.contains(column))?;
            Some((self.estimator.sources.get(&column.0)?.whole.rows, column))
        });
        let mut both = [one?, other?];
        both.sort_by(|a, b| a.0.total_cmp(&b.0));
        let [(rows, key), (_, reference)] = both;
        let keys = self.estimator.sample(key)?.distinct;
        let used = self.estimator.sample(reference)?.distinct;
        (key.0 != reference.0 && keys >= UNUSED_KEYS_FACTOR * used).then(|| {
            // The calendar may also be filtered through another table, such as its weeks.
            let terms = || self.join.filter.iter().copied();
            let partners = terms()
                .flat_map(Comparison::native)
                .filter_map(|comparison| {
                    let own = as_column(comparison.left)?;
                    let other = as_column(comparison.right)?;
                    let is_smaller = self.estimator.sources.get(&other.0)?.whole.rows <= rows;
                    (comparison.symbol == "=" && own.0 == key.0 && own != key && is_smaller)
                        .then_some(other.0)
                });
            let filtered: BTreeSet<_> = partners.chain([key.0]).collect();
            let own =
                terms().filter(|term| filtered.iter().any(|relation| uses_only(term, *relation)));
            let selected = rows * self.estimator.all(&own.into_iter().collect::<Vec<_>>());
            1.0 / selected.min(keys).max(used)
        })
    }

    fn searches(&self, terms: &[&Expression], position: usize) -> Vec<Search> {
        let relation = self.join.items[position].relation;
        let is_clustered = |column| {
            self.estimator
                .sample(column)
                .is_some_and(|sample| sample.is_clustered)
        };
        let search = |column, needs, values, selectivity| Search {
            column,
            needs,
            values,
            selectivity,
            is_clustered: is_clustered((relation, column)),
            ascends: false,
        };
        let mut searches = Vec::new();
        let mut ranges: BTreeMap<_, Vec<&Expression>> = BTreeMap::new();
        for term in terms {
            for (operand, is_range) in searched_operands(term) {
                let Some((_, column)) = as_column(operand).filter(|column| column.0 == relation)
                else {
                    continue;
                };
                let others = compared_with(term, operand);
                let needs = others
                    .iter()
                    .fold(0, |all, other| all | self.items_of(other));
                if needs & 1 << position != 0 {
                    continue;
                }
                if is_range {
                    ranges.entry((column, needs)).or_default().push(term);
                    continue;
                }
                let values = Some(self.estimator.list_length(term).max(1.0));
                let selectivity = self
                    .dimension_selectivity(term)
                    .unwrap_or_else(|| self.estimator.all(&[term]));
                searches.push(Search {
                    ascends: others
                        .first()
                        .and_then(|other| as_column(other))
                        .is_some_and(is_clustered),
                    ..search(column, needs, values, selectivity)
                });
            }
        }
        for ((column, needs), bounds) in ranges {
            // A range whose ends are unknown is usually narrow.
            let is_known = |bound: &&Expression| {
                Comparison::native(bound)
                    .any(|comparison| self.estimator.values.get(comparison.right).is_some())
            };
            let has_sample = self.estimator.readable_sample((relation, column)).is_some();
            let unknown = bounds
                .iter()
                .filter(|bound| !(has_sample && is_known(bound)))
                .count();
            let selectivity = self.estimator.all(&bounds) * BOUND.powi(2 * unknown.min(2) as i32);
            searches.push(search(column, needs, None, selectivity));
        }
        searches
    }
}

/// Whether a term is rendered with COLLATE. SQLite then searches no index for the OR around it.
pub(crate) fn names_collation(term: &Expression) -> bool {
    searched_operands(term).iter().any(|(operand, _)| {
        let is_computed = as_column(operand).is_none() && walk::names_column(operand);
        !matches!(term.kind, ExpressionKind::IsNull { .. })
            && (has_collation(&operand.ty) || is_text_ordered(&operand.ty) && is_computed)
    })
}

/// The expressions from which a term gets the values that it compares with one of its operands.
pub(crate) fn compared_with<'e>(term: &'e Expression, operand: &Expression) -> Vec<&'e Expression> {
    let mut others = Vec::new();
    match visit::subquery(term) {
        Some(query) => visit::expressions(query, &mut |expression| others.push(expression)),
        None => others.extend(
            walk::children(term)
                .into_iter()
                .filter(|child| !std::ptr::eq(*child, operand)),
        ),
    }
    others
}

/// The operands of a term by which SQLite can search, and whether it searches for a range.
pub(crate) fn searched_operands(term: &Expression) -> Vec<(&Expression, bool)> {
    use ExpressionKind as K;
    let equates =
        |function, operand: &Expression, ty| comparison(function, &operand.ty, ty) == Some("=");
    let operands: Vec<&Expression> = match &term.kind {
        _ if walk::children(term).into_iter().any(keeps_blanks) => Vec::new(),
        K::IsNull {
            operand,
            negated: false,
        }
        | K::IsTruth {
            operand,
            negated: false,
            ..
        } if !operand.ty.is_record() => vec![operand],
        K::IsDistinct {
            left,
            right,
            negated: true,
        } if class(&left.ty).is_some() => vec![left, right],
        K::InList {
            operand,
            list,
            equal,
            negated: false,
        } if list
            .iter()
            .all(|element| equates(*equal, operand, &element.ty)) =>
        {
            vec![operand]
        }
        K::AnyArray {
            operand,
            array,
            operator,
            all: false,
        } if equates(*operator, operand, array.ty.element())
            && is_evaluable(array)
            && !walk::names_column(array) =>
        {
            vec![operand]
        }
        K::AnyQuery {
            operands,
            query,
            operators,
            all: false,
        } => {
            let mut pairs = operands.iter().zip(&query.columns).zip(operators);
            let is_native =
                pairs.all(|((operand, column), operator)| equates(*operator, operand, &column.ty));
            if is_native {
                operands.iter().collect()
            } else {
                Vec::new()
            }
        }
        _ => return compared_operands(term),
    };
    operands
        .into_iter()
        .map(|operand| (operand, false))
        .collect()
}

/// Like [`searched_operands`], for a term that may be a comparison.
fn compared_operands(term: &Expression) -> Vec<(&Expression, bool)> {
    let is_plain = |expression: &Expression| {
        matches!(expression.kind, ExpressionKind::Column { .. }) || !walk::names_column(expression)
    };
    let is_native = |comparison: &Comparison<'_>| {
        !has_collation(&comparison.left.ty)
            || is_plain(comparison.left) && is_plain(comparison.right)
    };
    Comparison::native(term)
        .filter(is_native)
        .map(|comparison| (comparison.left, comparison.symbol != "="))
        .collect()
}
