//! Keeps the code of other roles from running with the privileges of the agent's user.
//!
//! PostgreSQL runs the checks, index expressions and triggers of a table as whoever writes to it. A role
//! is *trusted* if it has those privileges anyway, as a superuser or a member of the agent's user, or if
//! the operator has accepted it or one of its groups.
//!
//! - A join asks for consent to all other owners; see [`owners`].
//! - Each write proves in the server, under the table's lock, that it runs no code of an untrusted role.
//! - The [search path](crate::search_path) lacks the schemas in which such a role can create objects.
//! - pyql's [own tables](own_tables) are closed to other roles.
//!
//! Two enums in the schema `pyql` have the exceptions, since no privilege on tables lets anybody add a label:
//! `trusted` names the accepted roles, and `inherited_code` has the digests of the code that the tables
//! had when pyql began to check.

pub(crate) mod own_tables;
pub(crate) mod owners;

use std::sync::LazyLock;

use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Schema, Table};
use pyql_db_server::connection::Result;
use pyql_expression::function::string::quote_literal;
use pyql_source::engine::{Alteration, Queries, SchemaStep};
use pyql_types::name::{joined, quote};

use crate::search_path::{self, Until};
use crate::source::connection::SourceConnection;

/// The enum with the names of the accepted roles.
const TRUSTED: &str = "trusted";

/// The enum with the [digests](DIGEST) of the code that runs although its role is not trusted.
const INHERITED: &str = "inherited_code";

/// Identifies a row of [`code`], also after a dump was restored.
const DIGEST: &str = "left(encode(sha256(convert_to(concat(pg_get_userbyid(role), ' ', source), 'UTF8')), 'hex'), 48)";

/// The tables that have a write fence.
const FENCED: &str = "SELECT tgrelid FROM pg_trigger WHERE tgname = '_pyql_guard'";

/// The beginnings of the statements for which the server may evaluate the expressions in them.
const EVALUATING: [&str; 7] = [
    "ALTER DOMAIN ",
    "ALTER TABLE ",
    "CREATE DOMAIN ",
    "CREATE INDEX ",
    "CREATE TABLE ",
    "CREATE UNIQUE INDEX ",
    "CREATE UNLOGGED TABLE ",
];

/// The statement that undoes [`install`], and forgets the accepted roles.
pub(crate) const UNINSTALL: &str = "DROP FUNCTION IF EXISTS pyql.code_version, pyql.expect_trusted, pyql.planned_code, pyql.has_changed; \
    DROP TYPE IF EXISTS pyql.trusted, pyql.inherited_code";

/// The query for the labels of one of pyql's enums. It needs no privilege on the schema.
fn labels(name: &str) -> String {
    format!(
        "SELECT enumlabel FROM pg_enum WHERE enumtypid = (SELECT oid FROM pg_type WHERE typname = '{name}' \
         AND typnamespace = (SELECT oid FROM pg_namespace WHERE nspname = 'pyql'))"
    )
}

/// The oid of a role, or of the database's owner if it is `pg_database_owner`.
pub(crate) fn real_role(role: &str) -> String {
    format!(
        "CASE {role} WHEN to_regrole('pg_database_owner')::oid \
         THEN (SELECT datdba FROM pg_database WHERE datname = current_database()) ELSE {role} END"
    )
}

/// The condition that the role with this oid is trusted. So is the owner of the schema `pyql`, who
/// controls pyql's own functions.
pub(crate) fn is_trusted(role: &str) -> String {
    format!(
        "((SELECT bool_or(pg_has_role({}, accepted, 'MEMBER')) \
         FROM unnest(ARRAY(SELECT to_regrole(quote_ident(session_user))::oid UNION ALL SELECT nspowner FROM pg_namespace WHERE nspname = 'pyql' \
             UNION ALL SELECT to_regrole(quote_ident(enumlabel)) FROM ({}) AS names)) AS accepted) IS NOT FALSE)",
        real_role(role),
        labels(TRUSTED)
    )
}

/// The query for the names of the trusted roles, also of accepted roles that the server lacks.
pub(crate) fn trusted_names() -> String {
    format!(
        "SELECT rolname FROM pg_roles WHERE {} UNION {}",
        is_trusted("pg_roles.oid"),
        labels(TRUSTED)
    )
}

/// The WITH clause of `code.sql`, with SQL for each of its placeholders.
fn code(roots: &str, [columns, mode, statement, path]: [&str; 4]) -> String {
    let lines = include_str!("code.sql").lines();
    let lines = lines.filter(|line| !line.trim_start().starts_with("--"));
    (lines.collect::<Vec<_>>().join("\n"))
        .replace("$columns", columns)
        .replace("$mode", mode)
        .replace("$statement", statement)
        .replace("$path", path)
        .replace("$roots", roots)
}

/// Like [`code`], for any write of a session that silences triggers and has the schemas `path`.
fn code_of_tables(roots: &str, path: &str) -> String {
    code(roots, ["'{}'::text[]", "'R'", "NULL::text", path])
}

