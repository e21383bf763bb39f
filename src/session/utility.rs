//! SET, SHOW, PREPARE and similar statements, and SQL statements for data
//! clusters.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_dispatch::evaluate::Evaluator;
use pyql_endpoint::RowStream;
use pyql_expression::evaluate::{NoScope, Total, evaluate};
use pyql_leader::claim::{ClaimKey, Contended, Mode};
use pyql_leader::transaction::ReadState;
use pyql_parser::admin::AdminStatement;
use pyql_parser::command::{LockMode, SessionStatement, SettingValue, TransactionStatement};
use pyql_planner::Plan;
use pyql_planner::bind::Binding;
use pyql_planner::statement::Statement;
use pyql_types::id::TableId;
use pyql_types::settings::IntervalStyle;
use pyql_types::{Type, Value};

use super::Session;
use super::fetch::Declared;
use super::prepared::Prepared;
use super::reply::{Reply, Tag, done};
use super::variables::{AUTHORIZATION, SessionVariables};

/// The maximum number of prepared SQL statements in a session.
const PREPARED_MAX: usize = 10_000;

impl Session {
    pub(super) async fn utility(
        &mut self,
        statement: &SessionStatement,
        types: &[Type],
        parameters: Arc<[Value]>,
    ) -> Result<Reply> {
        use SessionStatement as S;
        match statement {
            S::Set { name, value, local } => {
                let value = self.setting_text(name, value)?;
                self.set(name, value.as_deref(), *local)
            }
            S::Show { name } => Ok(text_rows(vec![vec![self.show(name)?]], "SHOW")),
            S::ShowAll => {
                let all = self.variables.all().into_iter();
                let rows =
                    all.map(|(name, value, about)| vec![name.to_owned(), value, about.to_owned()]);
                Ok(text_rows(rows.collect(), "SHOW"))
            }
            S::Reset { name } => self.set(name, None, false).map(|_| done("RESET")),
            S::ResetAll => {
                self.variables.reset_all();
                self.settings_changed();
                Ok(done("RESET"))
            }
            S::Channel(statement) => Box::pin(self.channel_statement(statement)).await,
            S::Do(block) => self.run_script(block).await,
            S::CreateSchema(name, inside, owner) => {
                self.create_schema(name.as_deref(), inside, owner.as_deref())
                    .await
            }
            S::Discard(what) => self.discard(what),
            S::Prepare {
                name,
                types,
                text,
                source,
            } => self.prepare(name, types, text, source),
            S::Execute { name, arguments } => {
                Box::pin(self.execute_prepared(name, arguments, None)).await
            }
            S::ExecuteInto {
                name,
                arguments,
                around,
            } => Box::pin(self.execute_prepared(name, arguments, Some(around))).await,
            S::Deallocate(name) => self.deallocate(name.as_deref()),
            S::Declare {
                name,
                text,
                source,
                scroll,
                hold,
                binary,
            } => {
                let declared = Declared {
                    name,
                    text,
                    source,
                    scroll: *scroll,
                    hold: *hold,
                    binary: *binary,
                };
                Box::pin(self.declare(declared, types, parameters)).await
            }
            S::Fetch {
                name,
                count,
                move_only,
            } => self.fetch(name, *count, *move_only).await,
            S::Close(name) => self.close_cursor(name.as_deref()),
        }
    }

    /// Converts the value of a SET statement to text. Returns `None` for
    /// DEFAULT.
    fn setting_text(&mut self, name: &str, value: &SettingValue) -> Result<Option<String>> {
        let literal = match value {
            SettingValue::Default => return Ok(None),
            SettingValue::Values(values) => {
                return SessionVariables::joined(name, values).map(Some);
            }
            SettingValue::Interval(literal) => literal,
        };
        let schema = self.schema()?;
        let context = self.context(&schema);
        let binding = Binding {
            schema: &schema,
            system: &context.system,
            context: &context,
        };
        let argument = pyql_planner::bind::argument(literal, &Type::Interval(None), &binding)?;
        let Value::Interval(interval) = evaluate(&argument, &NoScope, &context)? else {
            return Err(Error::internal("an interval is none"));
        };
        let mut text = "INTERVAL '".to_owned();
        interval.write(IntervalStyle::Postgres, &mut text);
        text.push('\'');
        Ok(Some(text))
    }

    pub(super) fn set(&mut self, name: &str, value: Option<&str>, local: bool) -> Result<Reply> {
        let lower = name.to_ascii_lowercase();
        if matches!(
            lower.as_str(),
            "transaction_isolation" | "transaction_read_only" | "transaction_deferrable"
        ) {
            return self.set_mode(&lower, value);
        }
        self.check_role(&lower, value)?;
        let before = self.variables.clone();
        self.variables.set(name, value)?;
        if local && !self.in_block() {
            let message = "SET LOCAL can only be used in transaction blocks";
            self.warning(SqlState::NO_ACTIVE_SQL_TRANSACTION, message);
            self.variables = before;
        } else if self.in_block() {
            self.remember_set(before, name, value, local)?;
        }
        self.settings_changed();
        Ok(done("SET"))
    }

