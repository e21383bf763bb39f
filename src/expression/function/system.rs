//! Functions about the session, its settings and the sizes of objects.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::index_method::OperatorClass;
use pyql_catalog::properties::INTERVAL_FIELDS;
use pyql_catalog::schema::Namespace;
use pyql_types::{Numeric, Type, Value};

use super::arguments::{array, boolean, int, numeric, text};
use super::array::one_dimensional;
use super::definition::{Definition, scalar};
use super::{Call, Intrinsic, names, oids, type_names};
use crate::evaluate::cast::read_reg;

pub(super) const TABLES: &[&[Definition]] = &[SESSION, TYPES, VISIBLE, UNKNOWN, SIZES];

/// The version of PostgreSQL that is reported to clients.
pub const SERVER_VERSION: &str = "15.8";

const SESSION: &[Definition] = &[
    scalar("version", "-> text", |_, _| {
        let own = env!("CARGO_PKG_VERSION");
        Ok(Value::text(format!(
            "PostgreSQL {SERVER_VERSION} (pyql {own})"
        )))
    })
    .stable(),
    scalar("current_user", "-> name", user).stable().keyword(),
    scalar("session_user", "-> name", |call, _| {
        Ok(Value::text(super::roles::session_user(call.context)))
    })
    .stable()
    .keyword(),
    scalar("current_role", "-> name", user).stable().keyword(),
    scalar("user", "-> name", user).stable().keyword(),
    scalar("getpgusername", "-> name", user).stable(),
    scalar("current_database", "-> name", database).stable(),
    scalar("current_catalog", "-> name", database)
        .stable()
        .keyword(),
    scalar("current_schema", "-> name", |call, _| {
        let first = names::search_path(call.context).into_iter().next();
        Ok(first.map_or(Value::Null, schema))
    })
    .stable()
    .keyword(),
    scalar("current_schemas", "bool -> name[]", |call, a| {
        let path = if boolean(&a[0])? {
            names::searched(call.context)
        } else {
            names::search_path(call.context)
        };
        let schemas = path.into_iter().map(schema);
        Ok(one_dimensional(Type::Name, schemas.collect()))
    })
    .stable(),
    scalar("current_setting", "text -> text", setting).stable(),
    scalar("current_setting", "text bool -> text", setting).stable(),
    // The session waits, so that no thread of an engine is blocked.
    scalar("pg_sleep", "float8 -> void", sleep)
        .volatile()
        .intrinsic(Intrinsic::Sleep),
    scalar("pg_sleep_for", "interval -> void", sleep)
        .volatile()
        .intrinsic(Intrinsic::Sleep),
    scalar("pg_sleep_until", "timestamptz -> void", sleep)
        .volatile()
        .intrinsic(Intrinsic::Sleep),
    scalar("pg_backend_pid", "-> int4", |call, _| {
        match call.context.variables.get("pyql.backend_pid") {
            Some(pid) => Ok(pid.parse().map_or(Value::Null, Value::Int)),
            None => Ok(Value::Null),
        }
    })
    .stable(),
    scalar("pg_is_in_recovery", "-> bool", |_, _| {
        Ok(Value::Bool(false))
    })
    .stable(),
    scalar("pg_is_wal_replay_paused", "-> bool", |_, _| {
        Ok(Value::Bool(false))
    })
    .stable(),
    scalar("pg_client_encoding", "-> name", |call, _| {
        let encoding = call.context.variables.get("client_encoding");
        Ok(Value::text(encoding.unwrap_or_else(|| "UTF8".to_owned())))
    })
    .stable(),
    scalar("getdatabaseencoding", "-> name", |_, _| {
        Ok(Value::text("UTF8"))
    })
    .stable(),
    scalar("pg_my_temp_schema", "-> oid", |call, _| {
        let own = call.context.schema.namespace_named("pg_temp");
        Ok(Value::Int(own.map_or(0, |it| it.oid().into())))
    })
    .stable(),
    scalar("pg_get_userbyid", "oid -> name", |call, a| {
        let oid = int(&a[0])?;
        let found = u32::try_from(oid).ok();
        let name = found.and_then(|oid| names::role_name(oid, &call.context.catalog.users));
        Ok(name.map_or_else(|| Value::text(format!("unknown (OID={oid})")), Value::text))
    })
    .stable(),
];

fn schema(namespace: Namespace) -> Value {
    Value::text(namespace.name())
}

fn sleep(_: &Call<'_>, _: &[Value]) -> Result<Value> {
    Err(Error::unsupported("pg_sleep() beside other expressions"))
}

