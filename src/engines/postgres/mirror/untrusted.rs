//! Keeps a mirror from lending the agent's privileges to [untrusted](crate::trust) roles.
//!
//! The server runs functions while it builds indexes, checks rows and computes views. So a release creates
//! the functions of untrusted roles when it has done all that, and leaves out what would have run them.

use std::sync::Arc;

use pyql_catalog::schema::{Schema, View};
use pyql_db_server::connection::Result;
use pyql_source::engine::SchemaStep;
use pyql_types::id::{ObjectId, TableId};

use super::Editor;
use super::account::Retry;
use crate::ddl::parts::Part;
use crate::ddl::privileges::has_own_owner;
use crate::trust::owners;

/// Follows the reason of a part that needs a function which is held back.
const WAY_OUT: &str = "the server would run that function as the agent's user, and its owner is not trusted. \
    Give the function to the database's owner, or start the mirror's agent with --accept trust:ROLE";

/// Whether the server evaluates expressions when it creates a part.
fn is_evaluated(part: Part) -> bool {
    matches!(
        part,
        Part::Check(..)
            | Part::DomainCheck(..)
            | Part::Index(..)
            | Part::Generated(..)
            | Part::PartitionKey(_)
            | Part::ColumnType(..)
            | Part::Collation(..)
            | Part::Attachment(_)
    )
}

impl Editor<'_> {
    /// Why the server must not have a part, for the sake of the agent's privileges.
    pub(super) fn distrust(&self, part: Part, schema: &Schema) -> Option<&'static str> {
        let roles = &self.account.server.roles;
        let is_running = !self.account.is_final(part, schema);
        match part {
            Part::Routine(id) if self.account.held_back.contains(&id) => {
                Some("its owner is not trusted")
            }
            Part::Access(oid) if is_running => {
                let user_type = schema.types.get(&ObjectId(oid))?;
                let owner = roles.name_in_source(schema.privileges_of(oid).owner)?;
                (user_type.ty().is_domain() && !roles.trusted.contains(owner))
                    .then_some("its owner could add a check that the agent would run")
            }
            Part::View(id) if is_running => {
                let bypasses = self.bypasses_policies(schema.views.get(&id)?, schema);
                bypasses
                    .then_some("it would belong to the agent's user, and so bypass row security")
            }
            _ => None,
        }
    }

    /// Whether policies apply to the owner of a view in pyql, who is not its owner in the server.
    fn bypasses_policies(&self, view: &View, schema: &Schema) -> bool {
        let owner = schema.privileges_of(view.id.0).owner;
        let is_limited = view.uses.keys().any(|oid| {
            let used = schema.privileges_of(*oid);
            used.has_row_security && (used.is_forced || used.owner != owner)
        });
        is_limited
            && !view.has_option("security_invoker")
            && !has_own_owner(view.id.0, schema, &self.account.server.roles)
    }

    /// Drops or creates the views for which a change of an object's owner or row security matters.
    pub(super) async fn follow_row_security(
        &mut self,
        oid: u32,
        step: SchemaStep<'_>,
    ) -> Result<()> {
        let SchemaStep { before, after, .. } = step;
        let views = after.views.values();
        let concerned =
            views.filter(|view| view.id == TableId(oid) || view.uses.contains_key(&oid));
        let parts: Vec<_> = concerned.map(|view| Part::View(view.id)).collect();
        for part in parts {
            if self.distrust(part, before) != self.distrust(part, after) {
                self.renew(part, before).await?;
            }
        }
        Ok(())
    }

    /// Finds the routines that a release must not create yet.
    pub(super) async fn hold_back_untrusted(&mut self, logged: &Schema) -> Result<()> {
        let roles = self.account.server.roles.clone();
        // While a source decides, only the database's owner can write code, also for roles that it lacks.
        let is_written_by_owner = logged.source.is_some()
            || self.connection.config.trusts_functions
                && roles.of_mirror.as_ref().is_some_and(|all| !all.is_empty());
        for id in logged.routines.keys() {
            let owner = logged.privileges_of(id.0).owner;
            let is_trusted = match roles.name_in_source(owner) {
                None => is_written_by_owner || roles.is_database_owner(owner),
                Some(name) if self.account.server.roles.trusted.contains(name) => true,
                // The server's role of this name is about to own the routine.
                Some(name) if roles.is_database_owner(owner) => {
                    owners::store(self.connection, name).await?;
                    self.account.server.roles.trusted.insert(name.to_owned());
                    true
                }
                Some(_) => false,
            };
            if !is_trusted && !self.account.has(Part::Routine(*id)) {
                self.account.held_back.insert(*id);
            }
        }
        Ok(())
    }

    /// Creates those routines, and all that needs them without running them.
    pub(super) async fn create_held_back(&mut self, schema: &Arc<Schema>) -> Result<()> {
        let held_back = std::mem::take(&mut self.account.held_back);
        if held_back.is_empty() {
            return Ok(());
        }
        let is_held_back =
            |need: &Part| matches!(need, Part::Routine(id) if held_back.contains(id));
        let pending = self.account.pending();
        let pending: Vec<_> = (pending.map(|(part, reason)| (part, reason.to_owned()))).collect();
        for (part, reason) in pending {
            if !is_evaluated(part) {
                self.account.set_due(part);
            } else if part.needs(schema).iter().any(is_held_back) {
                let reason = format!("{reason}: {WAY_OUT}");
                self.account.set_pending(part, reason, Retry::Never);
            } else {
                self.account.set_pending(part, reason, Retry::Never);
            }
        }
        self.complete(schema).await
    }
}
