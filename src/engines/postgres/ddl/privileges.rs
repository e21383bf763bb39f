//! Translates owners, grants, row security and default privileges.
//!
//! Only the roles of a [`RoleMap`] get anything. All else is *pending*: it follows when an admin maps
//! the role. An object gets no grants while its owner or a restrictive policy is pending, since a view
//! that the agent owns bypasses row policies. Revocations never wait.

use std::collections::BTreeSet;

use pyql_catalog::object_privileges::{DefaultGrants, ObjectPrivileges, Policy};
use pyql_catalog::privilege::{Grants, Kind, Privileges, Role};
use pyql_catalog::schema::{Namespace, Schema, Table};
use pyql_catalog::source::Phase;
use pyql_expression::context::Context;
use pyql_expression::function::large_object::STORAGE;
use pyql_expression::function::string::quote_literal;
use pyql_source::engine::{Alteration, SchemaStep, Translation};
use pyql_types::id::{ColumnId, ObjectId, TableId};
use pyql_types::name::{joined, quote};

use super::grants::{GrantChange, additions, mapped, revocations};
use super::roles::{RoleMap, ServerRoles};
use super::{named_objects, objects};
use super::{placement, types};

/// An object's privileges, with the roles that the server has for them.
#[derive(Clone, Copy)]
struct Access<'a> {
    privileges: &'a ObjectPrivileges,
    roles: RoleMap<'a>,
}

impl<'a> Access<'a> {
    fn of(oid: u32, schema: &'a Schema, server: &'a ServerRoles) -> Access<'a> {
        Access {
            privileges: schema.privileges_of(oid),
            roles: RoleMap::of(oid, schema, server),
        }
    }

    fn owner(self) -> Option<String> {
        self.roles.owner(self.privileges.owner)
    }

    /// Whether a role of pyql is the object's owner in the server, as the agent's role can be.
    fn is_owners_alias(self, role: Role) -> bool {
        let name = self.roles.name(role);
        name.is_some() && name == self.owner()
    }

    /// Whether the server can have the grants without giving anybody more than pyql does.
    fn is_ready(self) -> bool {
        let policies = self.privileges.policies.iter();
        let mut restricted = policies
            .filter(|policy| !policy.is_permissive)
            .flat_map(|policy| &policy.roles);
        self.owner().is_some() && restricted.all(|role| self.roles.name(*role).is_some())
    }

    /// The policies that the server has, each with the list of its roles.
    fn policies(self) -> Vec<(&'a Policy, String)> {
        let each = self.privileges.policies.iter().map(|policy| {
            let roles = policy.roles.iter();
            (
                policy,
                joined(roles.filter_map(|role| self.roles.name(*role))),
            )
        });
        each.filter(|(_, roles)| !roles.is_empty()).collect()
    }

    /// The grants on the object or on a column, as far as the server has their roles.
    fn grants(self, kind: Kind, column: Option<ColumnId>) -> Grants {
        let all = match column {
            None => self.privileges.grants.clone().or(Some(kind.usual_grants())),
            Some(column) => self.privileges.columns.get(&column).cloned(),
        };
        mapped(&all.unwrap_or_default(), self.roles)
    }
}

/// An object as the server's statements name it.
struct Securable {
    /// The words after ALTER.
    altered: String,
    /// The kind of privileges, the words after ON, and the query for the oid of the owner.
    granted: Option<(Kind, String, String)>,
}

