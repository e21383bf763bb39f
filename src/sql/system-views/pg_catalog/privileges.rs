//! Policies and default privileges.

use pyql_catalog::object_privileges::{DefaultGrants, Policy, PolicyCondition};
use pyql_catalog::privilege::{Privileges, Role};
use pyql_catalog::schema::Table;
use pyql_expression::function::{deparse_stored, roles};
use pyql_expression::stored;
use pyql_types::id::{ObjectId, TableId};
use pyql_types::{Type, Value};

use crate::relation::SparseRows;
use crate::value::{letter, list, oid, optional};
use crate::{CatalogView, access};

fn all(view: &CatalogView) -> impl Iterator<Item = (&Table, &Policy)> {
    let tables = view.schema.privileges.iter();
    let tables =
        tables.filter_map(|(id, privileges)| Some((view.schema.table(TableId(*id))?, privileges)));
    tables.flat_map(|(table, privileges)| {
        privileges
            .policies
            .iter()
            .map(move |policy| (&**table, policy))
    })
}

/// The letter and the keyword of the command to which a policy applies.
fn command(policy: &Policy) -> (char, &'static str) {
    let one = policy.command.into_iter().flat_map(Privileges::each).next();
    one.map_or(('*', "ALL"), |privilege| (privilege.1, privilege.2))
}

pub(crate) fn policies(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "oid",
        "polname",
        "polrelid",
        "polcmd",
        "polpermissive",
        "polroles",
        "polqual",
        "polwithcheck",
    ];
    let tree = |condition: &Option<PolicyCondition>| {
        view.node_tree(condition.iter().map(|condition| &condition.query), None)
    };
    let row = |(table, policy): (&Table, &Policy)| {
        vec![
            oid(policy.id.0),
            Value::text(policy.name.as_str()),
            oid(table.id.0),
            letter(command(policy).0),
            Value::Bool(policy.is_permissive),
            list(
                Type::Oid,
                policy.roles.iter().map(|role| oid(roles::oid(*role))),
            ),
            tree(&policy.using),
            tree(&policy.check),
        ]
    };
    // psql lists them in the order in which they were created.
    let mut all: Vec<_> = all(view).collect();
    all.sort_by_key(|entry| entry.1.id);
    SparseRows::new(COLUMNS, all.into_iter().map(row).collect())
}

pub(crate) fn listed_policies(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "schemaname",
        "tablename",
        "policyname",
        "permissive",
        "roles",
        "cmd",
        "qual",
        "with_check",
    ];
    let printed = |condition: &Option<PolicyCondition>| {
        let text = |condition: &PolicyCondition| {
            deparse_stored::policy_condition(
                &stored::text(&condition.query, None, &view.schema),
                &view.context,
                false,
            )
        };
        optional(condition.as_ref().and_then(text).as_deref())
    };
    let name = |role: &Role| match role {
        Role::Public => "public".to_owned(),
        role => view.role_name(roles::oid(*role)),
    };
    let row = |(table, policy): (&Table, &Policy)| {
        let names: std::collections::BTreeSet<_> = policy.roles.iter().map(name).collect();
        vec![
            Value::text(table.namespace.name()),
            Value::text(table.name.as_str()),
            Value::text(policy.name.as_str()),
            Value::text(if policy.is_permissive {
                "PERMISSIVE"
            } else {
                "RESTRICTIVE"
            }),
            list(Type::Name, names.into_iter().map(Value::text)),
            Value::text(command(policy).1),
            printed(&policy.using),
            printed(&policy.check),
        ]
    };
    SparseRows::new(COLUMNS, all(view).map(row).collect())
}

pub(crate) fn default_privileges(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "oid",
        "defaclrole",
        "defaclnamespace",
        "defaclobjtype",
        "defaclacl",
    ];
    let row = |(id, defaults): (&ObjectId, &DefaultGrants)| {
        let owner = view.owning(defaults.owner);
        vec![
            oid(id.0),
            oid(roles::oid(owner)),
            oid(defaults.namespace.unwrap_or(0)),
            letter(char::from(defaults.kind as u8)),
            access::items(view, &defaults.grants.replacing(Role::Owner, owner)),
        ]
    };
    SparseRows::new(
        COLUMNS,
        view.schema.default_grants.iter().map(row).collect(),
    )
}
