//! The write fence of a PostgreSQL source or mirror: a trigger on each table and partition.
//!
//! It fires once for each statement, also TRUNCATE, and holds an advisory lock until the end of the
//! transaction. Closing the write fence takes that one lock, so it waits for the open writers without the
//! deadlocks that locking their tables one by one would cause. A transaction whose snapshot is older
//! than the closing fails with 40001.
//!
//! The trigger has the same name in all shards, so a table can be in only one. Its function names the shard.

use std::collections::HashSet;

use pyql_catalog::consent::Finding;
use pyql_catalog::schema::{Schema, Table};
use pyql_db_server::connection::Result;
use pyql_engine::source::message::LargeObjectOwners;
use pyql_macros::boxed_async;
use pyql_source::engine::{Queries, WriteFence};
use pyql_source::shard::Shard;
use pyql_source::{shard_tables, state};

use super::capture::IDENTITIES;
use super::connection::{FENCE_LOCK, SourceConnection, lock_keys, locking};
use super::large_objects;
use super::publications;
use super::requirements::{SILENCE_TRIGGERS, may_silence_triggers};
use crate::ownership::{self, FUNCTION, is_fence_of};
use crate::search_path;
use crate::settings::LOOK_UP_PLANS;

/// Any role can set `pyql.writer`, so that only counts for those who control pyql's own objects.
pub(crate) const IS_OUTSIDER: &str =
    "NOT pg_catalog.has_schema_privilege('pyql'::text, 'CREATE'::text)";

/// The entry with the statements that bring back the triggers which were set aside.
const SET_ASIDE: &str = "triggers";

/// The statements that create the function of a shard's triggers.
fn create_function(shard: Shard) -> String {
    let [function, guard, edits] = [FUNCTION, "guard", "edits"].map(|name| shard.name(name));
    let lock = lock_keys(shard, FENCE_LOCK);
    let create_schema = search_path::create_schema();
    format!(
        r#"
    {create_schema};
    CREATE OR REPLACE FUNCTION pyql.{function}() RETURNS trigger LANGUAGE plpgsql
    SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    DECLARE state record;
    BEGIN
        PERFORM pg_advisory_xact_lock_shared({lock});
        IF current_setting('transaction_isolation') IN ('read committed', 'read uncommitted') THEN
            SELECT * INTO STRICT state FROM pyql.{guard};
        ELSE
            SELECT * INTO STRICT state FROM pyql.{guard} FOR SHARE;
        END IF;
        IF state.is_closed AND state.refuses THEN
            RAISE 'table "%" is a replica: write to %', TG_TABLE_NAME, state.write_to USING ERRCODE = '25006',
                HINT = 'To use this database without pyql, run: pyql release --db URL (with --force if it is a restored copy).';
        ELSIF state.is_closed THEN
            INSERT INTO pyql.{edits} VALUES (pg_backend_pid()) ON CONFLICT DO NOTHING;
        END IF;
        RETURN NULL;
    END $$"#
    )
}

/// The triggers of all tables, with the names of these as [`pyql_catalog::schema::Table::qualified`]
/// has them.
const TRIGGERS: &str = r#"
    SELECT CASE nspname WHEN 'public' THEN 'public' ELSE '"' || replace(nspname, '"', '""') || '"' END
        || '."' || replace(relname, '"', '""') || '"', quote_ident(tgname), tgenabled
    FROM pg_trigger JOIN pg_class c ON c.oid = tgrelid JOIN pg_namespace n ON n.oid = relnamespace"#;

const NAME: &str = "_pyql_guard";

/// The advisory lock that a session holds while it writes for a data cluster.
const WRITER_LOCK: usize = 9;

/// Returns a statement for each column of a fenced table that a sequence numbers, also through the
/// default of a domain. The statement moves the sequence past the column's values, apart from its limit,
/// which is more likely a special value than a number that it has given.
const RAISE_SEQUENCES: &str = "
WITH used (sequence, relation, number) AS (
    SELECT objid, refobjid, refobjsubid FROM pg_depend WHERE classid = 'pg_class'::regclass AND refclassid = classid
    UNION SELECT refobjid, adrelid, adnum FROM pg_depend JOIN pg_attrdef d ON d.oid = objid WHERE classid = 'pg_attrdef'::regclass
    UNION SELECT refobjid, attrelid, attnum FROM pg_depend JOIN pg_attribute ON atttypid = objid WHERE classid = 'pg_type'::regclass)
