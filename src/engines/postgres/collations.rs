//! The names of collations in translated queries.

use pyql_catalog::collation::Collation;
use pyql_catalog::schema::Schema;
use pyql_types::name::quote;

/// The collation of the database, as [layouts](crate::layout) name it.
pub(crate) const DEFAULT: &str = "pg_catalog.\"default\"";

/// The collation that compares bytes.
pub(crate) const BYTES: &str = "pg_catalog.\"C\"";

/// The qualified name of a collation.
pub(crate) fn name(collation: Collation, schema: &Schema) -> Option<String> {
    match collation.built_in_name() {
        Some(name) => Some(format!("pg_catalog.{}", quote(name))),
        // Only one of several sources has the collation.
        None if schema
            .sources()
            .any(|source| source.share.adopted.is_some()) =>
        {
            None
        }
        None => schema
            .user_collation(collation)
            .map(|object| object.namespace.qualify(&object.name)),
    }
}
