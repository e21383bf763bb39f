//! Finds the objects that an import refuses or ignores.

use pyql_existing::Existing;
use pyql_sqlite::StorageError;

use crate::errors::{RowFields, storage_error};
use crate::session::Session;

/// The query for objects that cannot be imported. Each row has an object, a reason and advice.
const REFUSED: &str = "
SELECT 'the database', 'only tables in the schema public are imported, and it has none there, but '
        || string_agg(n.nspname || '.' || c.relname, ', ' ORDER BY n.nspname, c.relname),
    'Move them. Run: ' || string_agg(format('ALTER TABLE %s SET SCHEMA public;', c.oid::regclass), ' ')
FROM pg_namespace n JOIN pg_class c ON c.relnamespace = n.oid AND c.relkind IN ('r', 'p')
WHERE n.nspname !~ '^(pg_.*|information_schema|pyql|pyql_kept)$'
    AND NOT EXISTS (SELECT FROM pg_depend e WHERE e.classid = 'pg_class'::regclass
        AND e.objid = c.oid AND e.deptype = 'e')
    AND NOT EXISTS (SELECT FROM pg_class p JOIN pg_namespace s ON s.oid = p.relnamespace
        WHERE s.nspname = 'pyql' AND p.relname = 'position')
HAVING NOT bool_or(n.nspname = 'public')
UNION ALL
SELECT 'table ' || c.relname, 'it is partitioned',
    'Copy its rows into an ordinary table of this name.'
FROM pg_class c
WHERE c.relnamespace = 'public'::regnamespace AND c.relkind = 'p' AND NOT c.relispartition
UNION ALL
SELECT 'table ' || c.relname, 'it inherits from another table',
    format('End the inheritance. Run: ALTER TABLE %s NO INHERIT %s;', c.oid::regclass, i.inhparent::regclass)
FROM pg_inherits i JOIN pg_class c ON c.oid = i.inhrelid
WHERE c.relnamespace = 'public'::regnamespace AND c.relkind = 'r' AND NOT c.relispartition
UNION ALL
SELECT 'table ' || c.relname, 'it is unlogged and would lose its rows in a crash',
    format('Make it an ordinary table. Run: ALTER TABLE %s SET LOGGED;', c.oid::regclass)
FROM pg_class c
WHERE c.relnamespace = 'public'::regnamespace AND c.relkind = 'r' AND c.relpersistence = 'u'
UNION ALL
SELECT 'table ' || c.relname, 'it belongs to ' || c.relowner::regrole || ', and only its owner can replace it',
    format('Join as that user, or GRANT %s TO %I.', c.relowner::regrole, current_user)
FROM pg_class c
WHERE c.relnamespace = 'public'::regnamespace AND c.relkind = 'r' AND NOT pg_has_role(c.relowner, 'USAGE')
    AND NOT EXISTS (SELECT FROM pg_depend e WHERE e.classid = 'pg_class'::regclass
        AND e.objid = c.oid AND e.deptype = 'e')
UNION ALL
SELECT 'publication ' || p.pubname || ' of table ' || c.relname, 'it would go on to publish the old table',
    format('Remove the table from it, and add it again after the join. Run: ALTER PUBLICATION %I DROP TABLE ONLY %s;',
        p.pubname, c.oid::regclass)
FROM pg_publication_rel r JOIN pg_publication p ON p.oid = r.prpubid JOIN pg_class c ON c.oid = r.prrelid
WHERE c.relnamespace = 'public'::regnamespace
UNION ALL
SELECT 'foreign table ' || c.relname, 'its rows are in another database',
    format('Copy its rows into an ordinary table, or drop it. Run: DROP FOREIGN TABLE %s;', c.oid::regclass)
FROM pg_class c WHERE c.relnamespace = 'public'::regnamespace AND c.relkind = 'f'
UNION ALL
SELECT 'row security of table ' || c.relname, 'it hides rows from some users',
    format('Disable it. Run: ALTER TABLE %s DISABLE ROW LEVEL SECURITY, NO FORCE ROW LEVEL SECURITY;', c.oid::regclass)