impl Securable {
    /// `None` for pyql's own objects, and for the parts of other objects.
    fn find(oid: u32, schema: &Schema, context: &Context) -> Option<Securable> {
        let id = ObjectId(oid);
        let (word, name, namespace) = schema.describe(oid);
        if schema.is_internal(oid) || namespace.as_ref().map_or(&*name, |own| own.name()) == STORAGE
        {
            return None;
        }
        let name = namespace.map_or_else(|| quote(&name), |own| own.qualify(&name));
        let Some(kind) = schema.privilege_kind(oid) else {
            // A cast has no owner.
            let object = schema.objects.get(&id).filter(|own| own.cast().is_none())?;
            return Some(Securable {
                altered: named_objects::designation(object, context),
                granted: None,
            });
        };
        let mut altered = format!("{} {name}", word.to_uppercase());
        let (on, name, owner) = match kind {
            Kind::Table => (
                "TABLE",
                name,
                "relowner FROM pg_class WHERE oid = to_regclass",
            ),
            Kind::Sequence if schema.sequences.get(&id)?.hidden => return None,
            Kind::Sequence => (
                "SEQUENCE",
                name,
                "relowner FROM pg_class WHERE oid = to_regclass",
            ),
            Kind::Namespace => (
                "SCHEMA",
                name,
                "nspowner FROM pg_namespace WHERE oid = to_regnamespace",
            ),
            Kind::Type if types::is_part_of_other(schema.types.get(&id)?) => return None,
            Kind::Type => {
                altered = format!("TYPE {name}");
                ("TYPE", name, "typowner FROM pg_type WHERE oid = to_regtype")
            }
            Kind::Routine => {
                let routine = schema
                    .routines
                    .get(&id)
                    .filter(|own| !own.is_constructor())?;
                altered = objects::signature(routine, context);
                let name = format!("{name}({})", objects::input_types(routine, context));
                (
                    "ROUTINE",
                    name,
                    "proowner FROM pg_proc WHERE oid = to_regprocedure",
                )
            }
        };
        let owner = format!("(SELECT {owner}({}))", quote_literal(&name));
        Some(Securable {
            altered,
            granted: Some((kind, format!("{on} {name}"), owner)),
        })
    }
}

/// Makes the server's privileges on an object follow from `step.before` to `step.after`.
pub(super) fn translate(
    oid: u32,
    step: SchemaStep<'_>,
    (server, context): (&ServerRoles, &Context),
    out: &mut Alteration,
) -> Translation<()> {
    let new = Access::of(oid, step.after, server);
    let old = Access::of(oid, step.before, server);
    let (schema, statements) = placement(oid, step, out);
    let Some(object) = Securable::find(oid, schema, context) else {
        return Ok(());
    };

    // The sequence of a column has the owner of its table.
    let sequence = schema.sequences.get(&ObjectId(oid));
    if let Some(owner) = new
        .owner()
        .filter(|owner| old.owner().as_ref() != Some(owner))
        && sequence.is_none_or(|sequence| sequence.owner.is_none())
    {
        if new
            .privileges
            .owner
            .is_some_and(|role| !new.roles.is_held(role))
        {
            return Err(format!(
                "the owner {owner}, whose privileges pyql's own user lacks,"
            ));
        }
        statements.push(format!("ALTER {} OWNER TO {owner}", object.altered));
    }
    if let Some(table) = schema.table(TableId(oid)) {
        statements.extend(row_security(table, old, new, context)?);
    }
    let Some((kind, on, owner)) = &object.granted else {
        return Ok(());
    };
    check_own_privileges(*kind, old, Access::of(oid, step.last, server))?;

    let mut changes = Vec::new();
    for (column, change) in grant_changes(oid, *kind, step, [old, new]) {
        let column = match column {
            Some(id) => match schema
                .heading(TableId(oid))
                .and_then(|table| table.column(id))
            {
                Some(column) => format!(" ({})", quote(&column.name)),
                None => continue,
            },
            None => String::new(),
        };
        changes.push(statement(
            &change.start(&column, on),
            &change,
            owner,
            new.roles,
        ));
    }
    if !changes.is_empty() {
        statements.push(expect_owner(on, owner));
        statements.append(&mut changes);
    }
    Ok(())
}

