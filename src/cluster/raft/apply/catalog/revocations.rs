//! Keeps a GRANT that its sender has given up from undoing a later REVOKE.
//!
//! This is for the changes that [ignore](crate::command::CatalogChange::ignores_revocations) unrelated
//! revocations. Only somebody who may revoke the granted privilege can make such a change outdated.

use std::collections::BTreeMap;

use pyql_catalog::role::{Granted, Sharing};
use pyql_catalog::{Catalog, UserKind};
use pyql_types::id::{ClusterId, Index, UserId};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::command::CatalogCommand;

/// The indexes of the last revocations. Pairs of objects and grantees could be too many to keep.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Revocations {
    /// By the role or data cluster that was revoked.
    objects: BTreeMap<Uuid, Index>,
    grantees: BTreeMap<UserId, Index>,
    /// The last revocation that has named no grantees, but replaced their list.
    everybody: Index,
}

/// The roles or the data cluster that a command grants or revokes, and the users that it names.
fn parts(command: &CatalogCommand) -> Option<(Sharing, Vec<Uuid>, &[UserId])> {
    match command {
        CatalogCommand::Roles(change) => {
            let objects = match &change.granted {
                Granted::Roles(roles, _) => roles.iter().map(|role| role.0).collect(),
                Granted::OnCluster(cluster, _) => vec![cluster.0],
            };
            let kind = if change.is_revoke {
                Sharing::Revoke
            } else {
                Sharing::Grant
            };
            Some((kind, objects, change.grantees.as_slice()))
        }
        CatalogCommand::Share {
            cluster,
            change,
            users,
        } => Some((*change, vec![cluster.0], users.as_slice())),
        CatalogCommand::SetAccess { cluster, access } => {
            Some((Sharing::Replace, vec![cluster.0], access.as_slice()))
        }
        CatalogCommand::AlterUser {
            id,
            kind: Some(kind),
            ..
        } => {
            let kind = if *kind == UserKind::Admin {
                Sharing::Grant
            } else {
                Sharing::Revoke
            };
            Some((kind, vec![id.0], std::slice::from_ref(id)))
        }
        _ => None,
    }
}

impl Revocations {
    pub(super) fn is_empty(&self) -> bool {
        *self == Revocations::default()
    }

    /// Records a command that was applied to the catalog.
    pub(super) fn note(&mut self, index: Index, command: &CatalogCommand, catalog: &Catalog) {
        let Some((kind, objects, users)) = parts(command) else {
            return;
        };
        match kind {
            Sharing::Grant => return,
            Sharing::Revoke => self
                .grantees
                .extend(users.iter().map(|user| (*user, index))),
            Sharing::Replace => self.everybody = index,
        }
        self.objects
            .extend(objects.into_iter().map(|object| (object, index)));
        self.grantees.retain(|id, _| catalog.users.contains_key(id));
        self.objects.retain(|id, _| {
            catalog.users.contains_key(&UserId(*id)) || catalog.cluster(ClusterId(*id)).is_some()
        });
    }

    /// Whether something that a command grants may have been revoked after an index.
    pub(super) fn overtake(&self, command: &CatalogCommand, checked_at: Index) -> bool {
        let is_later = |index: Option<&Index>| index.is_some_and(|index| *index > checked_at);
        parts(command).is_some_and(|(kind, objects, users)| {
            kind != Sharing::Revoke
                && objects
                    .iter()
                    .any(|object| is_later(self.objects.get(object)))
                && (self.everybody > checked_at
                    || users.iter().any(|user| is_later(self.grantees.get(user))))
        })
    }
}
