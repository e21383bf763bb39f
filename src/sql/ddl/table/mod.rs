//! Tables, with their columns, constraints and sequences.

pub(crate) mod alter;
pub(crate) mod alter_constraint;
pub(crate) mod alter_identity;
pub(crate) mod alter_type;
pub(crate) mod constraint;
pub(crate) mod create;
pub(crate) mod drop;
pub(crate) mod exclusion;
pub(crate) mod generated;
mod imported;
pub(crate) mod sequence;
pub(crate) mod statistics;
pub(crate) mod storage_parameter;
pub(crate) mod temporary;
