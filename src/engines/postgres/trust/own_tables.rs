//! Closes pyql's own tables to other roles, since some of them have copies of the user's rows.
//!
//! Default privileges may have given these tables away, and `pg_read_all_data` needs no grant. Only row
//! security stops that role. It also stops its `pg_dump`, so it waits until the database has any.

use pyql_expression::function::large_object::STORAGE;

use super::is_trusted;

/// The condition for a row `c` of `pg_class` in the schema `pyql` that it has values of the user's rows.
const HAS_VALUES: &str =
    "c.relname ~ '(source_rows|source_outcomes|managed_rows|managed_entries)$|^staged_'";

/// The time for which a session that has changed nothing waits for the readers of a table.
const BRIEF_WAIT: &str = "20ms";

/// The statement that takes all privileges on the tables with values from all roles but their owners. On
/// pyql's other objects, untrusted roles may only read, unless they have tables of a shard there.
///
/// `has_policies` says that pyql's schema has row security, which the server may lack. A transaction that
/// has written may have enabled row security, and must not commit without this. Any other tries again later.
pub(crate) fn close(has_policies: bool) -> String {
    let grantee = "CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END";
    let is_outsider = format!(
        "(grantee = 0 OR NOT {} AND NOT EXISTS (SELECT FROM pg_class WHERE relnamespace = n.oid AND relowner = grantee))",
        is_trusted("grantee")
    );
    format!(
        "DO $close$ DECLARE step pg_catalog.text; path pg_catalog.text := pg_catalog.current_setting('search_path'); \
         usual_wait pg_catalog.text := pg_catalog.current_setting('lock_timeout'); \
         may_wait pg_catalog.bool := pg_catalog.txid_current_if_assigned() IS NOT NULL; BEGIN \
         SET LOCAL search_path = pg_catalog; \
         IF NOT may_wait THEN SET LOCAL lock_timeout = '{BRIEF_WAIT}'; END IF; \
         FOR step IN WITH own AS MATERIALIZED ( \
             SELECT c.oid, c.relowner, c.relacl, c.relrowsecurity, nspname, n.oid AS space, {HAS_VALUES} AS has_values \
             FROM pg_namespace n JOIN pg_depend ON refclassid = n.tableoid AND refobjid = n.oid AND classid = 'pg_class'::regclass \
             JOIN pg_class c ON c.oid = objid \
             WHERE nspname IN ('pyql', '{STORAGE}') AND relkind = 'r' AND pg_has_role(relowner, 'USAGE')) \
             SELECT format('REVOKE %s ON %s FROM %s CASCADE', privilege_type, c.oid::regclass, {grantee}) \
             FROM own c JOIN pg_namespace n ON n.oid = space, aclexplode(nullif(relacl, '{{}}')) \
             WHERE grantee <> relowner AND grantor = relowner \
                 AND (has_values OR c.nspname <> 'pyql' OR privilege_type <> 'SELECT' AND {is_outsider}) \
             UNION ALL SELECT format('REVOKE ALL ON %s FROM %s CASCADE', c.oid::regclass, {grantee}) \
             FROM own c JOIN pg_attribute ON attrelid = c.oid, aclexplode(attacl) WHERE has_values AND grantee <> relowner \
             UNION ALL SELECT format('REVOKE CREATE ON SCHEMA pyql FROM %s CASCADE', {grantee}) \
             FROM pg_namespace n, aclexplode(nullif(nspacl, '{{}}')) \
             WHERE nspname = 'pyql' AND pg_has_role(nspowner, 'USAGE') AND privilege_type = 'CREATE' AND {is_outsider} \
             UNION ALL SELECT format('ALTER TABLE %s ENABLE ROW LEVEL SECURITY', oid::regclass) FROM own \
             WHERE has_values AND NOT relrowsecurity AND ({has_policies} OR EXISTS (SELECT FROM pg_class WHERE relrowsecurity)) \
         LOOP BEGIN EXECUTE step; \
             EXCEPTION WHEN lock_not_available OR internal_error OR read_only_sql_transaction THEN IF may_wait THEN RAISE; END IF; END; \
         END LOOP; \
         PERFORM set_config('lock_timeout', usual_wait, true), set_config('search_path', path, true); END $close$"
    )
}
