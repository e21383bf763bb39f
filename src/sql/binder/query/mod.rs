//! Queries and their clauses, except FROM.

pub(crate) mod body;
pub(crate) mod grouping;
pub(crate) mod grouping_sets;
pub(crate) mod lock;
pub(crate) mod recursion;
mod repetition;
pub(crate) mod select;
pub(crate) mod targets;
pub(crate) mod ties;
