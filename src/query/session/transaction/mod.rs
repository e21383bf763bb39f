//! Transaction blocks, and what their beginning and end do to the other parts of a session.

pub(crate) mod block;
pub(crate) mod carried;
pub(crate) mod constraint;
pub(crate) mod control;
mod deferred;
pub(crate) mod descriptors;
pub(crate) mod role_changes;
mod two_phase;
