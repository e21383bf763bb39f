//! Keeps the owner and the grants of a table that is made again: after it was brought to a
//! data cluster, by a repair, or to change the type of a column.

use super::session::Session;
use super::values::Parameter;
use crate::engine::sqlite::StorageError;
use crate::plan::function::string::quote_literal;

/// The statements that wait for a table or sequence of this name.
pub(super) const CREATE: &str = "
CREATE SCHEMA IF NOT EXISTS pyql;
CREATE TABLE IF NOT EXISTS pyql.privileges (name text PRIMARY KEY, statements text[] NOT NULL)";

const SAVE: &str = "
INSERT INTO pyql.privileges
SELECT c.relname, format('ALTER TABLE %s OWNER TO %s', c.oid::regclass, c.relowner::regrole) || ARRAY(
    SELECT format('GRANT %s %s ON %s TO %s %s', g.privilege_type, l.columns, c.oid::regclass,
        CASE g.grantee WHEN 0 THEN 'PUBLIC' ELSE g.grantee::regrole::text END,
        CASE WHEN g.is_grantable THEN 'WITH GRANT OPTION' END)
    FROM (SELECT c.relacl, '' UNION ALL SELECT attacl, format('(%I)', attname) FROM pg_attribute
        WHERE attrelid = c.oid AND NOT attisdropped) AS l (list, columns), aclexplode(l.list) AS g)
FROM pg_class AS t
JOIN pg_class AS c ON c.relkind IN ('r', 'S') AND c.oid = ANY (t.oid || ARRAY(SELECT objid FROM pg_depend
    WHERE classid = 'pg_class'::regclass AND refclassid = 'pg_class'::regclass AND refobjid = t.oid))
WHERE t.relnamespace = 'public'::regnamespace AND t.relname = $1::text
ON CONFLICT (name) DO UPDATE SET statements = excluded.statements";

/// Stores the privileges on a table and its sequences.
pub(super) async fn save(session: &mut Session, table: &str) -> Result<(), StorageError> {
    session
        .queue(SAVE, vec![Parameter::bytes(table.into())])
        .await
}

/// The statement that gives a table or sequence the stored privileges, if there are any.
/// Those of roles and columns that are gone are left out.
pub(super) fn restore(name: &str) -> String {
    let block = format!(
        "DECLARE stored text[]; one text; BEGIN \
         DELETE FROM pyql.privileges WHERE name = {} RETURNING statements INTO stored; \
         FOREACH one IN ARRAY coalesce(stored, '{{}}') LOOP BEGIN EXECUTE one; \
         EXCEPTION WHEN syntax_error_or_access_rule_violation OR feature_not_supported \
         THEN RAISE WARNING '%: %', one, SQLERRM; END; END LOOP; END",
        quote_literal(name)
    );
    format!("DO {}", quote_literal(&block))
}

/// Fails if the session's user could not create a replica's tables.
pub(super) async fn check(session: &mut Session) -> Result<(), StorageError> {
    let sql = "SELECT format('GRANT CREATE ON SCHEMA public TO %I', current_user) \
               WHERE NOT has_schema_privilege('public', 'CREATE') UNION ALL \
               SELECT format('GRANT CREATE ON DATABASE %I TO %I', current_database(), current_user) \
               WHERE NOT has_database_privilege(current_database(), 'CREATE')";
    match session.fetch(sql, Vec::new()).await?.first() {
        None => Ok(()),
        Some(row) => {
            let grant: &str = row.try_get(0)?;
            Err(StorageError::failed(format!(
                "its user lacks a privilege: {grant}"
            )))
        }
    }
}
