//! Searches inverted indexes by their rarest tokens, whose entries are counted in the snapshot.

use pyql_expression::entry_table::EntryTable;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::resolve;
use pyql_expression::inverted::{TokenClass, TokenTest, commutator};
use pyql_expression::query::{Body, Query, RelationId};
use pyql_parser::keywords::SetOperator;
use pyql_types::{Type, Value};

use super::matching::IndexUse;
use super::{EntrySearches, set_operation};
use crate::native::class;
use crate::terms::{all_of, as_column, boolean, compare, prepend};

/// Entries are counted up to this number first, and then up to numbers that grow by this factor.
const FIRST_COUNT_MAX: usize = 256;
const COUNT_GROWTH: usize = 4;

/// An index is not used if the rarest tokens have more entries than the table has rows, divided by this.
const ROWS_PART: f64 = 4.0;

/// The maximum number of tokens in a test that are counted.
const TOKENS_MAX: usize = 256;

/// The maximum number of sets of rows that are intersected.
const INTERSECTED_MAX: usize = 3;

/// The rows that have a token in one of some ranges.
#[derive(Default)]
struct TokenRows {
    /// The first and the last stored token of each.
    ranges: Vec<[Value; 2]>,
    entries: usize,
}

/// Counts the entries of tokens up to a limit.
struct Counting<'a> {
    count: &'a dyn Fn(&[Value; 2]) -> Option<usize>,
    limit: usize,
    tokens_left: usize,
}

impl EntrySearches<'_, '_> {
    /// The query for the keys of the rows that have the tokens which the terms demand.
    pub(super) fn by_tokens(&mut self, index: &IndexUse, terms: &[&Expression]) -> Option<Query> {
        let open = terms.iter().filter(|term| !self.has_tree_for(term, index));
        let tests: Vec<_> = open
            .filter_map(|term| self.token_test(term, index))
            .collect();
        let rows = self.statistics.table(&index.table)?.rows;
        if tests.is_empty() {
            return None;
        }
        let limits = std::iter::successors(Some(FIRST_COUNT_MAX), |limit| {
            ((*limit as f64) < rows / ROWS_PART).then_some(limit * COUNT_GROWTH)
        });
        let sets = limits.into_iter().find_map(|limit| {
            let mut counting = Counting {
                count: &|[first, last]| {
                    self.statistics
                        .count(&index.definition().table, [first, last], limit)
                },
                limit,
                tokens_left: TOKENS_MAX,
            };
            let sets = tests
                .iter()
                .flat_map(|(key, test)| counting.sets(*key, test));
            Some(smallest(sets.collect())).filter(|sets| !sets.is_empty())
        })?;
        let mut sets = sets.into_iter();
        let (first, mut candidates) = self.rows_with(index, sets.next()?)?;
        let (tokens, ranges): (Vec<_>, Vec<_>) = sets.partition(TokenRows::is_of_one_token);
        for rows in tokens {
            let (entries, others) = self.rows_with(index, rows)?;
            join_by_key(index, (first, &mut candidates), (entries, others))?;
        }
        for rows in ranges {
            let others = self.rows_with(index, rows)?.1;
            candidates = set_operation(SetOperator::Intersect, candidates, others);
        }
        Some(candidates)
    }

    /// Whether a B-tree finds exactly the rows of a term: an equality, or LIKE with only a prefix.
    fn has_tree_for(&self, term: &Expression, index: &IndexUse) -> bool {
        let Some((function, left, right)) = term.as_binary_call() else {
            return false;
        };
        let is_range = match (function.operator, self.values.get(right)) {
            (Some("="), _) => true,
            (Some("~~"), Some(Value::Text(pattern))) => {
                !pattern.trim_end_matches('%').contains(['%', '_'])
            }
            _ => false,
        };
        let column = as_column(left).filter(|column| is_range && column.0 == index.relation);
        let statistics = column.and_then(|_| self.statistics.table(&index.table));
        statistics
            .zip(column)
            .is_some_and(|(table, (_, position))| {
                let mut trees = table.indexes();
                trees.any(|tree| tree.columns.first() == Some(&position))
            })
    }

    /// The number of the key that a term tests with a known value, and what that demands of its tokens.
    fn token_test(&self, term: &Expression, index: &IndexUse) -> Option<(usize, TokenTest)> {
        let context = self.values.context;
        if let ExpressionKind::AnyArray {
            operand,
            array,
            operator,
            all: false,
        } = &term.kind
        {
            let (key, tokens) = self.tested_key(index, operand, array.ty.element())?;
            let Value::Array(list) = self.known(array)? else {
                return None;
            };
            let tests = list
                .values
                .iter()
                .map(|value| tokens.test(operator.operator?, value, context));
            return Some((key, TokenTest::any(tests.collect::<Option<Vec<_>>>()?)));
        }
        let (function, left, right) = term.as_binary_call()?;
        let test = |tested, symbol, operand: &Expression| {
            let (key, tokens) = self.tested_key(index, tested, &operand.ty)?;
            Some((key, tokens.test(symbol, self.known(operand)?, context)?))
        };
        let symbol = function.operator?;
        test(left, symbol, right).or_else(|| test(right, commutator(symbol)?, left))
    }

    /// The number and the class of the key that is compared with values of a type.
    fn tested_key(
        &self,
        index: &IndexUse,
        tested: &Expression,
        with: &Type,
    ) -> Option<(usize, TokenClass)> {
        let key = index.key_of(tested, self.values)?;
        let tokens = index.definition().classes.as_ref()?[key]?;
        (tokens != TokenClass::Scalar || class(&tested.ty) == class(with)).then_some((key, tokens))
    }

