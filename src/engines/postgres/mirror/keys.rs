//! What a mirror needs beside the user's keys, so that pyql and subscribers find its rows.

use pyql_catalog::collation::Collation;
use pyql_catalog::schema::{Column, Table};
use pyql_expression::function::string::quote_literal;
use pyql_source::layout::is_keyless;
use pyql_types::id::{ColumnId, ObjectId};
use pyql_types::name::{joined, quote};

use super::Account;
use crate::ddl::block;
use crate::ddl::parts::Part;
use crate::stored;

fn lookup_name(index: ObjectId) -> String {
    format!("_pyql_extra_{index}")
}

/// The statement for a [`Part::LookupIndex`], if the user's index does not do. A `citext` that is stored
/// as text is searched without its case, and copies read a table in the order of its key's bytes.
pub(super) fn create_lookup_index(
    table: &Table,
    id: ObjectId,
    account: &Account,
) -> Option<String> {
    let index = table.indexes.iter().find(|index| index.id == id);
    let ids: Vec<ColumnId> = match index {
        Some(index) if index.is_plain_tree() => index.plain_columns()?,
        Some(_) => return None,
        None => table.primary_key()?,
    };
    let columns: Vec<_> = ids.iter().filter_map(|id| table.column(*id)).collect();
    let is_typed = |column: &Column| account.has(Part::ColumnType(table.id, column.id));
    let is_folded = |column: &Column| column.ty.is_citext() && !is_typed(column);
    let is_collated = |column: &Column| {
        index.is_none()
            && column.ty.is_string()
            && account.has(Part::Collation(table.id, column.id))
            && column.collation != Some(Collation::C)
    };
    if !columns.iter().any(|own| is_folded(own) || is_collated(own)) {
        return None;
    }
    let keys = columns.iter().map(|column| {
        let name = quote(&column.name);
        if is_folded(column) {
            stored::compared(&name, &column.ty)
        } else if is_collated(column) {
            format!("(({name})::text COLLATE \"C\")")
        } else {
            name
        }
    });
    let name = lookup_name(id);
    Some(format!(
        "CREATE INDEX {name} ON {} ({})",
        table.qualified(),
        joined(keys)
    ))
}

pub(super) fn drop_lookup_index(table: &Table, id: ObjectId) -> String {
    let name = table.namespace.qualify(&lookup_name(id));
    format!("DROP INDEX IF EXISTS {name}")
}

/// The statement for a [`Part::RowIdentity`]. It keeps the choice of the mirror's owner while that
/// identifies the rows.
pub(super) fn identify_rows(table: &Table) -> String {
    let of = table.qualified();
    let oid = format!("{}::regclass", quote_literal(&of));
    let has_index =
        |kind: &str| format!("EXISTS (SELECT FROM pg_index WHERE indrelid = {oid} AND {kind})");
    let has_identity =
        |kind: char| format!("(SELECT relreplident = '{kind}' FROM pg_class WHERE oid = {oid})");
    block(&format!(
        "IF {} AND NOT {} THEN ALTER TABLE {of} REPLICA IDENTITY DEFAULT; END IF; \
         IF {} AND NOT {} THEN ALTER TABLE {of} REPLICA IDENTITY FULL; END IF;",
        has_identity('i'),
        has_index("indisreplident"),
        has_identity('d'),
        has_index("indisprimary AND indimmediate")
    ))
}

/// Undoes [`identify_rows`]. With a primary key, FULL was the choice of the mirror's owner.
pub(super) fn reset_identity(table: &Table) -> String {
    let of = table.qualified();
    let oid = format!("{}::regclass", quote_literal(&of));
    let has_key = !is_keyless(table);
    block(&format!(
        "IF (SELECT relreplident = 'f' FROM pg_class WHERE oid = {oid}) AND NOT ({has_key} \
         AND EXISTS (SELECT FROM pg_index WHERE indrelid = {oid} AND indisprimary AND indimmediate)) \
         THEN ALTER TABLE {of} REPLICA IDENTITY DEFAULT; END IF;"
    ))
}
