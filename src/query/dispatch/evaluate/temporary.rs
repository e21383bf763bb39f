//! The ON COMMIT actions of temporary tables.

use futures::future::BoxFuture;
use pyql_base::error::{Error, SqlState};
use pyql_catalog::schema::Table;
use pyql_catalog::temporary::OnCommit;
use pyql_expression::binding::Binding;
use pyql_parser::parse;
use pyql_plan::statement::Statement;
use pyql_transaction::error::StatementError;

use super::executor::WriteExecutor;

impl WriteExecutor<'_> {
    /// Empties and drops tables, as the last step before the commit.
    pub(crate) fn act_on_commit(&mut self) -> BoxFuture<'_, Result<(), StatementError>> {
        Box::pin(async move {
            let Some(temporary) = self.transaction.write_set().temporary.clone() else {
                return Ok(());
            };
            let emptied = temporary.tables_with(OnCommit::DeleteRows);
            for table in emptied.iter().filter_map(|id| self.schema.table(*id)) {
                let mut children = self.schema.children_of(table.id);
                if let Some((child, _)) = children.find(|(child, _)| !emptied.contains(&child.id)) {
                    return Err(keeps_references(child, table).into());
                }
                temporary.truncate(table.id);
            }
            for id in temporary.tables_with(OnCommit::Drop) {
                let Some(table) = self.schema.table(id) else {
                    continue;
                };
                // The planner knows which objects depend on the table.
                for parsed in parse::parse(&format!("DROP TABLE {} CASCADE", table.qualified()))? {
                    let context = self.context.unlimited(&self.schema);
                    let binding = Binding {
                        schema: &self.schema,
                        system: &context.system,
                        context: &context,
                    };
                    let plan = (temporary.planner)(&parsed, &binding, &[])?;
                    if let Statement::Schema(statement) = &plan.statement {
                        Box::pin(self.change_schema(statement)).await?;
                    }
                }
            }
            Ok(())
        })
    }
}

fn keeps_references(child: &Table, parent: &Table) -> Error {
    let message = "unsupported ON COMMIT and foreign key combination";
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).detail(format!(
        "Table \"{}\" references \"{}\", but they do not have the same ON COMMIT setting.",
        child.name, parent.name
    ))
}
