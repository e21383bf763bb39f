//! SET, SET TRANSACTION and SHOW.

use pyql_auth::account::is_admin;
use pyql_base::error::{Error, Result, SqlState};
use pyql_expression::binding::Binding;
use pyql_expression::context::Variables;
use pyql_expression::evaluate::{NoScope, evaluate};
use pyql_expression::function::vector::{APPROXIMATE_SEARCH, owner_allows_approximation};
use pyql_parser::command::{Isolation, SettingValue, TransactionModes};
use pyql_types::settings::IntervalStyle;
use pyql_types::{Type, Value};

use super::SetScope;
use super::value::{boolean, on_or_off};
use super::variables::{AUTHORIZATION, ROLE, SessionVariables};
use crate::environment::Environment;

/// Converts the value of a SET statement to text. Returns `None` for DEFAULT.
pub(crate) fn value_text(
    env: &Environment,
    name: &str,
    value: &SettingValue,
) -> Result<Option<String>> {
    let literal = match value {
        SettingValue::Default => return Ok(None),
        SettingValue::Values(values) => return SessionVariables::joined(name, values).map(Some),
        SettingValue::Interval(literal) => literal,
    };
    let schema = env.schema()?;
    let context = env.context(&schema);
    let binding = Binding {
        schema: &schema,
        system: &context.system,
        context: &context,
    };
    let argument = pyql_binder::argument(literal, &Type::Interval(None), &binding)?;
    let Value::Interval(interval) = evaluate(&argument, &NoScope, &context)? else {
        return Err(Error::internal("an interval literal has another type"));
    };
    let mut text = "INTERVAL '".to_owned();
    interval.write(IntervalStyle::Postgres, &mut text);
    text.push('\'');
    Ok(Some(text))
}

/// Runs SET, or SET LOCAL. A `value` of `None` stands for DEFAULT.
pub(crate) fn set(
    env: &mut Environment,
    name: &str,
    value: Option<&str>,
    is_local: bool,
) -> Result<()> {
    let lower = name.to_ascii_lowercase();
    if let "transaction_isolation" | "transaction_read_only" | "transaction_deferrable" = &*lower {
        return set_mode(env, &lower, value);
    }
    let catalog = env.services.catalog();
    env.identity.check_setting(&catalog, &lower, value)?;
    if lower == APPROXIMATE_SEARCH
        && value.is_some_and(|value| matches!(boolean(name, value), Ok(true)))
    {
        let schema = env.schema()?;
        if !owner_allows_approximation(&env.context(&schema)) {
            let message = "the owner of the database has not allowed approximate search";
            return Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
                .hint("The owner can run ALTER DATABASE name SET pyql.approximate_search = on."));
        }
    }
    // Otherwise an author could come to own what the session creates later.
    if lower == AUTHORIZATION || lower == ROLE && !is_local {
        let user = env.identity.user().id;
        catalog.check_authors(env.identity.authors(), |author| {
            author.id == user || is_admin(author)
        })?;
    }
    let scope = match (env.block.is_open(), is_local) {
        (false, false) => SetScope::Session,
        (false, true) => SetScope::Statement,
        (true, false) => SetScope::SessionIfCommitted,
        (true, true) => SetScope::Transaction,
    };
    let follows = !env.database.cluster().replicas.leads();
    let is_new = follows && env.settings.variables().get(name).is_err();
    env.settings.set(&mut env.identity, name, value, scope)?;
    if is_new {
        env.settings.defined.push(lower);
    }
    if scope == SetScope::Statement {
        let message = "SET LOCAL can only be used in transaction blocks";
        env.warning(SqlState::NO_ACTIVE_SQL_TRANSACTION, message);
    }
    Ok(())
}

/// Runs SET for `transaction_isolation` or another mode of the current transaction.
fn set_mode(env: &mut Environment, name: &str, value: Option<&str>) -> Result<()> {
    let mut modes = TransactionModes::default();
    let default = env.settings.variables().get(&format!("default_{name}"))?;
    let value = value.unwrap_or(&default);
    if name == "transaction_isolation" {
        let isolation = Isolation::named(&value.to_ascii_lowercase());
        modes.isolation = Some(isolation.ok_or_else(|| {
            let message = format!("invalid value for parameter \"{name}\": \"{value}\"");
            Error::new(SqlState::INVALID_PARAMETER_VALUE, message).hint(
                "Available values: serializable, repeatable read, read committed, read uncommitted.",
            )
        })?);
    } else if name == "transaction_deferrable" {
        modes.deferrable = Some(boolean(name, value)?);
    } else {
        modes.read_only = Some(boolean(name, value)?);
    }
    if !env.block.is_open() {
        // Outside a block, the setting only applies to this statement.
        return Ok(());
    }
    env.block.set_modes(modes, env.settings.parsed())
}

/// Runs SET SESSION CHARACTERISTICS AS TRANSACTION.
pub(crate) fn set_default_modes(env: &mut Environment, modes: TransactionModes) -> Result<()> {
    for (name, value) in [
        (
            "default_transaction_isolation",
            modes.isolation.map(Isolation::name),
        ),
        (
            "default_transaction_read_only",
            modes.read_only.map(on_or_off),
        ),
        (
            "default_transaction_deferrable",
            modes.deferrable.map(on_or_off),
        ),
    ] {
        if value.is_some() {
            set(env, name, value, false)?;
        }
    }
    Ok(())
}

/// Returns the value of a setting as SHOW prints it.
pub(crate) fn show(env: &Environment, name: &str) -> Result<String> {
    let lower = name.to_ascii_lowercase();
    let lower = if lower == "transaction isolation level" {
        "transaction_isolation"
    } else {
        &lower
    };
    shown_mode(env, lower).map_or_else(|| env.settings.variables().get(lower), Ok)
}

/// Returns a mode of the current transaction, if `name` is the setting for one.
pub(crate) fn shown_mode(env: &Environment, name: &str) -> Option<String> {
    let is_mode = name.starts_with("transaction_");
    is_mode.then(|| env.with_modes().get(name)).flatten()
}
