//! Searches the indexes over expressions and the partial ones, whose entries have the values of their keys.

use std::collections::BTreeSet;

use pyql_catalog::schema::IndexKey;
use pyql_expression::evaluate::walk::each_child;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{Body, Distinct, From, Query, RelationId, Select, SortBy};
use pyql_expression::query_builder::from_table;
use pyql_expression::{collated, visit};
use pyql_parser::keywords::JoinKind;
use pyql_types::{Type, Value};

use super::matching::IndexUse;
use super::{EntrySearches, TableItem, has_entry_tables};
use crate::cost::item::{ItemSet, compared_with, searched_operands};
use crate::join::{Join, leaves, relation_of};
use crate::planning::sort_keys;
use crate::rewrite;
use crate::terms::{all_of, as_column, compare, conjuncts, mentioned};

/// A partial index with at most this part of the rows is read for its condition alone.
const PARTIAL_SHARE_MAX: f64 = 0.25;

/// The id of `=` for two texts.
const TEXT_EQUALITY: &str = "texteq_text_text";

impl EntrySearches<'_, '_> {
    /// Joins the tables of a SELECT with those indexes that it can search or follow, and that have
    /// the entries of all rows.
    pub(super) fn join_sorted(&mut self, query: &mut Query) {
        let Body::Select(select) = &query.body else {
            return;
        };
        let Some(join) = Join::of(select) else {
            return;
        };
        let inner = join.items.iter().filter(|item| item.on.is_none());
        let tables = inner.filter_map(|join_item| match join_item.from {
            From::Table { table, .. }
                if has_entry_tables(table) && !self.has_written_rows(join_item.relation, table) =>
            {
                Some((join_item.relation, table.clone()))
            }
            _ => None,
        });
        let tables: Vec<TableItem> = tables.collect();
        let mut indexes: Vec<_> = tables
            .iter()
            .flat_map(|table| self.usable(table, &join.filter))
            .collect();
        indexes.retain(|index| index.definition().classes.is_none());
        // The first index gets the terms on a key that several have.
        indexes.sort_by_key(|index| {
            (
                index.definition().predicate.is_none(),
                std::cmp::Reverse(index.keys.len()),
            )
        });
        for by_keys in [true, false] {
            for index in &indexes {
                self.join_index(query, index, by_keys);
            }
        }
    }

    /// Joins an index if it is useful. With `by_keys` it must be searched or give the order.
    fn join_index(&mut self, query: &mut Query, index: &IndexUse, by_keys: bool) -> Option<()> {
        let entries = self.new_relation();
        let order = self.sorted_by(query, index);
        let Body::Select(select) = &mut query.body else {
            return None;
        };
        let terms = Join::of(select)?.filter;
        if !needs_entries(index, &terms, &order) {
            return None;
        }
        let searches: Vec<_> = terms
            .iter()
            .filter_map(|term| self.search(term, index, entries))
            .collect();
        let has_room = leaves(&select.from).len() < ItemSet::BITS as usize;
        let keys = searches.iter().map(|search| search.key);
        let keys: BTreeSet<_> = keys.chain(order.first().copied()).collect();
        if !has_room
            || keys.contains(&0) != by_keys
            || !self.is_useful(index, keys)
            || self.has_markers(index)
        {
            return None;
        }
        let mut on = vec![is_computed(index, entries)?];
        for (own, other) in index
            .entry_key_columns(entries)
            .iter()
            .zip(index.key_columns(index.relation))
        {
            on.push(compare(own, "=", other)?);
        }
        each_inner_term(select, &mut |term| {
            if let Some(search) = self.search(term, index, entries) {
                *term = if is_in_other_index(index, search.key) {
                    all_of([term.clone(), search.term])
                } else {
                    search.term
                };
            }
        });
        for item in &mut select.from {
            visit::each_item_mut(item, &mut |item| {
                if relation_of(item) == Some(index.relation) {
                    *item = From::Join {
                        kind: JoinKind::Inner,
                        left: Box::new(item.clone()),
                        right: Box::new(from_table(&index.definition().table, entries)),
                        on: Some(all_of(std::mem::take(&mut on))),
                    };
                }
            });
        }
        for (sort_key, key) in query.order_by.iter_mut().zip(order) {
            sort_key.by = SortBy::Expression(index.entry_column(entries, key + 1));
        }
        self.joined
            .insert((index.relation, index.definition().table.id));
        Some(())
    }

