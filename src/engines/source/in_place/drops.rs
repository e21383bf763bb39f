//! Drops objects from a PostgreSQL source in an order that the server accepts.
//!
//! The log may drop an object before the functions, checks and defaults that use it. CASCADE would
//! also drop objects that pyql does not know, so such a drop waits until its dependents have gone.

use pyql_base::error::SqlState;
use pyql_catalog::EngineKind;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::named::ObjectChange;
use pyql_db_server::connection::Result;
use pyql_engine::{ErrorCode, StorageError};

use crate::engine::{Connection, SchemaStep};

/// The drops of a log entry that the server has refused so far, each with its error.
#[derive(Default)]
pub(super) struct WaitingDrops(Vec<(String, StorageError)>);

impl WaitingDrops {
    /// Whether a change is a drop that goes through [`WaitingDrops::attempt`].
    pub(super) fn takes(engine: EngineKind, change: &SchemaChange) -> bool {
        engine == EngineKind::Postgres
            && matches!(
                change,
                SchemaChange::DropTable(_)
                    | SchemaChange::DropView(_)
                    | SchemaChange::DropSequence(_)
                    | SchemaChange::DropType(_)
                    | SchemaChange::DropRoutine(_)
                    | SchemaChange::DropNamespace(_)
                    | SchemaChange::Objects(ObjectChange::Drop(_))
                    | SchemaChange::Extension { state: None, .. }
            )
    }

    /// Runs a drop, or keeps it for later if other objects depend on its object.
    pub(super) async fn attempt(
        &mut self,
        connection: &mut dyn Connection,
        sql: String,
    ) -> Result<()> {
        let has_dependents = Some(ErrorCode::Postgres(SqlState::DEPENDENT_OBJECTS_STILL_EXIST));
        let tried = format!("SAVEPOINT dropping; {sql}; RELEASE dropping");
        match connection.run(&tried).await {
            Err(error) if error.code() == has_dependents => {
                connection
                    .run("ROLLBACK TO dropping; RELEASE dropping")
                    .await?;
                self.0.push((sql, error));
                Ok(())
            }
            done => done.map(drop),
        }
    }

    /// Repeats the drops before another change, which may need the name of a dropped object.
    pub(super) async fn make_room(
        &mut self,
        connection: &mut dyn Connection,
        step: SchemaStep<'_>,
    ) -> Result<()> {
        // These statements would take over the old object, and its drop would remove the new one.
        let may_replace = match step.change {
            SchemaChange::PutRoutine(routine) => !step.before.routines.contains_key(&routine.id),
            SchemaChange::PutView(view) => !step.before.views.contains_key(&view.id),
            SchemaChange::Extension { .. } => true,
            _ => false,
        };
        if may_replace {
            self.finish(connection).await
        } else {
            self.retry(connection).await
        }
    }

    /// Runs all drops, or fails with the server's error.
    pub(super) async fn finish(&mut self, connection: &mut dyn Connection) -> Result<()> {
        self.retry(connection).await?;
        let first = std::mem::take(&mut self.0).into_iter().next();
        first.map_or(Ok(()), |(_, error)| Err(error))
    }

    /// Repeats the drops as long as one of them succeeds.
    async fn retry(&mut self, connection: &mut dyn Connection) -> Result<()> {
        loop {
            let count = self.0.len();
            for (sql, _) in std::mem::take(&mut self.0) {
                self.attempt(connection, sql).await?;
            }
            if self.0.len() == count {
                return Ok(());
            }
        }
    }
}
