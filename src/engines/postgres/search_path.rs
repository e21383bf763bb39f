//! Keeps the schema `pyql` out of the search path of a role that is named `pyql` too.
//!
//! The usual path begins with `"$user"`. Once pyql has created its schema, that role would find pyql's
//! tables before its own, and create new objects among them. So `$user` is replaced by a name that no
//! schema has: in pyql's sessions, and by a setting of the role in those of other programs.

/// Takes the place of `$user` in a path that the role had set for this database.
const IN_OWN_PATH: &str = "$user_hidden_by_pyql";

/// Takes its place in a path that the role has inherited, and is to inherit again.
const IN_INHERITED_PATH: &str = "$default_user_hidden_by_pyql";

/// The stored paths of the role in this database, as `path` and `is_own`. The first row applies.
const STORED: &str = "SELECT pg_catalog.substr(item, 13) AS path, setrole <> 0 AND setdatabase <> 0 AS is_own \
    FROM pg_catalog.pg_db_role_setting, pg_catalog.unnest(setconfig) AS item \
    WHERE pg_catalog.starts_with(item, 'search_path=') AND setrole IN (0, pg_catalog.to_regrole('pyql')::oid) \
    AND setdatabase IN (0, (SELECT oid FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database())) \
    ORDER BY setrole DESC, setdatabase DESC LIMIT 1";

/// How long a change of the path lasts.
#[derive(Clone, Copy)]
pub(crate) enum Until {
    SessionEnds,
    TransactionEnds,
}

/// The statements that give a session the path of the database's applications, on which the functions
/// in checks, indexes and views may rely.
pub(crate) fn usual(until: Until) -> String {
    let (scope, is_local) = match until {
        Until::SessionEnds => ("SESSION", false),
        Until::TransactionEnds => ("LOCAL", true),
    };
    format!(
        "SET {scope} search_path TO DEFAULT; \
         SELECT pg_catalog.set_config('search_path', pg_catalog.regexp_replace(pg_catalog.current_setting('search_path'), \
         '[$]user(?![a-z_])', '{IN_INHERITED_PATH}', 'g'), {is_local}) WHERE current_user OPERATOR(pg_catalog.=) 'pyql'"
    )
}

/// The statements that create the schema unless it exists. A schema with the user's own relations stays
/// in the path, since the database will be refused for them.
pub(crate) fn create_schema() -> String {
    let hide = as_role(&format!(
        "IF NOT FOUND THEN SELECT reset_val AS path, false AS is_own INTO stored FROM pg_settings WHERE name = 'search_path'; END IF; \
         wanted := regexp_replace(stored.path, '[$]user(?![a-z_])', CASE WHEN stored.is_own THEN '{IN_OWN_PATH}' ELSE '{IN_INHERITED_PATH}' END, 'g'); \
         IF wanted = stored.path OR to_regclass('pyql.identity') IS NULL \
             AND EXISTS (SELECT FROM pg_class WHERE relnamespace = to_regnamespace('pyql')) THEN wanted := NULL; END IF;"
    ));
    format!("{hide}; CREATE SCHEMA IF NOT EXISTS pyql")
}

/// The statement that gives the role its path back, if the schema is gone.
pub(crate) fn restore() -> String {
    as_role(&format!(
        "IF to_regnamespace('pyql') IS NOT NULL THEN NULL; \
         ELSIF stored.is_own AND strpos(stored.path, '{IN_INHERITED_PATH}') > 0 THEN EXECUTE altering || 'RESET search_path'; \
         ELSIF stored.is_own AND strpos(stored.path, '{IN_OWN_PATH}') > 0 THEN wanted := {}; END IF;",
        as_before("stored.path")
    ))
}

/// A block in which the role runs `steps` with its path in `stored`, and then gets the path `wanted`, if any.
fn as_role(steps: &str) -> String {
    format!(
        "DO $$ DECLARE stored record; wanted text; usual text := pg_catalog.current_setting('search_path'); \
         altering text := pg_catalog.format('ALTER ROLE pyql IN DATABASE %I ', pg_catalog.current_database()); BEGIN \
         SET LOCAL search_path = pg_catalog; \
         IF session_user = 'pyql' AND current_user = 'pyql' THEN \
             SELECT * INTO stored FROM ({STORED}) AS found; {steps} \
             IF wanted IS NOT NULL THEN PERFORM set_config('search_path', wanted, true); \
                 EXECUTE pg_catalog.concat(altering, 'SET search_path FROM CURRENT'); END IF; \
         END IF; PERFORM pg_catalog.set_config('search_path', usual, true); END $$"
    )
}

/// The expression for the value that a setting had before pyql changed it.
pub(crate) fn as_before(value: &str) -> String {
    format!("replace(replace({value}, '{IN_OWN_PATH}', '$user'), '{IN_INHERITED_PATH}', '$user')")
}

/// The condition that pyql has added a setting with this value.
pub(crate) fn is_added(value: &str) -> String {
    format!("strpos({value}, '{IN_INHERITED_PATH}') > 0")
}
