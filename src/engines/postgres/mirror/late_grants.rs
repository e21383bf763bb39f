//! Completes the privileges of a mirror at its release.
//!
//! A running mirror skips the grants and policies of each role that its server lacks, and does not
//! notice when the owner creates that role.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_binder::constant_context;
use pyql_catalog::consent::MISSING_OBJECTS;
use pyql_catalog::privilege::Role;
use pyql_catalog::schema::Schema;
use pyql_db_server::connection::Result;
use pyql_engine::release::Losses;

use super::{Editor, reason_of};
use crate::ddl::creation::describe;
use crate::ddl::parts::Part;
use crate::ddl::privileges::repetition;

impl Editor<'_> {
    /// Gives each role that the server has by now all its privileges, and reports the other roles.
    pub(super) async fn complete_grants(
        &mut self,
        schema: &Arc<Schema>,
        losses: &mut Losses,
    ) -> Result<()> {
        let roles = self.account.server.roles.clone();
        let names = roles.of_mirror.clone().unwrap_or_default();
        if names.is_empty() {
            note_policies_of_roles(schema, losses);
            return Ok(());
        }
        let context = constant_context(schema);
        let oids: Vec<u32> = schema.privileges.keys().copied().collect();
        for oid in oids {
            let part = Part::Access(oid);
            let holder = part.holder(schema);
            if self.account.has(part) && holder.is_some_and(|holder| self.account.has(holder)) {
                let sql = repetition(oid, schema, &roles, &context).join("; ");
                if let Err(error) = self.attempt(&sql, schema).await? {
                    let object = describe(part, schema);
                    let text = format!("{object} may be incomplete: {}", reason_of(&error));
                    losses.add(MISSING_OBJECTS, "", text);
                }
            }
        }
        let named: BTreeSet<Role> = schema.named_roles().collect();
        for (id, name) in &names {
            if roles.has(name) {
                losses.roles.insert(*id);
            } else if named.contains(&Role::User(*id)) {
                let text = format!(
                    "the privileges of role {name} are left out, because the server lacks that role"
                );
                losses.add(MISSING_OBJECTS, "", text);
            }
        }
        Ok(())
    }
}

/// A mirror that has never had a PostgreSQL source knows no roles.
fn note_policies_of_roles(schema: &Schema, losses: &mut Losses) {
    for table in schema.visible_tables() {
        let policies = &schema.privileges_of(table.id.0).policies;
        if policies.iter().any(|policy| policy.roles != [Role::Public]) {
            losses.note(format!(
                "the policies of table {} are left out, since they name roles",
                table.flat_name()
            ));
        }
    }
}
