//! User-defined types: enums, composite types, ranges and domains.

pub(crate) mod alter;
pub(crate) mod create;
pub(crate) mod domain;
pub(crate) mod drop;
pub(crate) mod opaque;
pub(crate) mod range;
pub(crate) mod redefine;
pub(crate) mod row_type_users;