const TYPES: &[Definition] = &[
    scalar("pg_typeof", "any -> regtype", |call, _| {
        Ok(Value::Int(call.argument_type(0).oid().into()))
    })
    .lenient()
    .stable(),
    scalar("format_type", "oid int4 -> text", format_type)
        .lenient()
        .stable(),
    scalar("oidvectortypes", "oidvector -> text", |call, a| {
        let oids = array(&a[0])?.values.iter();
        let names = oids.map(|oid| Ok(type_names::of_oid(int(oid)?, call.context)));
        Ok(Value::text(names.collect::<Result<Vec<_>>>()?.join(", ")))
    })
    .stable(),
    scalar("to_regclass", "text -> regclass", |call, a| {
        to_reg(call, a, &Type::Regclass)
    })
    .stable(),
    scalar("to_regtype", "text -> regtype", |call, a| {
        to_reg(call, a, &Type::Regtype)
    })
    .stable(),
    scalar("to_regproc", "text -> regproc", |call, a| {
        to_reg(call, a, &Type::Regproc)
    })
    .stable(),
    scalar("to_regprocedure", "text -> regprocedure", |call, a| {
        to_reg(call, a, &Type::Regprocedure)
    })
    .stable(),
    scalar("to_regoperator", "text -> regoperator", |call, a| {
        to_reg(call, a, &Type::Regoperator)
    })
    .stable(),
    scalar("to_regrole", "text -> regrole", |call, a| {
        to_reg(call, a, &Type::Regrole)
    })
    .stable(),
    scalar("to_regnamespace", "text -> regnamespace", |call, a| {
        to_reg(call, a, &Type::Regnamespace)
    })
    .stable(),
    scalar("pg_collation_for", "any -> text", |call, _| {
        Ok(if call.argument_type(0).is_string() {
            Value::text("\"C\"")
        } else {
            Value::Null
        })
    })
    .lenient()
    .stable(),
    scalar("num_nulls", "variadic any -> int4", |_, a| {
        Ok(Value::Int(
            a.iter().filter(|value| value.is_null()).count() as i64
        ))
    })
    .lenient(),
    scalar("num_nonnulls", "variadic any -> int4", |_, a| {
        Ok(Value::Int(
            a.iter().filter(|value| !value.is_null()).count() as i64,
        ))
    })
    .lenient(),
];

const VISIBLE: &[Definition] = &[
    scalar("pg_table_is_visible", "oid -> bool", table_is_visible).stable(),
    scalar("pg_type_is_visible", "oid -> bool", |call, a| {
        let ty = type_names::with_oid(int(&a[0])?, call.context);
        Ok(Value::Bool(ty.is_none_or(|ty| {
            type_names::is_visible(&ty, call.context)
        })))
    })
    .stable(),
    scalar("pg_operator_is_visible", "oid -> bool", |call, a| {
        let found = oids::operator_function(int(&a[0])?);
        Ok(member_is_visible(call, found.map(|it| it.extension)))
    })
    .stable(),
    scalar("pg_opclass_is_visible", "oid -> bool", |call, a| {
        let oid = int(&a[0])?;
        let found = OperatorClass::all().find(|it| i64::from(it.oid) == oid);
        Ok(member_is_visible(call, found.map(|it| it.extension)))
    })
    .stable(),
    scalar("pg_opfamily_is_visible", "oid -> bool", |call, a| {
        let oid = int(&a[0])?;
        let found = OperatorClass::all().find(|it| i64::from(it.family) == oid);
        Ok(member_is_visible(call, found.map(|it| it.extension)))
    })
    .stable(),
    scalar("pg_collation_is_visible", "oid -> bool", yes).stable(),
    scalar("pg_conversion_is_visible", "oid -> bool", yes).stable(),
    scalar("pg_statistics_obj_is_visible", "oid -> bool", yes).stable(),
    scalar("pg_ts_config_is_visible", "oid -> bool", yes).stable(),
    scalar("pg_ts_dict_is_visible", "oid -> bool", yes).stable(),
    scalar("pg_ts_parser_is_visible", "oid -> bool", yes).stable(),
    scalar("pg_ts_template_is_visible", "oid -> bool", yes).stable(),
    scalar("pg_is_other_temp_schema", "oid -> bool", |_, _| {
        Ok(Value::Bool(false))
    })
    .stable(),
    scalar("pg_relation_is_publishable", "regclass -> bool", yes).stable(),
];

/// Functions about files and scans, for which there is no information.
const UNKNOWN: &[Definition] = &[
    // As in PostgreSQL, the built-in tablespaces have no location.
    scalar("pg_tablespace_location", "oid -> text", |_, _| {
        Ok(Value::text(""))
    })
    .stable(),
    scalar("pg_relation_filepath", "regclass -> text", null).stable(),
    scalar("pg_relation_filenode", "regclass -> oid", null).stable(),
    scalar("pg_stat_get_numscans", "oid -> int8", null).stable(),
];

