//! The write fence of a MariaDB or MySQL source: three triggers on each table.
//!
//! They read the row of `_pyql_guard` with a shared lock. So its update waits for the open writers, and
//! a transaction with an older snapshot sees it, too.
//!
//! Not handled: TRUNCATE and other DDL, which fire no trigger. They are noticed afterwards.

use std::collections::BTreeMap;

use pyql_catalog::schema::{Namespace, Schema, Table};
use pyql_db_server::connection::Result;
use pyql_engine::StorageError;
use pyql_introspection::ForeignTrigger;
use pyql_introspection::tokens::split;
use pyql_introspection::translate::Dialect;
use pyql_macros::boxed_async;
use pyql_source::engine::{Queries, WriteFence};
use pyql_source::layout::stores_rows;
use pyql_source::shard::Shard;
use pyql_source::{shard_tables, state};
use pyql_types::name::{joined, quote};
use serde::{Deserialize, Serialize};

use super::connection::{AFTER_SETTINGS, SourceConnection};
use crate::column_types::Literal;
use crate::errors::error_number;

/// The beginning of the names of the write fence's triggers, after the prefix of the shard's tables.
const PREFIX: &str = "guard_";

/// The entry with the triggers that were set aside.
const SET_ASIDE: &str = "triggers";

/// The events for which a table's write fence has triggers.
pub(super) const EVENTS: [&str; 3] = ["INSERT", "UPDATE", "DELETE"];

/// The lock that a session holds while it writes for a data cluster.
const WRITER_LOCK: &str = "source";

/// The expression for the name of one of a shard's locks.
pub(super) fn lock_name(shard: Shard, lock: &str) -> String {
    format!(
        "concat('pyql {} ', left(sha2(database(), 256), 32))",
        shard.name(lock)
    )
}

const TRIGGERS: &str = "SELECT trigger_name, event_object_table, event_manipulation, action_timing, action_statement, definer \
    FROM information_schema.triggers WHERE event_object_schema = database() ORDER BY 2, 3, 4, action_order";

/// The body of the write fence's triggers. The text of an error has at most 128 characters.
fn body(shard: Shard) -> String {
    let [writer, guard, edits] = ["writer", "guard", "edits"].map(|name| shard.name(name));
    format!(
        "BEGIN \
    DECLARE closed, refusing BOOL; DECLARE refusal VARCHAR(128) CHARACTER SET utf8mb4; \
    IF @pyql_{writer} IS NULL THEN \
        SELECT is_closed, refuses, concat('this table is a replica: write to ', left(write_to, 62), '; pyql release frees it') \
        INTO closed, refusing, refusal FROM _pyql_{guard} WHERE id = 0 LOCK IN SHARE MODE; \
        IF closed AND refusing THEN SIGNAL SQLSTATE '25006' SET MESSAGE_TEXT = refusal; \
        ELSEIF closed THEN INSERT IGNORE INTO _pyql_{edits} VALUES (connection_id()); END IF; \
    END IF; END"
    )
}

pub(super) struct UserTrigger {
    pub(super) trigger: ForeignTrigger,
    pub(super) definer: String,
}

/// The triggers that are not pyql's, in the order in which they fire.
pub(super) async fn user_triggers(connection: &mut SourceConnection) -> Result<Vec<UserTrigger>> {
    let rows = connection.records(TRIGGERS).await?;
    let rows = rows
        .iter()
        .filter(|row| !row.string(0).starts_with(crate::names::OWN));
    let triggers = rows.map(|row| UserTrigger {
        trigger: ForeignTrigger {
            name: row.string(0),
            table: row.string(1),
            head: format!("{} {}", row.string(3), row.string(2)),
            body: row.string(4),
            ..ForeignTrigger::default()
        },
        definer: row.string(5),
    });
    Ok(triggers.collect())
}

/// The tables that have a write fence, by the names of its triggers.
pub(super) async fn fenced_tables(
    connection: &mut SourceConnection,
) -> Result<BTreeMap<String, String>> {
    let prefix = connection.syntax().own(PREFIX);
    let rows = connection.records(TRIGGERS).await?;
    let pairs = rows.iter().map(|row| (row.string(0), row.string(1)));
    Ok(pairs
        .filter(|(name, _)| name.starts_with(&prefix))
        .collect())
}

/// The name of a new trigger of a table's write fence, and the statement that creates it.
pub(super) fn new_trigger(
    connection: &SourceConnection,
    table: &str,
    event: &str,
) -> (String, String) {
    let prefix = connection.syntax().own(PREFIX);
    let name = format!("{prefix}{:016x}", connection.runtime.random_u64());
    let body = body(connection.config.shard);
    let statement = format!(
        "CREATE TRIGGER {name} BEFORE {event} ON {} FOR EACH ROW {body}",
        quote(table)
    );
    (name, statement)
}

