//! REFRESH MATERIALIZED VIEW runs code of the view's owner in the session of another user. That
//! code has only the owner's rights, and must leave nothing that the user would run later.

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::change::SchemaChange;
use pyql_catalog::privilege::Role;
use pyql_leader::refused::Refused;
use pyql_parser::command::{ChannelStatement, SessionStatement};
use pyql_planner::statement::Statement;

use super::Session;
use super::reply::Reply;

impl Session {
    /// Does work as the owner of an object. The settings are as before when it ends.
    pub(super) async fn run_restricted(
        &mut self,
        owner: Role,
        work: impl AsyncFnOnce(&mut Session) -> Result<Reply, Refused>,
    ) -> Result<Reply, Refused> {
        let settings = self.save_settings();
        let caller = self.act_as(Some(owner));
        let was_restricted = std::mem::replace(&mut self.is_restricted, true);
        let ran = work(self).await;
        let (statement, due) = self.effects.suspend_statement();
        let ran = match ran {
            Ok(reply) => (self.apply_effects(due).await.map(|()| reply)).map_err(Refused::from),
            failed => failed,
        };
        self.is_restricted = was_restricted;
        self.act_as(caller);
        self.return_to_settings(&settings);
        self.effects
            .resume_statement(statement, self.shared_variables());
        ran
    }

    /// Fails in restricted work. `action` completes "cannot".
    pub(super) fn check_unrestricted(&self, action: &str) -> Result<()> {
        if self.is_restricted {
            Err(Error::new(
                SqlState::INSUFFICIENT_PRIVILEGE,
                format!("cannot {action} within security-restricted operation"),
            ))
        } else {
            Ok(())
        }
    }

    /// Fails in restricted work if a statement would leave something in the session.
    pub(super) fn check_leaves_nothing(&self, statement: &Statement) -> Result<()> {
        use SessionStatement as S;
        self.check_unrestricted(match statement {
            _ if !self.is_restricted => return Ok(()),
            Statement::Schema(it) if it.changes.iter().any(SchemaChange::is_temporary) => {
                "create temporary table"
            }
            Statement::Session(S::Prepare { .. }) => "execute PREPARE",
            Statement::Session(S::Deallocate(_)) => "execute DEALLOCATE",
            Statement::Session(S::Discard(_)) => "execute DISCARD",
            Statement::Session(S::Close(_)) => "execute CLOSE",
            Statement::Session(S::Declare { hold: true, .. }) => "create a cursor WITH HOLD",
            Statement::Session(S::Channel(ChannelStatement::Listen(_))) => "execute LISTEN",
            Statement::Session(S::Channel(ChannelStatement::Unlisten(_))) => "execute UNLISTEN",
            _ => return Ok(()),
        })
    }
}
