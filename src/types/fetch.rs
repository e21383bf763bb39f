//! Rows that are fetched from a replica in another process, as data.

use std::collections::HashSet;

use serde::{Deserialize, Serialize};

use super::compare::compare;
use super::encode::encode_key;
use super::id::TableId;
use super::{Row, Value};

/// A request for rows of one table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RowRequest {
    pub table: TableId,
    pub rows: RowFilter,
    /// Whether all rows may be returned instead, if the table is small.
    pub or_all: bool,
}

impl RowRequest {
    /// Adds this request to a list. A small lookup is merged into one on the same columns.
    pub fn merge_into(self, request: &mut Vec<RowRequest>) {
        for other in request.iter_mut().filter(|it| it.table == self.table) {
            if let RowFilter::With { positions, values } = &self.rows
                && let RowFilter::With {
                    positions: same,
                    values: known,
                } = &mut other.rows
                && positions == same
            {
                let mut seen: HashSet<_> = known.iter().map(|it| encode_key(it)).collect();
                known.extend(
                    values
                        .iter()
                        .filter(|it| seen.insert(encode_key(it)))
                        .cloned(),
                );
                return;
            }
        }
        request.push(self);
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum RowFilter {
    /// All rows in the order of their keys, after the one with the key `after`.
    All { after: Option<Row> },
    /// The rows that have one of these lists of values in the columns at these
    /// positions.
    With {
        positions: Vec<usize>,
        values: Vec<Row>,
    },
    /// The rows that satisfy all of these conditions.
    Where(Vec<Condition>),
}

/// A comparison of the column at a position with a value that is not NULL.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Condition {
    pub position: usize,
    pub comparison: Comparison,
    pub value: Value,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Comparison {
    Equal,
    Less,
    LessOrEqual,
    Greater,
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
        all.into_iter().find(|it| it.operator() == operator)
    }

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
    /// The conditions that the columns at these positions have these values.
    pub fn all_equal(positions: &[usize], values: &[Value]) -> Vec<Condition> {
        let pairs = positions.iter().zip(values);
        let equal = pairs.map(|(position, value)| Condition {
            position: *position,
            comparison: Comparison::Equal,
            value: value.clone(),
        });
        equal.collect()
    }

    /// Whether a row satisfies the condition.
    pub fn holds(&self, row: &Row) -> bool {
        let found = &row[self.position];
        !found.is_null() && self.comparison.holds(found, &self.value)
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
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FetchedRows {
    pub table: TableId,
    pub rows: Vec<Row>,
}

/// Fetched rows of one table that later writes have invalidated.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct OutdatedRows {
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

    /// The conditions over the numbers 2, 4 and 6, tried with those from 1 to 7.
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
        let conditions: Vec<Condition> = ALL.into_iter().flat_map(with).collect();
        for one in &conditions {
            for other in &conditions {
                let mut rows = (1..8).map(|number| vec![Value::Int(number)]);
                let follows = rows.all(|row| !one.holds(&row) || other.holds(&row));
                assert_eq!(one.implies(other), follows, "{one:?} {other:?}");
            }
        }
    }
}
