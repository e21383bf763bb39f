//! Turns the difference of two access control lists into GRANT and REVOKE.

use pyql_catalog::privilege::{Grant, Grants, Privileges, Role};
use pyql_types::name::joined;

use super::roles::RoleMap;

/// The first version of PostgreSQL with the privilege MAINTAIN.
const MAINTAIN_SINCE: i32 = 17;

/// The grants of a list whose grantees and grantors the server has.
pub(super) fn mapped(grants: &Grants, roles: RoleMap<'_>) -> Grants {
    let is_known = |role: Role| role == Role::Owner || roles.name(role).is_some();
    let unknown = if roles.server.version < MAINTAIN_SINCE {
        Privileges::MAINTAIN
    } else {
        Privileges::NONE
    };
    let mut known = Grants::default();
    for grant in &grants.0 {
        if is_known(grant.grantee) && is_known(grant.grantor) {
            known.add(Grant {
                privileges: grant.privileges - unknown,
                options: grant.options - unknown,
                ..*grant
            });
        }
    }
    known
}

/// A GRANT or REVOKE without its object.
pub(super) struct GrantChange {
    /// The words before the privileges.
    verb: &'static str,
    privileges: Privileges,
    /// `TO` or `FROM`.
    preposition: &'static str,
    pub(super) grantee: Role,
    /// The words after the grantee.
    pub(super) ending: &'static str,
    pub(super) grantor: Role,
}

impl GrantChange {
    /// The statement up to the grantee. `column` is empty, or a name in parentheses.
    pub(super) fn start(&self, column: &str, object: &str) -> String {
        let words = self
            .privileges
            .each()
            .map(|(.., word)| format!("{word}{column}"));
        format!(
            "{} {} ON {object} {} ",
            self.verb,
            joined(words),
            self.preposition
        )
    }
}

/// Each grant of `all` with the privileges and options that `other` does not give in the same way.
fn beyond<'a>(all: &'a Grants, other: &'a Grants) -> impl DoubleEndedIterator<Item = Grant> + 'a {
    all.0.iter().map(|grant| {
        let mut same = other.0.iter();
        match same.find(|same| (same.grantee, same.grantor) == (grant.grantee, grant.grantor)) {
            Some(same) => Grant {
                privileges: grant.privileges - same.privileges,
                options: grant.options - same.options,
                ..*grant
            },
            None => *grant,
        }
    })
}

/// Revokes what `had` gives and `kept` does not. Later grants may depend on earlier ones, and go first.
pub(super) fn revocations(had: &Grants, kept: &Grants) -> Vec<GrantChange> {
    let each = beyond(had, kept).rev().flat_map(|lost| {
        let parts = [
            ("REVOKE", lost.privileges),
            ("REVOKE GRANT OPTION FOR", lost.options - lost.privileges),
        ];
        parts.map(|(verb, privileges)| GrantChange {
            verb,
            privileges,
            preposition: "FROM",
            grantee: lost.grantee,
            ending: " CASCADE",
            grantor: lost.grantor,
        })
    });
    each.filter(|change| !change.privileges.is_empty())
        .collect()
}

/// Grants what `wanted` gives and `had` does not.
pub(super) fn additions(had: &Grants, wanted: &Grants) -> Vec<GrantChange> {
    let each = beyond(wanted, had).flat_map(|new| {
        let parts = [
            ("", new.privileges - new.options),
            (" WITH GRANT OPTION", new.options),
        ];
        parts.map(|(ending, privileges)| GrantChange {
            verb: "GRANT",
            privileges,
            preposition: "TO",
            grantee: new.grantee,
            ending,
            grantor: new.grantor,
        })
    });
    each.filter(|change| !change.privileges.is_empty())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(changes: &[GrantChange]) -> Vec<String> {
        let each = changes.iter();
        each.map(|change| format!("{}x{}", change.start("", "t"), change.ending))
            .collect()
    }

    #[test]
    fn only_the_difference_is_sent() {
        let list = |privileges, options| {
            Grants(vec![Grant {
                options,
                ..Grant::by_owner(Role::Public, privileges)
            }])
        };
        let had = list(Privileges::SELECT | Privileges::DELETE, Privileges::SELECT);
        let has = list(Privileges::SELECT | Privileges::INSERT, Privileges::INSERT);
        assert_eq!(
            texts(&revocations(&had, &has)),
            [
                "REVOKE DELETE ON t FROM x CASCADE",
                "REVOKE GRANT OPTION FOR SELECT ON t FROM x CASCADE"
            ]
        );
        assert_eq!(
            texts(&additions(&had, &has)),
            ["GRANT INSERT ON t TO x WITH GRANT OPTION"]
        );
        assert!(additions(&has, &has).is_empty() && revocations(&has, &has).is_empty());
    }
}
