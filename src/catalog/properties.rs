//! Properties of objects that affect no result. Like comments, they are kept for the system
//! catalogs and for dumps. Replicas ignore them.

use pyql_types::id::ObjectId;
use serde::{Deserialize, Serialize};

use super::index_method::Parameters;

/// The properties of a relation, column or domain. `None` stands for the default.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Properties {
    /// The names and values of WITH (…) and SET (…).
    pub parameters: Parameters,
    pub is_unlogged: bool,
    /// `pg_class.relreplident`, and the index that it may name.
    pub replica_identity: Option<(char, Option<ObjectId>)>,
    pub clustered_on: Option<ObjectId>,
    /// CACHE of a sequence.
    pub cache: Option<i64>,
    pub collation: Option<Collation>,
    pub statistics_target: Option<i64>,
    /// `pg_attribute.attstorage`.
    pub storage: Option<char>,
    /// `pg_attribute.attcompression`.
    pub compression: Option<char>,
    /// One of the masks of [`INTERVAL_FIELDS`].
    pub interval_fields: Option<i32>,
}

/// The fields of `interval` that restrict no value, with their masks in a type modifier.
pub const INTERVAL_FIELDS: [(&str, i32); 3] = [
    ("second", 0x1000),
    ("hour to second", 0x1c00),
    ("day to second", 0x1c08),
];

/// The collations that exist. All of them order by bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Collation {
    Default,
    C,
    Posix,
    UcsBasic,
}

impl Properties {
    /// Sets parameters, or with `is_set` false removes those of these names.
    pub fn change_parameters(&mut self, parameters: &[(String, String)], is_set: bool) {
        for parameter in parameters {
            self.parameters.retain(|it| it.0 != parameter.0);
            // There are no TOAST tables, and old dumps say `oids = false`.
            if is_set && !parameter.0.contains('.') && parameter.0 != "oids" {
                self.parameters.push(parameter.clone());
            }
        }
    }
}

impl Collation {
    pub const ALL: [Collation; 4] = [Self::Default, Self::C, Self::Posix, Self::UcsBasic];

    pub fn name(self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::C => "C",
            Self::Posix => "POSIX",
            Self::UcsBasic => "ucs_basic",
        }
    }

    pub fn oid(self) -> u32 {
        match self {
            Self::Default => 100,
            Self::C => 950,
            Self::Posix => 951,
            Self::UcsBasic => 12342,
        }
    }
}
