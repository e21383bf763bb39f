//! Rows that are fetched from a replica in another process, as data.

use std::collections::HashSet;

use pyql_macros::Msgpack;
use serde::{Deserialize, Serialize};

use super::compare::compare;
use super::encode::encode_key;
use super::id::TableId;
use super::{Row, Value};

/// A request for rows of one table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct RowRequest {
    /// The table to read.
    pub table: TableId,
    /// Which rows are wanted.
    pub rows: RowFilter,
    /// Whether all rows may be returned instead, if the table is small.
    pub or_all: bool,
}

impl RowRequest {
    /// Adds this request to a list. A small lookup is merged into one on the same columns.
    pub fn merge_into(self, request: &mut Vec<RowRequest>) {
        for other in request.iter_mut().filter(|fetch| fetch.table == self.table) {
            if let RowFilter::With { positions, values } = &self.rows
                && let RowFilter::With {
                    positions: same,
                    values: known,
                } = &mut other.rows
                && positions == same
            {
                let mut seen: HashSet<_> = known.iter().map(|key| encode_key(key)).collect();
                known.extend(
                    values
                        .iter()
                        .filter(|value| seen.insert(encode_key(value)))
                        .cloned(),
                );
                return;
            }
        }
        request.push(self);
    }
}

/// Selects the rows of a [`RowRequest`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum RowFilter {
    /// All rows in the order of their keys, after the one with the key `after`.
    All {
        /// The last key of the previous batch; `None` starts at the first row.
        after: Option<Row>,
    },
    /// The rows that have one of these lists of values in the columns at these
    /// positions.
    With {
        /// The positions of the compared columns in the row.
        positions: Vec<usize>,
        /// The wanted combinations, each with one value for each position.
        values: Vec<Row>,
    },
    /// The rows that satisfy all of these conditions.
    Where(Vec<Condition>),
    /// About the first rows in an order. The replica replaces it by other filters, and
    /// answers with these.
    First(FirstRows),
    /// Like [`RowFilter::With`], but a column with a collation of MySQL is compared by it. Only a
    /// source in MySQL can search for these rows, so other replicas answer with all rows.
    Collated {
        /// The positions of the compared columns in the row.
        positions: Vec<usize>,
        /// The wanted combinations, each with one value for each position.
        values: Vec<Row>,
    },
}

/// The first rows in an order, of those that satisfy conditions.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct FirstRows {
    /// The conditions, all of which must hold.
    pub conditions: Vec<Condition>,
    /// The sort keys, the most significant first.
    pub order: Vec<SortColumn>,
    /// The number of rows that are wanted.
    pub count: u64,
}

/// One sort key of [`FirstRows`].
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct SortColumn {
    /// The position of the column in the row, from 0.
    pub position: usize,
    /// `DESC`: the largest value comes first.
    pub descending: bool,
    /// Where NULLs are sorted.
    pub nulls: Nulls,
}

/// Where the NULLs of a column are sorted.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum Nulls {
    /// The column has none.
    Absent,
    /// Before all values.
    First,
    /// After all values.
    Last,
}

impl FirstRows {
    /// The filter for all rows that satisfy the conditions.
    pub fn unlimited(&self) -> RowFilter {
        let all = || self.conditions.iter();
        if self.conditions.is_empty() {
            RowFilter::All { after: None }
        } else if all().all(|condition| condition.comparison == Comparison::Equal) {
            RowFilter::With {
                positions: all().map(|condition| condition.position).collect(),
                values: vec![all().map(|condition| condition.value.clone()).collect()],
            }
        } else {
            RowFilter::Where(self.conditions.clone())
        }
    }

    /// The filters for all rows that are not sorted after a boundary, which has values for the
    /// first sort columns. They include all rows that tie with it.
    pub fn up_to(&self, boundary: &[Value]) -> Vec<RowFilter> {
        // No value is sorted after a NULL that comes last.
        let is_bound = |(column, value): &(&SortColumn, &Value)| {
            !value.is_null() || column.nulls == Nulls::First
        };
        let bounds = self.order.iter().zip(boundary).take_while(is_bound);
        let mut bounds = bounds.peekable();
        let mut tied = self.conditions.clone();
        let mut filters = Vec::new();
        while let Some((column, value)) = bounds.next() {
            let is_last = bounds.peek().is_none();
            let mut add =
                |condition| filters.push(RowFilter::Where([&tied[..], &[condition]].concat()));
            if column.nulls == Nulls::First && (is_last || !value.is_null()) {
                add(Condition::same(column.position, Value::Null));
            }
            if !value.is_null() {
                add(Condition {
                    position: column.position,
                    comparison: match (column.descending, is_last) {
                        (false, false) => Comparison::Less,
                        (false, true) => Comparison::LessOrEqual,
                        (true, false) => Comparison::Greater,
                        (true, true) => Comparison::GreaterOrEqual,
                    },
                    value: value.clone(),
                });
            }
            tied.push(Condition::same(column.position, value.clone()));
        }
        if filters.is_empty() {
            filters.push(self.unlimited());
        }
        filters
    }
}

/// A search for the value of a column in one of the rows that satisfy conditions.
#[derive(Clone, Debug)]
pub struct NthValue {
    /// The conditions, all of which must hold.
    pub conditions: Vec<Condition>,
    /// The position of the column in the row, from 0.
    pub position: usize,
    /// The rows that are counted.
    pub among: Among,
    /// The number of rows that are skipped.
    pub offset: u64,
}

/// The rows that a search counts: those with NULL, or the others in the order of their values.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Among {
    /// The rows in which the column is NULL.
    Nulls,
    /// The rows in which the column has a value.
    Values {
        /// Whether the largest value comes first.
        descending: bool,
    },
}

