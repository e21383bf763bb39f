//! Makes ORDER BY, DISTINCT, GROUP BY and set operations follow their collations; see
//! [`super::comparison`].

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::collation::Collation;
use pyql_expression::collated::Comparer;
use pyql_expression::expression::Expression;
use pyql_expression::query::{
    Body, Derivation, Distinct, From, OutputColumn, Query, Select, SortBy, SortKey,
};
use pyql_expression::query_builder::plain;
use pyql_expression::visit;
use pyql_parser::keywords::SetOperator;
use pyql_parser::syntax::SortItem;

use super::comparison::unsupported_for;
use crate::Binder;
use crate::query::grouping_sets::Grouping;

/// For each key of GROUP BY its collator, if that is nondeterministic.
pub(crate) type GroupCollators = Vec<Option<Comparer>>;

impl Binder<'_> {
    /// Replaces the sort keys of a SELECT by those of their collations, except those that
    /// [`Binder::collate_result`] must replace. `written` has the syntax of each key. Returns what
    /// [`collate_groups`] needs.
    pub(crate) fn collate_select(
        &mut self,
        select: &mut Select,
        (order_by, written): (&mut [SortKey], &[SortItem]),
        grouping: &mut Grouping,
        has_locks: bool,
    ) -> Result<GroupCollators> {
        if !self.collations.matter() {
            return Ok(Vec::new());
        }
        if has_locks || !is_sorted_outside(select, order_by) {
            for (sorted, item) in order_by.iter_mut().zip(written) {
                match &mut sorted.by {
                    _ if sorts_by_bytes(item) => {}
                    SortBy::Expression(by) => self.order_by_key(by)?,
                    SortBy::Column(at) => {
                        let mut by = self.copy_of(&select.projection[*at])?;
                        self.order_by_key(&mut by)?;
                        if by != select.projection[*at] {
                            sorted.by = SortBy::Expression(by);
                        }
                    }
                }
            }
        }
        if let Distinct::On(keys) = &mut select.distinct {
            // These keys must stay the same as those of ORDER BY.
            let is_sorted_by_bytes = |key: &Expression| {
                order_by.iter().zip(written).any(|(sorted, item)| {
                    sorts_by_bytes(item)
                        && match &sorted.by {
                            SortBy::Expression(by) => by == key,
                            SortBy::Column(at) => select.projection[*at] == *key,
                        }
                })
            };
            for key in keys {
                if !is_sorted_by_bytes(key) {
                    self.order_by_key(key)?;
                }
                self.collations.settle(key);
            }
        }
        let collators = grouping.keys.iter().map(|key| self.nondeterministic(key));
        let mut collators = collators.collect::<Result<GroupCollators>>()?;
        if grouping.sets.len() > 1 {
            do_without(&collators, "grouping sets")?;
            collators.clear();
        }
        let sorted = order_by.iter_mut().filter_map(|key| match &mut key.by {
            SortBy::Expression(by) => Some(by),
            SortBy::Column(_) => None,
        });
        let listed = select.projection.iter_mut().chain(&mut select.group_by);
        for part in listed.chain(&mut grouping.keys).chain(sorted) {
            self.collations.settle(part);
        }
        Ok(collators)
    }

    /// Removes duplicates and sorts by output columns in queries around this one, as far as their
    /// collations need keys for that. `written` has the syntax of each sort key.
    pub(crate) fn collate_result(&mut self, query: &mut Query, written: &[SortItem]) -> Result<()> {
        if !self.collations.matter() {
            return Ok(());
        }
        let compares_rows = match &query.body {
            Body::Select(select) => select.distinct == Distinct::Rows,
            Body::SetOperation { operator, all, .. } => !all || *operator != SetOperator::Union,
            Body::Values(_) => false,
        };
        let sorted = collated_columns(&query.order_by, written);
        let mut collators = Vec::new();
        for (at, column) in query.columns.iter().enumerate() {
            collators.push(if compares_rows || sorted.contains(&at) {
                self.collator(&column.collation, &column.ty)?
                    .or(self.json_collator(&column.ty)?)
            } else {
                None
            });
        }
        let mut merges = compares_rows
            && collators
                .iter()
                .flatten()
                .any(|collator| !collator.is_deterministic());
        if merges
            && matches!(query.body, Body::SetOperation { operator, .. } if operator != SetOperator::Union)
        {
            do_without(&collators, "INTERSECT and EXCEPT")?;
            merges = false;
        }
        let is_collated = |at: &usize| collators.get(*at).is_some_and(Option::is_some);
        if !merges && !sorted.iter().any(is_collated) {
            return Ok(());
        }
        let keys = |select: &Select| {
            let pairs = select.projection.iter().cloned().zip(&collators);
            pairs
                .map(|(value, collator)| match collator {
                    Some(collator) => collator.key(value),
                    None => value,
                })
                .collect::<Vec<_>>()
        };
        let mut order_by = std::mem::take(&mut query.order_by);
        let limit = query.limit.take();
        let offset = query.offset.take();
        if merges {
            keep_duplicates(&mut query.body);
            self.select_from(query, |select| select.distinct = Distinct::On(keys(select)));
        }
        self.select_from(query, |select| {
            let keys = keys(select);
            for (sorted, item) in order_by.iter_mut().zip(written) {
                if let SortBy::Column(at) = sorted.by
                    && !sorts_by_bytes(item)
                {
                    sorted.by = SortBy::Expression(keys[at].clone());
                }
            }
        });
        (query.order_by, query.limit, query.offset) = (order_by, limit, offset);
        Ok(())
    }

    /// The key by which an aggregate or a window sorts a value as the item asks.
    pub(crate) fn sorted_as(&mut self, value: Expression, item: &SortItem) -> Expression {
        if sorts_by_bytes(item) && self.collations.matter() {
            self.with_clause(value, Collation::C)
        } else {
            value
        }
    }

    /// The collation of a column of a set operation. Fails with 42P21 if its values are compared,
    /// and the two sides conflict.
    pub(crate) fn united(
        &self,
        left: &OutputColumn,
        right: &OutputColumn,
        compares: bool,
    ) -> Result<Derivation> {
        let derived = self.combined(left.collation.clone(), right.collation.clone())?;
        if compares && derived == Derivation::CONFLICT {
            return Err(self.mismatch("implicit", &left.collation, &right.collation).hint(
                "You can choose the collation by applying the COLLATE clause to one or both expressions.",
            ));
        }
        Ok(derived)
    }

    /// Fails if a recursive UNION would have to remove duplicates by keys.
    pub(crate) fn check_recursive_collations(&self, query: &Query) -> Result<()> {
        if matches!(query.body, Body::SetOperation { all: false, .. }) {
            for column in &query.columns {
                let collator = self.collator(&column.collation, &column.ty)?;
                do_without(&[collator], "recursive UNION")?;
            }
        }
        Ok(())
    }

    /// Replaces a query by `SELECT * FROM (query)`, as `edit` changes that.
    pub(crate) fn select_from(&mut self, query: &mut Query, edit: impl FnOnce(&mut Select)) {
        let relation = self.relation();
        let mut inner = std::mem::replace(query, Query::nothing());
        query.with = std::mem::take(&mut inner.with);
        query.columns.clone_from(&inner.columns);
        let columns = query.columns.iter().enumerate();
        let projection =
            columns.map(|(at, column)| Expression::column(relation, at, column.ty.clone()));
        let from = From::Subquery {
            relation,
            query: Box::new(inner),
            alias: "collated".to_owned(),
            lateral: false,
        };
        let mut select = plain(projection.collect(), vec![from], None);
        edit(&mut select);
        for (column, value) in query.columns.iter_mut().zip(&select.projection) {
            column.ty = value.ty.clone();
        }
        query.body = Body::Select(Box::new(select));
    }
}

