//! The roles of the current user, and the privileges granted by or to them.

use pyql_catalog::actor::{Actor, memberships};
use pyql_catalog::privilege::{Grant, Grants, Kind, Privileges, Role};
use pyql_expression::function::names::SYSTEM_ROLE_NAME;
use pyql_expression::function::roles;
use pyql_types::{Row, Value};

use crate::object::CatalogRelation;
use crate::relation::SparseRows;
use crate::value::yes_or_no;
use crate::{CatalogView, object};

fn name(view: &CatalogView, role: Role) -> Value {
    match role {
        Role::Public => Value::text("PUBLIC"),
        Role::Owner => Value::text(SYSTEM_ROLE_NAME),
        role => Value::text(view.role_name(roles::oid(role))),
    }
}

pub(crate) fn enabled_roles(view: &CatalogView) -> SparseRows {
    let users = view
        .catalog
        .users
        .values()
        .filter(|user| user.parent.is_none());
    let is_seen = view.seen_by_authors();
    let all = users
        .filter(|user| is_seen(user.id))
        .map(|user| Role::User(user.id))
        .chain([Role::DatabaseOwner]);
    let enabled = all.filter(|role| view.context.actor.acts_as(*role));
    SparseRows::new(
        &["role_name"],
        enabled.map(|role| vec![name(view, role)]).collect(),
    )
}

pub(crate) fn applicable_roles(view: &CatalogView) -> SparseRows {
    granted_roles(view, false)
}

pub(crate) fn administrable_roles(view: &CatalogView) -> SparseRows {
    granted_roles(view, true)
}

fn granted_roles(view: &CatalogView, needs_option: bool) -> SparseRows {
    let users = &view.catalog.users;
    let actor = &view.context.actor;
    let own = actor
        .user
        .iter()
        .flat_map(|user| memberships(users, user.id, true));
    let is_seen = &view.seen_by_authors();
    let members = own
        .filter(|id| is_seen(*id))
        .filter_map(|id| users.get(&id));
    let rows = members.flat_map(|member| {
        let roles = member.options.member_of.iter();
        roles
            .filter(|membership| is_seen(*membership.0) && (*membership.1 || !needs_option))
            .map(|(role, option)| {
                let member = Value::text(member.name.as_str());
                vec![member, name(view, Role::User(*role)), yes_or_no(*option)]
            })
    });
    SparseRows::new(&["grantee", "role_name", "is_grantable"], rows.collect())
}

/// The grants on an object. On system objects, the grantor is [`Role::Owner`].
fn grants_on(view: &CatalogView, oid: u32, kind: Kind) -> Grants {
    let own = view.schema.privileges_of(oid).grants.as_ref();
    let usual = kind.usual_grants();
    if view.schema.has_object(oid) {
        view.resolved(oid, own.unwrap_or(&usual))
    } else {
        Grants(vec![Grant::by_owner(Role::Public, Privileges::SELECT)])
    }
}

/// One row for each privilege: the grantor, the grantee, `object`, the privilege, and whether it
/// can be granted. `with_public` also lists what PUBLIC has got from the roles of others.
fn rows(
    view: &CatalogView,
    (oid, object): (u32, &[Value]),
    grants: &Grants,
    with_public: bool,
) -> Vec<Row> {
    let actor = &view.context.actor;
    let mut rows = Vec::new();
    let is_enabled =
        |role| matches!(role, Role::User(_) | Role::DatabaseOwner) && actor.acts_as(role);
    for grant in &grants.0 {
        let is_public = grant.grantee == Role::Public;
        if !(is_enabled(grant.grantor) || is_enabled(grant.grantee) || with_public && is_public) {
            continue;
        }
        let owns =
            !is_public && Actor::new(&actor.roles, grant.grantee, true).owns(&view.schema, oid);
        for (one, _, word) in (grant.privileges - Privileges::MAINTAIN).each() {
            let roles = [grant.grantor, grant.grantee].map(|role| name(view, role));
            let rest = [
                Value::text(word),
                yes_or_no(owns || grant.options.contains(one)),
            ];
            rows.push([&roles[..], object, &rest].concat());
        }
    }
    rows
}

fn relations(view: &CatalogView) -> impl Iterator<Item = (CatalogRelation<'_>, Row)> {
    let all = object::relations(view).filter(|relation| relation.kind != 'm');
    all.map(|relation| {
        let names = [relation.table.namespace.name(), &relation.table.name].map(Value::text);
        (
            relation,
            [view.catalog_name()].into_iter().chain(names).collect(),
        )
    })
}

/// `table_privileges` and `role_table_grants`.
pub(crate) fn on_tables<const WITH_PUBLIC: bool>(view: &CatalogView) -> SparseRows {
    let mut all = Vec::new();
    for (relation, object) in relations(view) {
        let grants = grants_on(view, relation.oid(), Kind::Table);
        for mut row in rows(view, (relation.oid(), &object), &grants, WITH_PUBLIC) {
            row.push(yes_or_no(row[5] == Value::text("SELECT")));
            all.push(row);
        }
    }
    SparseRows::new(&[], all)
}

/// `column_privileges` and `role_column_grants`.
pub(crate) fn on_columns<const WITH_PUBLIC: bool>(view: &CatalogView) -> SparseRows {
    let mut all = Vec::new();
    for (relation, object) in relations(view) {
        let oid = relation.oid();
        let mut whole = grants_on(view, relation.oid(), Kind::Table);
        for grant in &mut whole.0 {
            grant.privileges = grant.privileges & Privileges::OF_COLUMN;
        }
        for column in relation.columns() {
            let own = view.schema.privileges_of(oid).columns.get(&column.id);
            let mut grants = whole.clone();
            let own = own
                .into_iter()
                .flat_map(|grants| view.resolved(oid, grants).0);
            own.for_each(|grant| grants.add(grant));
            let object = [&object[..], &[Value::text(column.name.as_str())]].concat();
            all.extend(rows(view, (oid, &object), &grants, WITH_PUBLIC));
        }
    }
    SparseRows::new(&[], all)
}

/// `routine_privileges` and `role_routine_grants`.
pub(crate) fn on_routines<const WITH_PUBLIC: bool>(view: &CatalogView) -> SparseRows {
    let all = view.schema.routines.values().flat_map(|routine| {
        let oid = routine.id.0;
        let schema = Value::text(routine.namespace.name());
        let names = [format!("{}_{oid}", routine.name), routine.name.clone()];
        let object = names.map(|name| [view.catalog_name(), schema.clone(), Value::text(name)]);
        let grants = grants_on(view, oid, Kind::Routine);
        rows(view, (oid, &object.concat()), &grants, WITH_PUBLIC)
    });
    SparseRows::new(&[], all.collect())
}

/// `usage_privileges` and `role_usage_grants`, for sequences.
pub(crate) fn on_sequences<const WITH_PUBLIC: bool>(view: &CatalogView) -> SparseRows {
    let all = object::sequences(&view.schema).flat_map(|sequence| {
        let names = [sequence.namespace.name(), &sequence.name, "SEQUENCE"].map(Value::text);
        let object = [&[view.catalog_name()], &names[..]].concat();
        let grants = grants_on(view, sequence.id.0, Kind::Sequence);
        rows(view, (sequence.id.0, &object), &grants, WITH_PUBLIC)
    });
    SparseRows::new(
        &[],
        all.filter(|row| row[6] == Value::text("USAGE")).collect(),
    )
}
