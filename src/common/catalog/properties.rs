//! Properties of objects that affect no stored row. Like comments, they are kept for the system
//! catalogs and for dumps. Among the replicas, only a PostgreSQL source gets them.

use pyql_macros::Msgpack;
use pyql_types::id::ObjectId;
use serde::{Deserialize, Serialize};

use super::collation::Collation;
use super::index_method::Parameters;

/// The prefix of the parameters of a table's TOAST table, which exists only in PostgreSQL.
pub const TOAST: &str = "toast.";

/// The properties of a relation, column or domain. `None` stands for the default.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Msgpack)]
#[serde(default)]
pub struct Properties {
    /// The names and values of WITH (…) and SET (…).
    pub parameters: Parameters,
    /// Whether the relation was declared `UNLOGGED`.
    pub is_unlogged: bool,
    /// `pg_class.relreplident`, and the index that it may name.
    pub replica_identity: Option<(char, Option<ObjectId>)>,
    /// The index of `CLUSTER ON`.
    pub clustered_on: Option<ObjectId>,
    /// CACHE of a sequence.
    pub cache: Option<i64>,
    /// The collation of a domain.
    pub collation: Option<Collation>,
    /// The value of `ALTER COLUMN … SET STATISTICS`.
    pub statistics_target: Option<i64>,
    /// `pg_attribute.attstorage`.
    pub storage: Option<char>,
    /// `pg_attribute.attcompression`.
    pub compression: Option<char>,
    /// `NO INHERIT` of a check.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_no_inherit: bool,
    /// The values of `ALTER INDEX … SET STATISTICS`, each after the number of its column.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub index_statistics: Vec<(u16, i64)>,
    /// The name that the NOT NULL constraint of a column or domain was given.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_null_name: Option<String>,
    /// Whether a column has got NOT NULL from a table after INHERITS, and has not declared it itself.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub inherits_not_null: bool,
    /// The unique name of the built-in function that is the `subtype_diff` of a range type.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subtype_diff: Option<String>,
}

impl Properties {
    /// The statistics target of the column of an index with this number.
    pub fn index_statistics_target(&self, number: u16) -> Option<i64> {
        let mut all = self.index_statistics.iter();
        all.find(|own| own.0 == number).map(|own| own.1)
    }

    /// Sets parameters, or with `is_set` false removes those of these names.
    pub fn change_parameters(&mut self, parameters: &[(String, String)], is_set: bool) {
        for parameter in parameters {
            self.parameters.retain(|existing| existing.0 != parameter.0);
            // Old dumps say `oids = false`.
            if is_set && parameter.0 != "oids" {
                self.parameters.push(parameter.clone());
            }
        }
    }
}