/// Gives a trigger its `sql_mode`, and its text as it was written. The body in `information_schema`
/// lacks some backslashes and quotes in texts.
pub(super) async fn read_exactly(
    connection: &mut SourceConnection,
    trigger: &mut ForeignTrigger,
) -> Result<()> {
    for row in connection
        .session()
        .await?
        .shown("TRIGGER", &trigger.name)
        .await?
    {
        (trigger.mode, trigger.body) = (row.string(1), row.string(2));
    }
    Ok(())
}

#[derive(Serialize, Deserialize)]
pub(super) struct SetAside {
    pub(super) name: String,
    pub(super) table: String,
    /// The statement that creates the trigger, after the settings under which it was created.
    pub(super) create: String,
}

impl SetAside {
    /// The statement that creates the trigger in the session's database. Its author may have named
    /// the database, and this may be a restored copy of that.
    fn creation(&self) -> String {
        let text = self.create.as_str();
        let offset = |token: &str| token.as_ptr().addr() - text.as_ptr().addr();
        let tokens = split(text, Dialect::Mysql);
        let is = |word: &'static str| move |token: &&str| token.eq_ignore_ascii_case(word);
        let start = tokens.iter().position(is("TRIGGER")).unwrap_or_default();
        let length = tokens[start..].iter().position(is("EACH"));
        let head = &tokens[start..start + length.unwrap_or_default()];
        let mut sql = text.to_owned();
        for qualifier in head.windows(2).rev().filter(|pair| pair[1] == ".") {
            sql.replace_range(offset(qualifier[0])..=offset(qualifier[1]), " ");
        }
        sql
    }
}

#[boxed_async]
impl WriteFence for SourceConnection {
    async fn enter(&mut self) -> Result<()> {
        Ok(())
    }

    async fn leave(&mut self) -> Result<()> {
        state::drop_all(self).await
    }

    async fn forget_identity(&mut self) -> Result<()> {
        shard_tables::leave(self).await
    }

    async fn missing_triggers(&mut self, schema: &Schema) -> Result<Vec<String>> {
        let prefix = self.syntax().own(PREFIX);
        let found = self.records(TRIGGERS).await?;
        let found: Vec<_> = found
            .iter()
            .filter(|row| row.string(0).starts_with(&prefix))
            .map(|row| (row.string(1), row.string(2)))
            .collect();
        let mut statements = Vec::new();
        for table in schema
            .tables
            .values()
            .filter(|table| stores_rows(schema, table.id))
        {
            for event in EVENTS {
                if !found
                    .iter()
                    .any(|(name, own)| *name == table.name && own == event)
                {
                    statements.push(new_trigger(self, &table.name, event).1);
                }
            }
        }
        Ok(statements)
    }

    async fn stray_triggers(&mut self, schema: &Schema) -> Result<Vec<String>> {
        let mut found = fenced_tables(self).await?;
        found.retain(|_, table| schema.table_named(Namespace::Public, table).is_none());
        Ok(found
            .keys()
            .map(|name| format!("DROP TRIGGER IF EXISTS {}", quote(name)))
            .collect())
    }

    async fn prove_ownership(&mut self, table: &Table, is_whole: bool) -> Result<()> {
        if is_whole {
            let sql = crate::ownership::proof(&table.name, self.config.shard, true);
            self.run(&sql).await?;
        }
        Ok(())
    }

    /// The server does not say to which databases they have written.
    async fn prepared_transactions(&mut self) -> Result<Vec<String>> {
        let is_mariadb = self.session().await?.is_mariadb;
        match self.records("XA RECOVER").await {
            // Without XA_RECOVER_ADMIN, only the binary log tells.
            Err(error) if !is_mariadb && error_number(&error).is_some() => {
                Ok(self.config.shared.prepared.lock().waiting())
            }
            listed => Ok(listed?
                .iter()
                .map(|row| row.string(3).escape_debug().to_string())
                .collect()),
        }
    }

    /// After a restart of MySQL, a prepared transaction has lost its lock on the write fence's row, but
    /// still locks its tables. New triggers wait for that lock, and so does a followed source's snapshot.
    async fn await_unlisted(&mut self, schema: &Schema) -> Result<()> {
        let is_followed = schema.sources().any(|source| source.has_stream);
        if is_followed || self.records("XA RECOVER").await.is_ok() {
            return Ok(());
        }
        let prefix = self.syntax().own(PREFIX);
        let mut found = self.records(TRIGGERS).await?;
        found.retain(|row| row.string(0).starts_with(&prefix));
        found.dedup_by_key(|row| row.string(1));
        if found.is_empty() {
            return Ok(());
        }
        let tables = joined(found.iter().map(|row| quote(&row.string(1)) + " READ"));
        match super::capture::lock(self, &tables).await {
            Ok(_) => Ok(()),
            Err(StorageError::Locked { .. }) => Err(StorageError::locked(
                "the source has open or prepared (XA) transactions. Commit them or roll them back",
            )),
            Err(error) => Err(StorageError::failed(format!(
                "the search for prepared (XA) transactions, which needs LOCK TABLES or XA_RECOVER_ADMIN, has failed: {error}"
            ))),
        }
    }

