//! Keeps the owner and the grants of a table that is made again: after it was imported into a
//! data cluster, by a repair, or to change the type of a column.

use pyql_catalog::schema::Namespace;
use pyql_engine::{ErrorCode, Reason, StorageError};
use pyql_expression::function::string::quote_literal;

use super::session::Session;
use super::values::Parameter;
use crate::errors::RowFields;

/// Creates the table of saved privileges, by the name of their table or sequence. `OWNER` counts as one,
/// and so does `SECURED`: a table that has lost its policies must show no rows rather than all.
pub(super) const CREATE: &str = "
CREATE SCHEMA IF NOT EXISTS pyql;
CREATE TABLE IF NOT EXISTS pyql.privileges (
    id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    name text NOT NULL,
    privilege text NOT NULL,
    column_name text,
    role text NOT NULL,
    grantable bool NOT NULL
)";

const SAVE: &str = "
WITH saved AS (
    SELECT c.oid, CASE $2::text WHEN 'public' THEN '' ELSE $2::text || '.' END || c.relname AS name,
        c.relowner, c.relacl, c.relrowsecurity FROM pg_class AS t
    JOIN pg_class AS c ON c.relkind IN ('r', 'p', 'S') AND c.oid = ANY (t.oid || ARRAY(SELECT objid FROM pg_depend
        WHERE classid = 'pg_class'::regclass AND refclassid = 'pg_class'::regclass AND refobjid = t.oid))
        AND (c.oid = t.oid OR c.relkind = 'S')
    WHERE t.relnamespace = to_regnamespace(quote_ident($2::text)) AND t.relname = $1::text
), earlier AS (DELETE FROM pyql.privileges WHERE name IN (SELECT name FROM saved))
INSERT INTO pyql.privileges (name, privilege, column_name, role, grantable)
SELECT name, 'OWNER', NULL::text, pg_get_userbyid(relowner)::text, false FROM saved
UNION ALL
SELECT name, 'SECURED', NULL, '', false FROM saved WHERE relrowsecurity AND EXISTS (SELECT FROM pg_policy WHERE polrelid = saved.oid)
UNION ALL
SELECT name, g.privilege_type, l.column_name,
    CASE g.grantee WHEN 0 THEN 'public' ELSE pg_get_userbyid(g.grantee)::text END, g.is_grantable
FROM saved, LATERAL (SELECT relacl, NULL UNION ALL SELECT attacl, attname::text FROM pg_attribute
    WHERE attrelid = saved.oid AND NOT attisdropped) AS l (list, column_name), aclexplode(l.list) AS g";

/// Restores saved privileges. Others may be able to write to the stored rows, so each part is
/// quoted or a single word.
const RESTORE: &str = "
BEGIN
    FOR p IN DELETE FROM pyql.privileges WHERE name = wanted AND privilege ~ '^[A-Z]+$' RETURNING * LOOP
        BEGIN
            EXECUTE CASE p.privilege WHEN 'OWNER' THEN pg_catalog.format('ALTER TABLE %s OWNER TO %I', qualified, p.role)
                WHEN 'SECURED' THEN pg_catalog.format('ALTER TABLE %s ENABLE ROW LEVEL SECURITY', qualified)
                ELSE pg_catalog.format('GRANT %s %s ON %s TO %I %s', p.privilege, '(' || quote_ident(p.column_name) || ')',
                    qualified, p.role, CASE WHEN p.grantable THEN 'WITH GRANT OPTION' END) END;
        EXCEPTION WHEN syntax_error_or_access_rule_violation OR feature_not_supported THEN
            RAISE WARNING 'privileges on %: %', wanted, SQLERRM;
        END;
    END LOOP;
END";

/// Stores the privileges on a table and its sequences.
pub(super) fn save(session: &mut Session, schema: &str, table: &str) {
    session.queue(
        SAVE,
        vec![
            Parameter::bytes(table.into()),
            Parameter::bytes(schema.into()),
        ],
    );
}

/// The statement that gives a table or sequence the stored privileges, if there are any.
/// Those of roles and columns that are gone are left out.
pub(super) fn restore(namespace: Namespace, name: &str) -> String {
    let block = format!(
        "DECLARE p record; wanted text := {}; qualified text := {}; {RESTORE}",
        quote_literal(&namespace.flatten(name)),
        quote_literal(&namespace.qualify(name))
    );
    format!("DO {}", quote_literal(&block))
}

/// Fails if the session's user could not create a replica's tables.
pub(super) async fn check(session: &mut Session) -> Result<(), StorageError> {
    let sql = "SELECT pg_catalog.format('GRANT CREATE ON SCHEMA public TO %I', current_user) \
               WHERE NOT has_schema_privilege('public', 'CREATE') UNION ALL \
               SELECT pg_catalog.format('GRANT CREATE ON DATABASE %I TO %I', current_database(), current_user) \
               WHERE NOT has_database_privilege(current_database(), 'CREATE')";
    match session.fetch(sql, Vec::new()).await?.first() {
        None => Ok(()),
        Some(row) => {
            let grant: &str = row.field(0)?;
            let message = format!("its user lacks a privilege: {grant}");
            Err(StorageError::failed(Reason::new(
                message,
                ErrorCode::MissingPrivilege,
            )))
        }
    }
}
