//! The routines and triggers of users.

use pyql_catalog::routine::{Mode, Routine, pseudo_type_name};
use pyql_catalog::schema::Table;
use pyql_catalog::trigger::{Event, Trigger};
use pyql_expression::function::routine_text;
use pyql_types::{Row, Value};

use super::column::{type_facts, type_path};
use crate::CatalogView;
use crate::relation::SparseRows;
use crate::value::{int, optional, yes_or_no};

pub(super) fn routines(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "specific_catalog",
        "specific_schema",
        "specific_name",
        "data_type",
        "type_udt_catalog",
        "type_udt_schema",
        "type_udt_name",
        "routine_catalog",
        "routine_schema",
        "routine_name",
        "routine_type",
        "dtd_identifier",
        "routine_body",
        "routine_definition",
        "external_language",
        "parameter_style",
        "is_deterministic",
        "sql_data_access",
        "is_null_call",
        "schema_level_routine",
        "max_dynamic_result_sets",
        "security_type",
        "as_locator",
        "is_udt_dependent",
    ];
    let rows = view.schema.routines.values().map(|routine| {
        let mut row = typed(view, routine, routine.result);
        let (kind, language) = match routine.aggregate {
            Some(_) => (Value::Null, "INTERNAL".to_owned()),
            None => (
                Value::text(routine.word().to_uppercase()),
                routine.language.name().to_uppercase(),
            ),
        };
        row.push(view.catalog_name());
        let body = if language == "SQL" { "SQL" } else { "EXTERNAL" };
        row.extend([
            Value::text(routine.namespace.name()),
            Value::text(routine.name.as_str()),
            kind,
        ]);
        row.extend(["0", body, &routine.body, &language, "GENERAL"].map(Value::text));
        row.extend([
            yes_or_no(routine.is_immutable()),
            Value::text("MODIFIES"),
            yes_or_no(routine.options.is_strict),
            yes_or_no(true),
            int(0),
        ]);
        row.extend(
            [
                if routine.options.is_security_definer {
                    "DEFINER"
                } else {
                    "INVOKER"
                },
                "NO",
                "NO",
            ]
            .map(Value::text),
        );
        row
    });
    SparseRows::new(COLUMNS, rows.collect())
}

pub(super) fn parameters(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "specific_catalog",
        "specific_schema",
        "specific_name",
        "data_type",
        "udt_catalog",
        "udt_schema",
        "udt_name",
        "ordinal_position",
        "parameter_mode",
        "is_result",
        "as_locator",
        "dtd_identifier",
        "parameter_name",
        "parameter_default",
    ];
    let mut rows = Vec::new();
    for routine in view.schema.routines.values() {
        for (parameter, number) in routine.parameters.iter().zip(1..) {
            let mode = match parameter.mode {
                Mode::In | Mode::Variadic => "IN",
                Mode::Out | Mode::Table => "OUT",
                Mode::InOut => "INOUT",
            };
            let mut row = typed(view, routine, parameter.ty);
            row.push(int(number));
            row.extend([mode, "NO", "NO", &number.to_string()].map(Value::text));
            row.push(optional(
                Some(&*parameter.name).filter(|name| !name.is_empty()),
            ));
            row.push(optional(
                routine_text::default(parameter, &view.context).as_deref(),
            ));
            rows.push(row);
        }
    }
    SparseRows::new(COLUMNS, rows)
}

/// The unique path of a routine, followed by the description and the path of a type.
fn typed(view: &CatalogView, routine: &Routine, oid: u32) -> Row {
    let mut row = vec![
        view.catalog_name(),
        Value::text(routine.namespace.name()),
        Value::text(format!("{}_{}", routine.name, routine.id.0)),
    ];
    let pseudo = optional(pseudo_type_name(oid));
    match view.schema.type_with(oid) {
        Some(ty) => row.extend(
            type_facts(&ty)
                .into_iter()
                .take(1)
                .chain(type_path(view, &ty)),
        ),
        None => row.extend([
            pseudo.clone(),
            view.catalog_name(),
            Value::text("pg_catalog"),
            pseudo,
        ]),
    }
    row
}

pub(super) fn triggers(view: &CatalogView) -> SparseRows {
    const COLUMNS: &[&str] = &[
        "trigger_catalog",
        "trigger_schema",
        "trigger_name",
        "event_object_catalog",
        "event_object_schema",
        "event_object_table",
        "event_manipulation",
        "action_statement",
        "action_orientation",
        "action_timing",
        "action_order",
        "action_condition",
        "action_reference_old_table",
        "action_reference_new_table",
    ];
    let mut rows = Vec::new();
    for (table, trigger) in view.schema.all_triggers() {
        for event in trigger
            .events
            .iter()
            .filter(|event| **event != Event::Truncate)
        {
            let is_alike = |other: &Trigger| {
                (other.is_before, other.is_for_rows) == (trigger.is_before, trigger.is_for_rows)
                    && other.events.contains(event)
            };
            let order = view
                .schema
                .triggers_of(table.id)
                .iter()
                .filter(|other| is_alike(other) && other.name <= trigger.name)
                .count();
            let mut row = trigger_path(view, table, trigger);
            let action = routine_text::action(trigger, &view.context);
            row.extend([event.name(), &action, trigger.level(), trigger.timing()].map(Value::text));
            row.extend([
                int(order as u64),
                optional(routine_text::condition(trigger, table, &view.context, false).as_deref()),
            ]);
            row.extend(trigger.options.transition_tables().map(optional));
            rows.push(row);
        }
    }
    SparseRows::new(COLUMNS, rows)
}

pub(super) fn update_columns(view: &CatalogView) -> SparseRows {
    let rows = view.schema.all_triggers().flat_map(|(table, trigger)| {
        let columns = trigger.columns.iter().filter_map(|id| table.column(*id));
        columns.map(|column| {
            [
                trigger_path(view, table, trigger),
                vec![Value::text(column.name.as_str())],
            ]
            .concat()
        })
    });
    SparseRows::new(&[], rows.collect())
}

/// The path of a trigger, and that of its table.
fn trigger_path(view: &CatalogView, table: &Table, trigger: &Trigger) -> Row {
    let path = |name: &str| {
        [
            view.catalog_name(),
            Value::text(table.namespace.name()),
            Value::text(name),
        ]
    };
    [path(&trigger.name), path(&table.name)].concat()
}
