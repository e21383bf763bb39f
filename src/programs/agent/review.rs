//! Names the settings, routines and triggers of a source that pyql would accept but could not run.
//!
//! The engines cannot do this, because they know neither sessions nor the interpreter.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pyql_base::error::{Error, ErrorCause, Result, SqlState};
use pyql_binder::constant_context;
use pyql_catalog::routine::{Routine, TRIGGER, stored_name};
use pyql_catalog::schema::{Schema, Table};
use pyql_catalog::trigger::Trigger;
use pyql_expression::context::Context;
use pyql_expression::function::{resolve, type_names};
use pyql_introspection::definitions::{Definitions, Importance, Report};
use pyql_source::import::{Examination, SourceNames};
use pyql_system_views::System;
use pyql_types::id::ObjectId;

/// The built-in function that monitoring queries can name, but whose calls always fail.
const ONLY_PLANNED: &str = "pg_current_wal_lsn";

/// Completes the report of an examination, and removes the settings and triggers that would fail.
pub fn review(examined: &mut Examination) {
    let definitions = &mut examined.definitions;
    definitions.settings.retain(|setting| {
        let checked = pyql_session::carried_default(&setting.name, &setting.value);
        let refused = |error: &Error| {
            definitions
                .report
                .leave_out_setting(setting, error.message())
        };
        checked.inspect_err(refused).is_ok()
    });
    let Some(names) = &examined.names else {
        return;
    };
    let mut bodies = Bodies {
        schema: &examined.schema,
        system: System::new().schema().clone(),
        names,
        routines: BTreeMap::new(),
    };
    bodies.check_routines();
    bodies.report_routines(&mut definitions.report);
    let removed = bodies.remove_triggers(definitions);
    let before = examined.schema.clone();
    for (table, triggers) in before.triggers.iter() {
        let kept: Vec<_> = triggers
            .iter()
            .filter(|trigger| !removed.contains(&trigger.id))
            .cloned()
            .collect();
        Arc::make_mut(&mut examined.schema)
            .triggers
            .insert(*table, kept);
    }
}

/// What is known about a body.
#[derive(Default)]
struct Verdict {
    /// Why pyql cannot run a statement that the source can.
    failure: Option<String>,
    /// Why a statement could not be checked.
    doubt: Option<String>,
    /// For each call, the routines that it can mean.
    calls: Vec<Vec<ObjectId>>,
}

struct Bodies<'a> {
    schema: &'a Arc<Schema>,
    system: Arc<Schema>,
    names: &'a SourceNames,
    routines: BTreeMap<ObjectId, Verdict>,
}

