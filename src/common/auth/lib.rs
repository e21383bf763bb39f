//! Passwords, tokens and privileges, as pure functions, and the lines of the audit log.
//!
//! This crate reads no clock, random source or catalog: callers pass salts,
//! keys and the time. Neither errors nor `Debug` reveal secrets.

pub mod account;
pub mod api_key;
pub mod audit;
pub mod header;
pub mod host_rules;
pub mod password;
mod signature;
pub mod ticket;
pub mod token;

/// Compares secrets in a time that does not depend on where they differ.
pub fn same_secret(a: &[u8], b: &[u8]) -> bool {
    if a.len() != b.len() {
        return false;
    }
    let difference = a.iter().zip(b).fold(0, |seen, (a, b)| seen | (a ^ b));
    std::hint::black_box(difference) == 0
}
