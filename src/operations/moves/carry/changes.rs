//! Carries the [direct changes](crate::drift) of a serving source's roles, owners and grants.
//!
//! Only the difference is applied, so the grants and revocations that exist only in pyql stay.

use std::collections::{BTreeMap, BTreeSet};

use pyql_catalog::change::SchemaChange;
use pyql_catalog::object_privileges::{DefaultGrants, ObjectPrivileges, PrivilegeChange};
use pyql_catalog::privilege::{Grant, Grants, Role};
use pyql_catalog::role::{Attributes, predefined_named};
use pyql_catalog::schema::{Namespace, Schema};
use pyql_catalog::source::Carried;
use pyql_introspection::access::{Access, Target};
use pyql_introspection::definitions::{Definitions, Report};
use pyql_introspection::parts::{GrantPart, Part, PartChange, PartKind};
use pyql_raft::command::CatalogCommand;
use pyql_source::import::catalog_of_roles;
use pyql_types::id::{ObjectId, TableId, UserId};

use super::roles::{RoleIds, role_id};
use super::{Importer, grants, refusal, views};
use crate::agent::Agent;
use crate::drift::Refusals;
use crate::failure::Result;
use crate::work::{ImportTransaction, MoveContext};

/// The users who stand for the roles that direct changes name.
pub(crate) struct FollowedRoles {
    ids: RoleIds,
    /// The owner of the data cluster.
    owner: UserId,
    /// The users whose roles were dropped or renamed. A role that has their name now is another.
    ended: BTreeSet<UserId>,
}

impl FollowedRoles {
    fn role(&self, name: &str) -> Option<Role> {
        let id = self.ids.get(name).copied().or(predefined_named(name));
        let of_database = (name == "pg_database_owner").then_some(Role::DatabaseOwner);
        of_database.or(id.map(Role::User))
    }
}

fn role_names(part: &Part) -> Vec<&String> {
    match &part.kind {
        PartKind::Owner(name) | PartKind::Role(name) => vec![name],
        PartKind::Grant(grant) | PartKind::Withheld(grant) => {
            grant.grantee.iter().chain(&grant.grantor).collect()
        }
        _ => Vec::new(),
    }
}

/// Notes which roles have ended. Returns the roles that the data cluster needs, unless all are known
/// and unchanged.
fn roles_to_read(
    roles: &mut FollowedRoles,
    changes: &[&PartChange],
    definitions: &Definitions,
) -> Option<BTreeSet<String>> {
    let new = changes.iter().filter_map(|change| change.after());
    let mut named: BTreeSet<_> = new.flat_map(role_names).cloned().collect();
    let used = definitions.access.iter().flat_map(|access| &access.roles);
    named.extend(
        used.filter(|role| !role.is_unused)
            .map(|role| role.name.clone()),
    );
    let old = changes.iter().filter_map(|change| change.before());
    let mut mentioned = old.flat_map(role_names).chain(&named);
    let mut is_due = mentioned.any(|name| roles.role(name).is_none());
    for change in changes {
        is_due |= matches!(change.part().kind, PartKind::Role(_));
        if let Some(PartKind::Role(name)) = change.before().map(|old| &old.kind)
            && change.after().is_none_or(|new| role_names(new) != [name])
            && let Some(id) = roles.ids.get(name).filter(|id| **id != roles.owner)
        {
            roles.ended.insert(*id);
        }
    }
    is_due.then_some(named)
}

