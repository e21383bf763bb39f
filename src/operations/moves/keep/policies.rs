//! Gives a table that an import has created again its policies.

use std::sync::Arc;

use pyql_catalog::change::SchemaChange;
use pyql_catalog::object_privileges::{Policy, PolicyCondition, PrivilegeChange};
use pyql_catalog::schema::{Schema, Table};
use pyql_expression::function::deparse_stored;
use pyql_expression::stored;
use pyql_source::import::definition_context;
use pyql_types::id::TableId;

use crate::define::is_of_definition;
use crate::failure::Result;
use crate::work::ImportTransaction;

/// Gives the table `new` the policies of `table` that it lacks. Returns the names of those that it
/// cannot have.
pub(super) async fn restore(
    work: &mut ImportTransaction,
    before: &Arc<Schema>,
    table: &Table,
    new: TableId,
) -> Result<Vec<String>> {
    let former = &before.privileges_of(table.id.0).policies;
    let after = work.schema();
    let present = &after.privileges_of(new.0).policies;
    if former.len() <= present.len() {
        return Ok(Vec::new());
    }
    let mut lost = Vec::new();
    for policy in former {
        if present.iter().any(|own| own.name == policy.name) {
            continue;
        }
        let Some(sql) = create_policy(policy, table, before, &after) else {
            lost.push(policy);
            continue;
        };
        match work.statements.define(&sql).await {
            Err(failure) if is_of_definition(&failure) => lost.push(policy),
            created => created?,
        }
    }
    let mut privileges = work.schema().privileges_of(new.0).clone();
    // Without a restrictive policy, the other policies would allow too many rows.
    if lost.iter().any(|policy| !policy.is_permissive) {
        privileges.policies.clear();
        lost = former.iter().collect();
    }
    for policy in &mut privileges.policies {
        if let Some(old) = former.iter().find(|old| old.name == policy.name) {
            policy.roles.clone_from(&old.roles);
            policy.comment.clone_from(&old.comment);
        }
    }
    let names: Vec<_> = lost.iter().map(|policy| policy.name.clone()).collect();
    let change = PrivilegeChange::Put(new.0, Box::new(privileges));
    work.statements
        .change(vec![SchemaChange::Privileges(change)])
        .await?;
    Ok(names)
}

/// The statement that creates a policy without its roles; `None` if its meaning could change.
fn create_policy(
    policy: &Policy,
    table: &Table,
    before: &Arc<Schema>,
    after: &Schema,
) -> Option<String> {
    let mut sql = policy.create_clause(table);
    let context = definition_context(before);
    for (clause, condition) in [("USING", &policy.using), ("WITH CHECK", &policy.check)] {
        let Some(condition) = condition else { continue };
        if !has_same_types(condition, before, after) {
            return None;
        }
        let text = stored::text(&condition.query, None, before);
        let printed = deparse_stored::policy_condition(&text, &context, false)?;
        sql += &format!(" {clause} ({printed})");
    }
    Some(sql)
}

/// Whether each column that a condition uses still exists with its type.
fn has_same_types(condition: &PolicyCondition, before: &Schema, after: &Schema) -> bool {
    condition.uses.iter().all(|(oid, columns)| {
        columns.iter().all(|id| {
            let is_same = before.heading(TableId(*oid)).and_then(|table| {
                let old = table.column(*id)?;
                let successor = after.relation_named(table.namespace, &table.name)?.oid;
                let new = after.heading(TableId(successor))?.column_named(&old.name)?;
                Some(old.ty.oid() == new.1.ty.oid())
            });
            is_same.unwrap_or(false)
        })
    })
}