    fn known<'e>(&'e self, operand: &'e Expression) -> Option<&'e Value> {
        match &operand.kind {
            ExpressionKind::Column { relation, .. } => self.function_values.get(relation),
            _ => self.values.get(operand),
        }
    }

    /// The query for the keys of some rows, and the relation of its entries.
    fn rows_with(&mut self, index: &IndexUse, rows: TokenRows) -> Option<(RelationId, Query)> {
        let entries = self.new_relation();
        self.added.counted.insert(entries, rows.entries as f64);
        let (single, ranges): (Vec<_>, Vec<_>) = rows
            .ranges
            .into_iter()
            .partition(|[first, last]| first == last);
        let mut known = |token| self.values.add(token, Type::Bytea);
        let mut arms = Vec::new();
        for [first, last] in ranges {
            let lower = index.first_column_is(entries, ">=", known(first))?;
            arms.push(all_of([
                lower,
                index.first_column_is(entries, "<=", known(last))?,
            ]));
        }
        let mut list: Vec<_> = single.into_iter().map(|[token, _]| known(token)).collect();
        if list.len() > 1 {
            arms.push(boolean(ExpressionKind::InList {
                operand: Box::new(index.entry_column(entries, 0)),
                equal: resolve::operator("=", &[Type::Bytea, Type::Bytea])
                    .ok()?
                    .function,
                list,
                negated: false,
            }));
        } else if !list.is_empty() || arms.is_empty() {
            let token = list.pop().unwrap_or_else(|| known(Value::Null));
            arms.push(index.first_column_is(entries, "=", token)?);
        }
        let filter = match <[Expression; 1]>::try_from(arms) {
            Ok([only]) => only,
            Err(arms) => boolean(ExpressionKind::Or(arms)),
        };
        Some((entries, index.row_keys(entries, filter)))
    }
}

impl TokenRows {
    fn is_of_one_token(&self) -> bool {
        matches!(&self.ranges[..], [[first, last]] if first == last)
    }
}

/// Narrows a query for keys to those that a second one finds. Each is looked up under its token.
fn join_by_key(
    index: &IndexUse,
    (first, query): (RelationId, &mut Query),
    (second, other): (RelationId, Query),
) -> Option<()> {
    let (Body::Select(select), Body::Select(other)) = (&mut query.body, other.body) else {
        return None;
    };
    let positions = 1..index.definition().table.columns.len();
    let is_same = |at| {
        compare(
            &index.entry_column(second, at),
            "=",
            index.entry_column(first, at),
        )
    };
    let mut terms = positions.map(is_same).collect::<Option<Vec<_>>>()?;
    terms.extend(other.filter);
    prepend(terms, &mut select.filter);
    select.from.extend(other.from);
    Some(())
}

impl Counting<'_> {
    /// Sets of rows that each include all which pass a test, the smallest first. Only tokens whose
    /// count stays below the limit define them.
    fn sets(&mut self, key: usize, test: &TokenTest) -> Vec<TokenRows> {
        let stored = |token: &[u8]| EntryTable::stored_token(key, token);
        let range = match test {
            TokenTest::Has(token) => [stored(token), stored(token)],
            // No text in UTF-8 has this byte.
            TokenTest::HasPrefix(prefix) => {
                [stored(prefix), stored(&[prefix, &[u8::MAX][..]].concat())]
            }
            TokenTest::AtLeast(least, tests) if *least == tests.len() => {
                return smallest(tests.iter().flat_map(|test| self.sets(key, test)).collect());
            }
            TokenTest::AtLeast(least, tests) => {
                return self
                    .union(key, *least, tests)
                    .into_iter()
                    .collect::<Vec<_>>();
            }
        };
        let Some(left) = self.tokens_left.checked_sub(1) else {
            return Vec::new();
        };
        self.tokens_left = left;
        let entries = (self.count)(&range).filter(|count| *count < self.limit);
        entries
            .map(|entries| TokenRows {
                ranges: vec![range],
                entries,
            })
            .into_iter()
            .collect()
    }

    /// A row that passes `least` tests passes one of any that are left when `least - 1` are taken away.
    fn union(&mut self, key: usize, least: usize, tests: &[TokenTest]) -> Option<TokenRows> {
        let mut sets: Vec<_> = tests
            .iter()
            .filter_map(|test| self.sets(key, test).into_iter().next())
            .collect();
        sets.sort_by_key(|set| set.entries);
        let needed = (tests.len() + 1).saturating_sub(least);
        (needed <= sets.len()).then(|| {
            sets.into_iter()
                .take(needed)
                .fold(TokenRows::default(), |mut all, set| {
                    all.ranges.extend(set.ranges);
                    all.entries += set.entries;
                    all
                })
        })
    }
}

/// Keeps the sets that are worth intersecting. Reading an entry costs about a tenth of testing a row.
fn smallest(mut sets: Vec<TokenRows>) -> Vec<TokenRows> {
    sets.sort_by_key(|set| set.entries);
    let least = sets.first().map_or(0, |set| set.entries);
    let is_worth =
        |(rank, set): &(usize, TokenRows)| *rank == 0 || set.entries < least * COUNT_GROWTH;
    sets.into_iter()
        .enumerate()
        .take(INTERSECTED_MAX)
        .filter(is_worth)
        .map(|entry| entry.1)
        .collect()
}
