//! Takes over the tables and rows of a database that joins the data cluster.
//!
//! The statements come from the program beside the database, which may have
//! nothing more than a join token. So they are only obeyed if they create new
//! objects.
//!
//! Replicas apply a transaction as a whole while later writes wait. So a data cluster that
//! is in use gets the rows in many small transactions, into tables with provisional names.
//! The last transaction gives them their own.

use std::sync::Arc;

use super::Session;
use super::cancel::check_cancel;
use super::reply::Reply;
use crate::catalog::change::SchemaChange;
use crate::catalog::schema::{Schema, Table};
use crate::dispatch::joining::Seed;
use crate::endpoint::RowStream;
use crate::endpoint::message::SeedTables;
use crate::error::{Error, Result, SqlState};
use crate::plan::Plan;
use crate::plan::function::string::quote_literal;
use crate::plan::statement::{CopyDirection, Statement};
use crate::types::name::{public, quote};

/// How the tables enter the data cluster.
pub(super) enum Manner {
    /// In one transaction, which is fastest.
    AtOnce,
    /// The same, from a database that is a replica already. It must apply the commit, so
    /// its tables are closed before.
    FromReplica,
    /// In many transactions. The provisional names begin with this text.
    InParts(String),
}

/// What the provisional names of a database's tables begin with.
pub(super) fn provisional(database: uuid::Uuid) -> String {
    format!("pyql_arriving_{}_", database.simple())
}

impl Session {
    /// Creates the tables and copies their rows. Fails with 0A000 if the data cluster cannot
    /// have some of them. After a failure, [`Session::drop_provisional`] removes what is left.
    pub(super) async fn take_over(
        &mut self,
        tables: &SeedTables,
        seed: &Seed,
        manner: &Manner,
    ) -> Result<()> {
        if !tables.refusals.is_empty() {
            let message = "the tables have what a data cluster cannot have";
            let error = Error::new(SqlState::FEATURE_NOT_SUPPORTED, message);
            return Err(error.detail(tables.refusals.join("\n")));
        }
        let known = self.schema()?;
        let is_allowed = |plan: &Plan| creates(&plan.statement, &known);
        self.run_allowed("BEGIN", |_| true).await?;
        for sql in &tables.before {
            self.run_allowed(sql, is_allowed).await?;
        }
        for (sequence, last, called) in &tables.positions {
            let is_new = known.sequence_named(sequence).is_none();
            let name = quote_literal(&public(sequence));
            let set = format!("SELECT pg_catalog.setval({name}, {last}, {called})");
            self.run_allowed(&set, |_| is_new).await?;
        }
        let known = match manner {
            Manner::InParts(prefix) => {
                self.copy_in_parts(tables, seed, prefix, &is_allowed)
                    .await?
            }
            _ => {
                self.copy_all(tables, seed, &is_allowed).await?;
                known
            }
        };
        for sql in &tables.after {
            self.run_allowed(sql, |plan| creates(&plan.statement, &known))
                .await?;
        }
        if let Manner::FromReplica = manner {
            seed.close(true).await?;
            let hint = "If the data cluster lacks the tables, they are among the kept ones of the database.";
            return self
                .run_allowed("COMMIT", |_| true)
                .await
                .map_err(|error| error.hint(hint));
        }
        self.run_allowed("COMMIT", |_| true).await
    }

