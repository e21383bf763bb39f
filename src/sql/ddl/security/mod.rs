//! Privileges, owners and policies.

pub(crate) mod authorize;
pub(crate) mod authorship;
pub(crate) mod grant;
pub(crate) mod owner;
pub(crate) mod policy;
pub(crate) mod unmapped;
