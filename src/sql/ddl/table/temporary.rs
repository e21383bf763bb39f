//! Temporary objects in DDL statements. Stored objects must not depend on them, since no
//! other session and no replica knows them.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::change::SchemaChange;
use pyql_catalog::object_privileges::PrivilegeChange;
use pyql_catalog::schema::{Namespace, Schema};
use pyql_catalog::stored_sql::{ObjectRef, StoredSql};
use pyql_catalog::temporary::{OnCommit, names_temporary};
use pyql_types::Type;
use pyql_types::id::{ObjectId, TEMPORARY_IDS, TableId};

use crate::planner::DdlPlanner;

/// The number of ids that must be free before a statement, so that it cannot run out of them
/// halfway.
const IDS_RESERVED: u32 = 1 << 26;

impl DdlPlanner<'_> {
    /// Returns the temporary namespace, which exists from its first object on.
    pub(crate) fn temporary_namespace(&mut self) -> Namespace {
        Arc::make_mut(&mut self.schema)
            .created_namespaces
            .insert(Namespace::Temporary);
        Namespace::Temporary
    }

    /// Skips the ids up to one that a new object uses.
    pub(crate) fn reserve_up_to(&mut self, id: ObjectId) {
        if id.is_temporary() {
            self.next_temporary = id.0 + 1;
        } else {
            self.next_object = id.0 + 1;
        }
    }

    pub(crate) fn temporary_object(&mut self) -> ObjectId {
        let id = self
            .next_temporary
            .max(self.schema.next_temporary)
            .max(TEMPORARY_IDS.start);
        self.next_temporary = id + 1;
        ObjectId(id)
    }

    pub(crate) fn set_on_commit(&mut self, table: TableId, action: Option<OnCommit>) -> Result<()> {
        if action.is_some() && !table.is_temporary() {
            return Err(invalid("ON COMMIT can only be used on temporary tables"));
        }
        self.on_commit = action.map(|action| (table, action));
        Ok(())
    }

    /// Fails if a change of the working copy has mixed temporary and stored objects.
    pub(crate) fn check_persistence(&self, change: &SchemaChange) -> Result<()> {
        if !self.schema.has_temporary_namespace() {
            return Ok(());
        }
        if self.next_temporary > TEMPORARY_IDS.end - IDS_RESERVED {
            let message = "the session has created too many temporary objects";
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        let is_temporary = change.is_temporary();
        if let SchemaChange::CreateTable(table) = change {
            self.schema.expect_current_types(table)?;
        }
        if !is_temporary && depends_on_temporary(change, &self.schema) {
            return Err(Error::unsupported(
                "a permanent object that depends on a temporary one",
            ));
        }
        let Some(table) = change.table().and_then(|id| self.schema.table(id)) else {
            return Ok(());
        };
        if table
            .foreign_keys
            .iter()
            .any(|key| key.parent.is_temporary() != is_temporary)
        {
            let kind = if is_temporary {
                "temporary"
            } else {
                "permanent"
            };
            return Err(invalid(&format!(
                "constraints on {kind} tables may reference only {kind} tables"
            )));
        }
        Ok(())
    }
}

/// Whether the object that a change has left in the schema uses a temporary one.
fn depends_on_temporary(change: &SchemaChange, schema: &Schema) -> bool {
    let table = match change {
        SchemaChange::SetType { using, .. } if names_temporary(using) => return true,
        SchemaChange::PutTypes(types) => {
            return types.iter().any(|user| {
                is_temporary_type(&user.ty()) || user.expressions().any(uses_temporary)
            });
        }
        SchemaChange::PutView(view)
            if view
                .uses
                .keys()
                .chain(&view.types)
                .any(|oid| TEMPORARY_IDS.contains(oid)) =>
        {
            return true;
        }
        SchemaChange::PutView(view) if uses_temporary(&view.query) => {
            return true;
        }
        SchemaChange::PutView(view) => view.heading(),
        SchemaChange::PutRoutine(routine) => {
            let is_temporary = |oid| {
                schema
                    .type_with(oid)
                    .is_some_and(|ty| is_temporary_type(&ty))
                    || schema
                        .table_of_type(oid)
                        .is_some_and(|table| table.id.is_temporary())
            };
            return routine.types().any(is_temporary)
                || routine.callees().any(|callee| callee.is_temporary())
                || routine
                    .parameters
                    .iter()
                    .flat_map(|parameter| &parameter.default)
                    .any(uses_temporary);
        }
        SchemaChange::Privileges(PrivilegeChange::Put(_, privileges)) => {
            let mut conditions = privileges
                .policies
                .iter()
                .flat_map(|policy| policy.conditions());
            return conditions.any(|condition| {
                uses_temporary(&condition.query)
                    || condition.uses.keys().any(|oid| TEMPORARY_IDS.contains(oid))
            });
        }
        SchemaChange::PutTriggers { triggers, .. } => {
            return triggers.iter().any(|trigger| {
                trigger.routine.is_temporary()
                    || trigger.condition.as_ref().is_some_and(uses_temporary)
            });
        }
        other => other.table().and_then(|id| schema.table(id)),
    };
    table.is_some_and(|table| {
        table
            .columns
            .iter()
            .any(|column| is_temporary_type(&column.ty) || is_temporary_type(column.declared()))
            || table.expressions().any(uses_temporary)
    })
}

fn is_temporary_type(ty: &Type) -> bool {
    TEMPORARY_IDS.contains(&ty.oid()) || ty.parts().into_iter().any(is_temporary_type)
}

fn uses_temporary(sql: &StoredSql) -> bool {
    sql.dependencies().any(ObjectRef::is_temporary)
}

fn invalid(message: &str) -> Error {
    Error::new(SqlState::INVALID_TABLE_DEFINITION, message)
}