/// Creates the roles that the changes and definitions name, and updates those that have changed.
pub(crate) async fn follow_roles(
    work: &mut ImportTransaction,
    (site, agent): (&MoveContext, &Agent),
    changes: &[&PartChange],
    definitions: &Definitions,
) -> Result<FollowedRoles> {
    let mut carried = work.source.carried.clone();
    let importer = Importer::new(site, carried.admin)?;
    let known = carried.role_names.iter();
    let mut roles = FollowedRoles {
        ids: known.map(|(id, name)| (name.clone(), *id)).collect(),
        owner: importer.owner.id,
        ended: BTreeSet::new(),
    };
    if let Some(named) = roles_to_read(&mut roles, changes, definitions) {
        let access = agent.roles().await?;
        let source = work.source.database;
        let access = importer.narrow(access, named, source, &carried);
        importer.end_roles(&roles.ended, &mut carried).await?;
        let report = &mut Report::default();
        // The logins are followed by themselves, with their attributes.
        let ids = if importer.trusts_source && !carried.passwords.is_empty() {
            importer
                .create_roles(&access, source, &mut carried, report)
                .await?
        } else {
            importer
                .carry_roles(&access, source, &mut carried, report)
                .await?
        };
        importer.note_names(&access, &ids, &mut carried);
        for (name, id) in ids {
            roles.ids.entry(name).or_insert(id);
        }
        work.source_mut().carried = carried;
    }
    work.statements.roles = catalog_of_roles(roles.ids.clone());
    Ok(roles)
}

impl Importer<'_> {
    /// Keeps of all roles of the server those that were carried, and the `named` ones with their groups.
    fn narrow(
        &self,
        mut access: Access,
        mut named: BTreeSet<String>,
        source: uuid::Uuid,
        carried: &Carried,
    ) -> Access {
        loop {
            let members = access
                .roles
                .iter()
                .filter(|role| named.contains(&role.name));
            let groups = members.flat_map(|role| role.member_of.keys());
            let groups: Vec<_> = groups
                .filter(|name| !named.contains(*name))
                .cloned()
                .collect();
            if groups.is_empty() {
                break;
            }
            named.extend(groups);
        }
        let origin = self.origin(source, carried);
        let is_mapped = |name: &String| {
            let mut names = carried.role_names.iter();
            names.any(|(id, known)| {
                known == name && *id != self.owner.id && !carried.roles.contains_key(id)
            })
        };
        let login = access.login.clone();
        access.roles.retain_mut(|role| {
            let is_named = named.contains(&role.name);
            role.is_unused &= self.trusts_source && !is_named;
            let is_carried = carried.roles.contains_key(&role_id(&origin, &role.name));
            (is_named || is_carried || role.is_superuser || role.name == login)
                && !is_mapped(&role.name)
        });
        access
    }

    /// Takes the passwords from users whose names may be those of other roles now.
    async fn end_roles(&self, ended: &BTreeSet<UserId>, carried: &mut Carried) -> Result<()> {
        for id in ended {
            if !carried.roles.contains_key(id) || self.check_managed(*id, carried).is_err() {
                continue;
            }
            // No version is 0, so all that the source has for this name is carried again.
            carried.roles.insert(*id, 0);
            carried
                .passwords
                .entry(*id)
                .and_modify(|version| *version = 0);
            let command = CatalogCommand::AlterUser {
                id: *id,
                verifier: None,
                without_password: true,
                kind: None,
                attributes: Attributes::default(),
            };
            refusal(self.admin.change(command).await)?;
        }
        Ok(())
    }
}

/// The privileges that are being changed.
struct Edits<'a> {
    schema: &'a Schema,
    roles: &'a FollowedRoles,
    objects: BTreeMap<u32, ObjectPrivileges>,
    defaults: BTreeMap<ObjectId, DefaultGrants>,
}

