//! Sharing of data clusters by updating `access` in the table `clusters`. This
//! is the only write that the data cluster `pyql` accepts.

use axum::response::Response;
use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::role::Sharing;
use pyql_catalog::{Catalog, Cluster};
use pyql_json::{Json, Scope, WriteKind};
use pyql_manager::admin::CatalogAdmin;
use pyql_raft::command::{CatalogCommand, Condition};
use pyql_types::id::{ClusterId, UserId};

use super::rows::cluster_row;
use super::{RestSystemTable, read_only};
use crate::body::{Body, with_io};
use crate::error::{Failure, ok};
use crate::request::RestCaller;
use crate::write::acknowledged;
use crate::{Http, audit};

/// Handles a write. Only `access` can be updated.
pub(crate) async fn write(
    http: &Http,
    caller: &RestCaller,
    table: &str,
    change: &WriteKind<'_>,
    body: &Body,
) -> Result<Response, Failure> {
    let view = RestSystemTable::named(table)?;
    if view != RestSystemTable::Clusters {
        return Err(read_only(table));
    }
    let input = match change {
        WriteKind::Update | WriteKind::UpdateKey(_) => body.json()?,
        _ => return Err(read_only(table)),
    };
    let admin = http.admin(&caller.user)?;
    let catalog = http.services.catalog();
    let shared = sharing(&catalog, change, &input).map_err(|error| Failure::request(&error))?;
    for (cluster, access) in shared {
        audit::note(|| format!("shared={cluster} "));
        let mut command = admin.with_conditions(CatalogCommand::Share {
            cluster,
            change: Sharing::Replace,
            users: access,
        });
        if let Some((entry, filter)) = catalog.cluster(cluster).zip(input.get("where")) {
            command.conditions.extend(selected_by(filter, entry));
        }
        admin
            .change_checked(command)
            .await
            .map_err(|error| Failure::request(&error))?;
        let offered = offer_name(http, &admin, cluster).await;
        offered.map_err(|error| Failure::request(&error))?;
    }
    let nodes: Vec<String> = catalog
        .nodes
        .values()
        .map(|node| node.name.clone())
        .collect();
    Ok(ok(&acknowledged(&nodes, "OK")))
}

/// The conditions under which a `where` still selects a data cluster. With a `where` on `access`, a
/// client can replace the list that it has read without losing a concurrent change.
fn selected_by(filter: &Json, cluster: &Cluster) -> Vec<Condition> {
    let mut conditions = vec![Condition::Owner(cluster.id, cluster.owner)];
    if mentions(filter, "name") {
        conditions.push(Condition::ClusterName(cluster.id, cluster.name.clone()));
    }
    if mentions(filter, "access") {
        conditions.push(Condition::Access(cluster.id, cluster.access.clone()));
    }
    conditions
}

/// Whether a `where` may refer to a column, with or without the name of its table.
fn mentions(filter: &Json, column: &str) -> bool {
    let is_column = |text: &str| {
        text.rsplit('.')
            .next()
            .is_some_and(|name| name.eq_ignore_ascii_case(column))
    };
    match filter {
        Json::Object(members) => members.iter().any(|(name, _)| is_column(name)),
        Json::List(items) => items.iter().any(|item| mentions(item, column)),
        other => other.as_text().is_some_and(is_column),
    }
}

/// Binds the name of a data cluster for the users who share it and cannot connect by that name, as
/// an admin's GRANT does. Only admins can write here.
async fn offer_name(http: &Http, admin: &CatalogAdmin, cluster: ClusterId) -> Result<()> {
    let catalog = http.services.catalog();
    let Some(shared) = catalog.cluster(cluster) else {
        return Ok(());
    };
    let users = catalog.offer_name(shared, &shared.access, true).bound;
    if users.is_empty() {
        return Ok(());
    }
    admin
        .change(CatalogCommand::BindName { cluster, users })
        .await
}

/// Returns the data clusters that an update of `access` selects, and the users
/// with access to each after it.
pub(super) fn sharing(
    catalog: &Catalog,
    change: &WriteKind<'_>,
    input: &Json,
) -> Result<Vec<(ClusterId, Vec<UserId>)>> {
    let wrong = |text: &str| Error::new(SqlState::SYNTAX_ERROR, text);
    change.check_members(input)?;
    let table = RestSystemTable::Clusters.table();
    let scope = Scope::of(&table);
    let (set, condition) = match change {
        WriteKind::UpdateKey(key) => {
            let key = Json::Text((*key).to_owned());
            (
                Some(input),
                Some(Json::Object(vec![("id".to_owned(), key)])),
            )
        }
        _ => (input.get("set"), input.get("where").cloned()),
    };
    let (Some(Json::Object(set)), Some(condition)) = (set, condition) else {
        return Err(wrong("expected {\"set\": {\"access\": …}, \"where\": …}"));
    };
    let [(column, access)] = set.as_slice() else {
        return Err(wrong("only access of clusters can be set"));
    };
    if column != "access" {
        return Err(wrong("only access of clusters can be set"));
    }
    let allowed = allowed_users(catalog, access)?;
    let conditions = with_io(|io| pyql_json::write_conditions(&condition, &scope, io))?;
    let mut found = Vec::new();
    for cluster in catalog.clusters.values() {
        let row = cluster_row(cluster);
        if conditions.iter().all(|condition| condition.holds(&row)) {
            let others = allowed.iter().filter(|user| **user != cluster.owner);
            found.push((cluster.id, others.copied().collect()));
        }
    }
    Ok(found)
}

/// Returns the users in `{"allow": [ids]}`. Service accounts are replaced by
/// the users that they represent.
fn allowed_users(catalog: &Catalog, access: &Json) -> Result<Vec<UserId>> {
    let wrong = || {
        Error::new(
            SqlState::INVALID_PARAMETER_VALUE,
            "access must be {\"allow\": [user ids]}",
        )
    };
    let parsed;
    let access = match access {
        Json::Text(text) => {
            parsed = Json::parse(text.as_bytes()).map_err(|_| wrong())?;
            &parsed
        }
        other => other,
    };
    access.check_members(&["allow"])?;
    let Some(Json::List(ids)) = access.get("allow") else {
        return Err(wrong());
    };
    let mut users = Vec::new();
    for id in ids {
        let id = id.as_text().and_then(|id| uuid::Uuid::parse_str(id).ok());
        let id = id.ok_or_else(wrong)?;
        let user = catalog.principal(UserId(id)).ok_or_else(|| {
            Error::new(
                SqlState::UNDEFINED_OBJECT,
                format!("user {id} does not exist"),
            )
        })?;
        if !users.contains(&user.id) {
            users.push(user.id);
        }
    }
    Ok(users)
}
