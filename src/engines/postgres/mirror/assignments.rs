//! Makes the [assigning triggers](pyql_catalog::generated::ASSIGNING_TRIGGER) of a released mirror
//! independent of pyql, which has rewritten their functions for each migration.
//!
//! The new function names no column. A check that always holds marks each assigned column instead, since a
//! check follows a rename, a change of type and a dump, and goes with its column.

use std::sync::Arc;

use pyql_catalog::generated::{Assignment, assigning_routine};
use pyql_catalog::schema::{Schema, Table};
use pyql_db_server::connection::Result;
use pyql_expression::function::string::quote_literal;
use pyql_types::name::{joined, quote};

use super::Editor;
use crate::ddl::parts::Part;

/// The server runs the action of a foreign key as an `UPDATE ONLY "…` with `OPERATOR(…)`, and the second
/// line of the context has that statement. The new values of generated columns are not known yet.
const BODY: &str = r#"
DECLARE
    is_changed boolean := TG_OP = 'UPDATE';
    caller text;
    generated jsonb;
    marked record;
    assigned text;
BEGIN
    -- As in MySQL, a cascade sets no time, and neither does an UPDATE that changes nothing.
    IF is_changed AND pg_trigger_depth() > 1 THEN
        GET DIAGNOSTICS caller = PG_CONTEXT;
        is_changed := split_part(caller, chr(10), 2) NOT LIKE '%UPDATE ONLY "% OPERATOR(%';
    END IF;
    IF is_changed THEN
        SELECT coalesce(jsonb_object_agg(attname, NULL::int), '{}') INTO generated
        FROM pg_catalog.pg_attribute WHERE attrelid = TG_RELID AND attgenerated <> '' AND NOT attisdropped;
        is_changed := jsonb_populate_record(NEW, generated)::text <> jsonb_populate_record(OLD, generated)::text;
    END IF;
    FOR marked IN
        SELECT attname, atttypmod, conname LIKE 'trim%' AS is_number
        FROM pg_catalog.pg_constraint JOIN pg_catalog.pg_attribute ON (attrelid, attnum) = (conrelid, conkey[1])
        WHERE conrelid = TG_RELID AND conname ~ '^(on_update_current_timestamp|trim_scale)_[0-9]+$'
            AND format_type(atttypid, NULL) LIKE CASE WHEN conname LIKE 'trim%' THEN 'numeric' ELSE 'timestamp%' END
    LOOP
        assigned := NULL;
        IF marked.is_number THEN
            EXECUTE format('SELECT trim_scale(($1).%I)::text', marked.attname) INTO assigned USING NEW;
        ELSIF is_changed THEN
            EXECUTE format('SELECT $3 WHERE ($1).%1$I IS NOT DISTINCT FROM ($2).%1$I', marked.attname) INTO assigned
            USING NEW, OLD, to_jsonb(CASE marked.atttypmod WHEN 0 THEN date_trunc('second', statement_timestamp()) ELSE statement_timestamp() END) #>> '{}';
        END IF;
        IF assigned IS NOT NULL THEN
            NEW := jsonb_populate_record(NEW, jsonb_build_object(marked.attname, assigned));
        END IF;
    END LOOP;
    RETURN NEW;
END
"#;

impl Editor<'_> {
    /// Replaces the functions of the assigning triggers that the mirror has got.
    pub(super) async fn free_assignments(&mut self, schema: &Arc<Schema>) -> Result<()> {
        for table in schema.tables.values() {
            let Some(routine) = assigning_routine(schema, table.id) else {
                continue;
            };
            let marks = marks(table, &routine.body);
            if marks.is_empty()
                || !self.account.owns(Part::Routine(routine.id))
                || !self.account.owns(Part::Table(table.id))
            {
                continue;
            }
            let sql = format!(
                "ALTER TABLE {} {}; CREATE OR REPLACE FUNCTION {}() RETURNS trigger LANGUAGE plpgsql AS {}",
                table.qualified(),
                joined(marks),
                routine.namespace.qualify(&routine.name),
                quote_literal(BODY)
            );
            self.attempt(&sql, schema).await??;
        }
        Ok(())
    }
}

/// The actions of ALTER TABLE that mark the columns which the `body` of pyql's function assigns.
fn marks(table: &Table, body: &str) -> Vec<String> {
    let marked = table.visible().filter_map(|(_, column)| {
        let kind = match Assignment::find(body, &column.name)? {
            Assignment::UpdateSecond | Assignment::UpdateTime => "on_update_current_timestamp",
            Assignment::TrimScale => "trim_scale",
        };
        let name = quote(&column.name);
        Some(format!(
            "ADD CONSTRAINT {kind}_{} CHECK (true OR {name} IS NULL)",
            column.id.0
        ))
    });
    marked.collect()
}