    async fn removal(&mut self) -> Result<Vec<String>> {
        let mut statements = crate::index_build::removal(self.session().await?, &[]).await?;
        statements.extend(self.stray_triggers(&Schema::empty()).await?);
        Ok(statements)
    }

    async fn become_writer(&mut self, _: &Schema) -> Result<()> {
        let lock = lock_name(self.config.shard, WRITER_LOCK);
        let writer = self.config.shard.name("writer");
        *self.config.shared.writer.lock() = Some(self.reader.name);
        self.run(&format!(
            "SET @pyql_{writer} = true, foreign_key_checks = 0; DO get_lock({lock}, 1)"
        ))
        .await
        .map(drop)
    }

    async fn has_writer(&mut self) -> Result<bool> {
        let lock = lock_name(self.config.shard, WRITER_LOCK);
        let sql = format!("SELECT is_used_lock({lock})");
        Ok(state::number(self, &sql).await?.is_some())
    }

    async fn set_aside(&mut self, schema: &Schema) -> Result<Vec<String>> {
        let mut triggers = user_triggers(self).await?;
        triggers.retain(|saved| {
            schema
                .tables
                .values()
                .any(|table| table.name == saved.trigger.table)
        });
        let (_, mut all) = state::get::<Vec<SetAside>>(self, SET_ASIDE)
            .await?
            .unwrap_or_default();
        let mut statements = Vec::new();
        for ForeignTrigger { name, table, .. } in
            triggers.into_iter().map(|trigger| trigger.trigger)
        {
            statements.push(format!("DROP TRIGGER IF EXISTS {}", quote(&name)));
            for row in self.session().await?.shown("TRIGGER", &name).await? {
                let mode = row.string(1);
                let text = row.string(2);
                let collation = row.string(4);
                // The text is sent in UTF-8.
                let charset = if text.is_ascii() {
                    row.string(3)
                } else {
                    "utf8mb4".to_owned()
                };
                let [mode, charset, collation] =
                    [&mode, &charset, &collation].map(|setting| Literal::text(setting));
                let settings = format!(
                    "SET sql_mode = {mode}, character_set_client = {charset}, collation_connection = {collation}"
                );
                let trigger = SetAside {
                    name: name.clone(),
                    table: table.clone(),
                    create: format!("{settings}{AFTER_SETTINGS}{text}"),
                };
                match all.iter_mut().find(|saved| saved.name == name) {
                    Some(earlier) => *earlier = trigger,
                    None => all.push(trigger),
                }
            }
        }
        if !statements.is_empty() {
            state::put(self, SET_ASIDE, &all).await?;
        }
        Ok(statements)
    }

    async fn restoration(&mut self) -> Result<Vec<String>> {
        let Some((_, mut all)) = state::get::<Vec<SetAside>>(self, SET_ASIDE).await? else {
            return Ok(Vec::new());
        };
        let present = user_triggers(self).await?;
        all.retain(|saved| present.iter().all(|found| found.trigger.name != saved.name));
        Ok(all
            .into_iter()
            .map(|saved| saved.creation())
            .chain([state::removal(self.syntax(), SET_ASIDE)])
            .collect())
    }
}

pub(super) async fn triggers_aside(connection: &mut SourceConnection) -> Result<Vec<SetAside>> {
    let stored = state::get::<Vec<SetAside>>(connection, SET_ASIDE).await?;
    Ok(stored.unwrap_or_default().1)
}

#[test]
fn trigger_comes_back_in_the_database_that_is_released() {
    let saved = |create: &str| SetAside {
        name: "t".to_owned(),
        table: "o".to_owned(),
        create: create.to_owned(),
    };
    assert_eq!(
        saved("SET sql_mode = ''; CREATE DEFINER=`a`@`b.c` TRIGGER s.t AFTER INSERT ON `s`.`o` FOR EACH ROW SET @a = new.a")
            .creation(),
        "SET sql_mode = ''; CREATE DEFINER=`a`@`b.c` TRIGGER  t AFTER INSERT ON  `o` FOR EACH ROW SET @a = new.a"
    );
}
