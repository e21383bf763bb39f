//! Adds columns to the tables of a mirror, and changes their types.

use pyql_binder::constant_context;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Column, Schema};
use pyql_db_server::connection::{Result, table_of, unless_damaged};
use pyql_engine::StorageError;
use pyql_plan::statement::CONVERTED_COLUMN;
use pyql_source::engine::SchemaStep;
use pyql_types::Value;
use pyql_types::id::{ColumnId, TableId};
use pyql_types::name::quote;

use super::account::Retry;
use super::columns::{Form, Omissions, Plainness, stored_fill, type_clause};
use super::rebuild::Conversion;
use super::{Editor, reason_of, staging};
use crate::ddl::parts::{self, Part};
use crate::ddl::{table, types};
use crate::source::fence::create_trigger;

impl Editor<'_> {
    /// Records that a column of an attached partition is stored as that of its parent.
    fn inherit_form(&mut self, id: TableId, column: ColumnId, schema: &Schema) {
        for part in
            [Part::ColumnType, Part::Collation, Part::Generated].map(|part| part(id, column))
        {
            let origin = part.origin(schema);
            let pending = self.account.pending().find(|own| Some(own.0) == origin);
            match pending.map(|(_, reason)| reason.to_owned()) {
                Some(reason) => self.account.set_pending(part, reason, Retry::Never),
                None => self.account.set_created(part),
            }
        }
    }

    pub(super) async fn add_column(
        &mut self,
        id: TableId,
        column: &Column,
        fill: &Value,
        step: SchemaStep<'_>,
    ) -> Result<()> {
        let after = step.after;
        if column.name == CONVERTED_COLUMN {
            return self.stage(id, column, step).await;
        }
        if self.is_attached(id, step.before) {
            self.inherit_form(id, column.id, after);
            return Ok(());
        }
        self.create_types(after, step.last).await?;
        let table = table_of(after, id)?;
        let context = constant_context(after);
        // Only a part that the step leaves is entered into the account, and can be dropped again.
        let last = step.last.table(id).and_then(|own| own.column(column.id));
        let is_required = column.not_null && last.is_some_and(|own| own.not_null);
        let mut refusal = String::new();
        for plainness in [Plainness::Declared, Plainness::Computed, Plainness::Bare] {
            let mut omissions = Omissions::new();
            let form = Form(plainness, &refusal);
            let stored = self
                .stored_column(table, column, after, form, &mut omissions)
                .await?;
            let fill = stored_fill(fill, column, &stored);
            let sql = table::add_filled(table, &stored, &fill, is_required, &context).join("; ");
            let Err(error) = self.attempt(&sql, after).await? else {
                self.note_omissions(table, column.id, &omissions);
                // A domain refuses NULL only until the rows have filled the column.
                if plainness == Plainness::Bare {
                    for (part, reason) in omissions {
                        self.account.set_pending(part, reason, Retry::AtEnd);
                    }
                }
                return Ok(());
            };
            refusal = reason_of(&error);
        }
        self.rebuild(id, step.change, [step.before, after]).await
    }

    /// Adds the passing column of a conversion; see [`staging`].
    async fn stage(&mut self, id: TableId, column: &Column, step: SchemaStep<'_>) -> Result<()> {
        let after = step.after;
        self.create_types(after, step.last).await?;
        let table = table_of(after, id)?;
        let omissions = &mut Omissions::new();
        let stored = self
            .stored_column(table, column, after, Form::DECLARED, omissions)
            .await?;
        let create = staging::create(table, &type_clause(&stored, after));
        let copy = format!("pyql.{}", staging::stand_in(table).unwrap_or_default());
        let fence = create_trigger(&copy, self.connection.config.shard);
        self.attempt(&format!("{create}; {fence}"), after).await?
    }

    pub(super) async fn change_type(
        &mut self,
        id: TableId,
        column: ColumnId,
        step: SchemaStep<'_>,
    ) -> Result<()> {
        let SchemaStep {
            change,
            before,
            after,
            ..
        } = step;
        let is_typed = self.account.has(Part::ColumnType(id, column));
        let follows_type = types::follows_definition(change, before);
        if follows_type && is_typed {
            return Ok(());
        }
        let using = match change {
            SchemaChange::SetType { using, .. } if !change.only_widens(before) => Some(using),
            _ => None,
        };
        let old = table_of(before, id)?;
        for part in parts::of_object(old.id.0, before) {
            if matches!(part, Part::LookupIndex(..)) {
                self.renew(part, before).await?;
            }
        }
        if using.is_some() {
            // The log converts one partition at a time.
            self.detach_partitions(id, before).await?;
            if before.partition_parent(id).is_some() {
                self.discard(Part::Attachment(id), before).await?;
            }
        } else if self.is_attached(id, before) {
            self.inherit_form(id, column, after);
            return Ok(());
        }
        let form = if follows_type {
            Form(
                Plainness::Bare,
                "the column was stored as text when its type changed",
            )
        } else {
            Form::DECLARED
        };
        if !self.alter_column(id, column, using, form, step).await? {
            self.rebuild(id, change, [before, after]).await?;
        }
        Ok(())
    }

    /// Gives a column its new type in place, and returns whether that has worked.
    async fn alter_column(
        &mut self,
        id: TableId,
        column: ColumnId,
        using: Option<&String>,
        form: Form<'_>,
        step: SchemaStep<'_>,
    ) -> Result<bool> {
        let SchemaStep { before, after, .. } = step;
        let old = table_of(before, id)?;
        let new = table_of(after, id)?;
        let (Some(had), Some(has)) = (old.column(column), new.column(column)) else {
            return Err(StorageError::failed("no such column"));
        };
        if had.default.is_some() {
            self.discard(Part::Default(id, column), before).await?;
        }
        self.create_types(after, step.last).await?;
        let mut omissions = Omissions::new();
        let stored = self
            .stored_column(new, has, after, form, &mut omissions)
            .await?;
        let generated = Part::Generated(id, column);
        let name = quote(&has.name);
        let is_staged = using.is_some_and(|using| using == CONVERTED_COLUMN);
        let conversion = match using {
            // The server computes the values again.
            _ if had.generated.is_some() && self.account.has(generated) => String::new(),
            Some(_) if is_staged => format!(" USING {}", staging::value(old)),
            Some(using) => format!(" USING {using}"),
            None if self.account.has(Part::ColumnType(id, column)) => String::new(),
            None => format!(" USING {name}::{}", stored.declared()),
        };
        let ty = type_clause(&stored, after);
        let sql = format!(
            "ALTER TABLE {} ALTER {name} TYPE {ty}{conversion}",
            old.qualified()
        );
        if !self
            .convert(id, &sql, using.is_some() && !is_staged, step)
            .await?
        {
            return Ok(false);
        }
        omissions.retain(|(part, _)| *part != generated);
        let pending = self.account.pending().find(|own| own.0 == generated);
        omissions.extend(pending.map(|(part, reason)| (part, reason.to_owned())));
        self.note_omissions(new, column, &omissions);
        Ok(true)
    }

    /// Runs an ALTER TABLE. If it `computes` new values, it only stays if they are those of pyql.
    async fn convert(
        &mut self,
        id: TableId,
        sql: &str,
        computes: bool,
        step: SchemaStep<'_>,
    ) -> Result<bool> {
        let SchemaStep {
            change,
            before,
            after,
            ..
        } = step;
        if !computes || before.is_partitioned(id) {
            return Ok(self.attempt(sql, after).await?.is_ok());
        }
        let conversion = Conversion::new(change, id, [before, after])?;
        let expected = self.sum(table_of(before, id)?, Some(conversion)).await?;
        self.run("SAVEPOINT conversion").await?;
        let is_right = self.attempt(sql, after).await?.is_ok()
            && unless_damaged(self.sum(table_of(after, id)?, None).await)? == Some(expected);
        let undo = if is_right {
            ""
        } else {
            "ROLLBACK TO conversion; "
        };
        self.run(&format!("{undo}RELEASE conversion")).await?;
        Ok(is_right)
    }
}
