//! The configuration tables of extensions, such as `spatial_ref_sys`, as pg_dump needs them.
//!
//! pg_dump writes the rows of each table in `pg_extension.extconfig` that meet its `extcondition`. The
//! log has these rows, and not the condition that selects them in the server. So the condition that
//! pg_dump gets here supplies the rows itself.

use pyql_catalog::schema::{Schema, Table};
use pyql_catalog::server_objects::{FunctionKind, Provider};
use pyql_expression::context::Context;
use pyql_expression::function::string::quote_literal;
use pyql_types::Type;
use pyql_types::id::{ObjectId, TEMPORARY_IDS};
use pyql_types::name::{joined, quote};

use crate::relation;

/// The oid of the first table. The others count down from it, since it lies at the end of the oids
/// that row types could have.
const FIRST_OID: u32 = TEMPORARY_IDS.start - 1;

/// A configuration table to which users have added rows.
pub struct ConfigurationTable {
    pub(crate) extension: ObjectId,
    pub(crate) table: Table,
    /// What pg_dump appends to its `SELECT … FROM table`.
    pub(crate) condition: String,
}

/// Whether a statement seems to come from pg_dump, which has an empty search path.
pub(crate) fn is_dump(context: &Context) -> bool {
    context.settings.search_path.iter().all(String::is_empty)
}

impl ConfigurationTable {
    /// The tables that the catalogs list for a statement. Only pg_dump sees any.
    pub fn listed(schema: &Schema, context: &Context) -> Vec<ConfigurationTable> {
        let mut listed = Vec::new();
        if !is_dump(context) {
            return listed;
        }
        for provider in schema.providers() {
            for (name, rows) in &provider.objects.configuration {
                let oid = FIRST_OID - listed.len() as u32;
                listed.extend(Self::new(oid, provider, (name, rows), schema));
            }
        }
        listed
    }

    /// `rows` is a JSON array of objects.
    fn new(
        oid: u32,
        provider: Provider<'_>,
        (name, rows): (&str, &str),
        schema: &Schema,
    ) -> Option<ConfigurationTable> {
        let extension = schema.extensions.get(provider.extension?)?.id;
        let mut overloads = provider.objects.named(name).iter();
        let described = overloads.find(|overload| overload.kind == FunctionKind::Relation)?;
        let columns = described.columns.iter().map(|(column, ty)| {
            let ty = schema.type_in_signature(ty).unwrap_or(Type::Text);
            (column.as_str(), ty, false)
        });
        let columns: Vec<_> = columns.collect();
        let declared = columns
            .iter()
            .map(|(column, ty, _)| format!("{} {ty}", quote(column)));
        let condition = format!(
            "WHERE false UNION ALL SELECT * FROM pg_catalog.json_to_recordset({}) AS added ({})",
            quote_literal(rows),
            joined(declared)
        );
        Some(ConfigurationTable {
            extension,
            table: relation::table(oid, provider.namespace, name, columns),
            condition,
        })
    }
}