impl Edits<'_> {
    fn object(&mut self, oid: u32) -> &mut ObjectPrivileges {
        let schema = self.schema;
        self.objects
            .entry(oid)
            .or_insert_with(|| schema.privileges_of(oid).clone())
    }

    /// Returns `false` if the owner's role is not carried.
    fn set_owner(&mut self, oid: u32, name: &str) -> bool {
        let role = self.roles.role(name);
        let usual = [Role::User(self.roles.owner), Role::DatabaseOwner];
        let of_public = (oid == Namespace::Public.oid()).then_some(Role::DatabaseOwner);
        let privileges = self.object(oid);
        privileges.owner = role.filter(|role| !usual.contains(role)).or(of_public);
        if let Some(role) = role {
            privileges.map_grants(|grants| grants.replacing(role, Role::Owner));
        }
        role.is_some()
    }

    /// The list that has a grant, with the owner of its objects.
    fn list(
        &mut self,
        oid: Option<u32>,
        part: &Part,
        grant: &GrantPart,
    ) -> Option<(&mut Grants, Role)> {
        let schema = self.schema;
        let usual = Role::User(self.roles.owner);
        if let Target::Future(namespace, kind) = &part.subject {
            let role = self.roles.role(grant.grantor.as_ref()?)?;
            let owner = (role != usual).then_some(role);
            let namespace = match namespace {
                Some(name) => Some(schema.namespace_named(name)?.oid()),
                None => None,
            };
            let initial = DefaultGrants::initial(owner, namespace, *kind);
            let key = |entry: &DefaultGrants| (entry.owner, entry.namespace, entry.kind);
            let mut all = self.defaults.iter().chain(schema.default_grants.iter());
            let found = all.find(|(_, entry)| key(entry) == key(&initial));
            let unused = ObjectId(schema.next_object + self.defaults.len() as u32);
            let (id, entry) = found.map_or((unused, initial), |(id, entry)| (*id, entry.clone()));
            return Some((&mut self.defaults.entry(id).or_insert(entry).grants, role));
        }
        let oid = oid?;
        let kind = schema.privilege_kind(oid)?;
        let privileges = self.object(oid);
        let owner = privileges.owner.filter(|role| *role != Role::DatabaseOwner);
        let list = match &part.column {
            Some(name) => {
                let (_, column) = schema.heading(TableId(oid))?.column_named(name)?;
                privileges.columns.entry(column.id).or_default()
            }
            None => privileges.grants.get_or_insert_with(|| kind.usual_grants()),
        };
        Some((list, owner.unwrap_or(usual)))
    }

    /// Adds or removes what the grant of `part` has, and that of `other` lacks.
    fn change_grant(
        &mut self,
        oid: Option<u32>,
        [part, other]: [Option<&Part>; 2],
        adds: bool,
    ) -> Option<()> {
        let part = part?;
        let (PartKind::Grant(grant) | PartKind::Withheld(grant)) = &part.kind else {
            return None;
        };
        let mut privileges = grant.privileges;
        let mut options = grant.options;
        if let Some(PartKind::Grant(kept)) = other.map(|other| &other.kind) {
            privileges = privileges - kept.privileges;
            options = options - kept.options;
        }
        let roles = self.roles;
        let grantee = grant
            .grantee
            .as_ref()
            .map_or(Some(Role::Public), |name| roles.role(name))?;
        let grantor = grant.grantor.as_ref().and_then(|name| roles.role(name));
        let (list, owner) = self.list(oid, part, grant)?;
        let changed = Grant {
            grantee,
            grantor: grantor.filter(|role| *role != owner).unwrap_or(Role::Owner),
            privileges,
            options,
        };
        // A superuser's grants are not the owner's, although one user stands for both.
        if grantee == owner {
            return None;
        }
        if adds {
            list.add(Grant {
                privileges: privileges | options,
                ..changed
            });
        } else {
            list.remove(changed);
        }
        Some(())
    }
}

/// Applies the changes of owners and grants.
pub(crate) async fn follow_access(
    work: &mut ImportTransaction,
    roles: &FollowedRoles,
    changes: &[&PartChange],
) -> Result<Refusals> {
    let (steps, refusals) = access_steps(work, roles, changes);
    if !steps.is_empty() {
        work.statements.change(steps).await?;
    }
    Ok(refusals)
}