    /// The keys of the index by which a query with LIMIT sorts its rows first.
    fn sorted_by(&self, query: &Query, index: &IndexUse) -> Vec<usize> {
        let Body::Select(select) = &query.body else {
            return Vec::new();
        };
        let mut changes_rows = |part: &Expression| part.is_set_call() || part.is_window();
        if query.limit.is_none()
            || select.grouped
            || select.distinct != Distinct::No
            || select
                .projection
                .iter()
                .any(|expression| visit::any(expression, &mut changes_rows))
        {
            return Vec::new();
        }
        sort_keys(query, select)
            .map_while(|key| index.key_of(key, self.values))
            .collect()
    }

    /// The query for the keys of the rows that satisfy those terms which the index can decide.
    pub(super) fn by_values(&mut self, index: &IndexUse, terms: &[&Expression]) -> Option<Query> {
        if !needs_entries(index, terms, &[]) {
            return None;
        }
        let entries = self.new_relation();
        // Otherwise the transaction's rows would be listed again for each row of another table.
        let may_join = !self.has_written_rows(index.relation, &index.table);
        let terms = terms
            .iter()
            .filter(|term| may_join || mentioned(term).len() == 1);
        let searches: Vec<_> = terms
            .filter_map(|term| self.search(term, index, entries))
            .collect();
        if !self.is_useful(index, searches.iter().map(|search| search.key).collect()) {
            return None;
        }
        let filter = is_computed(index, entries)
            .into_iter()
            .chain(searches.into_iter().map(|search| search.term));
        Some(index.row_keys(entries, all_of(filter)))
    }

    /// Restates a term over a relation of the entry table, if it can then search the B-tree.
    fn search(
        &mut self,
        term: &Expression,
        index: &IndexUse,
        entries: RelationId,
    ) -> Option<KeySearch> {
        let mut may_not_be_copied = |part: &Expression| {
            visit::subquery(part).is_some()
                || visit::is_volatile_call(part)
                || part.is_session_call()
        };
        if !mentioned(term).contains(&index.relation) || visit::any(term, &mut may_not_be_copied) {
            return None;
        }
        let mut term = term.clone();
        self.compare_keys(&mut term, index);
        self.replace_keys(&mut term, index, entries);
        if mentioned(&term).contains(&index.relation) {
            return None;
        }
        rewrite::condition(&mut term, self.values);
        let position = conjuncts(&term).into_iter().find_map(|part| {
            searched_operands(part)
                .into_iter()
                .find_map(|(operand, _)| {
                    let (relation, position) = as_column(operand)?;
                    let is_given =
                        |expression: &Expression| !mentioned(expression).contains(&entries);
                    (relation == entries && compared_with(part, operand).into_iter().all(is_given))
                        .then_some(position)
                })
        })?;
        Some(KeySearch {
            key: position - 1,
            term,
        })
    }

    /// Whether a search or an order by these keys can use the index, and no other does as well.
    fn is_useful(&self, index: &IndexUse, keys: BTreeSet<usize>) -> bool {
        let is_first = !self.joined.iter().any(|entry| entry.0 == index.relation);
        let is_partial = index.definition().predicate.is_some() && is_first;
        if keys.contains(&0) {
            is_partial || keys.iter().any(|key| !is_in_other_index(index, *key))
        } else {
            is_partial && self.has_few_rows(index)
        }
    }

    fn has_few_rows(&self, index: &IndexUse) -> bool {
        let rows = |table| {
            self.statistics
                .table(table)
                .map(|statistics| statistics.rows)
        };
        let rows = rows(&index.table).zip(rows(&index.definition().table));
        rows.is_some_and(|(all, listed)| listed <= all * PARTIAL_SHARE_MAX)
    }