/// Revokes what the server's default privileges may have given on an object that it has just created.
/// The object may be older than these in pyql, or may have lost the privileges since.
pub(super) fn without_defaults(
    oid: u32,
    schema: &Schema,
    server: &ServerRoles,
    context: &Context,
) -> Vec<String> {
    let Some((kind, on, _)) = Securable::find(oid, schema, context).and_then(|own| own.granted)
    else {
        return Vec::new();
    };
    let access = Access::of(oid, schema, server);
    let usual = kind.usual_grants();
    let defaults = schema.default_grants.values();
    let holders = defaults
        .filter(|own| own.kind == kind)
        .flat_map(|own| own.grants.roles())
        .filter(|role| !access.is_owners_alias(*role) && usual.roles().all(|own| own != *role));
    let names: BTreeSet<_> = holders.filter_map(|role| access.roles.name(role)).collect();
    let revoke = |name| format!("REVOKE ALL ON {on} FROM {name}");
    let mut statements: Vec<_> = names.into_iter().map(revoke).collect();
    // Before version 15, everybody may create objects in the `public` of a new database.
    let grants = access.grants(kind, None);
    let (of_all, _) = grants.held_by(|role| role == Role::Public);
    if server.version < 15
        && oid == Namespace::Public.oid()
        && schema.privileges.contains_key(&oid)
        && !of_all.contains(Privileges::CREATE)
    {
        statements.push(format!("REVOKE CREATE ON {on} FROM PUBLIC"));
    }
    statements
}

/// Takes from all roles what pyql has given them on an object, and what everybody has unless it is revoked.
pub(super) fn withdrawal(
    oid: u32,
    schema: &Schema,
    server: &ServerRoles,
    context: &Context,
) -> Vec<String> {
    let access = Access::of(oid, schema, server);
    let securable = schema
        .privileges
        .contains_key(&oid)
        .then(|| Securable::find(oid, schema, context));
    let Some(Securable {
        altered,
        granted: Some((kind, on, _)),
    }) = securable.flatten()
    else {
        return Vec::new();
    };
    let mut holders: BTreeSet<_> = access.privileges.holders().collect();
    if kind.is_public_by_default()
        && access.privileges.grants.is_some()
        && !holders.remove(&Role::Public)
    {
        holders.insert(Role::Public);
    }
    holders.retain(|role| !access.is_owners_alias(*role));
    let names = holders
        .into_iter()
        .filter_map(|role| access.roles.name(role));
    let mut statements: Vec<_> = names
        .map(|name| format!("REVOKE ALL ON {on} FROM {name} CASCADE"))
        .collect();
    if let Some(table) = schema.table(TableId(oid)) {
        let policies = access.privileges.policies.iter();
        statements.extend(policies.map(|policy| drop_policy(policy, table)));
        // The server's owner may have given other roles access.
        if access.privileges.has_row_security {
            statements.push(format!("ALTER {altered} ENABLE ROW LEVEL SECURITY"));
        }
    }
    let sequence = schema.sequences.get(&ObjectId(oid));
    if access.privileges.owner.is_some() && sequence.is_none_or(|own| own.owner.is_none()) {
        statements.push(format!("ALTER {altered} OWNER TO CURRENT_USER"));
    }
    statements
}

fn drop_policy(policy: &Policy, table: &Table) -> String {
    let name = quote(&policy.name);
    format!("DROP POLICY IF EXISTS {name} ON {}", table.qualified())
}

