//! The procedures that say on which nodes a data cluster lives.
//!
//! Its owner chooses the placement, and only admins choose single nodes.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::Cluster;
use pyql_catalog::placement::PlacementChange;
use pyql_expression::procedure::Procedure;
use pyql_raft::command::CatalogCommand;
use pyql_types::Value;
use pyql_types::id::NodeId;

use super::Administration;
use super::arguments::{names, null_argument};
use super::ownership::not_owner;

impl Administration<'_> {
    pub(super) async fn place(&mut self, procedure: Procedure, values: &[Value]) -> Result<()> {
        if procedure != Procedure::SetPlacement {
            self.need_admin()?;
        }
        let note = match (procedure, values) {
            (Procedure::SetPlacement, [voters, read_replicas, labels, database, max]) => {
                let change = PlacementChange {
                    voters: integer(voters),
                    read_replicas: integer(read_replicas),
                    max_read_replicas: integer(max),
                    labels: names(labels)?,
                };
                self.admin
                    .set_placement(&*self.placed(database)?, &change)
                    .await?
            }
            (Procedure::SetDefaultVoters, [Value::Int(voters), Value::Bool(existing)]) => {
                self.admin.set_default_voters(*voters, *existing).await?
            }
            (Procedure::MoveLeader, [Value::Int(to), database]) => {
                self.admin
                    .move_leader(&*self.placed(database)?, node(*to))
                    .await?
            }
            (Procedure::MoveReplica, [Value::Int(from), Value::Int(to), database]) => {
                let cluster = self.placed(database)?;
                self.admin
                    .move_replica(&cluster, node(*from), node(*to))
                    .await?
            }
            (Procedure::PauseBalancer, [Value::Bool(is_paused)]) => {
                return self
                    .admin
                    .change(CatalogCommand::PauseBalancer(*is_paused))
                    .await;
            }
            _ => return Err(null_argument()),
        };
        note.into_iter().for_each(|note| self.env.notice(note));
        Ok(())
    }

    /// Returns the data cluster that an argument names, or for NULL that of the session. Fails
    /// unless the user administers it.
    fn placed(&self, database: &Value) -> Result<Arc<Cluster>> {
        if let Value::Text(name) = database {
            return self.existing(&self.env.catalog(), name).cloned();
        }
        if self.env.database.cluster().is_system() {
            let error = Error::new(
                SqlState::WRONG_OBJECT_TYPE,
                "the database pyql is on every node",
            );
            return Err(error.hint("Name another one with database => 'NAME'."));
        }
        let cluster = self.env.database.entry()?;
        self.check_authors(|author| cluster.is_administered_by(author))?;
        if !cluster.is_administered_by(self.env.identity.current_user()?) {
            return Err(not_owner(&cluster.name));
        }
        Ok(cluster)
    }
}

fn integer(value: &Value) -> Option<i64> {
    match value {
        Value::Int(number) => Some(*number),
        _ => None,
    }
}

/// No node has the id 0.
fn node(id: i64) -> NodeId {
    NodeId(u64::try_from(id).unwrap_or(0))
}