FROM pg_class c
WHERE c.relnamespace = 'public'::regnamespace AND (c.relrowsecurity OR c.relforcerowsecurity)
UNION ALL
SELECT 'trigger ' || t.tgname || ' of table ' || c.relname,
    'it would change or refuse rows in this database only',
    format('Drop it, and do its work in the programs that write. Run: DROP TRIGGER %I ON %s;', t.tgname, c.oid::regclass)
FROM pg_trigger t JOIN pg_class c ON c.oid = t.tgrelid
WHERE c.relnamespace = 'public'::regnamespace AND c.relkind IN ('r', 'p') AND NOT t.tgisinternal
    AND t.tgparentid = 0 AND t.tgenabled <> 'D'
UNION ALL
SELECT 'rule ' || r.rulename || ' of table ' || c.relname,
    'it would rewrite statements in this database only',
    format('Drop it. Run: DROP RULE %I ON %s;', r.rulename, c.oid::regclass)
FROM pg_rewrite r JOIN pg_class c ON c.oid = r.ev_class
WHERE c.relnamespace = 'public'::regnamespace AND c.relkind IN ('r', 'p') AND r.ev_enabled <> 'D'
UNION ALL
SELECT DISTINCT CASE v.relkind WHEN 'v' THEN 'view ' ELSE 'materialized view ' END
        || CASE n.nspname WHEN 'public' THEN '' ELSE n.nspname || '.' END || v.relname
        || ' of table ' || c.relname,
    'it would go on to show the old table',
    format('Drop it, and create it again after the join. Run: DROP %sVIEW IF EXISTS %s;',
        CASE v.relkind WHEN 'm' THEN 'MATERIALIZED ' END, v.oid::regclass)
FROM pg_depend d
JOIN pg_class c ON c.oid = d.refobjid
JOIN pg_rewrite r ON r.oid = d.objid
JOIN pg_class v ON v.oid = r.ev_class
JOIN pg_namespace n ON n.oid = v.relnamespace
WHERE d.classid = 'pg_rewrite'::regclass AND d.refclassid = 'pg_class'::regclass
    AND c.relnamespace = 'public'::regnamespace AND c.relkind IN ('r', 'p')
    AND v.relkind IN ('v', 'm')
UNION ALL
SELECT 'foreign key ' || k.conname || ' in ' || n.nspname || '.' || t.relname || ' of table '
        || c.relname,
    'it would go on to refer to the old table',
    format('Drop it, and add it again after the join. Run: ALTER TABLE %s DROP CONSTRAINT %I;', t.oid::regclass, k.conname)
FROM pg_constraint k
JOIN pg_class c ON c.oid = k.confrelid
JOIN pg_class t ON t.oid = k.conrelid
JOIN pg_namespace n ON n.oid = t.relnamespace
WHERE c.relnamespace = 'public'::regnamespace AND k.contype = 'f' AND n.nspname <> 'public'
UNION ALL
SELECT 'constraint ' || k.conname || ' of table ' || c.relname,
    'exclusion constraints cannot be imported',
    format('Drop it, and add it again in the data cluster. Run: ALTER TABLE %s DROP CONSTRAINT %I;', c.oid::regclass, k.conname)
FROM pg_constraint k JOIN pg_class c ON c.oid = k.conrelid
WHERE c.relnamespace = 'public'::regnamespace AND k.contype = 'x'
UNION ALL
SELECT 'constraint ' || k.conname || ' of table ' || c.relname,
    'its parent is the table ' || p.relname || ' in the schema ' || n.nspname,
    format('Drop the constraint, or move the parent. Run: ALTER TABLE IF EXISTS %s SET SCHEMA public;', p.oid::regclass)
FROM pg_constraint k
JOIN pg_class c ON c.oid = k.conrelid
JOIN pg_class p ON p.oid = k.confrelid
JOIN pg_namespace n ON n.oid = p.relnamespace
WHERE c.relnamespace = 'public'::regnamespace AND k.contype = 'f' AND n.nspname NOT IN ('public', 'pyql_kept')
UNION ALL
SELECT 'constraint ' || k.conname || ' of table ' || c.relname, 'existing rows were not checked',
    format('Check them. Run: ALTER TABLE %s VALIDATE CONSTRAINT %I;', c.oid::regclass, k.conname)
