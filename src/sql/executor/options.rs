//! The options with which SQLite should have been compiled.
//!
//! They are in `.cargo/config.toml`, which Cargo does not read for `cargo install --git` or for a
//! crate from a registry. No answer is wrong without them, but the binary says that they are
//! missing.

#![allow(unsafe_code, reason = "asks SQLite without opening a connection")]

use std::ffi::CStr;

/// The advice for operators whose SQLite lacks the options.
pub(super) const REMEDY: &str = "Build pyql with LIBSQLITE3_FLAGS=\"-DHAVE_FDATASYNC=1 \
    -DSQLITE_MAX_VARIABLE_NUMBER=250000 -DSQLITE_ENABLE_DBPAGE_VTAB\" in the environment.";

/// Warns if SQLite lacks the options.
pub fn check() {
    // SQLite lists only these two of them.
    let options = [c"ENABLE_DBPAGE_VTAB", c"MAX_VARIABLE_NUMBER=250000"];
    let is_missing = |option: &CStr| {
        // SAFETY: the text ends with a zero byte.
        unsafe { rusqlite::ffi::sqlite3_compileoption_used(option.as_ptr()) == 0 }
    };
    if options.into_iter().any(is_missing) {
        tracing::warn!(
            "SQLite was compiled without pyql's options: writes and long queries may be slower, and a query can have \
             only 32,766 values. {REMEDY}"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remedy_has_the_options_of_the_repository() {
        let flags = REMEDY.split('"').nth(1).unwrap();
        assert!(include_str!("../../../.cargo/config.toml").contains(&format!("\"{flags}\"")));
    }
}
