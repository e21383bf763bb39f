//! Asks for consent to the untrusted owners of a database that joins, and stores that consent there.

use std::collections::BTreeSet;

use pyql_catalog::consent::{Consent, Finding};
use pyql_db_server::connection::Result;
use pyql_introspection::definitions::Report;
use pyql_source::engine::{Queries, TRUST};
use pyql_types::name::{joined, quote};

use super::{FENCED, TRUSTED, code_of_tables, is_trusted, labels};
use crate::search_path::{self, Until};
use crate::source::connection::{SourceConnection, text};
use crate::source::definitions::Chosen;
use crate::source::queries::COMMON;

/// The number of objects of a role that its finding names.
const NAMED_MAX: usize = 3;

/// The schemas with pyql's names in which another role may have prepared objects, each with its owner.
const FOREIGN_SCHEMAS: &str = "SELECT nspname, pg_catalog.pg_get_userbyid(nspowner) FROM pg_catalog.pg_namespace \
    WHERE nspname IN ('pyql', 'pyql_kept', 'pyql_large_objects') AND NOT pg_catalog.pg_has_role(nspowner, current_user, 'MEMBER')";

/// See [`pyql_source::engine::WriteFence::foreign_schemas`].
pub(crate) async fn foreign_schemas(connection: &mut SourceConnection) -> Result<Vec<Finding>> {
    let finding = |[schema, role]: [String; 2]| {
        let text = format!(
            "schema {schema} belongs to role {role}, whose code there would run with all privileges of pyql's user. \
             Accept this only if you trust the role that far. Otherwise rename or drop the schema"
        );
        Finding::new(TRUST, &role, text)
    };
    let found = connection.texts(FOREIGN_SCHEMAS).await?;
    Ok(found.into_iter().map(finding).collect())
}

/// Each untrusted role with an object by which it could run code, and the table that this concerns. Tables
/// that pyql writes already, or cannot import, are left out. The session's search path must be empty.
async fn untrusted(connection: &mut SourceConnection, path: &[String]) -> Result<Vec<[String; 3]>> {
    let path = joined(path.iter().map(|schema| text(schema)));
    let code = code_of_tables("SELECT oid FROM joining", &format!("ARRAY[{path}]::name[]"));
    let sql = format!(
        "{COMMON}, joining AS MATERIALIZED (SELECT oid, root, flat, relkind, relowner FROM relations \
             WHERE relkind IN ('r', 'p', 'm') AND pg_has_role(relowner, 'USAGE') AND oid NOT IN ({FENCED})) \
         SELECT pg_get_userbyid(role), object, root FROM ( \
             SELECT relowner, 'table ' || flat, root FROM joining WHERE relkind <> 'm' \
             UNION SELECT role, object, joining.root FROM ({code} TABLE code) AS code JOIN joining ON oid = code.root \
         ) AS found (role, object, root) WHERE NOT {} ORDER BY 1, 2",
        is_trusted("role")
    );
    connection.texts(&sql).await
}

/// Adds a finding for each untrusted role that owns one of the imported tables, or code that their writes
/// run. `path` has the schemas in the search path of the writer.
pub(crate) async fn ask(
    connection: &mut SourceConnection,
    chosen: Chosen<'_>,
    path: &[String],
    report: &mut Report,
) -> Result<()> {
    let user = connection.config.user().to_owned();
    let mut found = untrusted(connection, path).await?;
    found.retain(|[.., table]| chosen.has(table));
    found.dedup_by(|later, earlier| later[..2] == earlier[..2]);
    for of_role in found.chunk_by(|one, other| one[0] == other[0]) {
        let role = &of_role[0][0];
        let named = of_role.iter().take(NAMED_MAX);
        let mut objects = joined(named.map(|[_, object, _]| object.clone()));
        if of_role.len() > NAMED_MAX {
            objects += &format!(" and {} more", of_role.len() - NAMED_MAX);
        }
        let finding = format!(
            "role {role} controls {objects}, so pyql's writes would run its code with all privileges of user {user}. \
             Accept this only if you trust the role and its members that far. Otherwise check these objects, and run: REASSIGN OWNED BY {} TO {};",
            quote(role),
            quote(&user)
        );
        report.ask_consent(TRUST, role, finding);
    }
    Ok(())
}

/// The name by which the operator accepts a role.
fn name_of(role: &str) -> String {
    Finding::new(TRUST, role, String::new()).name
}

/// The roles that are accepted by name. The server may lack them, since a mirror has the names of a source.
async fn named_roles(connection: &mut SourceConnection, consent: &Consent) -> Result<Vec<String>> {
    let names = consent.names();
    let given = names.iter().filter_map(|name| name.split_once(':'));
    let given: Vec<_> = given.filter(|(kind, _)| *kind == TRUST).collect();
    if given.is_empty() {
        return Ok(Vec::new());
    }
    let all = connection
        .list("SELECT rolname FROM pg_catalog.pg_roles ORDER BY oid")
        .await?;
    // A name has `_` in the place of other signs, so several roles can have it.
    let meant = |given: &str| {
        let same = all.iter().find(|role| *role == given);
        let similar = || all.iter().find(|role| name_of(role) == name_of(given));
        same.or_else(similar)
            .map_or(given, String::as_str)
            .to_owned()
    };
    Ok(given.into_iter().map(|(_, role)| meant(role)).collect())
}

/// See [`pyql_source::engine::WriteFence::trusted_with`].
pub(crate) async fn members(
    connection: &mut SourceConnection,
    consent: &Consent,
) -> Result<Vec<String>> {
    let groups = named_roles(connection, consent).await?;
    let sql = format!(
        "SELECT member.rolname FROM pg_catalog.pg_roles member, pg_catalog.pg_roles accepted \
         WHERE accepted.rolname = ANY (ARRAY[{}]::name[]) AND pg_catalog.pg_has_role(member.oid, accepted.oid, 'MEMBER')",
        joined(groups.iter().map(|group| text(group)))
    );
    let found = connection.list(&sql).await?;
    Ok(found.iter().map(|role| name_of(role)).collect())
}

/// See [`pyql_source::engine::WriteFence::trust`]. The kind alone stands for the roles that a join would name now.
pub(crate) async fn accept(connection: &mut SourceConnection, consent: &Consent) -> Result<()> {
    let mut roles = BTreeSet::from_iter(named_roles(connection, consent).await?);
    if consent.accepts(TRUST) {
        let path = search_path::schemas(connection).await?;
        connection.run("SET search_path = ''").await?;
        let found = untrusted(connection, &path).await?;
        roles.extend(found.into_iter().map(|[role, ..]| role));
        connection
            .run(&search_path::usual(Until::SessionEnds))
            .await?;
    }
    if roles.is_empty() {
        return Ok(());
    }
    for known in connection.list(&labels(TRUSTED)).await? {
        roles.remove(&known);
    }
    for role in roles {
        store(connection, &role).await?;
        tracing::info!(role, "the code of this role may run as pyql's user");
    }
    Ok(())
}

/// Adds a role to those that are accepted.
pub(crate) async fn store(connection: &mut SourceConnection, role: &str) -> Result<()> {
    let create = crate::ddl::block(&format!(
        "CREATE TYPE pyql.{TRUSTED} AS ENUM (); EXCEPTION WHEN duplicate_object THEN"
    ));
    let role = text(role);
    let sql = format!("{create}; ALTER TYPE pyql.{TRUSTED} ADD VALUE IF NOT EXISTS {role}");
    connection.run(&sql).await.map(drop)
}
