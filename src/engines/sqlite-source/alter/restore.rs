//! Keeps the virtual tables of a file right during a restore in place, and names what that cannot keep.
//!
//! A table that is created again keeps the triggers that fill virtual tables. They see the deletion of
//! all old rows, and the insertion of all restored rows. A full-text index with external content is
//! rebuilt if no triggers follow its content.

use pyql_catalog::EngineKind;
use pyql_catalog::consent::Finding;
use pyql_catalog::schema::{Schema, Table};
use pyql_db_server::connection::Result;
use pyql_introspection::tokens::split;
use pyql_introspection::translate::Dialect;
use pyql_source::engine::Translation;
use pyql_source::restore::{Restore, loss};
use pyql_sqlite::existing::programs::{self, Trigger};
use pyql_types::name::quote;
use rusqlite::Connection;

use super::original::statements;
use crate::connection::storage_error;
use crate::fence::copy_active_triggers;
use crate::probes::texts;

/// The number of words of a CREATE INDEX or CREATE TRIGGER among which its name is.
const HEAD_WORDS: usize = 4;

/// What a restore does beyond its own changes.
#[derive(Default)]
pub(crate) struct Plan {
    /// The triggers of the tables that are created again.
    kept: Vec<Trigger>,
    /// The full-text indexes that are rebuilt at the end.
    rebuilt: Vec<String>,
    pub(crate) findings: Vec<Finding>,
}

/// A virtual table of the file.
struct VirtualTable {
    name: String,
    /// The [`words`] of its definition.
    words: Vec<String>,
}

/// The tokens of a statement in lower case, without their quotes.
fn words(sql: &str) -> Vec<String> {
    let tokens = split(sql, Dialect::Sqlite).into_iter();
    tokens
        .map(|token| token.trim_matches(['\'', '"', '`', '[', ']']))
        .map(str::to_ascii_lowercase)
        .collect()
}

fn table_named<'a>(schema: &'a Schema, name: &str) -> Option<&'a Table> {
    let mut tables = schema.tables.values().map(|table| &**table);
    tables.find(|table| table.name.eq_ignore_ascii_case(name))
}

/// Whether a word is the name of a column that a table does not have after the restore.
fn is_lost_column(word: &str, old: &Table, new: &Table) -> bool {
    let has = |table: &Table| {
        let mut columns = table.visible();
        columns.any(|(_, column)| column.name.eq_ignore_ascii_case(word))
    };
    has(old) && !has(new)
}

impl VirtualTable {
    fn read(connection: &Connection) -> rusqlite::Result<Vec<VirtualTable>> {
        let sql = "SELECT name, sql FROM sqlite_schema WHERE type = 'table' AND sql LIKE 'CREATE VIRTUAL%'";
        let mut query = connection.prepare(sql)?;
        let rows = query.query_map([], |row| {
            Ok(VirtualTable {
                name: row.get(0)?,
                words: words(&row.get::<_, String>(1)?),
            })
        })?;
        rows.collect()
    }

    /// The table or view from which a full-text index reads its texts. Empty if it stores none at all.
    fn content(&self) -> Option<&str> {
        let mut triples = self.words.windows(3);
        let option = triples.find(|own| own[0] == "content" && own[1] == "=")?;
        Some(option[2].trim_matches([',', ')']))
    }

    /// Whether pyql has the module and the tokenizer of a full-text index.
    fn can_search(&self, connection: &Connection) -> bool {
        let name = quote(&self.name);
        let search =
            connection.prepare(&format!("SELECT rowid FROM {name} WHERE {name} MATCH 'a'"));
        search.and_then(|mut search| search.exists([])).is_ok()
    }
}

impl Plan {
    /// Changes nothing. The inner error names a virtual table that the restore would break.
    pub(crate) fn new(connection: &Connection, restore: Restore<'_>) -> Result<Translation<Plan>> {
        let mut plan = Plan::default();
        let mut staying = programs::triggers(connection)?;
        let virtual_tables = VirtualTable::read(connection).map_err(storage_error)?;
        if !virtual_tables.is_empty() {
            plan.name_lacking_triggers(restore, &staying);
        }
        staying.retain(Trigger::stays_active);

        let mut lost = Vec::new();
        for old in restore.dropped() {
            let is_own = |trigger: &mut Trigger| trigger.table.eq_ignore_ascii_case(&old.name);
            let own: Vec<_> = staying.extract_if(.., is_own).collect();
            // Without a trigger for DELETE, the restored rows would join the old entries.
            let can_keep = restore.successor(old).is_some_and(|new| {
                let mut words = own.iter().flat_map(|trigger| trigger.body());
                own.iter().any(|trigger| trigger.fires_for("DELETE"))
                    && !words.any(|word| is_lost_column(word, old, new))
            });
            if can_keep {
                plan.kept.extend(own);
            } else {
                lost.extend(own);
            }
            plan.name_lost_parts(connection, restore, old)?;
        }

        let sql = "SELECT lower(name) FROM sqlite_schema WHERE type = 'view'";
        let views = texts(connection, sql, []).map_err(storage_error)?;
        for table in &virtual_tables {
            let name = &table.name;
            let content = table.content();
            let [old, new] = [restore.before, restore.after]
                .map(|schema| content.and_then(|content| table_named(schema, content)));
            let mut words = table.words.iter();
            if old.is_some_and(|old| {
                new.is_none_or(|new| words.any(|word| is_lost_column(word, old, new)))
            }) {
                return Ok(Err(format!(
                    "a change that would break virtual table {name}"
                )));
            }

            let fills = |trigger: &&Trigger| trigger.filled.contains(name);
            let loses_trigger = lost.iter().any(|trigger| fills(&trigger));
            let is_followed = ["INSERT", "UPDATE", "DELETE"].iter().all(|event| {
                let mut triggers = staying.iter().chain(&plan.kept).filter(fills);
                triggers.any(|trigger| trigger.fires_for(event))
            });
            let has_content =
                new.is_some() || views.iter().any(|view| content == Some(view.as_str()));
            if loses_trigger || !is_followed && (has_content || content == Some("")) {
                // With several sources, the file does not learn that an entry is a restore.
                let can_rebuild = has_content && !restore.before.is_shared();
                plan.outdate(name, can_rebuild && table.can_search(connection));
            }
        }
        Ok(Ok(plan))
    }

