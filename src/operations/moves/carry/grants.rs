//! Gives imported objects the owners and the grants that they have in the source.

use std::collections::BTreeMap;

use pyql_catalog::change::SchemaChange;
use pyql_catalog::object_privileges::{DefaultGrants, ObjectPrivileges, PrivilegeChange};
use pyql_catalog::privilege::{Grant, Grants, Kind, Privileges, Role};
use pyql_catalog::role::{is_predefined, predefined_named};
use pyql_catalog::schema::{Namespace, Schema};
use pyql_catalog::source::Carried;
use pyql_introspection::access::{Access, ObjectAccess, SourceGrant, Target};
use pyql_introspection::definitions::{Definitions, Object, Report};
use pyql_source::import::catalog_of_roles;
use pyql_types::id::{ObjectId, TableId, UserId};

use super::roles::RoleIds;
use super::{is_carried, version};
use crate::failure::Result;
use crate::work::ImportTransaction;

/// `owner` owns the data cluster, and gets the objects of the roles that are not carried.
pub(super) async fn carry(
    work: &mut ImportTransaction,
    (definitions, access): (&Definitions, &Access),
    (roles, owner): (&RoleIds, UserId),
    carried: &mut Carried,
    report: &mut Report,
) -> Result<()> {
    let schema = work.schema();
    let mapping = Mapping {
        schema: &schema,
        access,
        roles,
        owner,
    };
    let unprotected = unprotected_tables(definitions, work);
    let earlier = std::mem::take(&mut carried.privileges);
    let mut changes = Vec::new();
    let mut next_id = schema.next_object;
    for object in &access.objects {
        for defaults in mapping.defaults(object) {
            let key =
                |defaults: &DefaultGrants| (defaults.owner, defaults.namespace, defaults.kind);
            let known = schema
                .default_grants
                .iter()
                .find(|grant| key(grant.1) == key(&defaults));
            let id = known.map_or(next_id, |entry| entry.0.0);
            let version = version(&defaults)?;
            next_id += u32::from(known.is_none());
            carried.privileges.insert(id, version);
            if !is_carried(earlier.get(&id), version) {
                changes.push(PrivilegeChange::Defaults(ObjectId(id), Some(defaults)));
            }
        }
        let Some(oid) = find(work, &object.target) else {
            continue;
        };
        report.set_aside.extend(mapping.lost_definer(oid, object));
        let old = schema.privileges_of(oid);
        let mut new = mapping.privileges(oid, object);
        if let Some(kind) = mapping.gains_privileges(oid, object) {
            let (word, name, _) = schema.describe(oid);
            report.notes.push(format!(
                "{word} {name} is limited: it gets no grants, since role {} is not carried",
                object.owner
            ));
            let own = Grant::by_owner(Role::Owner, kind.privileges());
            (new.grants, new.columns) = (Some(Grants(vec![own])), BTreeMap::new());
        }
        if unprotected.contains(&oid) {
            (new.grants, new.columns) = (None, BTreeMap::new());
        }
        let version = version(&(new.owner, &new.grants, &new.columns))?;
        carried.privileges.insert(oid, version);
        if let Some(kind) = schema.privilege_kind(oid) {
            let is_local =
                |id: UserId| id != owner && !is_predefined(id) && !carried.roles.contains_key(&id);
            keep_local_grants(old, &mut new, kind, is_local);
        }
        if !is_carried(earlier.get(&oid), version) && new != *old {
            changes.push(PrivilegeChange::Put(oid, Box::new(new)));
        }
    }
    for id in schema.default_grants.keys() {
        if earlier.contains_key(&id.0) && !carried.privileges.contains_key(&id.0) {
            changes.push(PrivilegeChange::Defaults(*id, None));
        }
    }
    if changes.is_empty() {
        return Ok(());
    }
    let changes: Vec<_> = changes.into_iter().map(SchemaChange::Privileges).collect();
    work.statements.change(changes).await
}

/// The tables that lack a restrictive policy. They get no grants, or roles would see too many rows.
fn unprotected_tables(definitions: &Definitions, work: &ImportTransaction) -> Vec<u32> {
    let schema = work.schema();
    let mut found = Vec::new();
    for policy in definitions
        .after_rows
        .iter()
        .filter(|row| row.create.starts_with("CREATE POLICY "))
    {
        if policy.create.contains(" AS RESTRICTIVE ") && work.statements.plan(&policy.drop).is_err()
        {
            let tables = schema.tables.values();
            let meant = tables
                .filter(|table| policy.belongs_to(&Object::Table(&table.flat_name()).to_string()));
            found.extend(meant.map(|table| table.id.0));
        }
    }
    found
}

/// The oid of an object; `None` if it was not imported, which the report says already.
pub(super) fn find(work: &ImportTransaction, target: &Target) -> Option<u32> {
    let schema = work.schema();
    let oid = match target {
        Target::Future(..) => return None,
        Target::Relation(namespace, name) => {
            schema
                .relation_named(schema.namespace_named(namespace)?, name)?
                .oid
        }
        Target::Other(object) => {
            // The planner resolves the name. Its statement is never run.
            let roles = catalog_of_roles([("nobody".to_owned(), UserId(uuid::Uuid::max()))]);
            let sql = format!("ALTER {object} OWNER TO nobody");
            let planned = work.statements.plan_with(&sql, roles).ok()?;
            planned.changes.iter().find_map(|change| match change {
                SchemaChange::Privileges(PrivilegeChange::Put(oid, _)) => Some(*oid),
                _ => None,
            })?
        }
    };
    (schema.has_object(oid) && !schema.is_internal(oid)).then_some(oid)
}

