//! Gives the texts of a released replica their collations. In a replica all have the collation "C".

use pyql_catalog::collation::{Collation, Definition};
use pyql_catalog::partition::{KeyPart, Strategy};
use pyql_catalog::schema::{Column, Schema, Table};
use pyql_engine::StorageError;
use pyql_expression::collated::is_collatable;
use pyql_types::Type;
use pyql_types::name::{public, quote};

use super::errors::RowFields;
use super::named_objects::{collate_clause, collation_options};
use super::session::Session;
use super::stored;

/// The provider and the locales of the database, as options of CREATE DATABASE. The columns of
/// `pg_database` depend on the version.
pub(crate) const LOCALE: &str = "
    SELECT CASE d ->> 'datlocprovider' WHEN 'i' THEN 'icu' WHEN 'b' THEN 'builtin' ELSE 'libc' END,
        coalesce(d ->> 'datlocale', d ->> 'daticulocale', '') || CASE WHEN d ->> 'daticurules' <> '' THEN ' with rules' ELSE '' END,
        d ->> 'datcollate', d ->> 'datctype'
    FROM pg_database AS listed, to_jsonb(listed) AS d WHERE datname = current_database()";

/// The locale in a row of [`LOCALE`]. The encoding is left out, since a data cluster has only UTF-8.
pub(crate) fn locale(
    [provider, own, collate, ctype]: &[String; 4],
) -> pyql_base::error::Result<Definition> {
    let recoded = |name: &str| match name.split_once('.') {
        Some((language, encoding)) if !encoding.to_lowercase().starts_with("utf") => {
            format!("{language}.UTF-8")
        }
        _ => name.to_owned(),
    };
    match provider.as_str() {
        "icu" => Ok(Definition {
            collate: Some(collate.clone()),
            ctype: Some(ctype.clone()),
            ..Definition::of_icu(own, true)?
        }),
        "builtin" => Definition::of_libc("C", "C"),
        _ => Definition::of_libc(&recoded(collate), &recoded(ctype)),
    }
}

/// The locale of the database; `None` if a data cluster could not have it.
pub(super) async fn read(session: &mut Session) -> Result<Option<Definition>, StorageError> {
    let rows = session.fetch(LOCALE, Vec::new()).await?;
    let Some(row) = rows.first() else {
        return Ok(None);
    };
    Ok(locale(&[row.field(0)?, row.field(1)?, row.field(2)?, row.field(3)?]).ok())
}

/// The statements that change the columns. If the database has another locale than the data cluster,
/// the first creates a collation that is named after the latter.
pub(super) fn statements(schema: &Schema, of_database: Option<&Definition>) -> Vec<String> {
    let mut statements = Vec::new();
    let tag = |definition: &Definition| {
        definition
            .collator
            .as_ref()
            .map(|collator| collator.locale.tag().to_owned())
    };
    let wanted = schema.locale.as_deref().and_then(tag);
    let same_order = match &wanted {
        None => " COLLATE \"C\"".to_owned(),
        Some(locale) => format!(" COLLATE {}", public(locale)),
    };
    let own = of_database.map(tag);
    let is_similar = wanted.is_none() || own.as_ref() == Some(&wanted);
    // The C library orders some texts differently from ICU, even for the same language.
    let is_exact = own.as_ref() == Some(&wanted)
        && (wanted.is_none()
            || of_database.is_some_and(|definition| definition.icu_locale.is_some()));
    let mut needs_collation = false;
    for table in schema.tables.values() {
        let bounded = range_columns(table, schema);
        for (_, column) in table
            .visible()
            .filter(|(_, column)| is_collatable(&column.ty))
        {
            // In another order, rows would violate the bounds of their partitions.
            let takes_default = is_exact || is_similar && !bounded.contains(&column.name);
            let default = if takes_default {
                DEFAULT
            } else {
                same_order.as_str()
            };
            let clause = clause(column, default, schema);
            needs_collation |= clause.as_ref() == Some(&same_order);
            statements.extend(clause.map(|clause| {
                let of = table.qualified();
                let name = quote(&column.name);
                format!(
                    "ALTER TABLE {of} ALTER {name} TYPE {}{clause}",
                    column.declared()
                )
            }));
        }
    }
    if needs_collation
        && let Some(locale) = wanted
        && let Ok(definition) = Definition::of_icu(&locale, true)
    {
        let name = public(&locale);
        let options = collation_options(&definition);
        statements.insert(
            0,
            format!("CREATE COLLATION IF NOT EXISTS {name} ({options})"),
        );
    }
    statements
}

/// The names of the columns by whose ranges any table in the same tree may be partitioned.
fn range_columns(table: &Table, schema: &Schema) -> Vec<String> {
    let root = schema.lineage(table.id).last();
    let mut names = Vec::new();
    for id in schema.partitioning.keys() {
        let key = schema
            .partition_key(*id)
            .filter(|key| matches!(key.strategy, Strategy::Range));
        if let (Some(key), Some(parent)) = (key, schema.table(*id))
            && schema.lineage(*id).last() == root
        {
            let used = parent.columns.iter().filter(|column| {
                key.parts.iter().any(|part| match part {
                    KeyPart::Column(id) => *id == column.id,
                    KeyPart::Expression(_, ty) => is_collatable(ty),
                })
            });
            names.extend(used.map(|column| column.name.clone()));
        }
    }
    names
}

const DEFAULT: &str = " COLLATE \"default\"";

/// `None` if the column can stay as it is.
fn clause(column: &Column, default: &str, schema: &Schema) -> Option<String> {
    let definition = column
        .collation
        .and_then(|collation| schema.collation_definition(collation));
    match column.collation {
        // Before version 18 the server would refuse LIKE. The type still ignores case.
        _ if definition.is_some_and(|definition| definition.is_of_mysql()) => {
            Some(DEFAULT.to_owned())
        }
        None | Some(Collation::Default) if *column.ty.element() == Type::Name => None,
        // The column has got the default collation together with its type.
        None if default == DEFAULT && stored::is_converted(column.declared()) => None,
        None | Some(Collation::Default) => Some(default.to_owned()),
        named => Some(collate_clause(named, schema)),
    }
}
