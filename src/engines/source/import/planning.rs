//! Plans the statements of [definitions](pyql_introspection::definitions) without a session.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::schema::Schema;
use pyql_expression::binding::Binding;
use pyql_expression::context::{Context, Variables, constant_context};
use pyql_parser::parse;
use pyql_plan::statement::{SchemaStatement, Statement};
use pyql_plan::{Plan, Planner};

/// The settings of a restore: the body of a function may name what is created later.
struct RestoreSettings;

impl Variables for RestoreSettings {
    fn get(&self, name: &str) -> Option<String> {
        (name == "check_function_bodies").then(|| "off".to_owned())
    }
}

/// The context in which definitions are planned. It has no user, so their code has no author.
pub fn definition_context(schema: &Arc<Schema>) -> Context {
    Context {
        variables: Arc::new(RestoreSettings),
        ..constant_context(schema)
    }
}

/// Plans exactly one statement of any kind.
pub fn plan(context: &Context, sql: &str, planner: Planner) -> Result<Plan> {
    let [parsed] = &parse::parse(sql)?[..] else {
        return Err(not_a_definition());
    };
    let binding = Binding {
        schema: &context.schema,
        system: &context.system,
        context,
    };
    planner(parsed, &binding, &[])
}

/// Plans one statement. Fails with 42501 unless it changes the stored schema.
pub fn plan_definition(context: &Context, sql: &str, planner: Planner) -> Result<SchemaStatement> {
    match plan(context, sql, planner)?.statement {
        Statement::Schema(statement)
            if statement.changes.is_empty() || !statement.is_temporary() =>
        {
            Ok(statement)
        }
        _ => Err(not_a_definition()),
    }
}

/// Returns the schema after a statement.
pub fn applied(schema: &Arc<Schema>, sql: &str, planner: Planner) -> Result<Arc<Schema>> {
    let changes = plan_definition(&definition_context(schema), sql, planner)?.changes;
    let after = schema.apply(&changes)?;
    pyql_executor::layout::check_storable(&after, changes.iter().filter_map(|it| it.table()))?;
    Ok(Arc::new(after))
}

fn not_a_definition() -> Error {
    Error::new(
        SqlState::INSUFFICIENT_PRIVILEGE,
        "the statement defines no object",
    )
}