static INSTALL: LazyLock<String> = LazyLock::new(|| {
    let checked = code(
        "SELECT coalesce(relation::oid, 0)",
        ["written", "mode", "statement", "schemas"],
    );
    let is_trusted = is_trusted("role");
    let functions = include_str!("functions.sql")
        .replace("$is_trusted", &is_trusted)
        .replace("$digest", DIGEST)
        .replace("$inherited", &labels(INHERITED))
        .replace("$code", &checked);
    let present = code_of_tables(FENCED, "usual");
    format!(
        "DO $install$ DECLARE usual pg_catalog.name[] := pg_catalog.current_schemas(false); \
         usual_path pg_catalog.text := pg_catalog.current_setting('search_path'); BEGIN \
         SET LOCAL search_path = pg_catalog; SET LOCAL jit = off; \
         IF to_regtype('pyql.{INHERITED}') IS NULL THEN EXECUTE format('CREATE TYPE pyql.{INHERITED} AS ENUM (%s)', \
             ({present} SELECT string_agg(DISTINCT quote_literal({DIGEST}), ', ') FROM code WHERE NOT {is_trusted})); END IF; \
         {functions} PERFORM set_config('search_path', usual_path, true); END $install$"
    )
});

/// Creates the functions with which writes check their tables, unless they exist. A database that has
/// joined before these existed keeps running the code that it has now.
pub(crate) async fn install(connection: &mut SourceConnection) -> Result<()> {
    let is_missing = "SELECT pg_catalog.to_regproc('pyql.expect_trusted') IS NULL";
    if connection.list(is_missing).await? == ["t"] {
        connection.run(&INSTALL).await?;
    }
    Ok(())
}

/// An array with the quoted names of the columns that a write sets.
fn column_list<'a>(columns: impl Iterator<Item = &'a str>) -> String {
    format!(
        "ARRAY[{}]::pg_catalog.text[]",
        joined(columns.map(quote_literal))
    )
}

/// The WITH clause of a prepared write to the table with this qualified name. It defines `trusted`, whose
/// only value is true unless the statement fails. `columns` is `None` for a DELETE.
///
/// The server plans this clause before it loads any expression of the table. Most tables have no code
/// that can change without a new plan, and the clause is then a constant.
pub(crate) fn proving<'a>(table: &str, columns: Option<impl Iterator<Item = &'a str>>) -> String {
    let columns = columns.map_or_else(|| "NULL".to_owned(), column_list);
    let arguments = format!("{}, {columns}", quote_literal(table));
    format!(
        "WITH trusted AS MATERIALIZED (SELECT CASE WHEN pyql.has_changed(pyql.planned_code({arguments})) \
         THEN pg_catalog.num_nulls(pyql.expect_trusted({arguments})) IS NOT NULL ELSE true END) "
    )
}

/// The statement that fails if a write to a table, or the refresh of a materialized view, would run code of
/// an untrusted role. It locks a table against new code until the transaction ends.
pub(crate) fn proof(table: &Table) -> String {
    let columns: Vec<_> = table
        .visible()
        .map(|(_, column)| quote(&column.name))
        .collect();
    format!(
        "SELECT pyql.expect_trusted(pg_catalog.to_regclass({}), {})",
        quote_literal(&table.qualified()),
        column_list(columns.iter().map(String::as_str))
    )
}

/// The [proofs](proof) for the relations whose rows a change may make the server compute or check again.
pub(crate) fn proofs_for(change: &SchemaChange, before: &Schema) -> Vec<String> {
    let id = match change {
        SchemaChange::AddColumn { table, .. }
        | SchemaChange::SetType { table, .. }
        | SchemaChange::Redeclare { table, .. }
        | SchemaChange::SetCollation { table, .. }
        | SchemaChange::SetGenerated { table, .. }
        | SchemaChange::Validate { table, .. } => *table,
        SchemaChange::PutView(view) if view.is_materialized() && view.is_populated() => view.id,
        _ => return Vec::new(),
    };
    let tree = before.partition_tree(id).into_iter();
    tree.filter_map(|id| Some(proof(before.table(id)?)))
        .collect()
}

/// Makes DDL fail if a name in its expressions could mean code of an untrusted role. DDL has the schema
/// `public` in its search path, where such a role may have a function that fits better than pyql's choice.
pub(crate) fn checked(ddl: &str) -> String {
    let is_evaluated = EVALUATING.iter().any(|start| ddl.starts_with(start))
        || ddl.contains("CREATE MATERIALIZED VIEW ");
    if is_evaluated && ddl.contains(['(', ':']) {
        format!("{}; {ddl}", proof_of_text(ddl))
    } else {
        ddl.to_owned()
    }
}

/// Adds the proofs to a change of a source's tables, after which the session has its usual path again.
pub(crate) fn guard(alteration: &mut Alteration, step: SchemaStep<'_>) {
    for statements in [&mut alteration.now, &mut alteration.at_end] {
        for statement in statements.iter_mut() {
            *statement = checked(statement);
        }
        if let Some(last) = statements.last_mut() {
            *last = format!("{last}; {}", search_path::usual(Until::TransactionEnds));
        }
    }
    let proofs = proofs_for(step.change, step.before);
    if let Some(first) = alteration.now.first_mut()
        && !proofs.is_empty()
    {
        *first = format!("{}; {first}", proofs.join("; "));
    }
}

/// The statement that [`checked`] puts before DDL.
pub(crate) fn proof_of_text(ddl: &str) -> String {
    format!(
        "SELECT pyql.expect_trusted(NULL, NULL, {})",
        quote_literal(ddl)
    )
}
