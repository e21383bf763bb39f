//! The maximum size of a row, which is the same for every kind of write.
//!
//! A row can exceed it, as after the removal of its source. It can then be changed but not enlarged.

use std::slice;

use pyql_base::error::{Error, Result, SqlState};
use pyql_types::encode::encode_row;
use pyql_types::value::estimated_bytes;
use pyql_types::{Row, Value};

use super::Rules;

/// The maximum size of a row without a source. Every replica accepts it with its default settings.
pub const ROW_BYTES_MAX: usize = 8 << 20;

/// The maximum size while a data cluster has a source, which may bring larger rows. A chunk of the log
/// has room for such a row and the smaller rows before it.
pub const SOURCE_ROW_BYTES_MAX: usize = 30 << 20;

impl Rules {
    /// Fails with 54000 if a new row exceeds both the limit and the `old` row that it replaces.
    pub fn check_size(&self, old: Option<&Row>, new: &Row) -> Result<()> {
        let limit = match self.context.schema.source {
            Some(_) => SOURCE_ROW_BYTES_MAX,
            None => ROW_BYTES_MAX,
        };
        // Temporary rows are never logged.
        if estimated_bytes(new) <= limit || self.table.id.is_temporary() {
            return Ok(());
        }

        // The columns may share one huge value, so the count stops as soon as it can.
        let allowed = limit.max(old.into_iter().flatten().map(logged_bytes).sum());
        let take = |left: usize, value| left.checked_sub(logged_bytes(value));
        if new.iter().try_fold(allowed, take).is_some() {
            return Ok(());
        }
        let table = &self.table;
        let message = format!(
            "row is too big for table \"{}\": the limit is {} MiB",
            table.name,
            limit >> 20
        );
        Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
            .hint("Split the value over several rows, or store it as a large object.")
            .table(&table.name)
            .schema(table.namespace.name()))
    }
}

/// The size of a value in the log. The estimate is far too high for an array of small elements.
fn logged_bytes(value: &Value) -> usize {
    let estimate = estimated_bytes(slice::from_ref(value));
    if !matches!(
        value,
        Value::Array(_) | Value::Record(_) | Value::Packed(..)
    ) {
        return estimate;
    }
    let mut encoded = Vec::new();
    encode_row(slice::from_ref(value), &mut encoded);
    estimate.min(encoded.len())
}