/// Keeps what was granted in pyql to users who do not come from the source.
fn keep_local_grants(
    old: &ObjectPrivileges,
    new: &mut ObjectPrivileges,
    kind: Kind,
    is_local: impl Fn(UserId) -> bool,
) {
    let stays = |grant: &&Grant| matches!(grant.grantee, Role::User(id) if is_local(id));
    for grant in old.grants.iter().flat_map(|grant| &grant.0).filter(stays) {
        new.grants
            .get_or_insert_with(|| kind.usual_grants())
            .add(*grant);
    }
    for (column, grants) in &old.columns {
        for grant in grants.0.iter().filter(stays) {
            new.columns.entry(*column).or_default().add(*grant);
        }
    }
}

/// Replaces the source's names of roles and columns by ids.
struct Mapping<'a> {
    schema: &'a Schema,
    access: &'a Access,
    roles: &'a RoleIds,
    owner: UserId,
}

impl Mapping<'_> {
    /// The owner of an object, unless that is the owner of the data cluster.
    fn owner_of(&self, object: &ObjectAccess) -> Option<UserId> {
        let id = self.roles.get(&object.owner).copied();
        id.filter(|id| *id != self.owner)
    }

    /// The kind of a view or routine that would lend its users the privileges of the data cluster's
    /// owner, because its own owner is not carried.
    fn gains_privileges(&self, oid: u32, object: &ObjectAccess) -> Option<Kind> {
        let view = self.schema.views.get(&TableId(oid));
        let reads_as_owner = view
            .is_some_and(|view| !view.is_materialized() && !view.has_option("security_invoker"));
        let gains = reads_as_owner && !self.roles.contains_key(&object.owner)
            || self.lost_definer(oid, object).is_some();
        if gains {
            self.schema.privilege_kind(oid)
        } else {
            None
        }
    }

    /// Names a routine that would gain privileges, because its owner is not carried.
    fn lost_definer(&self, oid: u32, object: &ObjectAccess) -> Option<String> {
        let routine = self.schema.routines.get(&ObjectId(oid))?;
        let role = &object.owner;
        (routine.options.is_security_definer && !self.roles.contains_key(role)).then(|| {
            format!(
                "{} {} is SECURITY DEFINER, and runs as the database's owner instead of role {role}",
                routine.word(),
                routine.name
            )
        })
    }

    /// `None` if the grantee is not carried.
    fn grant(&self, grant: &SourceGrant, object: &ObjectAccess, all: Privileges) -> Option<Grant> {
        let owner = self.owner_of(object).unwrap_or(self.owner);
        let role = |name: &String| match self.roles.get(name) {
            id if *name == object.owner || id == Some(&owner) => Some(Role::Owner),
            id => id.copied().or(predefined_named(name)).map(Role::User),
        };
        let privileges = grant.privileges & all;
        Some(Grant {
            grantee: grant.grantee.as_ref().map_or(Some(Role::Public), role)?,
            grantor: role(&grant.grantor).unwrap_or(Role::Owner),
            privileges,
            options: if grant.is_grantable {
                privileges
            } else {
                Privileges::NONE
            },
        })
    }

    /// The grants on an object as a whole.
    fn grants(&self, object: &ObjectAccess, kind: Kind) -> Grants {
        let mut grants = Grants::default();
        let whole = object.grants.iter().filter(|grant| grant.column.is_none());
        for grant in whole.filter_map(|grant| self.grant(grant, object, kind.privileges())) {
            grants.add(grant);
        }
        grants
    }

    fn privileges(&self, oid: u32, object: &ObjectAccess) -> ObjectPrivileges {
        let kind = if object.is_usual {
            None
        } else {
            self.schema.privilege_kind(oid)
        };
        let of_public = (oid == Namespace::Public.oid()).then_some(Role::DatabaseOwner);
        let mut found = ObjectPrivileges {
            owner: self.owner_of(object).map(Role::User).or(of_public),
            grants: kind.map(|kind| self.grants(object, kind)),
            columns: BTreeMap::new(),
            ..self.schema.privileges_of(oid).clone()
        };
        // A superuser needs no grants on its own objects, but the user who replaces it does.
        if let (Some(grants), Some(kind)) = (&mut found.grants, kind)
            && self
                .access
                .roles
                .iter()
                .any(|role| role.is_superuser && role.name == object.owner)
        {
            grants.add(Grant::by_owner(Role::Owner, kind.privileges()));
        }
        for grant in &object.grants {
            if let (Some(table), Some(name)) = (self.schema.heading(TableId(oid)), &grant.column)
                && let Some((_, column)) = table.column_named(name)
                && let Some(grant) = self.grant(grant, object, Privileges::OF_COLUMN)
            {
                found.columns.entry(column.id).or_default().add(grant);
            }
        }
        found
    }

    /// The source creates the objects of the data cluster's owner as the agent's role, so the default
    /// privileges of that role apply to the owner too.
    fn defaults(&self, object: &ObjectAccess) -> Vec<DefaultGrants> {
        let Target::Future(name, kind) = &object.target else {
            return Vec::new();
        };
        let namespace = name
            .as_ref()
            .and_then(|name| self.schema.namespace_named(name));
        if name.is_some() && namespace.is_none() {
            return Vec::new();
        }
        let own = self.owner_of(object).map(Role::User);
        let mut found = Vec::new();
        let of_owner = DefaultGrants {
            owner: None,
            namespace: namespace.map(|namespace| namespace.oid()),
            kind: *kind,
            grants: self.grants(object, *kind),
        };
        found.extend(own.is_some().then(|| DefaultGrants {
            owner: own,
            ..of_owner.clone()
        }));
        found.extend((object.owner == self.access.login).then_some(of_owner));
        found
    }
}
