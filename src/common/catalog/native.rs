//! Native mode: all replicas are PostgreSQL databases that give the same answers. These servers
//! then define the order of text and the results of built-in functions.

use std::fmt;
use std::sync::Arc;

use pyql_macros::Msgpack;
use serde::{Deserialize, Serialize};

/// Whether a data cluster is in native mode.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum NativeMode {
    /// The mode begins by itself once a PostgreSQL source serves and all replicas qualify.
    #[default]
    Undecided,
    /// The owner has ended the mode. It begins again only on command.
    Off,
    /// Queries are pushed down only to servers that match this profile.
    On(Arc<ServerProfile>),
}

impl NativeMode {
    /// The profile of the replicas; `None` outside native mode.
    pub fn profile(&self) -> Option<&ServerProfile> {
        match self {
            NativeMode::On(profile) => Some(profile.as_ref()),
            NativeMode::Undecided | NativeMode::Off => None,
        }
    }

    /// Whether the servers define the answers.
    pub fn is_on(&self) -> bool {
        self.profile().is_some()
    }

    /// Whether this is the default, which is not stored.
    pub fn is_undecided(&self) -> bool {
        *self == NativeMode::Undecided
    }
}

/// The properties of a PostgreSQL database on which its answers depend.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub struct ServerProfile {
    /// The major version, such as 15.
    pub version: i32,
    /// The provider of the default collation: `libc`, `icu` or `builtin`.
    pub provider: String,
    /// The locale of the default collation, such as `en_US.utf8`.
    pub locale: String,
    /// `LC_CTYPE`, which defines letters and their case.
    pub ctype: String,
    /// The version of the default collation; empty if the provider reports none.
    pub collation_version: String,
    /// The versions of the C library and of ICU. They matter only for named collations.
    pub libraries: String,
}

impl ServerProfile {
    /// Names the first property in which a database differs from the `expected` profile.
    pub fn difference(&self, expected: &ServerProfile) -> Option<String> {
        if self.version != expected.version {
            let found = self.version;
            let expected = expected.version;
            return Some(format!("major version {found} instead of {expected}"));
        }
        let properties = [
            ("collation provider", &self.provider, &expected.provider),
            ("locale", &self.locale, &expected.locale),
            ("LC_CTYPE", &self.ctype, &expected.ctype),
            (
                "collation version",
                &self.collation_version,
                &expected.collation_version,
            ),
        ];
        let (name, found, expected) = properties
            .into_iter()
            .find(|property| property.1 != property.2)?;
        Some(format!("{name} \"{found}\" instead of \"{expected}\""))
    }

    /// Whether the default collation has only the letters of ASCII.
    pub fn knows_only_ascii(&self) -> bool {
        let locale = if self.provider == "libc" {
            &self.ctype
        } else {
            &self.locale
        };
        matches!(locale.as_str(), "C" | "POSIX")
    }

    /// Whether the default collation sorts text by its bytes.
    pub fn orders_by_bytes(&self) -> bool {
        self.provider == "builtin"
            || self.provider == "libc" && matches!(self.locale.as_str(), "C" | "POSIX" | "C.utf8")
    }
}

impl fmt::Display for ServerProfile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "PostgreSQL {} with the {} locale {}",
            self.version, self.provider, self.locale
        )
    }
}