/// The collation of a column of a table or view that gets these values. Fails with 42P22 after a conflict.
pub fn stored_collation(values: &OutputColumn, name: &str) -> Result<Option<Collation>> {
    if values.collation == Derivation::CONFLICT {
        let message = format!(
            "no collation was derived for column \"{name}\" with collatable type {}",
            values.ty
        );
        return Err(Error::new(SqlState::INDETERMINATE_COLLATION, message)
            .hint("Use the COLLATE clause to set the collation explicitly."));
    }
    Ok(values.collation.of_column())
}

/// Groups by the keys of nondeterministic collations. A group shows the text of any of its rows.
pub(crate) fn collate_groups(select: &mut Select, collators: &GroupCollators) {
    for (value, collator) in select.group_by.iter_mut().zip(collators) {
        if let Some(collator) = collator {
            *value = collator.key(value.clone());
        }
    }
}

/// Whether an item has `USING ~<~` or `USING ~>~`, which ignore the collation.
fn sorts_by_bytes(item: &SortItem) -> bool {
    item.using.is_some()
}

/// The positions of the output columns that ORDER BY sorts by their collations.
fn collated_columns(order_by: &[SortKey], written: &[SortItem]) -> Vec<usize> {
    let keys = order_by.iter().zip(written);
    keys.filter_map(|(key, item)| match key.by {
        SortBy::Column(at) if !sorts_by_bytes(item) => Some(at),
        _ => None,
    })
    .collect()
}

/// Whether the sort keys are output columns that must not be computed a second time.
fn is_sorted_outside(select: &Select, order_by: &[SortKey]) -> bool {
    let columns = order_by.iter().map(|key| match key.by {
        SortBy::Column(at) => select.projection.get(at),
        SortBy::Expression(_) => None,
    });
    let Some(columns) = columns.collect::<Option<Vec<_>>>() else {
        return false;
    };
    let is_computed_once = |value: &&Expression| {
        visit::is_volatile(value) || visit::any(value, &mut Expression::is_set_call)
    };
    match select.distinct {
        Distinct::Rows => true,
        Distinct::No => columns.iter().any(is_computed_once),
        Distinct::On(_) => false,
    }
}

fn keep_duplicates(body: &mut Body) {
    match body {
        Body::Select(select) => select.distinct = Distinct::No,
        Body::SetOperation { all, .. } => *all = true,
        Body::Values(_) => {}
    }
}

/// Fails with 0A000 if an operation that cannot compare keys would need them.
fn do_without(collators: &[Option<Comparer>], operation: &str) -> Result<()> {
    if collators.iter().flatten().any(Comparer::requires_keys) {
        return Err(unsupported_for(operation));
    }
    Ok(())
}