SELECT pg_catalog.format('SELECT pg_catalog.setval(%1$L, n::int8) FROM (SELECT pg_catalog.%2$s(%3$I) AS n FROM %4$s WHERE %3$I BETWEEN %5$s AND %6$s AND %3$I <> %8$s) AS _pyql_rows, %1$s WHERE n %7$s last_value',
    seqrelid::regclass, CASE WHEN seqincrement > 0 THEN 'max' ELSE 'min' END, attname, attrelid::regclass, seqmin, seqmax,
    CASE WHEN seqincrement > 0 THEN '>=' ELSE '<=' END, CASE WHEN seqincrement > 0 THEN seqmax ELSE seqmin END)
FROM used JOIN pg_sequence ON seqrelid = sequence JOIN pg_attribute ON (attrelid, attnum) = (relation, number)
    JOIN pg_type t ON t.oid = atttypid JOIN pg_trigger ON tgrelid = relation
WHERE NOT seqcycle AND has_sequence_privilege(seqrelid, 'UPDATE') AND has_sequence_privilege(seqrelid, 'SELECT')
    AND typoutput::text IN ('int2out', 'int4out', 'int8out', 'numeric_out')";

/// The statements that fence the table with this qualified name.
pub(crate) fn create_trigger(table: &str, shard: Shard) -> String {
    let [pass, function] = ["on", FUNCTION].map(|name| shard.name(name));
    format!(
        "CREATE TRIGGER {NAME} BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON {table} \
         WHEN (current_setting('pyql.writer', true) IS DISTINCT FROM '{pass}' OR {IS_OUTSIDER}) \
         EXECUTE FUNCTION pyql.{function}(); {}",
        enable_trigger(table)
    )
}

fn enable_trigger(table: &str) -> String {
    format!("ALTER TABLE ONLY {table} ENABLE ALWAYS TRIGGER {NAME}")
}

/// The quoted names of the source's tables. Materialized views cannot be written.
fn tables(schema: &Schema) -> impl Iterator<Item = String> {
    let own = schema.tables.values();
    own.filter(|table| {
        !schema.views.contains_key(&table.id) && !schema.is_progress_table(table.id.0)
    })
    .map(|table| table.qualified())
}

#[boxed_async]
impl WriteFence for SourceConnection {
    async fn first_table_findings(&mut self) -> Result<Vec<Finding>> {
        publications::findings(self).await
    }

    async fn shield_other_users(&mut self) -> Result<()> {
        publications::replace(self).await
    }

    async fn has_shield(&mut self) -> Result<bool> {
        publications::has_stand_ins(self).await
    }

    async fn enter(&mut self) -> Result<()> {
        self.run(&create_function(self.config.shard))
            .await
            .map(drop)
    }

    async fn leave(&mut self) -> Result<()> {
        let function = self.syntax().own(FUNCTION);
        self.run(&format!("DROP FUNCTION IF EXISTS {function}"))
            .await?;
        state::drop_all(self).await
    }

    async fn forget_identity(&mut self) -> Result<()> {
        if shard_tables::others(self).await?.is_empty() {
            // A released mirror may have left an index that needs one of the functions.
            self.run(&format!(
                "DROP TABLE IF EXISTS pyql.privileges; DO $$ BEGIN {}; DROP FUNCTION IF EXISTS pyql.fold_case, pyql.upper_case; \
                 EXCEPTION WHEN dependent_objects_still_exist THEN END $$",
                ownership::DROP_PROOF
            ))
            .await?;
        }
        shard_tables::leave(self).await?;
        let in_use = "SELECT 1 FROM pg_catalog.pg_tables WHERE schemaname = 'pyql' AND tablename ~ '(identity|source)$'";
        if state::number(self, in_use).await?.is_none() {
            publications::restore(self).await?;
        }
        // The schema stays if the user has objects in it, or could not create it again.
        let sql = "DO $$ BEGIN IF has_database_privilege(current_database(), 'CREATE') THEN DROP SCHEMA IF EXISTS pyql; END IF; \
            EXCEPTION WHEN dependent_objects_still_exist OR insufficient_privilege THEN END $$";
        let restore = search_path::restore();
        self.run(&format!("{sql}; {restore}")).await.map(drop)
    }