const SIZES: &[Definition] = &[
    scalar("pg_size_pretty", "int8 -> text", |_, a| {
        pretty_size(&Numeric::from_i64(int(&a[0])?))
    }),
    scalar("pg_size_pretty", "numeric -> text", |_, a| {
        pretty_size(numeric(&a[0])?)
    }),
];

fn user(call: &Call<'_>, _: &[Value]) -> Result<Value> {
    Ok(Value::Text(Arc::clone(&call.context.actor.name)))
}

fn database(call: &Call<'_>, _: &[Value]) -> Result<Value> {
    Ok(Value::Text(Arc::clone(&call.context.database)))
}

/// Whether an object of this extension, or of none, is found without its schema. NULL if there is no object.
fn member_is_visible(call: &Call<'_>, extension: Option<Option<&str>>) -> Value {
    let prefix = extension.map(|it| names::extension_prefix(it, call.context));
    prefix.map_or(Value::Null, |it| Value::Bool(it.is_empty()))
}

fn yes(_: &Call<'_>, _: &[Value]) -> Result<Value> {
    Ok(Value::Bool(true))
}

fn null(_: &Call<'_>, _: &[Value]) -> Result<Value> {
    Ok(Value::Null)
}

fn setting(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let name = text(&arguments[0])?;
    let missing_ok = matches!(arguments.get(1), Some(flag) if boolean(flag)?);
    let changed = call
        .context
        .effects
        .as_ref()
        .and_then(|it| it.setting(name));
    match changed.or_else(|| call.context.variables.get(name)) {
        Some(value) => Ok(Value::text(value)),
        None if missing_ok => Ok(Value::Null),
        None => Err(Error::new(
            SqlState::UNDEFINED_OBJECT,
            format!("unrecognized configuration parameter \"{name}\""),
        )),
    }
}

fn format_type(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let oid = match &arguments[0] {
        Value::Null => return Ok(Value::Null),
        oid => int(oid)?,
    };
    let modifier = match &arguments[1] {
        Value::Null => None,
        modifier => Some(int(modifier)? as i32),
    };
    if oid == 0 {
        return Ok(Value::text("-"));
    }
    let Some(ty) = type_names::with_oid(oid, call.context) else {
        return Ok(Value::text(names::valueless_name(oid).unwrap_or("???")));
    };
    Ok(Value::text(match modifier {
        None => type_names::of_oid(oid, call.context),
        Some(modifier) => {
            let is_interval = matches!(ty.element(), Type::Interval(_));
            let shown = type_names::shown(&names::with_modifier(ty, modifier), call.context);
            match INTERVAL_FIELDS
                .iter()
                .find(|it| is_interval && it.1 == modifier >> 16)
            {
                Some((fields, _)) => shown.replace("interval", &format!("interval {fields}")),
                None => shown,
            }
        }
    }))
}

/// Looks up a name. Returns NULL if there is no such object.
fn to_reg(call: &Call<'_>, arguments: &[Value], ty: &Type) -> Result<Value> {
    let name = text(&arguments[0])?;
    if matches!(ty, Type::Regrole | Type::Regnamespace)
        && super::names::split_name(name)?.len() != 1
    {
        return Err(Error::new(SqlState::INVALID_NAME, "invalid name syntax"));
    }
    match read_reg(name, ty, call.context) {
        Ok(oid) => Ok(Value::Int(oid)),
        Err(error) if error.state() == SqlState::INVALID_NAME => Err(error),
        Err(_) => Ok(Value::Null),
    }
}

fn table_is_visible(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let visible = names::relation_is_visible(int(&arguments[0])?, call.context);
    Ok(visible.map_or(Value::Null, Value::Bool))
}

/// Formats a number of bytes in the largest unit in which it is at least ten.
/// Halves are rounded away from zero.
fn pretty_size(bytes: &Numeric) -> Result<Value> {
    const UNITS: [&str; 6] = ["bytes", "kB", "MB", "GB", "TB", "PB"];
    /// Sizes below this limit are printed in bytes. For larger units, the size
    /// is kept in half units, and the limit is twice as large.
    const LIMIT: i64 = 10 * 1024;
    let mut size = bytes.clone();
    let mut halves = false;
    for (place, unit) in UNITS.iter().enumerate() {
        let limit = if halves { LIMIT * 2 - 1 } else { LIMIT };
        let last = place + 1 == UNITS.len();
        if last || size.abs().compare(&Numeric::from_i64(limit)).is_lt() {
            if halves {
                let away = Numeric::from_i64(size.signum().into());
                size = size.add(&away)?.div_trunc(&Numeric::from_i64(2))?;
            }
            return Ok(Value::text(format!("{size} {unit}")));
        }
        // One additional bit is kept for rounding at the end.
        let divisor = if halves { 1024 } else { 512 };
        size = size.div_trunc(&Numeric::from_i64(divisor))?;
        halves = true;
    }
    Err(Error::internal("the largest unit took no size"))
}