/// Revokes first, then changes owners, and then grants. It refuses an owner whose role is not carried, if the
/// object would then lend the privileges of the data cluster's owner.
fn access_steps(
    work: &ImportTransaction,
    roles: &FollowedRoles,
    changes: &[&PartChange],
) -> (Vec<SchemaChange>, Refusals) {
    let schema = work.schema();
    let mut edits = Edits {
        schema: &schema,
        roles,
        objects: BTreeMap::new(),
        defaults: BTreeMap::new(),
    };
    let has_ended = |role: Role| matches!(role, Role::User(id) if roles.ended.contains(&id));
    for (oid, privileges) in schema.privileges.iter() {
        if privileges.holders().any(has_ended) {
            edits.object(*oid).map_grants(|grants| {
                let kept = grants.0.iter().filter(|grant| !has_ended(grant.grantee));
                Grants(kept.copied().collect())
            });
        }
    }
    let mut of_access = Vec::new();
    for change in changes {
        if matches!(change.part().kind, PartKind::Owner(_) | PartKind::Grant(_)) {
            let mut parts = change.before().into_iter().chain(change.after());
            let oid = parts.find_map(|part| grants::find(work, &part.subject));
            of_access.push((oid, change.before(), change.after()));
        } else if matches!(change.part().kind, PartKind::Withheld(_)) {
            of_access.push((None, change.after(), change.before()));
        }
    }
    for &(oid, old, new) in &of_access {
        edits.change_grant(oid, [old, new], false);
    }
    let mut refusals = Refusals::new();
    for &(oid, _, new) in &of_access {
        if let (Some(oid), Some(part)) = (oid, new)
            && let PartKind::Owner(name) = &part.kind
            && !edits.set_owner(oid, name)
            && (schema.views.contains_key(&TableId(oid))
                || schema.routines.contains_key(&ObjectId(oid)))
        {
            refusals.insert(part.id.clone(), format!("role {name} cannot be created"));
        }
    }
    for &(oid, old, new) in &of_access {
        edits.change_grant(oid, [new, old], true);
    }

    let mut steps = Vec::new();
    for (oid, mut privileges) in edits.objects {
        privileges.columns.retain(|_, grants| !grants.0.is_empty());
        if privileges != *schema.privileges_of(oid) {
            steps.push(PrivilegeChange::Put(oid, Box::new(privileges)));
        }
    }
    for (id, defaults) in edits.defaults {
        let initial = DefaultGrants::initial(defaults.owner, defaults.namespace, defaults.kind);
        let new = (!defaults.grants.is_like(&initial.grants)).then_some(defaults);
        if schema.default_grants.get(&id) != new.as_ref() {
            steps.push(PrivilegeChange::Defaults(id, new));
        }
    }
    let steps = steps.into_iter().map(SchemaChange::Privileges).collect();
    (steps, refusals)
}

/// Gives the objects from the oid `first_new` on the owners and the grants that they have in the source.
pub(crate) async fn give_privileges(
    work: &mut ImportTransaction,
    roles: &FollowedRoles,
    definitions: &Definitions,
    first_new: u32,
) -> Result<()> {
    let Some(mut access) = definitions.access.clone() else {
        return Ok(());
    };
    access
        .objects
        .retain(|object| grants::find(work, &object.target).is_some_and(|oid| oid >= first_new));
    let mut carried = Carried {
        roles: work.source.carried.roles.clone(),
        ..Carried::default()
    };
    let users = (&roles.ids, roles.owner);
    let report = &mut Report::default();
    grants::carry(work, (definitions, &access), users, &mut carried, report).await
}

/// Gives the materialized views that `is_due` the rows that they have in the source.
pub(crate) async fn refresh_views(
    work: &mut ImportTransaction,
    agent: &Agent,
    definitions: &Definitions,
    is_due: impl Fn(TableId) -> bool,
) -> Result<()> {
    let mut due = Definitions::default();
    for view in &definitions.materialized {
        let target = Target::Relation(view.namespace.clone(), view.name.clone());
        if grants::find(work, &target).is_some_and(|oid| is_due(TableId(oid))) {
            let is_populated = definitions.populated.contains(&view.qualified);
            due.populated
                .extend(is_populated.then(|| view.qualified.clone()));
            due.materialized.push(view.clone());
        }
    }
    views::copy(work, agent, &due, &mut Carried::default()).await?;
    views::recompute_views(work, &due, &mut Report::default()).await
}
