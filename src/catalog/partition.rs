//! Partitioned tables and their partitions.
//!
//! Both are ordinary tables to the log and the replicas, and a partitioned one stays empty.
//! Only nodes know which rows belong where, in `plan/partition`.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use pyql_types::compare::{compare, is_equal};
use pyql_types::id::{ColumnId, ObjectId, TableId};
use pyql_types::{Type, Value};
use serde::{Deserialize, Serialize};

use super::stored_sql::StoredSql;

/// The part that a table plays. In the middle of several levels, it has a key and a parent.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Partitioning {
    pub key: Option<PartitionKey>,
    pub parent: Option<(TableId, Bound)>,
    /// Its indexes, foreign keys and triggers that stand for those of the parent, and these.
    /// Columns and checks correspond by their names.
    pub inherited: BTreeMap<ObjectId, ObjectId>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PartitionKey {
    pub strategy: Strategy,
    pub parts: Vec<KeyPart>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Strategy {
    Range,
    List,
    Hash,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum KeyPart {
    Column(ColumnId),
    /// An expression over the table's columns, and its type.
    Expression(StoredSql, Type),
}

/// The keys of the rows that a partition has.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Bound {
    /// Those that no other partition has.
    Default,
    List(Vec<Value>),
    /// From the first key on, and before the second.
    Range(Vec<Limit>, Vec<Limit>),
    Hash {
        modulus: u32,
        remainder: u32,
    },
}

/// One part of a key at which a range begins or ends.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Limit {
    Min,
    Value(Value),
    Max,
}

impl Strategy {
    pub const ALL: [Strategy; 3] = [Strategy::Range, Strategy::List, Strategy::Hash];

    pub fn name(self) -> &'static str {
        match self {
            Strategy::Range => "range",
            Strategy::List => "list",
            Strategy::Hash => "hash",
        }
    }
}

impl Bound {
    /// Orders the partitions of one table as PostgreSQL reads them.
    pub fn order(&self, other: &Bound) -> Ordering {
        match (self, other) {
            (Bound::Range(one, _), Bound::Range(other, _)) => compare_limits(one, other),
            (Bound::List(one), Bound::List(other)) => compare(least(one), least(other)),
            _ => self.rank().cmp(&other.rank()),
        }
    }

    fn rank(&self) -> (u32, u32) {
        match self {
            Bound::Default => (u32::MAX, 0),
            Bound::Hash { modulus, remainder } => (*modulus, *remainder),
            _ => (0, 0),
        }
    }

    /// Whether a row could belong to both partitions.
    pub fn overlaps(&self, other: &Bound) -> bool {
        match (self, other) {
            (Bound::Default, Bound::Default) => true,
            (Bound::List(one), Bound::List(other)) => one.iter().any(|it| is_among(it, other)),
            (Bound::Range(from, to), Bound::Range(start, end)) => {
                compare_limits(from, end).is_lt() && compare_limits(start, to).is_lt()
            }
            (Bound::Hash { .. }, Bound::Hash { .. }) => {
                let one = self.rank();
                let other = other.rank();
                let modulus = one.0.min(other.0);
                one.1 % modulus == other.1 % modulus
            }
            _ => false,
        }
    }

    /// Its values, each with the number of the key's part to which it belongs.
    pub fn values_mut(&mut self) -> Vec<(usize, &mut Value)> {
        match self {
            Bound::List(values) => values.iter_mut().map(|it| (0, it)).collect(),
            Bound::Range(from, to) => {
                let limits = from.iter_mut().enumerate().chain(to.iter_mut().enumerate());
                let values = limits.filter_map(|(part, limit)| match limit {
                    Limit::Value(value) => Some((part, value)),
                    _ => None,
                });
                values.collect()
            }
            _ => Vec::new(),
        }
    }
}

impl Limit {
    pub fn value(&self) -> Option<&Value> {
        match self {
            Limit::Value(value) => Some(value),
            _ => None,
        }
    }

    pub fn compare_to(&self, value: &Value) -> Ordering {
        match self {
            Limit::Min => Ordering::Less,
            Limit::Value(own) => compare(own, value),
            Limit::Max => Ordering::Greater,
        }
    }

    pub fn compare(&self, other: &Limit) -> Ordering {
        match (self, other) {
            (_, Limit::Value(value)) => self.compare_to(value),
            (Limit::Min, Limit::Min) | (Limit::Max, Limit::Max) => Ordering::Equal,
            (_, Limit::Min) => Ordering::Greater,
            (_, Limit::Max) => Ordering::Less,
        }
    }
}

pub fn compare_limits(one: &[Limit], other: &[Limit]) -> Ordering {
    let mut orders = one.iter().zip(other).map(|(a, b)| a.compare(b));
    orders.find(|it| it.is_ne()).unwrap_or(Ordering::Equal)
}

/// NULL counts as a value here.
pub fn is_among(value: &Value, list: &[Value]) -> bool {
    list.iter().any(|it| is_equal(it, value))
}

/// A value of a key as bounds have it: trailing blanks of `bpchar` do not count.
pub fn as_key(value: Value, ty: &Type) -> Value {
    match (&value, ty) {
        (Value::Text(text), Type::Char(_)) => Value::text(text.trim_end_matches(' ')),
        _ => value,
    }
}

fn least(list: &[Value]) -> &Value {
    let least = list.iter().min_by(|a, b| compare(a, b));
    least.unwrap_or(&Value::Null)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(from: i64, to: Limit) -> Bound {
        Bound::Range(vec![Limit::Value(Value::Int(from))], vec![to])
    }

    #[test]
    fn ranges_exclude_their_end() {
        let first = range(1, Limit::Value(Value::Int(5)));
        assert!(!first.overlaps(&range(5, Limit::Max)));
        assert!(first.overlaps(&range(4, Limit::Max)));
        assert!(first.order(&Bound::Default).is_lt());
    }

    #[test]
    fn remainders_overlap_across_moduli() {
        let hash = |modulus, remainder| Bound::Hash { modulus, remainder };
        assert!(hash(2, 1).overlaps(&hash(4, 3)));
        assert!(!hash(2, 1).overlaps(&hash(4, 2)));
    }
}
