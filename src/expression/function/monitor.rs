//! Functions for monitoring: other sessions, locks and sizes on disk.

use std::net::SocketAddr;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::schema::Table;
use pyql_types::id::{ObjectId, TableId};
use pyql_types::packed::Kind;
use pyql_types::packed::network::Network;
use pyql_types::{Numeric, Type, Value, binary};

use super::Call;
use super::arguments::{int, text};
use super::array::one_dimensional;
use super::definition::{Definition, scalar};
use super::names::TABLESPACES;
use crate::monitor::{Counters, Interrupt, Monitor, Stored};

pub(super) const TABLES: &[&[Definition]] = &[SESSIONS, CONNECTION, SIZES, LOG];

const SESSIONS: &[Definition] = &[
    scalar("pg_cancel_backend", "int4 -> bool", |call, a| {
        interrupt(call, &a[0], Interrupt::Cancel)
    })
    .with_effects()
    .outward(),
    scalar("pg_terminate_backend", "int4 -> bool", terminate)
        .with_effects()
        .outward(),
    scalar("pg_terminate_backend", "int4 int8 -> bool", terminate)
        .with_effects()
        .outward(),
    scalar("pg_blocking_pids", "int4 -> int4[]", |call, a| {
        let blockers = monitor(call)?.blockers(int(&a[0])? as i32).into_iter();
        let blockers = blockers.map(|it| Value::Int(it.into()));
        Ok(one_dimensional(Type::Int4, blockers.collect()))
    })
    .volatile(),
    scalar("pg_postmaster_start_time", "-> timestamptz", started_at).volatile(),
    scalar("pg_conf_load_time", "-> timestamptz", started_at).volatile(),
    scalar("pg_stat_reset", "-> void", |call, _| {
        reset(call, Counters::Database)
    })
    .volatile()
    .outward(),
    // Each statement reads the counters anew.
    scalar("pg_stat_clear_snapshot", "-> void", |_, _| {
        Ok(Value::text(""))
    })
    .volatile(),
];

/// They are volatile so that the node with the session evaluates them.
const CONNECTION: &[Definition] = &[
    scalar("inet_client_addr", "-> inet", |call, _| {
        Ok(host(call.effects()?.addresses().0))
    })
    .volatile(),
    scalar("inet_client_port", "-> int4", |call, _| {
        Ok(port(call.effects()?.addresses().0))
    })
    .volatile(),
    scalar("inet_server_addr", "-> inet", |call, _| {
        Ok(host(call.effects()?.addresses().1))
    })
    .volatile(),
    scalar("inet_server_port", "-> int4", |call, _| {
        Ok(port(call.effects()?.addresses().1))
    })
    .volatile(),
    scalar("current_query", "-> text", |call, _| {
        Ok(call.effects()?.statement().map_or(Value::Null, Value::Text))
    })
    .volatile(),
];

/// The host of an address as an inet.
pub fn host(address: Option<SocketAddr>) -> Value {
    address.map_or(Value::Null, |it| Network::from(it.ip()).pack(Kind::Inet))
}

pub fn port(address: Option<SocketAddr>) -> Value {
    address.map_or(Value::Null, |it| Value::Int(it.port().into()))
}

/// The functions of the extension `pg_stat_statements`.
pub(super) const STATEMENTS: &[Definition] =
    &[scalar("pg_stat_statements_reset", "-> void", |call, _| {
        reset(call, Counters::Statements)
    })
    .volatile()
    .outward()];

const SIZES: &[Definition] = &[
    scalar("pg_relation_size", "regclass -> int8", own_size).volatile(),
    scalar("pg_relation_size", "regclass text -> int8", fork_size).volatile(),
    scalar("pg_table_size", "regclass -> int8", own_size).volatile(),
    scalar("pg_indexes_size", "regclass -> int8", |call, a| {
        relation_size(call, &a[0], &[Part::Indexes])
    })
    .volatile(),
    scalar("pg_total_relation_size", "regclass -> int8", |call, a| {
        relation_size(call, &a[0], &[Part::Own, Part::Indexes])
    })
    .volatile(),
    scalar("pg_database_size", "oid -> int8", |call, a| {
        sum(call, [Stored::Database(int(&a[0])? as u32)])
    })
    .volatile()
    .outward(),
    scalar("pg_database_size", "name -> int8", database_size)
        .volatile()
        .outward(),
    scalar("pg_tablespace_size", "oid -> int8", tablespace_size)
        .volatile()
        .outward(),
    scalar("pg_tablespace_size", "name -> int8", tablespace_size)
        .volatile()
        .outward(),
    scalar("pg_column_size", "any -> int4", column_size).stable(),
];

/// Functions about PostgreSQL's log and transaction ids. Its positions are texts here.
const LOG: &[Definition] = &[
    // Monitoring calls it for the rows of the views of replication, which have none.
    scalar("pg_current_wal_lsn", "-> text", |_, _| {
        Err(Error::unsupported("the function pg_current_wal_lsn()"))
    })
    .volatile(),
    // They are NULL on a server that is not a standby.
    scalar("pg_last_wal_receive_lsn", "-> text", |_, _| Ok(Value::Null)).stable(),
    scalar("pg_last_wal_replay_lsn", "-> text", |_, _| Ok(Value::Null)).stable(),
    scalar("pg_last_xact_replay_timestamp", "-> timestamptz", |_, _| {
        Ok(Value::Null)
    })
    .stable(),
    scalar("pg_lsn", "text -> text", |_, a| {
        position(&a[0]).map(|_| a[0].clone())
    }),
    scalar("pg_wal_lsn_diff", "text text -> numeric", |_, a| {
        let difference = position(&a[0])?.wrapping_sub(position(&a[1])?);
        Ok(Value::Numeric(Numeric::from_i64(difference as i64)))
    }),
    // Nothing wraps around, so nothing ages.
    scalar("age", "int8 -> int4", |_, _| Ok(Value::Int(0))).stable(),
    scalar("mxid_age", "int8 -> int4", |_, _| Ok(Value::Int(0))).stable(),
];

