//! The routines and triggers of users, with their comments.

use pyql_catalog::routine::{Mode, Routine};
use pyql_expression::function::names::INTERNAL_LANGUAGE;
use pyql_expression::function::string::quote_identifier;
use pyql_expression::stored;
use pyql_types::{Row, Type, Value};

use super::catalog_oid::{FUNCTION, POLICY, TRIGGER};
use crate::CatalogView;
use crate::relation::SparseRows;
use crate::value::{int, int2_vector, letter, list, oid, oid_vector, optional};

/// A row of `pg_proc`, with the columns that [`super::function`] lists.
pub(super) fn described(routine: &Routine, view: &CatalogView) -> Row {
    let all = &routine.parameters;
    let options = &routine.options;
    let has_modes = all.iter().any(|parameter| parameter.mode != Mode::In);
    let has_names = all.iter().any(|parameter| !parameter.name.is_empty());
    let only_if = |is_there: bool, value| if is_there { value } else { Value::Null };
    let variadic = all
        .iter()
        .find(|parameter| parameter.mode == Mode::Variadic)
        .and_then(|parameter| view.schema.type_with(parameter.ty));
    let defaults: Vec<_> = all
        .iter()
        .flat_map(|parameter| &parameter.default)
        .collect();
    let modes = all.iter().map(|parameter| match parameter.mode {
        Mode::In => 'i',
        Mode::Out => 'o',
        Mode::InOut => 'b',
        Mode::Variadic => 'v',
        Mode::Table => 't',
    });
    let names = all
        .iter()
        .map(|parameter| Value::text(parameter.name.as_str()));
    let language = match routine.aggregate {
        Some(_) => INTERNAL_LANGUAGE,
        None => routine.language.oid(),
    };
    vec![
        oid(routine.id.0),
        Value::text(routine.name.as_str()),
        oid(routine.namespace.oid()),
        oid(view.owner_of(routine.id.0)),
        oid(language),
        Value::Float(options.cost.into()),
        Value::Float(options.rows.into()),
        oid(variadic.map_or(0, |ty| ty.element().oid())),
        letter(routine.kind()),
        Value::Bool(options.is_strict),
        Value::Bool(routine.returns_set),
        letter(options.volatility),
        letter(options.parallel),
        int(routine.inputs().count() as u64),
        oid(routine.declared_result()),
        oid_vector(routine.signature()),
        Value::text(routine.body.as_str()),
        only_if(
            has_modes,
            list(Type::Oid, all.iter().map(|parameter| oid(parameter.ty))),
        ),
        only_if(has_modes, list(Type::InternalChar, modes.map(letter))),
        only_if(has_names, list(Type::Text, names)),
        Value::Bool(options.is_security_definer),
        Value::Bool(options.is_leakproof),
        int(defaults.len() as u64),
        view.node_tree(defaults, None),
        only_if(!options.settings.is_empty(), settings(routine)),
        crate::access::object(view, routine.id.0),
        only_if(
            routine.sql_body.is_some(),
            Value::text(stored::body(routine, &view.schema).into_owned()),
        ),
    ]
}

/// The settings of a routine, as an array of `name=value`.
fn settings(routine: &Routine) -> Value {
    let settings = routine.options.settings.iter().map(|(name, values)| {
        let values = values.iter().map(|value| {
            if name == "search_path" {
                quote_identifier(value)
            } else {
                value.clone()
            }
        });
        Value::text(format!("{name}={}", values.collect::<Vec<_>>().join(", ")))
    });
    list(Type::Text, settings)
}

pub(super) fn triggers(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "oid",
        "tgrelid",
        "tgname",
        "tgfoid",
        "tgtype",
        "tgenabled",
        "tgnargs",
        "tgattr",
        "tgargs",
        "tgqual",
        "tgdeferrable",
        "tginitdeferred",
        "tgoldtable",
        "tgnewtable",
    ];
    let rows = view.schema.all_triggers().map(|(table, trigger)| {
        let events: i64 = trigger.events.iter().map(|event| *event as i64).sum();
        let timing = if trigger.options.is_instead {
            64
        } else {
            2 * i64::from(trigger.is_before)
        };
        let arguments: Vec<u8> = trigger
            .arguments
            .iter()
            .flat_map(|argument| argument.bytes().chain([0]))
            .collect();
        vec![
            oid(trigger.id.0),
            oid(table.id.0),
            Value::text(trigger.name.as_str()),
            oid(trigger.routine.0),
            Value::Int(i64::from(trigger.is_for_rows) + timing + events),
            letter(trigger.enabled),
            int(trigger.arguments.len() as u64),
            int2_vector(trigger.columns.iter().map(|column| column.0.into())),
            Value::Bytes(arguments.into()),
            view.node_tree(&trigger.condition, Some(table)),
            Value::Bool(trigger.options.deferrable),
            Value::Bool(trigger.options.initially_deferred),
            optional(trigger.options.old_table.as_deref()),
            optional(trigger.options.new_table.as_deref()),
        ]
    });
    SparseRows::new(COLUMNS, rows.collect())
}

/// The rows of `pg_description`, with those for policies.
pub(super) fn descriptions(view: &CatalogView) -> impl Iterator<Item = Row> {
    let routines = view
        .schema
        .routines
        .values()
        .map(|routine| (routine.id, FUNCTION, &routine.comment));
    let triggers = view
        .schema
        .all_triggers()
        .map(|(_, trigger)| (trigger.id, TRIGGER, &trigger.comment));
    let policies = view
        .schema
        .privileges
        .values()
        .flat_map(|privileges| &privileges.policies);
    let policies = policies.map(|policy| (policy.id, POLICY, &policy.comment));
    routines
        .chain(triggers)
        .chain(policies)
        .filter_map(|(id, class, text)| {
            Some(vec![
                oid(id.0),
                oid(class),
                Value::Int(0),
                Value::text(text.as_deref()?),
            ])
        })
}