impl Among {
    /// The last term of WHERE and the ORDER BY clause, in SQL that all engines understand.
    pub fn clauses(self, column: &str) -> String {
        match self {
            Among::Nulls => format!("{column} IS NULL"),
            Among::Values { descending } => {
                let direction = if descending { "DESC" } else { "ASC" };
                format!("{column} IS NOT NULL ORDER BY {column} {direction}")
            }
        }
    }
}

/// A comparison of the column at a position with a value. With NULL, the comparison is
/// [`Comparison::Equal`] and means IS NULL.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Condition {
    /// The position of the column in the row, from 0.
    pub position: usize,
    /// The operator, with the column on its left.
    pub comparison: Comparison,
    /// The right operand.
    pub value: Value,
}

/// The operator of a [`Condition`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub enum Comparison {
    /// `column = value`.
    Equal,
    /// `column < value`.
    Less,
    /// `column <= value`.
    LessOrEqual,
    /// `column > value`.
    Greater,
    /// `column >= value`.
    GreaterOrEqual,
}

impl Comparison {
    /// The comparison with this operator.
    pub fn of(operator: &str) -> Option<Comparison> {
        let all = [
            Comparison::Equal,
            Comparison::Less,
            Comparison::LessOrEqual,
            Comparison::Greater,
            Comparison::GreaterOrEqual,
        ];
        all.into_iter()
            .find(|comparison| comparison.operator() == operator)
    }

    /// The symbol in SQL, such as `<=`.
    pub fn operator(self) -> &'static str {
        match self {
            Comparison::Equal => "=",
            Comparison::Less => "<",
            Comparison::LessOrEqual => "<=",
            Comparison::Greater => ">",
            Comparison::GreaterOrEqual => ">=",
        }
    }

    /// The comparison with the operands exchanged.
    pub fn mirrored(self) -> Comparison {
        match self {
            Comparison::Equal => Comparison::Equal,
            Comparison::Less => Comparison::Greater,
            Comparison::LessOrEqual => Comparison::GreaterOrEqual,
            Comparison::Greater => Comparison::Less,
            Comparison::GreaterOrEqual => Comparison::LessOrEqual,
        }
    }

    fn holds(self, left: &Value, right: &Value) -> bool {
        if left.is_null() || right.is_null() {
            return left.is_null() && right.is_null();
        }
        let order = compare(left, right);
        match self {
            Comparison::Equal => order.is_eq(),
            Comparison::Less => order.is_lt(),
            Comparison::LessOrEqual => order.is_le(),
            Comparison::Greater => order.is_gt(),
            Comparison::GreaterOrEqual => order.is_ge(),
        }
    }
}

impl Condition {
    /// The condition that the column at a position has this value, which may be NULL.
    pub fn same(position: usize, value: Value) -> Condition {
        Condition {
            position,
            comparison: Comparison::Equal,
            value,
        }
    }

    /// The conditions that the columns at these positions have these values.
    pub fn all_equal(positions: &[usize], values: &[Value]) -> Vec<Condition> {
        let pairs = positions.iter().zip(values);
        let equal = pairs.map(|(position, value)| Condition::same(*position, value.clone()));
        equal.collect()
    }

    /// Whether a row satisfies the condition.
    pub fn holds(&self, row: &Row) -> bool {
        self.holds_for(&row[self.position])
    }

    /// Whether a value of the column satisfies the condition.
    pub fn holds_for(&self, value: &Value) -> bool {
        self.comparison.holds(value, &self.value)
    }

    /// Whether every row that satisfies the condition satisfies the other one, too.
    pub fn implies(&self, other: &Condition) -> bool {
        use Comparison::{Equal, Greater, GreaterOrEqual, Less, LessOrEqual};
        let together = match (self.comparison, other.comparison) {
            (Equal, _)
            | (Less | LessOrEqual, LessOrEqual)
            | (Greater | GreaterOrEqual, GreaterOrEqual) => other.comparison,
            (Less, Less) => LessOrEqual,
            (Greater, Greater) => GreaterOrEqual,
            (LessOrEqual, Less) => Less,
            (GreaterOrEqual, Greater) => Greater,
            _ => return false,
        };
        self.position == other.position && together.holds(&self.value, &other.value)
    }
}

/// The rows fetched from one table, possibly with duplicates.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct FetchedRows {
    /// The table that was read.
    pub table: TableId,
    /// The rows, with their values in column order.
    pub rows: Vec<Row>,
}

/// Fetched rows of one table that later writes have invalidated.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct OutdatedRows {
    /// The table that was written.
    pub table: TableId,
    /// Whether all rows of the table are outdated.
    pub all: bool,
    /// The keys of the outdated rows, unless `all` is set.
    pub keys: Vec<Row>,
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: [Comparison; 5] = [
        Comparison::Equal,
        Comparison::Less,
        Comparison::LessOrEqual,
        Comparison::Greater,
        Comparison::GreaterOrEqual,
    ];

    /// The conditions over the numbers 2, 4 and 6, and IS NULL, tried with those from 1 to 7
    /// and NULL.
    #[test]
    fn a_condition_implies_another_if_no_row_contradicts() {
        let values = || [2, 4, 6].map(Value::Int);
        let with = |comparison| {
            values().map(|value| Condition {
                position: 0,
                comparison,
                value,
            })
        };
        let mut conditions: Vec<Condition> = ALL.into_iter().flat_map(with).collect();
        conditions.push(Condition::same(0, Value::Null));
        for one in &conditions {
            for other in &conditions {
                let mut rows = (1..8)
                    .map(Value::Int)
                    .chain([Value::Null])
                    .map(|value| vec![value]);
                let follows = rows.all(|row| !one.holds(&row) || other.holds(&row));
                assert_eq!(one.implies(other), follows, "{one:?} {other:?}");
            }
        }
    }
}
