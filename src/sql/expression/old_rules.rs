//! Recognises the calls that had another meaning before 0.5.0, in stored SQL that has no
//! [mark](pyql_catalog::stored_sql::StoredSql::marked).

use pyql_types::packed::{Kind, jsonpath};

use crate::collated::as_call;
use crate::expression::{Expression, ExpressionKind};
use crate::function::CollationCall::{AsciiInitcap, AsciiLower, AsciiPattern, AsciiUpper, RowKey};
use crate::function::registry::applies_jsonpath;
use crate::visit;

/// Whether an expression compares the fields of rows by collations, maps letters under the
/// collation "C", or applies a jsonpath that may call `.datetime()`.
pub fn changes_meaning(expression: &Expression) -> bool {
    visit::any(expression, &mut |part| {
        let kind = as_call(part).map(|(kind, _)| kind);
        matches!(
            kind,
            Some(RowKey | AsciiLower | AsciiUpper | AsciiInitcap | AsciiPattern)
        ) || may_read_times(part)
    })
}

fn may_read_times(part: &Expression) -> bool {
    let ExpressionKind::Call {
        function,
        arguments,
    } = &part.kind
    else {
        return false;
    };
    let mut paths = arguments
        .iter()
        .filter(|argument| argument.ty.kind() == Some(Kind::Jsonpath));
    applies_jsonpath(function)
        && paths.any(|path| match &path.kind {
            ExpressionKind::Constant(path) => jsonpath::text(path).contains(".datetime("),
            _ => true,
        })
}
