//! Keeps the packed types out of schemas while a node of an older version could not read them.

use crate::catalog::Catalog;
use crate::catalog::change::SchemaChange;
use crate::catalog::group::FORMAT_PACKED_TYPES;
use crate::error::{Error, Result, SqlState};
use crate::plan::function::{Returns, registry};
use crate::types::packed::Kind;

pub(super) fn check(changes: &[SchemaChange], catalog: &Catalog) -> Result<()> {
    let is_new = |it: &SchemaChange| !it.is_temporary() && mentions(&format!("{it:?}"));
    match !catalog.all_nodes_know(FORMAT_PACKED_TYPES) && changes.iter().any(is_new) {
        true => Err(Error::new(
            SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
            "a type of this definition can be used once all nodes are upgraded",
        )),
        false => Ok(()),
    }
}

/// Searches the debug form of a change, which shows all its types and stored expressions. In
/// these, each value of a packed type comes from a column, a cast or a call.
fn mentions(change: &str) -> bool {
    let is_cast = |kind: Kind| {
        let mut casts = change
            .split("::")
            .skip(1)
            .map(|it| it.trim_start_matches(['\\', '"']));
        casts.any(|it| {
            it.split(|it: char| !it.is_alphanumeric() && it != '_')
                .next()
                == Some(kind.name())
        })
    };
    let mut makers =
        registry::all().filter(|it| matches!(&it.result, Returns::Of(ty) if ty.kind().is_some()));
    change.contains("Packed(")
        || Kind::all().any(is_cast)
        || makers.any(|it| change.contains(&format!("{}(", it.name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn casts_and_calls_are_found() {
        assert!(mentions("(a <> '1.2.3.4'::inet)"));
        assert!(mentions("(NOT isempty(int4range(a, b)))"));
        assert!(!mentions("((point > money) AND (a::points IS NULL))"));
    }
}
