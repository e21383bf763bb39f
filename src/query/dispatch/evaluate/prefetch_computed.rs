//! Prefetches the lookups of unique keys that are not found by the plain values of columns, as for an
//! index on `lower(email)` or a partial index. One query with an OR of their conditions finds them.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use pyql_expression::visit;
use pyql_plan::constraints::{KeyPart, Rules, Unique, UniqueKey, lookup};
use pyql_transaction::lock::LockKey;
use pyql_transaction::prefetched::Answer;
use pyql_types::{Row, Value};

use super::executor::WriteExecutor;
use super::prefetch::fits;
use super::search::Search;

impl WriteExecutor<'_> {
    /// Prepares for looking up the keys of a new row, and those of the rows that are predicted to follow.
    pub(super) async fn prefetch_computed_of(
        &mut self,
        rules: &Arc<Rules>,
        keys: &[UniqueKey],
        row: &Row,
    ) {
        for key in keys {
            if self.lacks_computed(rules, key) {
                let mut all = vec![key.clone()];
                all.extend(self.predicted_keys(rules, key.position, row));
                Box::pin(self.prefetch_computed(rules, all.iter())).await;
            }
        }
    }

    /// Prepares for looking up these keys, as far as they are computed.
    pub(super) async fn prefetch_computed<'k>(
        &mut self,
        rules: &Arc<Rules>,
        keys: impl Iterator<Item = &'k UniqueKey>,
    ) {
        let mut missing = vec![Vec::new(); rules.uniques.len()];
        for key in keys.filter(|key| self.lacks_computed(rules, key)) {
            missing[key.position].push(key);
        }
        for (unique, keys) in rules.uniques.iter().zip(missing) {
            let mut keys = &keys[..];
            while keys.len() > 1 {
                let prefetched = self.transaction.prefetched_mut();
                let count = prefetched.keys_per_request((rules.table.id, unique.id));
                let (first, rest) = keys.split_at(count.min(keys.len()));
                if self.fetch_computed(rules, unique, first).await.is_none() {
                    self.transaction.prefetched_mut().has_failed = true;
                    return;
                }
                keys = rest;
            }
        }
    }

    /// Whether the lookup of a key would ask a replica, and `prefetch` cannot search for it.
    fn lacks_computed(&self, rules: &Arc<Rules>, key: &UniqueKey) -> bool {
        let unique = rules.unique(key);
        let search = Search::Unique(rules.clone(), key.position);
        let is_plain = |positions: Vec<usize>| search.accepts(&positions, &key.values);
        !unique.may_be_shared()
            && !search.positions().is_some_and(is_plain)
            && self.may_prefetch(&rules.table)
            && self.current_answer(key.lock).is_none()
            && !self.knows_row(&search, key.lock, &key.values)
            && !visit::any_within(&unique.lookup, &mut |part| part.called_routine().is_some())
    }

    /// The keys that `row` would have with the values of the rows to come.
    fn predicted_keys(&mut self, rules: &Rules, position: usize, row: &Row) -> Vec<UniqueKey> {
        let unique = &rules.uniques[position];
        let used = used_positions(unique);
        let values: Row = used.iter().map(|at| row[*at].clone()).collect();
        let predictor = &self.transaction.prefetched_mut().predictor;
        let predicted = predictor.by_rows((rules.table.id, unique.id), &values, true);
        let mut next = row.clone();
        let key_with = |values: Row| {
            for (at, value) in used.iter().zip(values) {
                next[*at] = value;
            }
            let keys = fits(&rules.table, &next).then(|| rules.unique_keys(&next))?;
            keys.ok()?.into_iter().find(|key| key.position == position)
        };
        predicted.into_iter().filter_map(key_with).collect()
    }

    /// Returns `None` if the request fails, or if a server compares the keys in another way than pyql.
    async fn fetch_computed(
        &mut self,
        rules: &Rules,
        unique: &Unique,
        keys: &[&UniqueKey],
    ) -> Option<()> {
        let table = rules.table.id;
        let read = self.read_point();
        let empty = || Answer {
            read: read.clone(),
            table,
            rows: Vec::new(),
            may_grow: false,
        };
        let mut answers: HashMap<_, _> = keys.iter().map(|key| (key.lock, empty())).collect();

        let query = lookup::repeated(&unique.lookup, unique.parts.len(), keys.len());
        let values = keys.iter().flat_map(|key| key.parameters());
        let values: Vec<Value> = values.cloned().collect();
        let (_, rows) = self.stored(None, &Arc::new(query), &values).await.ok()?;
        for row in rows {
            let own = fits(&rules.table, &row).then(|| rules.unique_keys(&row))?;
            let mut own = own.ok()?.into_iter();
            let key = own.find(|key| rules.unique(key).id == unique.id)?;
            let primary = LockKey::primary(table, &rules.key_of(&row));
            answers.get_mut(&key.lock)?.rows.push((primary, row));
        }
        let prefetched = self.transaction.prefetched_mut();
        prefetched.add((table, unique.id), answers, &self.context.limits);
        (!prefetched.has_failed).then_some(())
    }
}

/// The positions of the columns from which the values of a key are computed.
fn used_positions(unique: &Unique) -> BTreeSet<usize> {
    let mut used = BTreeSet::new();
    for part in &unique.parts {
        match part {
            KeyPart::Column(position) => used.extend([*position]),
            KeyPart::Expression(expression, ..) => {
                visit::columns(expression, &mut |_, position| used.extend([position]));
            }
        }
    }
    used
}
