//! Temporary objects in DDL statements. Stored objects must not depend on them, since no
//! other session and no replica knows them.

use std::sync::Arc;

use super::define::Definer;
use crate::catalog::change::SchemaChange;
use crate::catalog::schema::{IndexKey, Namespace, Table};
use crate::catalog::temporary::OnCommit;
use crate::error::{Error, Result, SqlState};
use crate::types::id::{ObjectId, TEMPORARY_IDS, TableId};

/// No statement creates more objects than this, so it cannot run out of ids halfway.
const IDS_RESERVED: u32 = 1 << 26;

impl Definer<'_> {
    /// Returns the temporary namespace, which exists from its first object on.
    pub(super) fn temporary_namespace(&mut self) -> Namespace {
        Arc::make_mut(&mut self.schema)
            .created_namespaces
            .insert(Namespace::Temporary);
        Namespace::Temporary
    }

    pub(super) fn temporary_object(&mut self) -> ObjectId {
        let id = self
            .next_temporary
            .max(self.schema.next_temporary)
            .max(TEMPORARY_IDS.start);
        self.next_temporary = id + 1;
        ObjectId(id)
    }

    pub(super) fn set_on_commit(&mut self, table: TableId, action: Option<OnCommit>) -> Result<()> {
        if action.is_some() && !table.is_temporary() {
            return Err(invalid("ON COMMIT can only be used on temporary tables"));
        }
        self.on_commit = action.map(|action| (table, action));
        Ok(())
    }

    /// Fails if a change of the working copy has mixed temporary and stored objects.
    pub(super) fn check_persistence(&self, change: &SchemaChange) -> Result<()> {
        if !self.schema.has_temporary_namespace() {
            return Ok(());
        }
        if self.next_temporary > TEMPORARY_IDS.end - IDS_RESERVED {
            let message = "the session has created too many temporary objects";
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        let is_temporary = change.is_temporary();
        if self.namespace == Namespace::Temporary && !is_temporary {
            return Err(Error::unsupported("a temporary object of this kind"));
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
        let using = match change {
            SchemaChange::SetType { using, .. } => Some(using),
            _ => None,
        };
        if !is_temporary
            && expressions(table)
                .chain(using)
                .any(|it| names_temporary(it))
        {
            return Err(Error::unsupported(
                "a permanent table that depends on a temporary object",
            ));
        }
        Ok(())
    }
}

/// Whether a stored text may name a temporary object. Such names are always qualified.
pub(super) fn names_temporary(text: &str) -> bool {
    text.contains(&format!("{}.", Namespace::Temporary.name()))
}

fn expressions(table: &Table) -> impl Iterator<Item = &String> {
    let defaults = table
        .columns
        .iter()
        .flat_map(|it| it.default.iter().chain(&it.generated));
    let checks = table.checks.iter().map(|it| &it.expression);
    let predicates = table.indexes.iter().flat_map(|it| &it.predicate);
    let keys = table.indexes.iter().flat_map(|it| &it.columns);
    let keys = keys.filter_map(|it| match &it.key {
        IndexKey::Expression(text, _) => Some(text),
        IndexKey::Column(_) => None,
    });
    defaults.chain(checks).chain(predicates).chain(keys)
}

fn invalid(message: &str) -> Error {
    Error::new(SqlState::INVALID_TABLE_DEFINITION, message)
}
