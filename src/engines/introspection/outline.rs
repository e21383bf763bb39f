//! What a source's catalog says about its relations. It is read apart from the
//! [definitions](crate::definitions), so that their result can be compared with it.

use pyql_macros::Msgpack;
use serde::{Deserialize, Serialize};

/// A table or a view of a source.
#[derive(Clone, Debug, Default, Serialize, Deserialize, Msgpack)]
pub struct Outline {
    /// The [object](crate::definitions::Definition::object) of its definition.
    pub object: String,
    /// For a partition, the object of the table that defines its columns. Otherwise `object`.
    pub root: String,
    /// The name of its schema.
    pub namespace: String,
    /// The name, unqualified and without quotes.
    pub name: String,
    /// The columns in their order: each name with its [`description`], which is empty if the types
    /// are not expected to be the same.
    pub columns: Vec<(String, String)>,
    /// What else belongs to it, as reports name it before `of table`, such as `index i`.
    pub parts: Vec<String>,
}

/// Describes a column. `ty` is as `format_type` prints it with an empty search path.
pub fn description(ty: &str, not_null: bool, is_generated: bool, is_identity: bool) -> String {
    let words = [
        (not_null, " NOT NULL"),
        (is_generated, " GENERATED"),
        (is_identity, " IDENTITY"),
    ];
    // Which names need quotes depends on the version.
    let mut text = ty.replace('"', "");
    text.extend(words.iter().filter(|word| word.0).map(|word| word.1));
    text
}
