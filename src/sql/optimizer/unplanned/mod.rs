//! Rewrites the joins and subqueries that have no plan, so that SQLite's own plan is not quadratic.
//!
//! These rules need no statistics. The executor applies them to each SELECT as it renders it.

pub mod exists;
pub mod joins;
