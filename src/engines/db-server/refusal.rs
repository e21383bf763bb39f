//! Finds the transaction that a source refuses.
//!
//! A delivery writes only the net changes of its transactions, so an error names none of them. After
//! a data error the delivery is repeated with one transaction at a time. That may also succeed.

use pyql_engine::StorageError;
use pyql_engine::apply::{ApplyContent, ApplyEntry};
use pyql_types::write::REFUSED_BY_SOURCE;

/// Like [`super::groups::groups`], with a group for each transaction.
pub(super) fn single_groups<'a>(entries: &[ApplyEntry<'a>]) -> Vec<Vec<ApplyEntry<'a>>> {
    let mut groups = Vec::new();
    for entry in entries {
        let ApplyContent::Transactions {
            schema,
            transactions,
            chunks,
        } = entry.content
        else {
            groups.push(vec![*entry]);
            continue;
        };
        for transactions in transactions.chunks(1) {
            let content = ApplyContent::Transactions {
                schema,
                transactions,
                chunks,
            };
            groups.push(vec![ApplyEntry { content, ..*entry }]);
        }
    }
    groups
}

/// Returns [`StorageError::Refused`] if the only transaction of an entry has caused the error.
pub(super) fn attribute(error: StorageError, entry: &ApplyEntry<'_>) -> StorageError {
    let (transaction, failure) = match entry.content {
        ApplyContent::Schema { id, .. } => (id, error.schema_error()),
        ApplyContent::Transactions {
            transactions: [only],
            ..
        } => (only.id, error.data_error()),
        ApplyContent::Transactions { .. } => return error,
    };
    let Some(mut failure) = failure.cloned() else {
        return error;
    };
    // Only PostgreSQL's errors for constraints name their table, and their messages have no values.
    if failure.table.is_none() && matches!(entry.content, ApplyContent::Transactions { .. }) {
        failure.detail = Some(std::mem::replace(
            &mut failure.message,
            REFUSED_BY_SOURCE.to_owned(),
        ));
    }
    StorageError::Refused {
        index: entry.index,
        transaction,
        message: error.to_string(),
        failure: Box::new(failure),
    }
}