    /// Makes an equality compare the keys of a deterministic collation, if the index has only these.
    fn compare_keys(&self, term: &mut Expression, index: &IndexUse) {
        let operands: Vec<&mut Expression> = match &mut term.kind {
            ExpressionKind::Call {
                function,
                arguments,
            } if function.sql_id == TEXT_EQUALITY => arguments.iter_mut().collect(),
            ExpressionKind::InList {
                operand,
                list,
                equal,
                ..
            } if equal.sql_id == TEXT_EQUALITY => {
                std::iter::once(&mut **operand).chain(list).collect()
            }
            ExpressionKind::AnyArray {
                operand,
                array,
                operator,
                ..
            } if operator.sql_id == TEXT_EQUALITY => {
                vec![&mut **operand, &mut **array]
            }
            _ => return,
        };
        let collators = index.definition().collators.iter().flatten();
        let found = collators
            .filter(|collator| collator.is_deterministic)
            .find(|collator| {
                let mut keys = operands
                    .iter()
                    .take(2)
                    .map(|operand| collated::key((**operand).clone(), collator));
                keys.any(|key| index.key_of(&key, self.values).is_some())
            });
        if let Some(collator) = found {
            operands
                .into_iter()
                .for_each(|operand| *operand = collated::key(operand.clone(), collator));
        }
    }

    fn replace_keys(&self, part: &mut Expression, index: &IndexUse, entries: RelationId) {
        match index.key_of(part, self.values) {
            // The column may have a narrower type, whose values are stored alike.
            Some(key) => part.kind = index.entry_column(entries, key + 1).kind,
            None => each_child(part, &mut |child| self.replace_keys(child, index, entries)),
        }
    }
}

/// A term over the entries, and the number of the key that it searches.
struct KeySearch {
    key: usize,
    term: Expression,
}

/// Whether the entries can do something for a query that a B-tree over the same columns cannot.
fn needs_entries(index: &IndexUse, terms: &[&Expression], order: &[usize]) -> bool {
    let is_key = |part: &Expression| collated::as_key(part).is_some();
    !index.definition().has_plain_tree
        || order.iter().any(|at| is_key(&index.keys[*at]))
        || terms.iter().any(|term| {
            visit::any(term, &mut |part| {
                is_key(part) && mentioned(part).contains(&index.relation)
            })
        })
}

/// Whether a key is a column of the primary key or of a B-tree over columns.
fn is_in_other_index(index: &IndexUse, key: usize) -> bool {
    as_column(&index.keys[key]).is_some_and(|(_, position)| {
        let column = IndexKey::Column(index.table.columns[position].id);
        let mut trees = index
            .table
            .indexes
            .iter()
            .filter(|index| index.is_plain_tree());
        index.definition().row_key.contains(&position)
            || trees.any(|tree| tree.columns.iter().any(|part| part.key == column))
    })
}

/// The term that excludes markers, and so fixes the first column of the B-tree.
fn is_computed(index: &IndexUse, entries: RelationId) -> Option<Expression> {
    index.first_column_is(
        entries,
        "=",
        Expression::constant(Value::Bool(true), Type::Bool),
    )
}

/// Calls `visit` with each term of WHERE and of the inner joins.
fn each_inner_term(select: &mut Select, visit: &mut dyn FnMut(&mut Expression)) {
    fn each_term(condition: &mut Expression, visit: &mut dyn FnMut(&mut Expression)) {
        match &mut condition.kind {
            ExpressionKind::And(terms) => terms.iter_mut().for_each(|term| each_term(term, visit)),
            _ => visit(condition),
        }
    }
    for item in &mut select.from {
        visit::each_item_mut(item, &mut |item| {
            if let From::Join {
                kind: JoinKind::Inner,
                on: Some(on),
                ..
            } = item
            {
                each_term(on, visit);
            }
        });
    }
    select
        .filter
        .iter_mut()
        .for_each(|filter| each_term(filter, visit));
}