    pub(super) fn show(&self, name: &str) -> Result<String> {
        let lower = name.to_ascii_lowercase();
        let lower = if lower == "transaction isolation level" {
            "transaction_isolation"
        } else {
            &lower
        };
        match self.shown_mode(lower) {
            Some(shown) => Ok(shown),
            None => self.variables.get(lower),
        }
    }

    fn discard(&mut self, what: &'static str) -> Result<Reply> {
        if what == "ALL" {
            if self.in_block() {
                let message = "DISCARD ALL cannot run inside a transaction block";
                return Err(Error::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
            }
            self.prepared.clear();
            self.cursors.clear();
            self.unlisten(None);
            self.cluster.advisory.unlock_all(self.effects.owner);
            self.variables.set(AUTHORIZATION, None)?;
            self.variables.reset_all();
            self.settings_changed();
        }
        if matches!(what, "ALL" | "TEMP") && self.temporary.is_used() {
            // In a transaction block, a rollback brings the objects back.
            self.enter_transaction(&Statement::Empty, false)?;
            self.temporary.return_to(Default::default());
            self.drawn.forget_temporary();
        }
        if matches!(what, "ALL" | "SEQUENCES") {
            self.drawn.clear();
        }
        if matches!(what, "ALL" | "PLANS") {
            self.plans.clear();
        }
        Ok(done(format!("DISCARD {what}")))
    }

    fn prepare(
        &mut self,
        name: &str,
        declared: &[Type],
        text: &str,
        source: &str,
    ) -> Result<Reply> {
        if self.prepared.contains_key(name) {
            let message = format!("prepared statement \"{name}\" already exists");
            return Err(Error::new(SqlState::DUPLICATE_PREPARED_STATEMENT, message));
        }
        if self.prepared.len() >= PREPARED_MAX {
            let message = "too many prepared statements";
            return Err(Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, message));
        }
        let types: Vec<Option<Type>> = declared.iter().map(|it| Some(it.base())).collect();
        let plan = self.plan(text, &types)?;
        let prepared_at = self.now();
        let kept = Arc::new(self.keep(name.len() + text.len() + source.len())?);
        self.prepared.insert(
            name.to_owned(),
            Prepared {
                text: text.to_owned(),
                source: source.into(),
                types,
                declared: declared.to_vec(),
                parameters: plan.parameters.clone(),
                prepared_at,
                columns: plan.columns.clone(),
                authors: self.authors.clone(),
                _kept: kept,
            },
        );
        Ok(done("PREPARE"))
    }

    /// Plans a prepared statement. Fails if a schema change has changed its
    /// columns.
    pub(super) fn prepared_plan(&mut self, name: &str) -> Result<Arc<Plan>> {
        let prepared = self.prepared.get(name).ok_or_else(|| not_prepared(name))?;
        let prepared = prepared.clone();
        let plan = self.plan(&prepared.text, &prepared.types)?;
        plan.check_columns(&prepared.columns)?;
        Ok(plan)
    }

    /// `around` has the parts of CREATE TABLE AS before and after the query.
    async fn execute_prepared(
        &mut self,
        name: &str,
        arguments: &[String],
        around: Option<&[String; 2]>,
    ) -> Result<Reply> {
        if let Some(prepared) = self.prepared.get(name) {
            // The statement EXECUTE puts the previous authors back when it ends.
            self.authors.extend(prepared.authors.iter());
        }
        let mut plan = self.prepared_plan(name)?;
        if let Some([before, after]) = around {
            if !matches!(plan.statement, Statement::Query(_)) {
                let message = "prepared statement is not a SELECT";
                return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
            }
            let types: Vec<_> = plan.parameters.iter().cloned().map(Some).collect();
            let planned = self.plan(&format!("{before} {}\n{after}", plan.text), &types);
            plan = planned.map_err(Error::without_position)?;
        }
        let expected = plan.parameters.len();
        let given = arguments.len();
        if expected != given {
            let message = format!("wrong number of parameters for prepared statement \"{name}\"");
            return Err(Error::new(SqlState::SYNTAX_ERROR, message)
                .detail(format!("Expected {expected} parameters but got {given}.")));
        }
        let schema = self.schema()?;
        let context = self.context(&schema);
        let binding = Binding {
            schema: &schema,
            system: &context.system,
            context: &context,
        };
        let mut total = Total::default();
        let declared = self
            .prepared
            .get(name)
            .map_or(&[][..], |it| &it.declared[..]);
        let typed = arguments.iter().zip(&plan.parameters).enumerate();
        let values = typed.map(|(at, (text, ty))| {
            let mut argument = pyql_planner::bind::argument(text, ty, &binding)?;
            if let Some(declared) = declared.get(at).filter(|it| it.element().is_domain()) {
                argument = binding.checked_as(argument, declared)?;
            }
            total.evaluate(&argument, &NoScope, &context)
        });
        let values = values.collect::<Result<Vec<Value>>>()?;
        Box::pin(self.execute_plan(&plan, values.into())).await
    }