/// Reads a position such as `16/B374D848`.
fn position(value: &Value) -> Result<u64> {
    let text = text(value)?;
    let half = |digits| u32::from_str_radix(digits, 16).ok().map(u64::from);
    let halves = text.split_once('/');
    let position = halves.and_then(|(high, low)| Some(half(high)? << 32 | half(low)?));
    position.ok_or_else(|| {
        let message = format!("invalid input syntax for type pg_lsn: \"{text}\"");
        Error::new(SqlState::INVALID_TEXT_REPRESENTATION, message)
    })
}

/// The size of a value in binary format, with its length unless the type has a fixed one.
fn column_size(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let ty = call.argument_type(0);
    if ty.length() > 0 {
        return Ok(Value::Int(ty.length().into()));
    }
    let mut bytes = Vec::new();
    binary::send_sized(&arguments[0], ty, &mut bytes);
    Ok(Value::Int(bytes.len() as i64))
}

#[derive(Clone, Copy)]
enum Part {
    Own,
    Indexes,
}

fn monitor<'a>(call: &'a Call<'_>) -> Result<&'a dyn Monitor> {
    Ok(call.effects()?.monitor())
}

fn interrupt(call: &Call<'_>, process: &Value, how: Interrupt) -> Result<Value> {
    let found = call
        .effects()?
        .interrupt(int(process)? as i32, how, &call.context.calling.authors);
    found.map(Value::Bool)
}

fn terminate(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    if matches!(arguments.get(1), Some(Value::Int(..0))) {
        let message = "\"timeout\" must not be negative";
        return Err(Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message));
    }
    interrupt(call, &arguments[0], Interrupt::Terminate)
}

fn started_at(call: &Call<'_>, _: &[Value]) -> Result<Value> {
    Ok(Value::Timestamptz(monitor(call)?.started_at()))
}

fn reset(call: &Call<'_>, counters: Counters) -> Result<Value> {
    monitor(call)?
        .reset(counters, &call.context.calling.authors)
        .map(|()| Value::text(""))
}

fn own_size(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    relation_size(call, &arguments[0], &[Part::Own])
}

fn fork_size(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    match &**text(&arguments[1])? {
        "main" => own_size(call, arguments),
        "fsm" | "vm" | "init" => relation_size(call, &arguments[0], &[]),
        _ => Err(Error::new(
            SqlState::INVALID_PARAMETER_VALUE,
            "invalid fork name",
        )),
    }
}

/// NULL if there is no such relation. Those that are not stored, such as views, have the size 0.
fn relation_size(call: &Call<'_>, oid: &Value, parts: &[Part]) -> Result<Value> {
    let number = int(oid)?;
    if super::names::relation_is_visible(number, call.context).is_none() {
        return Ok(Value::Null);
    }
    let oid = number as u32;
    let table: Option<&Table> = call.context.schema.table(TableId(oid)).map(|it| &**it);
    let stored = parts.iter().flat_map(|part| match (part, table) {
        (Part::Own, Some(table)) => vec![Stored::Table(table.id)],
        (Part::Own, None) => vec![Stored::Index(ObjectId(oid))],
        (Part::Indexes, table) => {
            let indexes = table.iter().flat_map(|it| &it.indexes);
            indexes.map(|it| Stored::Index(it.id)).collect()
        }
    });
    sum(call, stored)
}

fn database_size(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let name = text(&arguments[0])?;
    let context = call.context;
    if *name == context.database {
        return sum(call, [Stored::Database(context.database_oid)]);
    }
    let catalog = &context.catalog;
    let system = catalog.system_definition();
    let all = catalog.clusters.values().map(|it| &**it).chain(&system);
    let user = catalog.user_named(&context.actor.login);
    let is_named = |it: &&_| user.is_some_and(|user| catalog.name_for(it, user) == **name);
    match all.into_iter().find(is_named) {
        Some(cluster) => sum(call, [Stored::Database(cluster.id.oid())]),
        None => Err(Error::new(
            SqlState::INVALID_CATALOG_NAME,
            format!("database \"{name}\" does not exist"),
        )),
    }
}

/// The default tablespace has all data clusters that the user may see, and the other one nothing.
fn tablespace_size(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let found = TABLESPACES
        .iter()
        .position(|(oid, name)| match &arguments[0] {
            Value::Text(text) => **text == **name,
            other => *other == Value::Int((*oid).into()),
        });
    let catalog = &call.context.catalog;
    let user = catalog.user_named(&call.context.actor.login);
    let clusters = catalog.clusters.values();
    let seen = clusters.filter(|it| user.is_some_and(|user| it.is_visible_to(user)));
    match (found, &arguments[0]) {
        (Some(0), _) => sum(call, seen.map(|it| Stored::Database(it.id.oid()))),
        (Some(_), _) => Ok(Value::Int(0)),
        (None, Value::Text(name)) => Err(Error::new(
            SqlState::UNDEFINED_OBJECT,
            format!("tablespace \"{name}\" does not exist"),
        )),
        (None, _) => Ok(Value::Null),
    }
}

fn sum(call: &Call<'_>, all: impl IntoIterator<Item = Stored>) -> Result<Value> {
    let monitor = monitor(call)?;
    let sizes = all
        .into_iter()
        .map(|it| monitor.size(it, &call.context.calling.authors));
    let bytes = sizes.sum::<Result<Option<u64>>>()?;
    Ok(bytes.map_or(Value::Null, |it| Value::Int(it as i64)))
}