    /// Notes that no triggers give a virtual table the restored rows.
    fn outdate(&mut self, name: &str, can_rebuild: bool) {
        self.findings.push(if can_rebuild {
            self.rebuilt.push(name.to_owned());
            let text = format!(
                "full-text index {name} is rebuilt from all rows of its content, because no triggers keep it up to date"
            );
            Finding::new("reindex", name, text)
        } else {
            let text = format!(
                "virtual table {name} keeps its entries, and may return wrong rows, because no triggers keep it up to date. Fill it again after the restore"
            );
            Finding::new("stale-index", name, text)
        });
    }

    /// Names the triggers that have filled virtual tables, and that have gone with their table before.
    fn name_lacking_triggers(&mut self, restore: Restore<'_>, present: &[Trigger]) {
        for (table, original) in restore.originals(EngineKind::Sqlite) {
            let lacking = original.lacking_triggers.iter();
            for name in lacking.filter(|name| present.iter().all(|own| own.name != **name)) {
                let text = format!(
                    "table {} comes back without trigger {name}, so the virtual table that it has filled may return wrong rows. \
                     Create the trigger, and fill that table again",
                    table.name
                );
                let finding = Finding::new("stale-index", &table.name, text);
                self.findings.push(finding);
            }
        }
    }

    /// Names the triggers of a dropped table that do not come back, and such indexes that pyql lacks.
    fn name_lost_parts(
        &mut self,
        connection: &Connection,
        restore: Restore<'_>,
        old: &Table,
    ) -> Result<()> {
        let originals = restore.originals(EngineKind::Sqlite);
        let saved = originals
            .iter()
            .flat_map(|(_, own)| own.statements.iter().skip(1));
        let saved: Vec<String> = saved
            .flat_map(|sql| words(sql).into_iter().take(HEAD_WORDS))
            .collect();
        let parts = statements(connection, &old.name).map_err(storage_error)?;
        for (name, sql) in parts.iter().skip(1) {
            let stays = saved.contains(&name.to_ascii_lowercase())
                || self.kept.iter().any(|trigger| trigger.name == *name);
            if !stays && old.indexes.iter().all(|index| index.name != *name) {
                let kind = if sql.starts_with("CREATE TRIGGER") {
                    "trigger"
                } else {
                    "index"
                };
                self.findings.push(loss(old, kind, name, sql));
            }
        }
        Ok(())
    }

    /// Lets the kept triggers remove the entries of the old rows, while all old tables still exist.
    pub(super) fn begin(&self, connection: &Connection) -> Result<()> {
        copy_active_triggers(connection)?;
        for trigger in self.kept.iter().filter(|own| own.fires_for("DELETE")) {
            let sql = format!("DELETE FROM {}", quote(&trigger.table));
            connection.execute(&sql, []).map_err(storage_error)?;
        }
        Ok(())
    }

    /// Gives a new table the triggers of the old table with its name.
    pub(super) fn attach(&self, connection: &Connection, table: &Table) -> Result<()> {
        let triggers = self.kept.iter();
        for trigger in triggers.filter(|own| own.table.eq_ignore_ascii_case(&table.name)) {
            connection
                .execute(trigger.text(), [])
                .map_err(storage_error)?;
            copy_active_triggers(connection)?;
        }
        Ok(())
    }

    /// Rebuilds the full-text indexes, once the tables have their rows.
    pub(super) fn end(&self, connection: &Connection) -> Result<()> {
        for name in self.rebuilt.iter().map(|name| quote(name)) {
            let sql = format!("INSERT INTO {name} ({name}) VALUES ('rebuild')");
            connection.execute(&sql, []).map_err(storage_error)?;
        }
        Ok(())
    }
}
