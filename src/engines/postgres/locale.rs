//! Compares the locale of a database with that of a data cluster.

use pyql_catalog::collation::{Collation, Definition};
use pyql_catalog::partition::{KeyPart, Strategy};
use pyql_catalog::schema::{Column, Schema, Table};
use pyql_engine::StorageError;
use pyql_expression::collated::is_collatable;
use pyql_types::Type;
use pyql_types::name::public;

use crate::ddl::named_objects::{collate_clause, collation_options};
use crate::source::connection::SourceConnection;

/// The provider and the locales of the database, as options of CREATE DATABASE. The columns of
/// `pg_database` depend on the version.
pub(crate) const LOCALE: &str = "
    SELECT CASE d ->> 'datlocprovider' WHEN 'i' THEN 'icu' WHEN 'b' THEN 'builtin' ELSE 'libc' END,
        coalesce(d ->> 'datlocale', d ->> 'daticulocale', '') || CASE WHEN d ->> 'daticurules' <> '' THEN ' with rules' ELSE '' END,
        d ->> 'datcollate', d ->> 'datctype'
    FROM pg_database AS listed, pg_catalog.to_jsonb(listed) AS d WHERE datname = current_database()";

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
pub(crate) async fn read(
    connection: &mut SourceConnection,
) -> Result<Option<Definition>, StorageError> {
    let found = connection.texts(LOCALE).await?.pop();
    Ok(found.and_then(|row| locale(&row).ok()))
}

/// How the default collation of a database relates to that of a data cluster.
pub(crate) struct DefaultOrder {
    /// The cluster's locale; `None` for the order of bytes.
    wanted: Option<String>,
    /// Whether both are for the same language, or both sort by bytes.
    pub(crate) is_same: bool,
    /// Whether they sort all texts alike. The C library differs from ICU, even for the same language.
    pub(crate) is_exact: bool,
}

impl DefaultOrder {
    pub(crate) fn new(schema: &Schema, of_database: Option<&Definition>) -> DefaultOrder {
        let tag = |definition: &Definition| {
            let collator = definition.collator.as_ref();
            collator.map(|collator| collator.locale.tag().to_owned())
        };
        let wanted = schema.locale.as_deref().and_then(tag);
        let is_same = of_database.map(tag).as_ref() == Some(&wanted);
        let is_icu = of_database.is_some_and(|definition| definition.icu_locale.is_some());
        DefaultOrder {
            is_exact: is_same && (wanted.is_none() || is_icu),
            is_same,
            wanted,
        }
    }

    /// The COLLATE clause for a column of a released mirror, after the statement that it needs, if any.
    /// If the database has another locale than the data cluster, that creates a collation for the latter.
    pub(crate) fn clause(
        &self,
        table: &Table,
        column: &Column,
        schema: &Schema,
    ) -> (String, String) {
        let collation = column
            .collation
            .or_else(|| schema.type_collation(column.declared()));
        let definition = collation.and_then(|collation| schema.collation_definition(collation));
        let is_default = matches!(collation, None | Some(Collation::Default));
        // In another order, rows would violate the bounds of their partitions.
        let is_similar = (self.is_same || self.wanted.is_none())
            && !range_columns(table, schema).contains(&column.name);
        let has_own_order = is_collatable(&column.ty) && *column.ty.element() != Type::Name;
        match &self.wanted {
            // Before version 18 the server would refuse LIKE. The type still ignores case.
            _ if definition.is_some_and(|definition| definition.is_of_mysql()) => {
                Default::default()
            }
            _ if !is_default || !has_own_order || self.is_exact || is_similar => {
                (String::new(), collate_clause(column.collation, schema))
            }
            None => (String::new(), " COLLATE \"C\"".to_owned()),
            Some(locale) => {
                let name = public(locale);
                let options = Definition::of_icu(locale, true).map(|own| collation_options(&own));
                let create = options
                    .map(|options| format!("CREATE COLLATION IF NOT EXISTS {name} ({options}); "));
                (create.unwrap_or_default(), format!(" COLLATE {name}"))
            }
        }
    }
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