    /// Commits the new tables under provisional names and fills them. Then renames them in
    /// a transaction that stays open, and returns the schema without them.
    async fn copy_in_parts(
        &mut self,
        tables: &SeedTables,
        seed: &Seed,
        prefix: &str,
        is_new: &impl Fn(&Plan) -> bool,
    ) -> Result<Arc<Schema>> {
        let numbered = tables.copies.iter().enumerate();
        for (number, (name, _)) in numbered.clone() {
            let rename = format!("ALTER TABLE {} RENAME TO {prefix}{number}", public(name));
            self.run_allowed(&rename, is_new).await?;
        }
        self.run_allowed("COMMIT", |_| true).await?;
        let is_provisional = |plan: &Plan| {
            copied_table(&plan.statement).is_some_and(|it| it.name.starts_with(prefix))
        };
        while let Some((table, rows)) = seed.rows().await? {
            check_cancel(&self.token())?;
            let copy = numbered.clone().find(|(_, (name, _))| *name == table);
            let copy = copy.map(|(number, (name, copy))| {
                copy.replacen(&public(name), &format!("public.{prefix}{number}"), 1)
            });
            self.run_allowed("BEGIN", |_| true).await?;
            self.run_allowed(&copy.unwrap_or_default(), is_provisional)
                .await?;
            self.copy_rows(rows).await?;
            self.copy_end(None).await?;
            self.run_allowed("COMMIT", |_| true).await?;
        }
        let mut known = self.schema()?;
        Arc::make_mut(&mut known)
            .tables
            .retain(|_, table| !table.name.starts_with(prefix));
        self.run_allowed("BEGIN", |_| true).await?;
        for (number, (name, _)) in numbered {
            let rename = format!(
                "ALTER TABLE public.{prefix}{number} RENAME TO {}",
                quote(name)
            );
            self.run_allowed(&rename, |_| true).await?;
        }
        Ok(known)
    }

    /// Drops the tables whose names begin with `prefix`, and with them these sequences.
    pub(super) async fn drop_provisional(
        &mut self,
        prefix: &str,
        sequences: &[&String],
    ) -> Result<()> {
        let schema = self.schema()?;
        let left = schema
            .tables
            .values()
            .filter(|it| it.name.starts_with(prefix));
        let left: Vec<String> = left.map(|table| public(&table.name)).collect();
        if left.is_empty() {
            return Ok(());
        }
        self.run_allowed(&format!("DROP TABLE {}", left.join(", ")), |_| true)
            .await?;
        for sequence in sequences {
            let drop = format!("DROP SEQUENCE IF EXISTS {}", public(sequence));
            self.run_allowed(&drop, |_| true).await?;
        }
        Ok(())
    }

    async fn copy_all(
        &mut self,
        tables: &SeedTables,
        seed: &Seed,
        is_allowed: &impl Fn(&Plan) -> bool,
    ) -> Result<()> {
        let mut open: Option<String> = None;
        let mut next = seed.rows().await?;
        while let Some((table, rows)) = next {
            check_cancel(&self.token())?;
            if open.as_ref() != Some(&table) {
                if open.is_some() {
                    self.copy_end(None).await?;
                }
                let copy = tables.copies.iter().find(|(name, _)| *name == table);
                let copy = copy.map_or("", |(_, copy)| copy);
                self.run_allowed(copy, is_allowed).await?;
                open = Some(table);
            }
            // The database reads the next rows in the meantime.
            let (following, copied) = futures::join!(seed.rows(), self.copy_rows(rows));
            copied?;
            next = following?;
        }
        if open.is_some() {
            self.copy_end(None).await?;
        }
        Ok(())
    }

    /// Runs a statement and ignores its rows.
    async fn run_allowed(
        &mut self,
        sql: &str,
        is_allowed: impl FnOnce(&Plan) -> bool,
    ) -> Result<()> {
        let plan = self.plan(sql, &[])?;
        if !is_allowed(&plan) {
            let message = format!("the database that joins may not run: {sql}");
            return Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
        }
        let reply = self.execute(&plan, Vec::new()).await?;
        if let Reply::Rows {
            rows: RowStream::Flowing(mut rows),
            ..
        } = reply
        {
            while let Some(batch) = rows.recv().await {
                batch?;
            }
        }
        Ok(())
    }
}

/// Whether a statement only creates objects, or copies rows into tables that are
/// not in the schema `known`.
fn creates(statement: &Statement, known: &Arc<Schema>) -> bool {
    match statement {
        Statement::Schema(change) => change.changes.iter().all(|change| match change {
            SchemaChange::AlterSequence(sequence) => !known.sequences.contains_key(&sequence.id),
            SchemaChange::DropSequence(id) => !known.sequences.contains_key(id),
            change => change.table().is_none_or(|id| known.table(id).is_none()),
        }),
        other => copied_table(other).is_some_and(|table| known.table(table.id).is_none()),
    }
}

/// The table into which a statement copies rows.
fn copied_table(statement: &Statement) -> Option<&Table> {
    let Statement::Copy(copy) = statement else {
        return None;
    };
    match &copy.direction {
        CopyDirection::In { table, .. } => Some(table),
        CopyDirection::Out { .. } => None,
    }
}
