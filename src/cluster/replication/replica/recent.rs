//! Recognises the schema changes that version 0.4 cannot apply.

use pyql_catalog::change::SchemaChange;
use pyql_catalog::partition::KeyPart;
use pyql_catalog::stored_sql::{Fragment, Semantics, StoredSql};
use pyql_expression::function::registry;
use pyql_types::ty::Shape;

/// Whether a change has pgvector, ltree, an ASCII-only citext, inheritance, or SQL that is new in
/// version 0.5, or whose semantics are newer than `allowed`.
pub(super) fn is_recent(change: &SchemaChange, allowed: Semantics) -> bool {
    let has_call = |it: &Fragment| matches!(it, Fragment::Text(text) if has_recent_call(text));
    let is_recent_sql =
        |sql: &StoredSql| sql.semantics() > allowed || sql.fragments().iter().any(has_call);
    match change {
        SchemaChange::PutTypes(types) => types.iter().any(|it| {
            matches!(it.defined.shape, Shape::Packed(_) | Shape::AsciiCitext)
                || it.expressions().any(is_recent_sql)
        }),
        SchemaChange::PutPartitioning { partitioning, .. } => {
            let mut parts = partitioning.key.iter().flat_map(|key| &key.parts);
            !partitioning.inheritance.is_unused()
                || parts.any(|it| matches!(it, KeyPart::Expression(sql, _) if is_recent_sql(sql)))
        }
        SchemaChange::CreateTable(table) => table.expressions().any(is_recent_sql),
        SchemaChange::AddColumn { column, .. } => column
            .default
            .iter()
            .chain(&column.generated)
            .any(is_recent_sql),
        SchemaChange::SetDefault { default: sql, .. }
        | SchemaChange::SetGenerated { generated: sql, .. } => sql.iter().any(is_recent_sql),
        SchemaChange::SetType { using, .. } => has_recent_call(using),
        SchemaChange::AddIndex { index, .. } => index.expressions().any(is_recent_sql),
        SchemaChange::AddCheck { check, .. } => is_recent_sql(&check.expression),
        SchemaChange::PutView(view) => is_recent_sql(&view.query),
        _ => false,
    }
}

/// Searches canonical text, in which SQL/JSON is in upper case. A string that looks like such a call
/// counts too, which only delays its definition until the upgrade has ended.
fn has_recent_call(text: &str) -> bool {
    let calls = text
        .split_inclusive('(')
        .filter_map(|it| it.strip_suffix('('));
    let mut names =
        calls.filter_map(|it| it.rsplit(|c: char| !c.is_alphanumeric() && c != '_').next());
    text.contains(" IS JSON")
        || names
            .any(|name| name.starts_with("JSON") || registry::named(name).any(|it| it.is_recent))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use pyql_catalog::schema::Namespace;
    use pyql_catalog::user_type::UserType;
    use pyql_types::ty::Defined;

    use super::*;

    #[test]
    fn only_ascii_citext_waits_for_the_upgrade() {
        for (shape, waits) in [(Shape::Citext, false), (Shape::AsciiCitext, true)] {
            let change = SchemaChange::PutTypes(vec![UserType {
                namespace: Namespace::default(),
                defined: Arc::new(Defined {
                    oid: 20_000,
                    name: "citext".to_owned(),
                    stored_name: "citext".to_owned(),
                    shape,
                }),
                not_null: false,
                default: None,
                checks: Vec::new(),
            }]);
            assert_eq!(is_recent(&change, Semantics::V0_5), waits);
        }
    }
}
