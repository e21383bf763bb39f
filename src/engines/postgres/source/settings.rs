//! Reads the settings with which sessions start: those of the server, the database and the roles.
//!
//! A setting counts unless it is known to change no answer.

use pyql_db_server::connection::Result;
use pyql_introspection::access::Setting;
use pyql_introspection::definitions::Definitions;

use super::connection::SourceConnection;
use crate::search_path;

/// Precedes both queries: the settings of ALTER ROLE and ALTER DATABASE, and those that change no answer.
fn stored() -> String {
    let value = search_path::as_before("substr(item, strpos(item, '=') + 1)");
    let is_added = search_path::is_added("item");
    format!(
        r"
    WITH stored (role, name, value, rank) AS (
        SELECT coalesce(rolname::text, ''), lower(split_part(item, '=', 1)), {value}, 1 + (setdatabase <> 0)::int
        FROM pg_db_role_setting LEFT JOIN pg_roles r ON r.oid = setrole, unnest(setconfig) AS item
        WHERE setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database())) AND NOT {is_added}),
    tuning (name) AS (
        SELECT lower(name) FROM pg_settings
        WHERE category ~ '^(Query Tuning|Resource Usage|Reporting and Logging|Statistics|Write-Ahead Log|Replication|Connections|Lock Management|Developer)'
            OR name ~ '^(vacuum_|log_|enable_|jit|track_|gin_pending|max_|tcp_|wal_|lc_messages|default_table|default_toast|temp_|application_name|password_enc)|_(mem|cost|size|libraries|library_path)$')"
    )
}

const OF_ROLES: &str = "
    SELECT DISTINCT ON (role, name) role, name, value, rank = 1 FROM stored WHERE role <> '' AND name NOT IN (TABLE tuning)
    ORDER BY role, name, rank DESC";

/// The role, the name and the value of each setting, whether it applies in all databases, whether it only
/// tunes the server, and whether a setting of the agent's role hides the value that other roles have.
/// `pg_settings` does not list an application's own settings, so their names are taken from the code
/// that reads them.
fn settings() -> String {
    let value = search_path::as_before("reset_val");
    format!(
        r",
    code (body) AS (
        SELECT prosrc FROM pg_proc WHERE oid >= 16384
        UNION ALL SELECT concat(qual, with_check) FROM pg_policies
        UNION ALL SELECT pg_get_expr(adbin, 0) FROM pg_attrdef JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum) AND attgenerated = ''
        UNION ALL SELECT definition FROM pg_views WHERE schemaname !~ '^(pg_|information_schema$)'),
    of_server (name, value) AS (
        SELECT lower(name), {value} FROM pg_settings
        WHERE context = 'user' AND name !~ '^(transaction_(isolation|read_only|deferrable)|client_encoding)$' AND lower(name) NOT IN (TABLE tuning)
            AND CASE WHEN name = 'TimeZone' THEN reset_val !~ '^(Etc/)?(UTC|GMT)$'
                WHEN name = 'default_text_search_config' THEN reset_val <> 'pg_catalog.english'
                WHEN name = 'timezone_abbreviations' THEN reset_val <> 'Default'
                WHEN name ~ '^lc_' THEN reset_val !~ '^(C|POSIX)([.]|$)'
                ELSE {value} <> boot_val END
        UNION SELECT lower(found[1]), current_setting(found[1], true)
        FROM code, regexp_matches(body, 'current_setting\s*\(\s*''(\w+\.[\w.]+)''', 'gi') AS found
        WHERE found[1] !~* '^pyql\.' AND split_part(lower(found[1]), '.', 1) NOT IN (SELECT name FROM pg_available_extensions))
    SELECT DISTINCT ON (role, name) role, name, value, role <> '' AND rank = 1, name IN (TABLE tuning),
        rank = 0 AND (session_user, name) IN (SELECT role, name FROM stored)
    FROM (TABLE stored UNION ALL SELECT '', name, value, 0 FROM of_server WHERE value IS NOT NULL) AS settings
    ORDER BY role, name, rank DESC"
    )
}

/// The settings that roles have in this database.
pub(super) async fn of_roles(connection: &mut SourceConnection) -> Result<Vec<Setting>> {
    let rows = connection.texts(&(stored() + OF_ROLES)).await?;
    let setting = |[role, name, value, is_global]: [String; 4]| Setting {
        role: Some(role),
        name,
        value,
        is_global: is_global == "t",
    };
    Ok(rows.into_iter().map(setting).collect())
}

/// Adds the settings to definitions that have their roles. Returns the schemas in the search path.
pub(super) async fn read(
    connection: &mut SourceConnection,
    found: &mut Definitions,
) -> Result<Vec<String>> {
    // An older session still has the defaults with which it has started.
    let config = connection.config.clone();
    let runtime = connection.runtime.clone();
    let mut fresh = SourceConnection::open(&config, &runtime).await?;
    let path = fresh
        .list("SELECT pg_catalog.unnest(pg_catalog.current_schemas(false))")
        .await?;
    fresh.idle_session().run("SET search_path = ''").await?;
    for [role, name, value, is_global, is_tuning, is_hidden] in
        fresh.texts(&(stored() + &settings())).await?
    {
        let mut roles = found.access.iter().flat_map(|access| &access.roles);
        if !role.is_empty() && !roles.any(|listed_role| listed_role.name == role) {
            continue;
        }
        let role = Some(role).filter(|role| !role.is_empty());
        let setting = Setting {
            role,
            name,
            value,
            is_global: is_global == "t",
        };
        let object = setting.object();
        let notes = &mut found.report.notes;
        if is_tuning == "t" {
            notes.push(format!(
                "{object} is ignored: it tunes the server, and changes no answer"
            ));
        } else if is_hidden == "t" {
            notes.push(format!(
                "{object} is limited: the agent's role has its own value, which hides the server's value. Other roles get pyql's default"
            ));
        } else {
            found.settings.push(setting);
        }
    }
    Ok(path)
}
