//! Runs SET, SHOW, PREPARE, DECLARE and other utility statements, and passes on administrative
//! ones.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_endpoint::RowStream;
use pyql_parser::admin::AdminStatement;
use pyql_parser::command::SessionStatement;
use pyql_plan::Plan;
use pyql_plan::statement::Statement;
use pyql_types::{Type, Value};

use super::Session;
use super::running::not_in_block;
use super::transactions::needs_block;
use crate::admin::Administration;
use crate::admin::ownership::plan_object_changes;
use crate::cursor::CursorOptions;
use crate::reply::{Reply, Tag, done};
use crate::settings::statements::{set, show, value_text};
use crate::settings::variables::{AUTHORIZATION, SessionVariables};

impl Session {
    /// Returns the plan whose columns a FETCH or EXECUTE statement returns, for
    /// Describe messages. If the cursor or prepared statement does not exist,
    /// returns the given plan, which has no columns.
    pub fn described(&mut self, plan: &Arc<Plan>) -> Result<Arc<Plan>> {
        match &plan.statement {
            Statement::Session(SessionStatement::Fetch {
                name,
                move_only: false,
                ..
            }) => Ok(self.cursors.plan_of(name).unwrap_or(plan).clone()),
            Statement::Session(SessionStatement::Execute { name, .. }) => {
                match self.prepared.get(name).cloned() {
                    Ok(prepared) => self.planner().plan_prepared(&prepared),
                    Err(_) => Ok(plan.clone()),
                }
            }
            _ => Ok(plan.clone()),
        }
    }

    /// Runs a statement about the session itself. `types` are those of the `parameters`.
    pub(super) async fn utility(
        &mut self,
        statement: &SessionStatement,
        types: &[Type],
        parameters: Arc<[Value]>,
    ) -> Result<Reply> {
        use SessionStatement as S;
        let env = &mut self.env;
        match statement {
            S::Set { name, value, local } => {
                let value = value_text(env, name, value)?;
                set(env, name, value.as_deref(), *local).map(|()| done("SET"))
            }
            S::Show { name } => Ok(shown(vec![vec![Value::text(show(env, name)?)]])),
            S::ShowAll => Ok(show_all(env.settings.variables())),
            S::Reset { name } => set(env, name, None, false).map(|()| done("RESET")),
            S::ResetAll => {
                env.settings
                    .reset_all(&mut env.identity, env.block.is_open());
                Ok(done("RESET"))
            }
            S::Channel(statement) => {
                let tag = env.effects.add_channel_statement(statement, &env.control)?;
                let is_alone = env.begin_implicit();
                Box::pin(self.end_if_alone(is_alone, Ok(done(tag)))).await
            }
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
            } => {
                self.planner().prepare(name, types, text, source)?;
                Ok(done("PREPARE"))
            }
            S::Execute { name, arguments } => {
                Box::pin(self.execute_prepared(name, arguments, None)).await
            }
            S::ExecuteWithin {
                name,
                arguments,
                around,
                explained,
            } => {
                let within = Some((&**around, *explained));
                Box::pin(self.execute_prepared(name, arguments, within)).await
            }
            S::Deallocate(Some(name)) => {
                self.prepared.deallocate(name).map(|()| done("DEALLOCATE"))
            }
            S::Deallocate(None) => {
                self.prepared.deallocate_all();
                Ok(done("DEALLOCATE ALL"))
            }
            S::Declare { .. } => Box::pin(self.declare(statement, types, parameters)).await,
            S::Fetch {
                name,
                count,
                move_only,
            } => self.fetch(name, *count, *move_only).await,
            S::Close(Some(name)) => self.cursors.close(name).map(|()| done("CLOSE CURSOR")),
            S::Close(None) => {
                self.cursors.check_fetched()?;
                self.cursors.close_all();
                Ok(done("CLOSE CURSOR ALL"))
            }
        }
    }

    fn discard(&mut self, what: &'static str) -> Result<Reply> {
        let env = &mut self.env;
        if what == "ALL" {
            if env.block.is_open() {
                return Err(not_in_block("DISCARD ALL"));
            }
            self.prepared.deallocate_all();
            self.cursors.close_all();
            self.listener.unlisten(&env.effects, None);
            env.effects.discard_locks();
            env.settings.change(&mut env.identity, |variables| {
                let reset = variables.set(AUTHORIZATION, None);
                reset.map(|()| variables.reset_all())
            })?;
        }
        if matches!(what, "ALL" | "TEMP") && env.database.has_temporary() {
            // In a transaction block, a rollback brings the objects back.
            env.enter_transaction();
            env.database.discard_temporary();
        }
        if matches!(what, "ALL" | "SEQUENCES") {
            env.database.discard_sequences();
        }
        if matches!(what, "ALL" | "PLANS") {
            self.plans.clear();
        }
        Ok(done(format!("DISCARD {what}")))
    }

    async fn declare(
        &mut self,
        statement: &SessionStatement,
        types: &[Type],
        parameters: Arc<[Value]>,
    ) -> Result<Reply> {
        let SessionStatement::Declare {
            name,
            text,
            source,
            scroll,
            hold,
            binary,
        } = statement
        else {
            return Err(Error::internal("the statement is not DECLARE"));
        };
        if !self.env.block.is_open() && !hold {
            return Err(needs_block("DECLARE CURSOR"));
        }
        if self.cursors.plan_of(name).is_some() {
            let message = format!("cursor \"{name}\" already exists");
            return Err(Error::new(SqlState::DUPLICATE_CURSOR, message));
        }
        let types: Vec<Option<Type>> = types.iter().cloned().map(Some).collect();
        let plan = self.plan(text, &types)?;
        let declared = CursorOptions {
            name,
            source,
            scroll: *scroll,
            hold: *hold,
            binary: *binary,
            is_of_loop: false,
            gives_handles: !*hold,
        };
        self.open_cursor(declared, plan, parameters).await?;
        Ok(done("DECLARE CURSOR"))
    }

    /// Runs a statement about users or data clusters.
    pub(super) async fn admin(&mut self, statement: &AdminStatement) -> Result<Reply> {
        if self.env.block.is_open() && !statement.is_transactional() {
            return Err(not_in_block(statement.tag()));
        }
        let relayed = self.request.relayed();
        let changed = async {
            let administration = Administration::new(&mut self.env, relayed);
            if let Some(parsed) = administration.object_changes(statement)? {
                // This step can be repeated, so the idempotency record of the request comes with a
                // later one.
                self.request.replace_relayed(None);
                let changed =
                    self.change_schema(|env, schema| plan_object_changes(env, schema, &parsed));
                let changed = Box::pin(changed).await;
                self.request.replace_relayed(relayed);
                changed?;
            }
            Administration::new(&mut self.env, relayed)
                .run(statement)
                .await
        };
        let changed = changed.await;
        if !self.env.block.is_open() {
            self.request.end_part();
        }
        changed.map(|()| done(statement.tag()))
    }
}

fn show_all(variables: &SessionVariables) -> Reply {
    let rows = variables.all().into_iter().map(|(name, value, about)| {
        vec![Value::text(name), Value::text(value), Value::text(about)]
    });
    shown(rows.collect())
}

fn shown(rows: Vec<Vec<Value>>) -> Reply {
    Reply::Rows {
        rows: RowStream::Ready(rows),
        tag: Tag::Complete("SHOW".to_owned()),
    }
}