/// The revocations and then the grants, each for the whole object or for a column.
fn grant_changes(
    oid: u32,
    kind: Kind,
    step: SchemaStep<'_>,
    [old, new]: [Access<'_>; 2],
) -> Vec<(Option<ColumnId>, GrantChange)> {
    let columns = [old, new].map(|access| access.privileges.columns.keys().copied());
    let columns: BTreeSet<_> = columns.into_iter().flatten().collect();
    let mut revoked = Vec::new();
    let mut granted = Vec::new();
    for column in [None].into_iter().chain(columns.into_iter().map(Some)) {
        // The grants of a new owner have merged with those that an owner has.
        let mut had = old.grants(kind, column);
        if let Some(owner) = new.privileges.owner {
            had = had.replacing(owner, Role::Owner);
        }
        let mut has = new.grants(kind, column);
        for grants in [&mut had, &mut has] {
            grants.0.retain(|grant| !new.is_owners_alias(grant.grantee));
        }

        let mut lost = revocations(&had, &has);
        if column.is_none() && !step.first.has_object(oid) && step.before.has_object(oid) {
            let usual = kind.usual_grants();
            let kept = if new.is_ready() { &has } else { &usual };
            lost.extend(revocations(
                &agents_defaults(oid, kind, step.before, new.roles),
                kept,
            ));
        }
        revoked.extend(lost.into_iter().map(|change| (column, change)));
        if new.is_ready() {
            let sent = if old.is_ready() {
                had
            } else {
                Grants::default()
            };
            granted.extend(
                additions(&sent, &has)
                    .into_iter()
                    .map(|change| (column, change)),
            );
        }
    }
    // A grantor of a column may need its grant option on the table in order to revoke.
    revoked.sort_by_key(|(column, _)| column.is_none());
    revoked.append(&mut granted);
    revoked
}

/// What the server grants on a new object because the agent's role creates it, whoever owns it in pyql.
fn agents_defaults(oid: u32, kind: Kind, schema: &Schema, roles: RoleMap<'_>) -> Grants {
    let namespace = schema.describe(oid).2.map(|namespace| namespace.oid());
    let mut all = Grants::default();
    for defaults in schema.default_grants.values() {
        if (defaults.owner, defaults.kind) == (None, kind)
            && (defaults.namespace.is_none() || defaults.namespace == namespace)
        {
            for grant in mapped(&defaults.grants, roles).0 {
                all.add(grant);
            }
        }
    }
    all
}

/// Completes a statement that lacks its grantee. It runs as its grantor, whom the server records.
fn statement(start: &str, change: &GrantChange, owner: &str, roles: RoleMap<'_>) -> String {
    let ending = change.ending;
    let sql = if let Some(grantee) = roles.name(change.grantee) {
        format!("{start}{grantee}{ending}")
    } else {
        // The owner of an imported object may be a superuser that pyql does not know.
        let start = quote_literal(start);
        let block = format!("BEGIN EXECUTE {start} || {owner}::regrole::text || '{ending}'; END");
        format!("DO {}", quote_literal(&block))
    };
    match roles.name(change.grantor) {
        Some(grantor) => format!("SET LOCAL ROLE {grantor}; {sql}; SET LOCAL role TO DEFAULT"),
        None => sql,
    }
}

/// A statement that fails unless the agent may grant privileges on an object. The server would only warn.
fn expect_owner(on: &str, owner: &str) -> String {
    let message = quote_literal(&format!("pyql's own user does not own {on} in the source"));
    let block = format!(
        "BEGIN IF NOT pg_has_role({owner}, 'USAGE') THEN RAISE insufficient_privilege USING MESSAGE = {message}; END IF; END"
    );
    format!("DO {}", quote_literal(&block))
}

/// Refuses to take from an owner what the agent, who acts as that owner, needs in order to read.
fn check_own_privileges(kind: Kind, old: Access<'_>, new: Access<'_>) -> Translation<()> {
    let needed = match kind {
        Kind::Table if new.roles.server.of_mirror.is_some() => {
            Privileges::SELECT | Privileges::INSERT | Privileges::UPDATE | Privileges::DELETE
        }
        Kind::Table => Privileges::SELECT,
        Kind::Sequence => Privileges::SELECT | Privileges::UPDATE,
        Kind::Namespace => Privileges::USAGE,
        Kind::Routine | Kind::Type => Privileges::NONE,
    };
    let suffices = |access: Access<'_>| {
        let (held, _) = access
            .grants(kind, None)
            .held_by(|role| role == Role::Owner);
        held.contains(needed)
    };
    if suffices(old) && !suffices(new) && !new.roles.server.is_superuser {
        return Err(
            "revoking from an owner what pyql's own user needs in order to read".to_owned(),
        );
    }
    Ok(())
}

fn row_security(
    table: &Table,
    old: Access<'_>,
    new: Access<'_>,
    context: &Context,
) -> Translation<Vec<String>> {
    let flags = |access: Access<'_>| {
        (
            access.privileges.has_row_security,
            access.privileges.is_forced,
        )
    };
    if new.privileges.is_forced
        && !old.privileges.is_forced
        && !new.roles.server.bypasses_row_security
    {
        return Err("FORCE ROW LEVEL SECURITY while pyql's own user lacks BYPASSRLS".to_owned());
    }
    let mut statements = Vec::new();
    if flags(old) != flags(new) {
        statements.push(objects::row_security(table, new.privileges));
    }
    let had = old.policies();
    let has = new.policies();
    for (policy, _) in had.iter().filter(|policy| !has.contains(policy)) {
        statements.push(drop_policy(policy, table));
    }
    for (policy, roles) in has.iter().filter(|policy| !had.contains(policy)) {
        let create = objects::create_policy(policy, roles, table, context);
        statements.push(create.ok_or("the condition of this policy")?);
    }
    Ok(statements)
}

