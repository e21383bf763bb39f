//! The reserved names of the objects that an import adds, so that a data cluster accepts and
//! stores the same values as its source.
//!
//! The objects are created by ordinary SQL and survive a dump, so their names are their only mark.

use pyql_catalog::schema::{Index, Table};

/// The beginning of the name of a check that limits a number.
pub const RANGE_LIMIT: &str = "pyql_range_";

/// The beginning of the name of a check that limits a double to the digits that its source prints.
/// Imports by 0.5.0 have a [`RANGE_LIMIT`] instead, and have read such doubles with all their bits.
pub const SCALE_LIMIT: &str = "pyql_scale_";

/// The beginning of the name of a check that limits a length.
pub const LENGTH_LIMIT: &str = "pyql_length_";

/// The beginning of the name of a check that lists the values of a column.
pub const VALUES_LIMIT: &str = "pyql_values_";

/// The beginning of the name of a check that limits the characters of a text.
pub const TEXT_LIMIT: &str = "pyql_text_";

/// The beginning of the name of an index that compares values as a unique key of the source does.
pub const UNIQUE_LIMIT: &str = "pyql_unique_";

/// The name of the trigger that makes the assignments which the source makes by itself.
pub(crate) const ASSIGNING_TRIGGER: &str = "pyql_assign";

/// Whether an import has added the check, index or trigger with this name.
pub fn is_generated(name: &str) -> bool {
    let limits = [
        RANGE_LIMIT,
        SCALE_LIMIT,
        LENGTH_LIMIT,
        VALUES_LIMIT,
        TEXT_LIMIT,
        UNIQUE_LIMIT,
    ];
    name == ASSIGNING_TRIGGER || limits.iter().any(|prefix| name.starts_with(prefix))
}

/// Whether an import has added an index only to enforce the collation of the primary key.
pub fn repeats_primary_key(index: &Index, table: &Table) -> bool {
    let key = table.primary_key();
    is_generated(&index.name) && key.is_some() && index.plain_columns() == key
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_names_with_the_prefix_belong_to_the_user() {
        assert!(is_generated("pyql_range_price") && is_generated("pyql_assign"));
        assert!(!is_generated("pyql_orders_price_check"));
    }
}