    async fn missing_triggers(&mut self, schema: &Schema) -> Result<Vec<String>> {
        let is_own = is_fence_of(self.config.shard);
        let found = self
            .texts::<3>(&format!("{TRIGGERS} WHERE {is_own}"))
            .await?;
        let missing = tables(schema).filter_map(|table| {
            let sql = match found.iter().find(|trigger| trigger[0] == table) {
                Some([.., enabled]) if enabled == "A" => return None,
                Some(_) => enable_trigger(&table),
                None => create_trigger(&table, self.config.shard),
            };
            Some(locking(&table, &sql))
        });
        Ok(missing.collect())
    }

    async fn stray_triggers(&mut self, schema: &Schema) -> Result<Vec<String>> {
        let is_own = is_fence_of(self.config.shard);
        let own: HashSet<String> = tables(schema).collect();
        let found = self
            .texts::<3>(&format!("{TRIGGERS} WHERE {is_own}"))
            .await?;
        let stray = found.iter().filter(|[table, ..]| !own.contains(table));
        Ok(stray
            .map(|[table, ..]| locking(table, &format!("DROP TRIGGER {NAME} ON {table}")))
            .collect())
    }

    async fn prove_ownership(&mut self, table: &Table, is_whole: bool) -> Result<()> {
        if is_whole {
            self.run(&ownership::proof(table)).await?;
        }
        Ok(())
    }

    async fn prepared_transactions(&mut self) -> Result<Vec<String>> {
        let sql = "SELECT gid FROM pg_prepared_xacts WHERE database = current_database()";
        self.list(sql).await
    }

    async fn removal(&mut self) -> Result<Vec<String>> {
        let mut statements = self.stray_triggers(&Schema::empty()).await?;
        let provisional = crate::index_build::provisional(self.config.shard);
        for [_, index, table] in self.texts::<3>(&provisional).await? {
            statements.push(locking(&table, &format!("DROP INDEX IF EXISTS {index}")));
        }
        let (_, identities) = state::get::<Vec<(u32, String)>>(self, IDENTITIES)
            .await?
            .unwrap_or_default();
        for (oid, identity) in identities {
            let sql = format!(
                "SELECT oid::regclass FROM pg_class WHERE oid = {oid} AND relreplident = 'f'"
            );
            let tables = self.list(&sql).await?;
            // The index of an identity may have been dropped since.
            let restore = |table: &String| {
                crate::ddl::block(&format!(
                    "ALTER TABLE {table} REPLICA IDENTITY {identity}; EXCEPTION WHEN undefined_object THEN"
                ))
            };
            statements.extend(tables.iter().map(|table| locking(table, &restore(table))));
        }
        if large_objects::has_rows(self).await? {
            statements.push(crate::large_objects::DROP.to_owned());
        }
        Ok(statements)
    }

