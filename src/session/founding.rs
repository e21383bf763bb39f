//! Takes over the tables and rows of a database that joins the data cluster.
//!
//! The statements come from the program beside the database, which may have
//! nothing more than a join token. So they are only obeyed if they create new
//! objects.

use std::sync::Arc;

use super::Session;
use super::cancel::check_cancel;
use super::reply::Reply;
use crate::catalog::change::SchemaChange;
use crate::catalog::schema::Schema;
use crate::dispatch::joining::Seed;
use crate::endpoint::RowStream;
use crate::endpoint::message::SeedTables;
use crate::error::{Error, Result, SqlState};
use crate::plan::Plan;
use crate::plan::function::string::quote_literal;
use crate::plan::statement::{CopyDirection, Statement};
use crate::types::name::public;

impl Session {
    /// Creates the tables and copies their rows, in one transaction. Fails with
    /// 0A000 if the data cluster cannot have some of them. If the database `is_replica`
    /// already, its tables are closed before the commit, which it must apply.
    pub async fn take_over(
        &mut self,
        tables: &SeedTables,
        seed: &Seed,
        is_replica: bool,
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
        self.copy_all(tables, seed, &is_allowed).await?;
        for sql in &tables.after {
            self.run_allowed(sql, is_allowed).await?;
        }
        for (sequence, last, called) in &tables.positions {
            let is_new = known.sequences.values().all(|it| it.name != *sequence);
            let name = quote_literal(&public(sequence));
            let set = format!("SELECT pg_catalog.setval({name}, {last}, {called})");
            self.run_allowed(&set, |_| is_new).await?;
        }
        if is_replica {
            seed.close(true).await?;
        }
        self.run_allowed("COMMIT", |_| true).await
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
        Statement::Copy(copy) => match &copy.direction {
            CopyDirection::In { table, .. } => known.table(table.id).is_none(),
            _ => false,
        },
        _ => false,
    }
}
