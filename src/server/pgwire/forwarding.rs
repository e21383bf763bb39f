//! Transaction forwarding: the leader continues a transaction block that has so far only read on
//! the client's node, and receives the statements that were prepared there.

use std::sync::Arc;

use pyql_base::error::{Error, Result};
use pyql_base::msgpack;
use pyql_plan::Plan;
use pyql_session::Tag;

use super::connection::Connection;
use super::encode::Formats;
use super::introduction::ForwardedState;
use super::objects::{Portal, PortalState};

impl Connection {
    /// Handles the message with a [`ForwardedState`]. After an error the session must end.
    pub(super) async fn continue_forwarded(&mut self, body: &[u8]) -> Result<()> {
        let forwarded: ForwardedState =
            msgpack::decode(body).map_err(|error| Error::internal(error.to_string()))?;
        for name in &forwarded.defined {
            self.session.define_setting(name);
        }
        if let Some(block) = &forwarded.block {
            self.session.continue_block(block).await;
        }
        for (name, statement) in forwarded.statements {
            self.forget_statement(&name);
            let Some(statement) = statement else { continue };
            self.restore(&name, statement)?;
            if name.is_empty() {
                self.is_unnamed_used = false;
            } else {
                // Only a plan has the types of the parameters. An error recurs at the next use.
                let _ = self.current(&name);
            }
        }
        for (name, depth) in &forwarded.portals {
            let plan = Arc::new(Plan::empty());
            let portal = Portal {
                sql: plan.text.clone(),
                described: plan.clone(),
                plan,
                formats: Formats::TEXT,
                state: PortalState::Finished {
                    tag: Tag::Counted("SELECT"),
                },
                mark: self.session.block().mark_at(*depth),
                reservation: self.session.control().reserve(0)?,
            };
            self.portals.insert(name, portal);
        }
        Ok(())
    }
}
