//! Converts a request for the first rows in an order into ranges of the sort columns.
//!
//! The ranges end at a boundary, which is found column by column: the value of the last wanted row
//! in the first column, then that in the second column if too many rows tie in the first, and so
//! on. A boundary need not be exact, since the caller checks that the ranges have enough rows.

use pyql_engine::StorageError;
use pyql_macros::boxed_async;
use pyql_types::fetch::{Among, Condition, FirstRows, NthValue, Nulls, RowFilter, RowRequest};
use pyql_types::id::TableId;
use pyql_types::{Row, Value};

/// A snapshot of a database that can sort rows.
#[boxed_async]
pub(crate) trait SortedValues: Send {
    /// Returns the value, or one near it. `None` if there are too few rows, or if the database
    /// cannot sort by the column.
    async fn nth_value(
        &mut self,
        table: TableId,
        search: NthValue,
    ) -> Result<Option<Value>, StorageError>;
}

/// Replaces the requests for first rows by others, and returns these.
pub(super) async fn resolve(
    snapshot: &mut dyn SortedValues,
    wanted: &mut Vec<RowRequest>,
) -> Result<Vec<RowRequest>, StorageError> {
    let mut ranges = Vec::new();
    for request in std::mem::take(wanted) {
        let RowFilter::First(first) = &request.rows else {
            wanted.push(request);
            continue;
        };
        let boundary = boundary(snapshot, request.table, first).await?;
        ranges.extend(first.up_to(&boundary).into_iter().map(|rows| RowRequest {
            table: request.table,
            rows,
            or_all: false,
        }));
    }
    wanted.extend_from_slice(&ranges);
    Ok(ranges)
}

async fn boundary(
    snapshot: &mut dyn SortedValues,
    table: TableId,
    first: &FirstRows,
) -> Result<Row, StorageError> {
    let mut tied = first.conditions.clone();
    let mut boundary = Row::new();
    let last = first.count.saturating_sub(1);
    for column in &first.order {
        let search = |among, offset| NthValue {
            conditions: tied.clone(),
            position: column.position,
            among,
            offset,
        };
        let values = |descending| Among::Values { descending };
        let mut found = None;
        if column.nulls == Nulls::First {
            found = snapshot
                .nth_value(table, search(Among::Nulls, last))
                .await?;
        }
        if found.is_none() {
            let nth = search(values(column.descending), last);
            found = snapshot.nth_value(table, nth).await?;
        }
        if found.is_none() && column.nulls == Nulls::Last {
            // The few values may be enough without the many NULLs after them.
            let nulls = snapshot.nth_value(table, search(Among::Nulls, last));
            if nulls.await?.is_some() {
                let end = search(values(!column.descending), 0);
                found = snapshot.nth_value(table, end).await?;
            }
        }
        let Some(value) = found else { break };
        tied.push(Condition::same(column.position, value.clone()));
        boundary.push(value);
    }
    Ok(boundary)
}

#[cfg(test)]
mod tests {
    use std::cmp::Ordering;

    use futures::FutureExt;
    use pyql_types::compare::compare;
    use pyql_types::fetch::SortColumn;

    use super::*;

    struct Rows(Vec<Row>);

    #[boxed_async]
    impl SortedValues for Rows {
        async fn nth_value(
            &mut self,
            _: TableId,
            search: NthValue,
        ) -> Result<Option<Value>, StorageError> {
            let rows = self.0.iter();
            let rows = rows.filter(|row| {
                search
                    .conditions
                    .iter()
                    .all(|condition| condition.holds(row))
            });
            let mut values: Vec<Value> = rows.map(|row| row[search.position].clone()).collect();
            values.retain(|value| value.is_null() == (search.among == Among::Nulls));
            if let Among::Values { descending } = search.among {
                values.sort_by(|a, b| {
                    if descending {
                        compare(b, a)
                    } else {
                        compare(a, b)
                    }
                });
            }
            Ok(values.get(search.offset as usize).cloned())
        }
    }

    /// All pairs of NULL and the numbers below `end`.
    fn pairs(end: i64) -> Vec<Row> {
        let values = || (0..end).map(Value::Int).chain([Value::Null]);
        let rows = values().flat_map(|a| values().map(move |b| vec![a.clone(), b]));
        rows.collect()
    }

    /// All orders of two columns.
    fn orders(count: u64) -> impl Iterator<Item = FirstRows> {
        let column = |position, bits: u8| SortColumn {
            position,
            descending: bits & 1 == 1,
            nulls: [Nulls::First, Nulls::Last][usize::from(bits >> 1 & 1)],
        };
        (0..16).map(move |bits| FirstRows {
            conditions: Vec::new(),
            order: vec![column(0, bits), column(1, bits >> 2)],
            count,
        })
    }

    fn order(first: &FirstRows, a: &Row, b: &Row) -> Ordering {
        let rank = |row: &Row, column: &SortColumn| match row[column.position] {
            Value::Int(number) if column.descending => -number,
            Value::Int(number) => number,
            _ if column.nulls == Nulls::First => i64::MIN,
            _ => i64::MAX,
        };
        let ranks = |row| first.order.iter().map(move |term| rank(row, term));
        ranks(a).cmp(ranks(b))
    }

    fn selects(filters: &[RowFilter], row: &Row) -> bool {
        filters.iter().any(|filter| match filter {
            RowFilter::Where(conditions) => conditions.iter().all(|condition| condition.holds(row)),
            other => *other == RowFilter::All { after: None },
        })
    }

    #[test]
    fn ranges_have_exactly_the_rows_up_to_their_boundary() {
        let rows = pairs(3);
        for first in orders(1) {
            for boundary in &rows {
                let filters = first.up_to(boundary);
                // The ranges do not tell rows apart that tie in a last NULL.
                let is_exact = !boundary[0].is_null() || first.order[0].nulls == Nulls::First;
                for row in &rows {
                    let expected = !is_exact || order(&first, row, boundary).is_le();
                    assert_eq!(
                        selects(&filters, row),
                        expected,
                        "{first:?} {boundary:?} {row:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn about_the_wanted_number_of_rows_is_selected() {
        for count in [1, 5, 30] {
            for first in orders(count) {
                let mut rows = Rows(pairs(20));
                let found = boundary(&mut rows, TableId(1), &first).now_or_never();
                let filters = first.up_to(&found.unwrap().unwrap());
                let selected = rows.0.iter().filter(|row| selects(&filters, row)).count();
                assert!(
                    (count..=3 * count).contains(&(selected as u64)),
                    "{first:?}: {selected}"
                );
            }
        }
    }

    #[test]
    fn many_nulls_after_few_values_are_left_out() {
        let mut rows = Rows(vec![vec![Value::Null; 2]; 9]);
        rows.0.push(vec![Value::Int(1); 2]);
        for first in orders(5).filter(|first| first.order[0].nulls == Nulls::Last) {
            let found = boundary(&mut rows, TableId(1), &first).now_or_never();
            assert_eq!(found.unwrap().unwrap(), [Value::Int(1)]);
        }
    }
}