    async fn become_writer(&mut self, _: &Schema) -> Result<()> {
        let is_own = is_fence_of(self.config.shard);
        let lock = lock_keys(self.config.shard, WRITER_LOCK);
        let pass = self.config.shard.name("on");
        self.run(&format!(
            "SET pyql.writer = {pass}; {LOOK_UP_PLANS}; SELECT pg_advisory_lock_shared({lock})"
        ))
        .await?;
        // This also keeps the owner's event triggers from writing past the fence for the DDL below.
        let is_silent = may_silence_triggers(self).await?;
        if is_silent {
            self.run(SILENCE_TRIGGERS).await?;
        }
        // The first writer creates the functions that all shards share.
        if self
            .list("SELECT to_regproc('pyql.expect_own') IS NULL")
            .await?
            == ["t"]
        {
            self.run(&ownership::create_proof()).await?;
        }
        if self
            .list("SELECT to_regproc('pyql.upper_case') IS NULL")
            .await?
            == ["t"]
        {
            self.run(&crate::stored::CREATE_CASE_FUNCTIONS).await?;
        }
        // A mirror has only the triggers that its owner has added.
        if is_silent || self.is_mirror {
            return Ok(());
        }
        // A foreign key of the owner's own table concerns only the referenced table, each write to which
        // proves that it does not cascade.
        let sql = format!(
            "WITH own AS (SELECT tgrelid FROM pg_trigger WHERE {is_own}) \
             SELECT tgrelid::regclass FROM pg_trigger WHERE tgenabled = 'O' AND tgrelid IN (TABLE own) \
             AND NOT EXISTS (SELECT FROM pg_constraint c WHERE c.oid = tgconstraint AND contype = 'f' \
             AND conrelid NOT IN (TABLE own) AND pg_catalog.pg_partition_root(conrelid) IS NULL) LIMIT 1"
        );
        match self.list(&sql).await?.pop() {
            None => Ok(()),
            Some(table) => Err(pyql_engine::StorageError::failed(format!(
                "table {table} has foreign keys or triggers, and the user may not set session_replication_role"
            ))),
        }
    }

    async fn has_writer(&mut self) -> Result<bool> {
        let lock = lock_keys(self.config.shard, WRITER_LOCK);
        let sql = format!("SELECT 1 WHERE NOT pg_try_advisory_xact_lock({lock})");
        Ok(state::number(self, &sql).await?.is_some())
    }

    async fn raise_counters(&mut self) -> Result<()> {
        let sql = format!("{RAISE_SEQUENCES} AND {}", is_fence_of(self.config.shard));
        for statement in self.list(&sql).await? {
            self.run(&statement).await?;
        }
        Ok(())
    }

    async fn stage_large_objects(
        &mut self,
        owners: &LargeObjectOwners,
        has_tables: bool,
    ) -> Result<()> {
        large_objects::stage(self, owners, has_tables).await
    }

    async fn restore_large_objects(&mut self) -> Result<()> {
        large_objects::restore(self).await
    }

    async fn set_aside(&mut self, schema: &Schema) -> Result<Vec<String>> {
        let mut found = self
            .texts::<3>(&format!(
                "{TRIGGERS} WHERE tgname <> '{NAME}' AND tgenabled IN ('A', 'R')"
            ))
            .await?;
        // The data cluster has these triggers, too, also those that were made through it.
        found.retain(|trigger| tables(schema).any(|table| table == trigger[0]));
        if !found.is_empty() {
            let (_, mut all) = state::get::<Vec<[String; 3]>>(self, SET_ASIDE)
                .await?
                .unwrap_or_default();
            all.extend(found.iter().cloned());
            state::put(self, SET_ASIDE, &all).await?;
        }
        let disable = |[table, name, _]: &[String; 3]| {
            locking(
                table,
                &format!("ALTER TABLE ONLY {table} DISABLE TRIGGER {name}"),
            )
        };
        Ok(found.iter().map(disable).collect())
    }

    async fn restoration(&mut self) -> Result<Vec<String>> {
        let Some((_, all)) = state::get::<Vec<[String; 3]>>(self, SET_ASIDE).await? else {
            return Ok(Vec::new());
        };
        let disabled = self
            .texts::<3>(&format!("{TRIGGERS} WHERE tgenabled = 'D'"))
            .await?;
        let left = all
            .iter()
            .filter(|trigger| disabled.iter().any(|found| found[..2] == trigger[..2]));
        let enable = |[table, name, enabled]: &[String; 3]| {
            let when = if enabled == "A" { "ALWAYS" } else { "REPLICA" };
            locking(
                table,
                &format!("ALTER TABLE ONLY {table} ENABLE {when} TRIGGER {name}"),
            )
        };
        Ok(left
            .map(enable)
            .chain([state::removal(self.syntax(), SET_ASIDE)])
            .collect())
    }
}
