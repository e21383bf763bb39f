//! Notices that PostgreSQL has emptied the unlogged tables of a source, which it does after a crash
//! and on a standby. The stored position does not show that.
//!
//! So a source with such tables has the *marker*, an unlogged table with one row. A mirror needs none,
//! since its tables are all logged.

use std::collections::BTreeSet;

use pyql_catalog::EngineKind;
use pyql_catalog::schema::Schema;
use pyql_db_server::connection::Result;
use pyql_types::id::TableId;

use super::writer::Writer;
use crate::engine::Queries;
use crate::layout::Syntax;
use crate::state::{self, MARKER};

/// The adopted tables whose rows the next copy may overwrite.
#[derive(Default)]
pub(crate) enum Overwritable {
    #[default]
    Nothing,
    /// These tables, for a refill.
    Only(BTreeSet<TableId>),
    /// The owner has asked for a repair.
    All,
}

impl Overwritable {
    pub(super) fn has(&self, table: TableId) -> bool {
        match self {
            Overwritable::Nothing => false,
            Overwritable::Only(tables) => tables.contains(&table),
            Overwritable::All => true,
        }
    }
}

/// Whether the marker has lost its row; `None` if there is no marker.
pub(super) async fn is_emptied(connection: &mut dyn Queries) -> Result<Option<bool>> {
    let syntax = connection.syntax();
    if syntax.engine != EngineKind::Postgres
        || !state::exists(connection, syntax.shard, MARKER).await?
    {
        return Ok(None);
    }
    let sql = format!("SELECT 1 FROM {} LIMIT 1", syntax.own(MARKER));
    Ok(Some(state::number(connection, &sql).await?.is_none()))
}

fn creation(syntax: &Syntax) -> String {
    let marker = syntax.own(MARKER);
    format!("CREATE UNLOGGED TABLE IF NOT EXISTS {marker} AS SELECT 1 AS id")
}

fn removal(syntax: &Syntax) -> String {
    format!("DROP TABLE IF EXISTS {}", syntax.own(MARKER))
}

/// The statements that say that the unlogged tables have their rows; `None` without such tables.
pub(super) fn renewal(syntax: &Syntax, schema: &Schema) -> Option<String> {
    let mut tables = schema.tables.keys();
    let has_unlogged = tables.any(|id| schema.relation_properties(id.0).is_unlogged);
    (syntax.engine == EngineKind::Postgres && has_unlogged)
        .then(|| format!("{}; {}", removal(syntax), creation(syntax)))
}

impl Writer {
    pub(super) fn unlogged_tables(&self) -> BTreeSet<TableId> {
        self.tables.schema.unlogged_tables(self.tables.database)
    }

    /// Reads the marker, and creates or drops it if the schema has gained or lost its unlogged tables.
    pub(super) async fn follow_marker(&mut self) -> Result<()> {
        if self.tables.is_mirror {
            return Ok(());
        }
        let syntax = self.connection().syntax();
        let is_needed = syntax.engine == EngineKind::Postgres && !self.unlogged_tables().is_empty();
        let found = is_emptied(self.connection()).await?;
        self.lacks_unlogged = is_needed && found == Some(true);
        let sql = match (is_needed, found) {
            (true, None) => creation(syntax),
            (false, Some(_)) => removal(syntax),
            _ => return Ok(()),
        };
        self.connection().run(&sql).await.map(drop)
    }

    /// Gives the marker its row back in the open transaction, if it has lost it.
    pub(super) async fn fill_marker(&mut self) -> Result<()> {
        if self.lacks_unlogged {
            self.flush().await?;
            let marker = self.connection().syntax().own(MARKER);
            let sql = format!("INSERT INTO {marker} VALUES (1)");
            self.connection().run(&sql).await?;
            self.lacks_unlogged = false;
        }
        Ok(())
    }
}