FROM pg_constraint k JOIN pg_class c ON c.oid = k.conrelid
WHERE c.relnamespace = 'public'::regnamespace AND NOT k.convalidated
UNION ALL
SELECT 'column ' || a.attname || ' of table ' || c.relname,
    'its collation ' || l.collname || ' considers different texts equal',
    format('Change its collation. Run: ALTER TABLE %s ALTER COLUMN %I TYPE %s COLLATE \"C\";',
        c.oid::regclass, a.attname, format_type(a.atttypid, a.atttypmod))
FROM pg_attribute a
JOIN pg_class c ON c.oid = a.attrelid
JOIN pg_collation l ON l.oid = a.attcollation
WHERE c.relnamespace = 'public'::regnamespace AND c.relkind IN ('r', 'p')
    AND NOT l.collisdeterministic AND NOT a.attisdropped
ORDER BY 1, 2";

/// The query for objects that an import ignores. Each row is a sentence for the user.
const IGNORED: &str = "
SELECT CASE c.relkind WHEN 'v' THEN 'view ' ELSE 'materialized view ' END || c.relname
    || ' is ignored: views are not imported'
FROM pg_class c WHERE c.relnamespace = 'public'::regnamespace AND c.relkind IN ('v', 'm')
UNION ALL
SELECT 'the tables of schema ' || n.nspname || ' are ignored, since only those of public are imported: '
    || string_agg(c.relname, ', ' ORDER BY c.relname)
FROM pg_namespace n JOIN pg_class c ON c.relnamespace = n.oid AND c.relkind IN ('r', 'p')
WHERE n.nspname NOT IN ('public', 'pg_catalog', 'information_schema', 'pyql', 'pyql_kept')
    AND n.nspname !~ '^pg_(toast|temp)'
GROUP BY n.nspname
UNION ALL
SELECT 'index ' || i.relname || ' lacks its INCLUDE columns and operator classes in this database while it is a replica'
FROM pg_index x JOIN pg_class i ON i.oid = x.indexrelid JOIN pg_am m ON m.oid = i.relam
WHERE i.relnamespace = 'public'::regnamespace AND m.amname IN ('btree', 'hash') AND (x.indnatts > x.indnkeyatts
    OR EXISTS (SELECT FROM pg_opclass o WHERE o.oid = ANY (x.indclass::oid[]) AND NOT o.opcdefault))
UNION ALL
SELECT 'column ' || a.attname || ' of table ' || c.relname
    || ' is generated by the data cluster: in this database it becomes an ordinary column for good'
FROM pg_attribute a JOIN pg_class c ON c.oid = a.attrelid
WHERE c.relnamespace = 'public'::regnamespace AND a.attgenerated = 's' AND NOT a.attisdropped
UNION ALL
SELECT 'table ' || c.relname || ' is ignored: it belongs to an extension'
FROM pg_class c JOIN pg_depend e ON e.objid = c.oid
WHERE c.relnamespace = 'public'::regnamespace AND c.relkind IN ('r', 'p')
    AND e.classid = 'pg_class'::regclass AND e.deptype = 'e'
UNION ALL
SELECT 'the collation ' || l.collname || ' of column ' || a.attname || ' of table ' || c.relname
    || ' is ignored: texts are sorted by their bytes'
FROM pg_attribute a JOIN pg_class c ON c.oid = a.attrelid JOIN pg_collation l ON l.oid = a.attcollation
WHERE c.relnamespace = 'public'::regnamespace AND c.relkind = 'r' AND NOT a.attisdropped
    AND l.collname NOT IN ('default', 'C', 'POSIX')
UNION ALL
SELECT 'texts are sorted by their bytes in a data cluster; this database sorts them by '
    || d.datcollate
FROM pg_database d
WHERE d.datname = current_database() AND d.datcollate NOT IN ('C', 'POSIX', 'C.UTF-8', 'C.utf8')
ORDER BY 1";

pub(super) async fn find_unsupported(
    session: &mut Session,
    found: &mut Existing,
) -> Result<(), StorageError> {
    for row in session.fetch(REFUSED, Vec::new()).await? {
        let part = |position| row.try_get::<_, String>(position);
        found.refuse(
            part(0).map_err(storage_error)?,
            part(1).map_err(storage_error)?,
            part(2).map_err(storage_error)?,
        );
    }
    for row in session.fetch(IGNORED, Vec::new()).await? {
        found.notes.push(row.field(0)?);
    }
    Ok(())
}