impl Bodies<'_> {
    fn check_routines(&mut self) {
        for routine in self.schema.routines.values() {
            if routine.result != TRIGGER && routine.aggregate.is_none() && !routine.is_constructor()
            {
                let verdict = self.verdict(routine, None);
                self.routines.insert(routine.id, verdict);
            }
        }
        // Each round but the last adds a failure or a doubt.
        let mut has_spread = true;
        while std::mem::take(&mut has_spread) {
            for id in self.schema.routines.keys() {
                if let Some(mut verdict) = self.routines.remove(id) {
                    has_spread |= self.inherit(&mut verdict);
                    self.routines.insert(*id, verdict);
                }
            }
        }
    }

    /// Adds what is known about the routines that a body calls. Returns whether that is news.
    fn inherit(&self, verdict: &mut Verdict) -> bool {
        let before = (verdict.failure.is_some(), verdict.doubt.is_some());
        for overloads in &verdict.calls {
            let known = overloads.iter().filter_map(|id| self.routines.get(id));
            let failures: Vec<_> = known
                .clone()
                .filter_map(|verdict| verdict.failure.as_ref())
                .collect();
            let first = failures.first().copied();
            if failures.len() == overloads.len() {
                verdict.failure = verdict.failure.take().or(first.cloned());
            }
            let doubt = known
                .filter_map(|verdict| verdict.doubt.as_ref())
                .chain(first)
                .next();
            verdict.doubt = verdict.doubt.take().or(doubt.cloned());
        }
        before != (verdict.failure.is_some(), verdict.doubt.is_some())
    }

    fn report_routines(&self, report: &mut Report) {
        let context = constant_context(self.schema);
        let failure = |id: &ObjectId| self.routines.get(id)?.failure.as_ref();
        for (id, routine) in &self.schema.routines {
            report.notes.extend(failure(id).map(|reason| {
                format!(
                    "{} {}{} is limited: pyql cannot run all of its body, so calls can fail: {reason}",
                    routine.word(),
                    routine.namespace.qualify(&routine.name),
                    type_names::signature(routine, &context)
                )
            }));
        }
        for table in self.schema.tables.values() {
            if let Some(reason) = self
                .schema
                .called_by(table.id.0)
                .find_map(|id| failure(&id))
            {
                report.set_aside.push(format!(
                    "writes to table {} can fail, since pyql cannot run a function in its defaults or checks: {reason}",
                    table.flat_name()
                ));
            }
        }
    }

    /// Returns the ids of the triggers that pyql cannot run.
    fn remove_triggers(&self, definitions: &mut Definitions) -> Vec<ObjectId> {
        let mut removed = Vec::new();
        for (table, trigger) in self.schema.all_triggers() {
            let name = format!("{} of table {}", trigger.name, table.flat_name());
            let object = format!("trigger {name}");
            let state = format!("trigger state {name}");
            // A partition's copy of a trigger has no definition.
            let own = definitions
                .after_rows
                .iter()
                .find(|row| row.object == object);
            let (Some(own), Some(routine)) = (own, self.schema.routines.get(&trigger.routine))
            else {
                continue;
            };
            let importance = own.importance;
            let mut verdict = self.verdict(routine, Some((table, trigger)));
            let of_condition = trigger
                .condition
                .iter()
                .flat_map(|condition| condition.calls());
            verdict.calls.extend(of_condition.map(|id| vec![id]));
            self.inherit(&mut verdict);
            if let Some(reason) = verdict.failure {
                removed.push(trigger.id);
                let reason = format!("pyql cannot run its body: {reason}");
                definitions
                    .report
                    .leave_out(&object, importance, &reason, "");
                definitions
                    .after_rows
                    .retain(|definition| definition.object != object && definition.object != state);
            } else if let Some(doubt) = verdict.doubt
                && importance == Importance::Rule
            {
                let note = format!("{object} could not be checked completely, so test it: {doubt}");
                definitions.report.notes.push(note);
            }
        }
        removed
    }

    fn verdict(
        &self,
        routine: &Arc<Routine>,
        trigger: Option<(&Arc<Table>, &Arc<Trigger>)>,
    ) -> Verdict {
        let within = |reason: &str| format!("{reason}, in {} {}", routine.word(), routine.name);
        let context = self.context(routine, trigger.map(|trigger| &**trigger.0));
        let checked =
            check_settings(routine).and_then(|()| pyql_plpgsql::check(routine, trigger, context));
        let mut checked = match checked {
            Ok(checked) => checked,
            Err(error) => {
                return Verdict {
                    failure: Some(within(error.message())),
                    ..Verdict::default()
                };
            }
        };
        if checked.uses.calls.contains(ONLY_PLANNED) {
            checked
                .errors
                .push(Error::unsupported(format!("the function {ONLY_PLANNED}()")));
        }
        // A function that serves several tables has branches for the columns of the other tables.
        let is_shared = self.has_branches_for_tables(routine);
        checked.errors.retain(|error| {
            !is_shared || !error.is_caused_by(ErrorCause::NoField) || lacks_system_column(error)
        });
        let has_types = !is_shared && !checked.is_polymorphic;
        let is_ours = |error: &&Error| match error.state() {
            SqlState::FEATURE_NOT_SUPPORTED | SqlState::UNDEFINED_OBJECT => true,
            SqlState::UNDEFINED_FUNCTION if error.is_caused_by(ErrorCause::NoOperator) => has_types,
            SqlState::UNDEFINED_FUNCTION if checked.is_polymorphic => false,
            SqlState::UNDEFINED_FUNCTION if is_shared && self.has_other_overload(error) => false,
            SqlState::UNDEFINED_COLUMN if error.is_caused_by(ErrorCause::NoField) => {
                lacks_system_column(error)
            }
            SqlState::CANNOT_COERCE => has_types,
            _ => error
                .report()
                .missing
                .as_ref()
                .is_some_and(|name| self.names.objects.contains(name)),
        };
        let doubt = checked.errors.first().map(|error| error.message());
        let doubt = doubt.or(checked.is_dynamic.then_some("EXECUTE runs computed SQL"));
        Verdict {
            failure: checked
                .errors
                .iter()
                .find(is_ours)
                .map(|error| within(error.message())),
            doubt: doubt.map(within),
            calls: self.callees(&checked.uses.calls),
        }
    }

    /// Whether the body of a trigger function may have statements that only other tables reach.
    fn has_branches_for_tables(&self, routine: &Routine) -> bool {
        let body = routine.body.to_ascii_lowercase();
        let mut words = body.split(|own: char| !own.is_alphanumeric() && own != '_');
        let triggers = self.schema.all_triggers();
        let own = triggers.filter(|(_, trigger)| trigger.routine == routine.id);
        let roots: BTreeSet<_> = own
            .map(|(table, _)| self.schema.lineage(table.id).last())
            .collect();
        ["tg_table", "tg_rel", "tg_argv", "tg_name"]
            .iter()
            .any(|variable| body.contains(variable))
            || roots.len() > 1 && words.any(|word| word == "if" || word == "case")
    }

    /// Whether pyql has the function that an error misses, only for other types.
    fn has_other_overload(&self, error: &Error) -> bool {
        error.report().missing.as_ref().is_some_and(|name| {
            resolve::is_built_in(name) || self.schema.routines.values().any(|own| own.name == *name)
        })
    }

    fn callees(&self, names: &BTreeSet<String>) -> Vec<Vec<ObjectId>> {
        let mut found: BTreeMap<&String, Vec<ObjectId>> = BTreeMap::new();
        for (id, routine) in &self.schema.routines {
            if let Some(name) = names
                .get(&routine.name)
                .or_else(|| names.get(&stored_name(*id)))
            {
                found.entry(name).or_default().push(*id);
            }
        }
        found.into_values().collect()
    }

    /// A session can have any search path, so all schemas follow the most likely schemas.
    fn context(&self, routine: &Routine, table: Option<&Table>) -> Arc<Context> {
        let own = routine
            .options
            .settings
            .iter()
            .find(|setting| setting.0 == "search_path");
        let mut path = own
            .map_or(&self.names.search_path, |setting| &setting.1)
            .clone();
        let near = table
            .map(|table| table.namespace)
            .into_iter()
            .chain([routine.namespace]);
        let others = near
            .chain(self.schema.namespaces())
            .filter(|namespace| !namespace.is_system());
        path.extend(others.map(|namespace| namespace.name().to_owned()));
        let mut context = constant_context(self.schema);
        context.system = self.system.clone();
        Arc::make_mut(&mut context.settings).search_path = path;
        Arc::new(context)
    }
}

/// Fails if a session would refuse a SET clause of the routine.
fn check_settings(routine: &Routine) -> Result<()> {
    let settings = routine.options.settings.iter();
    for (name, values) in
        settings.filter(|setting| !["search_path", "role"].contains(&setting.0.as_str()))
    {
        pyql_session::checked_default(name, &values.join(", "))?;
    }
    Ok(())
}

/// Whether the error is about a field such as `OLD.xmin`, which the rows of PostgreSQL have.
fn lacks_system_column(error: &Error) -> bool {
    let field = error.report().missing.as_deref();
    error.is_caused_by(ErrorCause::NoField)
        && matches!(
            field,
            Some("ctid" | "tableoid" | "xmin" | "xmax" | "cmin" | "cmax")
        )
}
