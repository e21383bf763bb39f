//! The users who have written stored code.
//!
//! A function, trigger, view or policy runs in the session of whoever uses it. Inside its data
//! cluster it has the privileges that PostgreSQL gives it. Outside, over users, roles, data
//! clusters, nodes and endpoints, it may do and see only what each of its authors may.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_macros::Msgpack;
use pyql_types::id::{ObjectId, TableId, UserId};
use serde::{Deserialize, Serialize};

use super::actor::Roles;
use super::privilege::Role;
use super::schema::Schema;
use super::stored_sql::StoredSql;
use super::{Catalog, User};

/// A set of users. It is empty for a statement that involves no stored code.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub struct Authors(Option<Arc<BTreeSet<UserId>>>);

impl Authors {
    /// Stands for an author who was not recorded. No user has this id, so it has no privileges.
    pub const UNKNOWN: UserId = UserId(uuid::Uuid::nil());

    /// Whether no author is recorded.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The user ids of the authors.
    pub fn iter(&self) -> impl Iterator<Item = UserId> {
        self.0.iter().flat_map(|ids| ids.iter().copied())
    }

    /// Whether each author still exists and satisfies `may`.
    pub fn all<U>(&self, users: &BTreeMap<UserId, Arc<U>>, may: impl Fn(&U) -> bool) -> bool {
        self.iter()
            .all(|id| users.get(&id).is_some_and(|user| may(user)))
    }
}

impl Extend<UserId> for Authors {
    fn extend<I: IntoIterator<Item = UserId>>(&mut self, added: I) {
        for id in added {
            let ids = self.0.get_or_insert_default();
            if !ids.contains(&id) {
                Arc::make_mut(ids).insert(id);
            }
        }
    }
}

impl FromIterator<UserId> for Authors {
    fn from_iter<I: IntoIterator<Item = UserId>>(ids: I) -> Authors {
        let mut authors = Authors::default();
        authors.extend(ids);
        authors
    }
}

impl Schema {
    /// Whether an object is a routine or a view, a table with a trigger or a policy, or a table or
    /// domain with an expression that calls a routine.
    pub fn has_code(&self, oid: u32) -> bool {
        let id = TableId(oid);
        self.routines.contains_key(&ObjectId(oid))
            || self.views.contains_key(&id)
            || !self.triggers_of(id).is_empty()
            || !self.privileges_of(oid).policies.is_empty()
            || self.called_by(oid).next().is_some()
    }

    /// The routines that the defaults, generated columns and checks of a table call, or the default
    /// of a domain.
    pub fn called_by(&self, oid: u32) -> impl Iterator<Item = ObjectId> {
        let of_table = self.table(TableId(oid)).into_iter().flat_map(|table| {
            let columns = table.columns.iter();
            let of_columns =
                columns.flat_map(|column| column.default.iter().chain(&column.generated));
            of_columns.chain(table.checks.iter().map(|check| &check.expression))
        });
        let domain = self.types.get(&ObjectId(oid));
        let of_domain = domain.and_then(|domain| domain.default.as_ref());
        of_table.chain(of_domain).flat_map(StoredSql::calls)
    }

    /// The users who have created or changed an object; none if it has no code.
    pub fn recorded_authors(&self, oid: u32) -> Authors {
        if !self.has_code(oid) {
            return Authors::default();
        }
        let recorded = self.authors.get(&oid).cloned();
        recorded.unwrap_or_else(|| [Authors::UNKNOWN].into_iter().collect::<Authors>())
    }

    /// The users whose privileges limit the code of an object. Its owner is one of them, so that an
    /// admin who loads a dump does not lend the code in it an admin's privileges.
    pub fn authors_of(&self, oid: u32, roles: &Roles) -> Authors {
        let mut authors = self.recorded_authors(oid);
        if !authors.is_empty() {
            authors.extend([match self.owner_of(oid) {
                Some(Role::User(owner)) => owner,
                _ => roles.owner,
            }]);
        }
        authors
    }
}

impl Catalog {
    /// Fails with 42501 unless each author of the running code `may` do what it asks for.
    pub fn check_authors(&self, authors: &Authors, may: impl Fn(&User) -> bool) -> Result<()> {
        let mut users = authors.iter().map(|id| self.users.get(&id));
        let Some(lacking) = users.find(|user| !user.is_some_and(|user| may(user))) else {
            return Ok(());
        };
        let author = lacking.map_or("a dropped or unknown user".to_owned(), |user| {
            format!("\"{}\"", user.name)
        });
        let message = format!("permission denied for stored code of {author}");
        Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
            .detail(
                "Outside its database, a function, trigger, view or policy may do only what its owner and all who have written it may.",
            )
            .hint("Run the statement directly, or create the object again as a user who may."))
    }
}
