//! The foundation of all other crates: the one [`error`] type, the [`limits`] on memory and work,
//! [`metrics`], [`msgpack`], [`tls`], the calls that depend on the [`platform`], and the [`runtime`]
//! through which all code gets its clock, randomness, disk and tasks.
//!
//! It knows nothing of SQL, data clusters or nodes.
//!
//! A debug build has the hooks of the simulation, here and in the crates above. They do
//! nothing unless a test installs them, and no release has them.

pub mod error;
pub mod invariant;
pub mod limits;
pub mod metrics;
pub mod msgpack;
pub mod platform;
pub mod runtime;
pub mod shell;
pub mod terminal;
pub mod text_file;
pub mod tls;
