//! Syntax of partitioned tables and their partitions.

use super::{Expr, Name, Path, Place, SortItem};

/// PARTITION BY.
#[derive(Clone, Debug, PartialEq)]
pub struct PartitionBy {
    pub strategy: Name,
    pub parts: Vec<SortItem>,
}

/// FOR VALUES or DEFAULT.
#[derive(Clone, Debug, PartialEq)]
pub struct PartitionBound {
    pub place: Place,
    pub values: BoundValues,
}

#[derive(Clone, Debug, PartialEq)]
pub enum BoundValues {
    Default,
    List(Vec<Expr>),
    /// MINVALUE and MAXVALUE look like columns here.
    Range(Vec<Expr>, Vec<Expr>),
    Hash {
        modulus: i64,
        remainder: i64,
    },
}

/// Actions of ALTER TABLE and ALTER INDEX.
#[derive(Clone, Debug, PartialEq)]
pub enum PartitionAction {
    Attach(Path, PartitionBound),
    AttachIndex(Path),
    Detach { path: Path, concurrently: bool },
}
