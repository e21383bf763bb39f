//! Plans the statements of [definitions](pyql_introspection::definitions) without a session.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_binder::constant_context;
use pyql_catalog::schema::Schema;
use pyql_catalog::{Catalog, User, UserKind};
use pyql_expression::binding::Binding;
use pyql_expression::context::{Context, Variables};
use pyql_parser::parse;
use pyql_plan::statement::{SchemaStatement, Statement};
use pyql_plan::{Plan, Planner};
use pyql_types::id::UserId;

/// The settings of a restore: the body of a function may name what is created later.
struct RestoreSettings {
    /// Whether every setting exists. The SET clauses of a routine are checked with its body.
    has_all: bool,
}

impl Variables for RestoreSettings {
    fn get(&self, name: &str) -> Option<String> {
        (name == "check_function_bodies" || self.has_all).then(|| "off".to_owned())
    }
}

/// A catalog in which only these names of a source's roles exist, each for the user with its id.
/// Definitions are never planned with the cluster's catalog, where a name can mean somebody else.
pub fn catalog_of_roles(roles: impl IntoIterator<Item = (String, UserId)>) -> Arc<Catalog> {
    // Several names can stand for the same user, so the ids cannot be the keys.
    let users = (0..).zip(roles).map(|(key, (name, id))| {
        let user = User {
            id,
            name,
            email: None,
            kind: UserKind::User,
            parent: None,
            verifier: None,
            options: Default::default(),
        };
        (UserId(uuid::Uuid::from_u128(key)), Arc::new(user))
    });
    Arc::new(Catalog {
        users: Arc::new(users.collect()),
        ..Catalog::default()
    })
}

/// The context in which definitions are planned. It has no user, so their code has no author.
pub fn definition_context(schema: &Arc<Schema>) -> Context {
    Context {
        variables: Arc::new(RestoreSettings { has_all: false }),
        ..constant_context(schema)
    }
}

/// Plans exactly one statement of any kind.
pub fn plan(context: &Context, sql: &str, planner: Planner) -> Result<Plan> {
    let [parsed] = &parse::parse(sql)?[..] else {
        return Err(not_a_definition(sql));
    };
    let binding = Binding {
        schema: &context.schema,
        system: &context.system,
        context,
    };
    planner(parsed, &binding, &[])
}

/// Plans one statement. Fails with 42501 if it would change anything but the stored schema.
pub fn plan_definition(context: &Context, sql: &str, planner: Planner) -> Result<SchemaStatement> {
    let mut context = context.over(&context.schema);
    if ["FUNCTION", "PROCEDURE"]
        .iter()
        .any(|kind| sql.starts_with(&format!("CREATE OR REPLACE {kind} ")))
    {
        context.variables = Arc::new(RestoreSettings { has_all: true });
    }
    match plan(&context, sql, planner)?.statement {
        Statement::Schema(statement)
            if statement.changes.is_empty() || !statement.is_temporary() =>
        {
            Ok(statement)
        }
        // A property may have this value already.
        Statement::Nothing { .. } => Ok(SchemaStatement::default()),
        _ => Err(not_a_definition(sql)),
    }
}

/// Returns the schema after a statement.
pub fn applied(schema: &Arc<Schema>, sql: &str, planner: Planner) -> Result<Arc<Schema>> {
    applied_in(&definition_context(schema), sql, planner)
}

pub(super) fn applied_in(context: &Context, sql: &str, planner: Planner) -> Result<Arc<Schema>> {
    let changes = plan_definition(context, sql, planner)?.changes;
    let after = context.schema.apply(&changes)?;
    pyql_executor::layout::check_storable(
        &after,
        changes.iter().filter_map(|change| change.table()),
    )?;
    Ok(Arc::new(after))
}

fn not_a_definition(sql: &str) -> Error {
    let start: Vec<_> = sql.split_whitespace().take(12).collect();
    let message = format!("the statement \"{} …\" defines no object", start.join(" "));
    Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
}
