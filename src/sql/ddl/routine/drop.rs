//! DROP FUNCTION, and the routines that are dropped with their types or their schema.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState, StatementNotice};
use pyql_binder::dotted;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::routine::{Routine, pseudo_type_name};
use pyql_catalog::stored_sql::{ObjectRef, StoredSql};
use pyql_expression::function::resolve;
use pyql_expression::function::routine_text::is_aggregate;
use pyql_parser::syntax::{Path, RoutineKind, Signature};

use super::callers::CallTarget;
use crate::planner::DdlPlanner;
use crate::table::drop::{SEVERAL, has_dependents};

impl DdlPlanner<'_> {
    pub(crate) fn drop_routines(
        &mut self,
        signatures: &[Signature],
        if_exists: bool,
        cascade: bool,
    ) -> Result<()> {
        let mut routines = Vec::new();
        for signature in signatures {
            let path = &signature.path;
            match self.routine(signature) {
                Ok(routine)
                    if routine.aggregate.is_some() && signature.kind == RoutineKind::Function =>
                {
                    return Err(is_aggregate(&routine)
                        .hint("Use DROP AGGREGATE to drop aggregate functions."));
                }
                Ok(routine) if routine.is_constructor() => return Err(self.is_required(&routine)),
                Ok(routine) => routines.push(routine),
                Err(_)
                    if path
                        .last()
                        .is_some_and(|name| resolve::is_built_in(&name.text))
                        && !if_exists =>
                {
                    return Err(Error::unsupported("dropping a built-in function"));
                }
                Err(error)
                    if !if_exists
                        || [SqlState::AMBIGUOUS_FUNCTION, SqlState::WRONG_OBJECT_TYPE]
                            .contains(&error.state()) =>
                {
                    return Err(error);
                }
                Err(error) if error.state() != SqlState::UNDEFINED_FUNCTION => {
                    self.notices.push(StatementNotice::skipped(error.message()))
                }
                Err(_) => {
                    let types = signature.types.iter().flatten().map(|argument| {
                        argument.name.path.join(".")
                            + if argument.name.dimensions > 0 {
                                "[]"
                            } else {
                                ""
                            }
                    });
                    self.skip_missing(
                        path,
                        format!(
                            "{} {}({})",
                            signature.kind.word(),
                            dotted(path),
                            types.collect::<Vec<_>>().join(",")
                        ),
                    );
                }
            }
        }
        self.drop_found_routines(&routines, cascade)
    }

    /// The error for dropping the constructor of a range type.
    fn is_required(&self, constructor: &Routine) -> Error {
        let name = self.routine_display_name(constructor);
        let ty = self
            .schema
            .type_with(constructor.result)
            .map(|ty| self.type_display_name(&ty));
        let message = format!(
            "cannot drop function {name} because type {} requires it",
            ty.unwrap_or_default()
        );
        Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
    }

    pub(crate) fn drop_found_routines(
        &mut self,
        routines: &[Arc<Routine>],
        cascade: bool,
    ) -> Result<()> {
        let mut details = Vec::new();
        for routine in routines {
            let earlier = self.notices.len();
            let what = self.routine_display_name(routine);
            self.remove_routine(routine)?;
            let dropped = self.notices[earlier..]
                .iter()
                .filter_map(StatementNotice::dropped);
            details
                .extend(dropped.map(|dependent| format!("{dependent} depends on function {what}")));
        }
        match routines {
            _ if cascade || details.is_empty() => Ok(()),
            [only] => Err(has_dependents(
                &format!("function {}", self.routine_display_name(only)),
                &details,
            )),
            _ => Err(has_dependents(SEVERAL, &details)),
        }
    }

    /// Adds the notice that an object, or else the schema in its path, does not exist.
    pub(crate) fn skip_missing(&mut self, path: &Path, object: String) {
        let missing = match path.as_slice() {
            [.., schema, _] if self.schema.namespace_named(&schema.text).is_none() => {
                format!("schema \"{}\"", schema.text)
            }
            _ => object,
        };
        self.notices.push(StatementNotice::skipped(format!(
            "{missing} does not exist"
        )));
    }

    /// Drops a routine and its dependent callers, with a notice for each of these.
    pub(crate) fn remove_routine(&mut self, routine: &Routine) -> Result<()> {
        if !self.schema.routines.contains_key(&routine.id) {
            return Ok(());
        }
        self.drop_operators_where(|object| object.function() == Some(routine.id))?;
        let object = ObjectRef::Routine(routine.id);
        let calls = |sql: &StoredSql| sql.depends_on(object);
        self.drop_views_using("", true, |view| calls(&view.query))?;
        let mut dropped = self.drop_callers(CallTarget::Object(object))?;
        for table in self.schema.triggers.clone().keys() {
            dropped.extend(self.drop_triggers(*table, |trigger| {
                trigger.routine == routine.id || trigger.condition.iter().any(calls)
            })?);
        }
        self.notices
            .extend(dropped.iter().cloned().map(StatementNotice::Cascade));
        self.change(SchemaChange::DropRoutine(routine.id))?;
        let is_caller = |other: &&Arc<Routine>| {
            let mut defaults = other
                .parameters
                .iter()
                .flat_map(|parameter| &parameter.default);
            defaults.any(calls) || other.callees().any(|callee| callee == routine.id)
        };
        while let Some(other) = self.schema.routines.values().find(is_caller).cloned() {
            self.notices.push(StatementNotice::Cascade(format!(
                "function {}",
                self.routine_display_name(&other)
            )));
            self.remove_routine(&other)?;
        }
        Ok(())
    }

    /// Drops the routines whose types, tables or views the statement has dropped. Without
    /// CASCADE, they are an error.
    pub(crate) fn drop_routines_without_types(&mut self, cascade: bool) -> Result<()> {
        let before = self.binding.schema;
        for routine in before.routines.values() {
            let is_gone = |oid: &u32| {
                pseudo_type_name(*oid).is_none() && self.schema.type_with(*oid).is_none()
            };
            let gone = routine
                .types()
                .find(is_gone)
                .and_then(|oid| before.type_with(oid));
            let Some(ty) = gone else {
                continue;
            };
            if !self.schema.routines.contains_key(&routine.id) {
                continue;
            }
            let name = self.type_display_name(ty.element());
            let routine_name = self.routine_display_name(routine);
            if !cascade {
                let kind = before
                    .table_of_type(ty.oid())
                    .map_or("type", |table| before.kind_of(table.id.0));
                let detail = format!(
                    "function {routine_name} depends on type {}",
                    self.type_display_name(&ty)
                );
                return Err(has_dependents(&format!("{kind} {name}"), &[detail]));
            }
            self.notices
                .push(StatementNotice::Cascade(format!("function {routine_name}")));
            self.remove_routine(routine)?;
        }
        Ok(())
    }
}
