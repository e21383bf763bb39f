//! Refuses the writes of other programs to a replica's tables, or notices them.
//!
//! A trigger on each table raises an error. If the owner has switched that off in `pyql.guard`, it
//! leaves a mark instead, which becomes visible with the edit. No entry
//! is applied and no row is returned while there is one. Hashes would find the edit,
//! too, but later, and of two replicas they cannot tell which is right.
//!
//! Not handled: programs that switch triggers off. These are left to the hashes.

use pyql_catalog::schema::Table;
use pyql_engine::StorageError;
use pyql_parser::parse::literal;
use pyql_types::id::Index;

use super::position::APPLIED;
use super::session::Session;
use super::values::Parameter;

/// Creates the table with the owner's switch, and the location that the error names.
pub(super) const CREATE_FENCE: &str = "
CREATE SCHEMA IF NOT EXISTS pyql;
CREATE TABLE IF NOT EXISTS pyql.guard (id int PRIMARY KEY CHECK (id = 0), refuses bool NOT NULL, write_to text);
INSERT INTO pyql.guard VALUES (0, true, NULL) ON CONFLICT DO NOTHING";

/// Creates the table of marks and the trigger function. The key is random, so that editors never
/// wait for each other. Without one, marks could not be deleted in a database that publishes all
/// tables.
pub(super) const CREATE: &str = r#"
CREATE TABLE IF NOT EXISTS pyql.edits (name text NOT NULL, id uuid PRIMARY KEY DEFAULT gen_random_uuid());
CREATE OR REPLACE FUNCTION pyql.note_edit() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF TG_TABLE_SCHEMA NOT IN ('pyql', 'pyql_kept') AND NOT EXISTS (SELECT FROM pyql.guard WHERE NOT refuses) THEN
        RAISE 'table "%" is a replica: write to %', TG_TABLE_NAME,
            coalesce((SELECT write_to FROM pyql.guard), 'the nodes of its pyql data cluster')
            USING ERRCODE = '25006',
            HINT = 'If this database is a restored copy, or its cluster is lost, run: pyql release --force --db URL';
    END IF;
    IF TG_TABLE_SCHEMA <> 'pyql_kept' AND NOT EXISTS (SELECT FROM pyql.edits) THEN
        INSERT INTO pyql.edits VALUES (TG_TABLE_NAME);
    END IF;
    RETURN NULL;
END $$;
CREATE OR REPLACE FUNCTION pyql.expect(expected int8) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    edited text := (SELECT name FROM pyql.edits LIMIT 1);
BEGIN
    IF edited IS NOT NULL THEN
        RAISE 'another program has written to table "%"', edited USING ERRCODE = '23000';
    ELSIF NOT EXISTS (SELECT FROM pyql.position WHERE id = 0 AND applied >= expected) THEN
        RAISE 'the position in the database went back' USING ERRCODE = '23000';
    END IF;
END $$;
DO $$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'pyql.schema'::regclass) THEN
        CREATE TRIGGER _pyql_edit AFTER UPDATE OR DELETE OR TRUNCATE ON pyql.schema
        WHEN (current_setting('pyql.writer', true) IS DISTINCT FROM 'on') EXECUTE FUNCTION pyql.note_edit();
    END IF;
END $$;"#;

/// Drops the table of marks, the trigger function and the triggers.
pub(super) const DROP: &str = "DROP FUNCTION pyql.note_edit, pyql.expect CASCADE; DROP TABLE IF EXISTS pyql.edits, pyql.guard, pyql.may_replace";

/// Any role can set `pyql.writer`, so that only counts for those who control pyql's own objects.
pub(crate) const IS_OUTSIDER: &str =
    "NOT pg_catalog.has_schema_privilege('pyql'::text, 'CREATE'::text)";

/// Deletes the marks that edits have left.
pub(super) const FORGET: &str = "DELETE FROM pyql.edits";

/// The statement that adds the trigger to a table. It fires before constraints are checked, which
/// most direct INSERTs would violate, since replicas have no defaults.
pub(super) fn create_trigger(table: &Table) -> String {
    format!(
        "CREATE TRIGGER _pyql_edit BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON {} \
         WHEN (current_setting('pyql.writer', true) IS DISTINCT FROM 'on' OR {IS_OUTSIDER}) \
         EXECUTE FUNCTION pyql.note_edit()",
        table.qualified()
    )
}

/// Queues a statement that fails with [`StorageError::Tampered`] if there is a mark, or if
/// the database lacks the entry `applied`, as it does after a backup was restored.
pub(super) async fn expect_none(session: &mut Session, applied: Index) -> Result<(), StorageError> {
    // The function costs twice as much as the condition, so it is only called to raise the error.
    let sql = format!("SELECT pyql.expect($1) WHERE (({APPLIED}) >= $1) IS NOT TRUE");
    session
        .queue(&sql, vec![Parameter::integer(applied.0)])
        .await
}

/// Stores the location that the triggers name in their error.
pub async fn set_write_to(session: &mut Session, location: &str) -> Result<(), StorageError> {
    let update = format!("UPDATE pyql.guard SET write_to = {}", literal(location));
    session.run(&format!("{CREATE_FENCE}; {update}")).await
}