/// Makes the default privileges with this id follow from `step.before` to `step.after`.
pub(super) fn defaults(id: ObjectId, step: SchemaStep<'_>, server: &ServerRoles) -> Vec<String> {
    let [old, new] = [step.before, step.after].map(|schema| schema.default_grants.get(&id));
    let Some(like) = new.or(old) else {
        return Vec::new();
    };
    let roles = RoleMap::of(0, step.after, server);
    let namespace = like
        .namespace
        .map(|oid| step.after.namespaces().find(|own| own.oid() == oid));
    let (Some(owner), None | Some(Some(_))) = (roles.owner(like.owner), namespace) else {
        return Vec::new();
    };
    let initial = DefaultGrants::initial(like.owner, like.namespace, like.kind);
    let sent = |defaults: Option<&DefaultGrants>, roles: RoleMap<'_>| {
        let defaults = roles.owner(like.owner).and(defaults);
        mapped(&defaults.unwrap_or(&initial).grants, roles)
    };
    let had = sent(old, RoleMap::of(0, step.before, server));
    let has = sent(new, roles);

    let within = namespace
        .flatten()
        .map(|own| format!(" IN SCHEMA {}", quote(own.name())));
    let start = format!(
        "ALTER DEFAULT PRIVILEGES FOR ROLE {owner}{}",
        within.unwrap_or_default()
    );
    let objects = format!("{}S", like.kind.word().to_uppercase());
    let changes = revocations(&had, &has)
        .into_iter()
        .chain(additions(&had, &has));
    let statements = changes.map(|change| {
        let grantee = roles.name(change.grantee).unwrap_or_else(|| owner.clone());
        format!(
            "{start} {}{grantee}{}",
            change.start("", &objects),
            change.ending
        )
    });
    statements.collect()
}

/// The server's names of the roles that an admin maps with this change.
pub(crate) fn newly_mapped(step: SchemaStep<'_>) -> Vec<&str> {
    let Some((old, new)) = step.before.source.as_ref().zip(step.after.source.as_ref()) else {
        return Vec::new();
    };
    if old.phase != Phase::Serving || new.phase != Phase::Serving {
        return Vec::new();
    }
    let names = new.carried.role_names.iter();
    let added = names.filter(|(id, _)| !old.carried.role_names.contains_key(*id));
    added.map(|(_, name)| name.as_str()).collect()
}

/// Gives newly mapped roles all that has waited for them.
pub(super) fn catch_up(
    step: SchemaStep<'_>,
    (server, context): (&ServerRoles, &Context),
    out: &mut Alteration,
) -> Translation<()> {
    let names = newly_mapped(step);
    if let Some(name) = names.iter().find(|name| !server.held.contains_key(**name)) {
        return Err(format!("role {name}, which its server lacks,"));
    }
    if names.is_empty() {
        return Ok(());
    }
    for id in step.after.default_grants.keys() {
        out.now.extend(defaults(*id, step, server));
    }
    // A role needs its privileges on a schema before it can own or grant something there.
    let mut oids: Vec<u32> = step.after.privileges.iter().map(|(oid, _)| *oid).collect();
    oids.sort_by_key(|oid| step.after.privilege_kind(*oid) != Some(Kind::Namespace));
    for oid in oids {
        translate(oid, step, (server, context), out)?;
    }
    Ok(())
}

/// See [`Access::is_ready`].
pub(crate) fn is_ready(oid: u32, schema: &Schema, server: &ServerRoles) -> bool {
    Access::of(oid, schema, server).is_ready()
}

/// Whether the server's owner of an object is the counterpart of its owner in pyql.
pub(super) fn has_own_owner(oid: u32, schema: &Schema, server: &ServerRoles) -> bool {
    Access::of(oid, schema, server).owner().is_some()
}
