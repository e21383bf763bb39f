//! Commands that begin and end [permits](pyql_catalog::permit).

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};

use super::CommandMachine;
use super::catalog::no_cluster;
use crate::command::Command;

impl CommandMachine {
    pub(super) fn change_permits(&mut self, command: &Command) -> Result<()> {
        match command {
            Command::Permit { cluster, permit } => {
                let cluster = self.cluster_mut(*cluster).ok_or_else(no_cluster)?;
                if !cluster.add_permit(permit) {
                    return Err(Error::new(
                        SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                        "the replica has changed meanwhile: look at pyql.replicas, and repeat the command",
                    ));
                }
            }
            Command::EndPermit {
                cluster,
                endpoint,
                purpose,
            } => {
                let cluster = self.cluster_mut(*cluster).ok_or_else(no_cluster)?;
                cluster.end_permit(*endpoint, *purpose);
            }
            _ => return Err(Error::internal("the command changes no replica")),
        }
        Ok(())
    }

    /// Ends the permits that no longer hold after a command has changed the replicas.
    pub(super) fn end_outdated_permits(&mut self, command: &Command) {
        let Some(cluster) = self.cluster.as_mut().map(Arc::make_mut) else {
            return;
        };
        // The entries that a recovery loses may have ended them.
        if matches!(command, Command::Recover { .. }) {
            cluster.permits.clear();
        }
        cluster.end_outdated_permits();
    }
}
