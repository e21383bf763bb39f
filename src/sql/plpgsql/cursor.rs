//! The cursors of a script. They belong to the session, and a variable has only the name of one.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_parser::command::{FetchCount, SessionStatement};
use pyql_parser::script::{
    Argument, BoundCursor, CursorAction, Direction, StatementSource, VariablePath,
};
use pyql_plan::Plan;
use pyql_plan::statement::Statement;
use pyql_types::Value;
use pyql_types::packed::Kind;

use crate::host::CursorRequest;
use crate::variables::Typed;
use crate::{Script, null};

impl Script<'_> {
    pub(super) async fn use_cursor(
        &mut self,
        cursor: &VariablePath,
        action: &CursorAction,
    ) -> Result<()> {
        match action {
            CursorAction::OpenBound(arguments) => {
                self.open_bound(cursor, arguments, false).await.map(drop)
            }
            CursorAction::Open(scroll, source) => {
                let planned = match source {
                    StatementSource::Written(sql) => self.plan(sql)?,
                    StatementSource::Computed { text, parameters } => {
                        let (sql, values) = self.computed(text, parameters).await?;
                        self.plan_with(&sql, &values)?
                    }
                };
                self.open(cursor, planned, (*scroll, false)).await.map(drop)
            }
            CursorAction::Fetch(direction, count, targets) => {
                let name = self.open_name(cursor)?;
                let count = self
                    .integer(count, "relative or absolute cursor position")
                    .await?;
                let count = match direction {
                    Direction::Forward => FetchCount::Rows(count),
                    Direction::Backward => FetchCount::Rows(-count),
                    Direction::Absolute => FetchCount::Absolute(count),
                    Direction::Relative => FetchCount::Relative(count),
                };
                self.row_count = self.fetch(&name, count, targets).await?;
                self.variables.set_found(self.row_count > 0);
                Ok(())
            }
            CursorAction::Close => {
                let name = self.open_name(cursor)?;
                self.host.close(&name, false)
            }
        }
    }

    /// Opens a cursor that was declared with a query, and returns its name.
    pub(super) async fn open_bound(
        &mut self,
        cursor: &VariablePath,
        arguments: &[Argument],
        is_of_loop: bool,
    ) -> Result<String> {
        let slot = self.cursor_slot(cursor)?;
        let variable = self.variables.at(slot);
        let bound = variable.cursor.clone().ok_or_else(|| {
            let message = format!("cursor \"{}\" is not bound to a query", variable.name);
            Error::new(SqlState::SYNTAX_ERROR, message)
        })?;
        let mut values = Vec::with_capacity(arguments.len());
        for query in bound.in_order(&variable.name, arguments)? {
            values.push(self.value(query).await?);
        }
        // The query sees the variables that were declared before the cursor.
        let later = self.variables.split_off(slot + 1);
        let planned = self.plan_bound(&bound, values).await;
        self.variables.keep(slot + 1);
        later
            .into_iter()
            .for_each(|variable| self.variables.add(variable));
        self.open(cursor, planned?, (bound.scroll, is_of_loop))
            .await
    }

    async fn plan_bound(
        &mut self,
        bound: &BoundCursor,
        values: Vec<Typed>,
    ) -> Result<(Arc<Plan>, Vec<Value>)> {
        for (parameter, value) in bound.parameters.iter().zip(values) {
            self.declare(parameter, None).await?;
            self.set((self.variables.count() - 1, None), value)?;
        }
        self.plan(&bound.query)
    }

    async fn open(
        &mut self,
        cursor: &VariablePath,
        (plan, parameters): (Arc<Plan>, Vec<Value>),
        (scroll, is_of_loop): (Option<bool>, bool),
    ) -> Result<String> {
        if !matches!(
            plan.statement,
            Statement::Query(_) | Statement::Session(SessionStatement::Execute { .. })
        ) {
            return Err(Error::unsupported(
                "a cursor over a statement that is no plain query",
            ));
        }
        self.check_allowed(&plan, parameters.len())?;
        let slot = self.cursor_slot(cursor)?;
        let (value, ty) = self.variables.get((slot, None));
        if value.is_null() {
            // The variable will be assigned the name, so it must not be a constant.
            self.variables.find(cursor)?;
        }
        let opening = CursorRequest {
            name: value.cursor_name().map(str::to_owned),
            plan,
            parameters,
            scroll,
            is_of_loop,
        };
        let name = self.host.open(opening).await?;
        self.variables.put(slot, (Value::cursor(&name), ty));
        self.context = self.host.context()?;
        Ok(name)
    }

    /// Moves a cursor, and assigns its row if there are targets. Returns the number of rows.
    pub(super) async fn fetch(
        &mut self,
        name: &str,
        count: FetchCount,
        targets: &[VariablePath],
    ) -> Result<u64> {
        let mut found = self.host.fetch(name, count, targets.is_empty()).await?;
        if let Some(ty) = found.ty {
            self.variables
                .take_collations(targets, found.plan.as_deref());
            let row = found.rows.pop();
            self.store_row(
                targets,
                (row.map_or(Value::Null, |row| Value::Record(row.into())), ty),
            )?;
        }
        Ok(found.count)
    }

    fn cursor_slot(&self, cursor: &VariablePath) -> Result<usize> {
        let (slot, _) = self.variables.named(cursor)?;
        let variable = self.variables.at(slot);
        if variable.ty.kind() == Some(Kind::Refcursor) {
            return Ok(slot);
        }
        let message = format!(
            "variable \"{}\" must be of type cursor or refcursor",
            variable.name
        );
        Err(Error::new(SqlState::DATATYPE_MISMATCH, message))
    }

    /// The name of a cursor that should be open.
    fn open_name(&self, cursor: &VariablePath) -> Result<String> {
        let variable = self.variables.at(self.cursor_slot(cursor)?);
        let name = variable.value.cursor_name().map(str::to_owned);
        name.ok_or_else(|| null(&format!("cursor variable \"{}\" is null", variable.name)))
    }
}