    fn deallocate(&mut self, name: Option<&str>) -> Result<Reply> {
        match name {
            None => self.prepared.clear(),
            Some(name) => drop(
                self.prepared
                    .remove(name)
                    .ok_or_else(|| not_prepared(name))?,
            ),
        }
        Ok(done(if name.is_some() {
            "DEALLOCATE"
        } else {
            "DEALLOCATE ALL"
        }))
    }

    pub(super) async fn lock_tables(
        &mut self,
        tables: &[TableId],
        mode: LockMode,
        no_wait: bool,
    ) -> Result<Reply> {
        let lock = TransactionStatement::Lock {
            tables: tables.to_vec(),
            mode,
            no_wait,
        };
        self.enter_transaction(&Statement::Transaction(lock), false)?;
        let mode = match mode {
            LockMode::AccessShare | LockMode::RowShare => Mode::RowShare,
            LockMode::RowExclusive => Mode::Intent,
            LockMode::Share => Mode::Share,
            LockMode::Exclusive => Mode::ForUpdate,
        };
        let contended = if no_wait {
            Contended::Fail
        } else {
            Contended::Wait
        };
        self.with_evaluator(async |evaluator: &mut Evaluator<'_>| {
            for table in tables {
                let key = ClaimKey::table(*table);
                let wait_limits = evaluator.wait_limits.clone();
                evaluator
                    .transaction
                    .claim(key, mode, ReadState::Fresh, contended, &wait_limits)
                    .await?;
            }
            Ok(())
        })
        .await?;
        Ok(done("LOCK TABLE"))
    }

    pub(super) async fn admin(&mut self, statement: &AdminStatement) -> Result<Reply> {
        use AdminStatement as A;
        if self.in_block() && !statement.is_transactional() {
            let message = format!("{} cannot run inside a transaction block", statement.tag());
            return Err(Error::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
        }
        let changed = match statement {
            A::CreateDatabase { name, owner } => self.create_database(name, owner.as_deref()).await,
            A::DropDatabase { name, if_exists } => self.drop_database(name, *if_exists).await,
            A::CreateUser { name, options } => self.create_user(name, options).await,
            A::AlterUser { name, options } => self.alter_user(name, options).await,
            A::DropUsers { names, if_exists } => self.drop_users(names, *if_exists).await,
            A::Grant {
                database,
                privileges,
                users,
                revoke,
            } => self.grant(database, *privileges, users, *revoke).await,
            A::GrantRoles {
                roles,
                members,
                is_option,
                revoke,
            } => self.grant_roles(roles, members, *is_option, *revoke).await,
            A::Defaults {
                database,
                role,
                name,
                value,
            } => {
                let of = self.sessions_named(database.as_deref(), role.as_deref())?;
                self.change_default(of, name.as_deref(), value).await
            }
            A::RenameUser { name, to } => self.rename_user(name, to).await,
            A::RenameDatabase { name, to } => self.rename_database(name, to).await,
            A::SetDatabaseOwner { name, owner } => self.set_database_owner(name, owner).await,
            A::ReassignOwned { users, owner } => self.reassign_owned(users, owner).await,
            A::DropOwned { users, cascade } => self.drop_owned(users, *cascade).await,
        };
        if !self.in_block() {
            self.end_part_of_request();
        }
        changed.map(|()| done(statement.tag()))
    }

    async fn drop_database(&mut self, name: &str, if_exists: bool) -> Result<()> {
        let catalog = self.dispatch.catalog();
        let Some(found) = self.administered(&catalog, name)? else {
            if if_exists {
                self.notice(format!("database \"{name}\" does not exist, skipping"));
                return Ok(());
            }
            let message = format!("database \"{name}\" does not exist");
            return Err(Error::new(SqlState::INVALID_CATALOG_NAME, message));
        };
        if found.id == self.cluster.id {
            let message = "cannot drop the currently open database";
            return Err(Error::new(SqlState::OBJECT_IN_USE, message));
        }
        self.dispatch
            .manager()?
            .admin
            .drop_cluster(found.id, self.relayed)
            .await
    }
}

fn not_prepared(name: &str) -> Error {
    let message = format!("prepared statement \"{name}\" does not exist");
    Error::new(SqlState::INVALID_SQL_STATEMENT_NAME, message)
}

fn text_rows(rows: Vec<Vec<String>>, tag: &str) -> Reply {
    let rows = rows
        .into_iter()
        .map(|row| row.into_iter().map(Value::text).collect())
        .collect();
    Reply::Rows {
        rows: RowStream::Ready(rows),
        tag: Tag::Complete(tag.to_owned()),
    }
}
