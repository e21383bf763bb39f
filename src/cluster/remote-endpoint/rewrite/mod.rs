//! Rewrites bound queries, so that a replica's database can run them or parts of them.

pub(crate) mod barriers;
pub(crate) mod local_tables;
pub(crate) mod split;
mod terms;
