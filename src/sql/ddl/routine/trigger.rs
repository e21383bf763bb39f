//! CREATE, ALTER and DROP TRIGGER, and how triggers follow the changes of their tables.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_binder::dotted;
use pyql_binder::expression::trigger_condition::canonical;
use pyql_binder::names::scope::Clause;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::extension::MODDATETIME;
use pyql_catalog::routine::TRIGGER;
use pyql_catalog::schema::{Column, Table};
use pyql_catalog::stored_sql::StoredSql;
use pyql_catalog::trigger::{BUILT_IN, Event, SET_TIME, Trigger};
use pyql_expression::binding::{Binding, NEW, OLD, trigger_condition};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::visit;
use pyql_parser::syntax::{
    CreateTrigger, Name, Path, RoutineKind, Signature, TriggerAction, Triggers,
};
use pyql_types::id::{ObjectId, TableId};

use super::trigger_kind::check_kind;
use crate::planner::DdlPlanner;

impl DdlPlanner<'_> {
    pub(crate) fn create_trigger(&mut self, create: &CreateTrigger) -> Result<()> {
        let table = self.table_with_triggers(&create.table)?;
        check_kind(create, &table, &self.schema)?;
        let condition = self.condition_text(create, &table)?;
        let routine = self.trigger_routine(&create.routine)?;
        self.enter(table.namespace);
        let mut all = self.triggers(table.id);
        let old = all
            .iter()
            .position(|trigger| trigger.name == create.name.text)
            .map(|at| all.remove(at));
        if old.is_some() && !create.or_replace {
            return Err(taken(&create.name, &table));
        }
        for (at, name) in create.columns.iter().enumerate() {
            if create.columns[..at]
                .iter()
                .any(|earlier| earlier.text == name.text)
            {
                let message = format!("column \"{}\" specified more than once", name.text);
                return Err(Error::new(SqlState::DUPLICATE_COLUMN, message));
            }
        }
        let columns = create
            .columns
            .iter()
            .map(|column| Ok(self.column(&table, column)?.id));
        all.push(Trigger {
            columns: columns.collect::<Result<_>>()?,
            id: old
                .as_ref()
                .map_or_else(|| self.object(), |trigger| trigger.id),
            name: create.name.text.clone(),
            is_before: create.is_before,
            is_for_rows: create.is_for_rows,
            events: create.events.clone(),
            condition,
            routine,
            arguments: create.arguments.clone(),
            enabled: 'O',
            options: create.options.clone(),
            comment: old.and_then(|trigger| trigger.comment),
        });
        self.put_triggers(table.id, all)
    }

    fn trigger_routine(&self, path: &Path) -> Result<ObjectId> {
        let name = dotted(path);
        let plain = name.strip_prefix("pg_catalog.").unwrap_or(&name);
        if let Some((last, qualifiers)) = path.split_last()
            && last.text == MODDATETIME
        {
            if self.binder(None, Clause::Where, |binder| {
                Ok(binder.finds(qualifiers, Some(MODDATETIME)))
            })? {
                return Ok(SET_TIME);
            }
        } else if let Some((id, _)) = BUILT_IN.iter().find(|built_in| built_in.1 == plain) {
            return Ok(*id);
        } else if plain == "tsvector_update_trigger_column" {
            return Err(Error::unsupported(format!("the function {name}()")));
        }
        let routine = self.routine(&Signature {
            path: path.clone(),
            types: Some(Vec::new()),
            kind: RoutineKind::Any,
        })?;
        match routine.result {
            TRIGGER => Ok(routine.id),
            _ => Err(invalid(&format!(
                "function {name} must return type trigger"
            ))),
        }
    }

    fn condition_text(
        &self,
        create: &CreateTrigger,
        table: &Arc<Table>,
    ) -> Result<Option<StoredSql>> {
        let Some((expr, written)) = &create.condition else {
            return Ok(None);
        };
        let bound = self.binder(None, Clause::Where, |binder| {
            binder.over_old_and_new(expr, table)
        })?;
        let mut obstacle = None;
        visit::columns(&bound, &mut |row, position| {
            obstacle = obstacle.or(match row {
                _ if !create.is_for_rows => {
                    Some("statement trigger's WHEN condition cannot reference column values")
                }
                OLD if create.events.contains(&Event::Insert) => {
                    Some("INSERT trigger's WHEN condition cannot reference OLD values")
                }
                NEW if create.events.contains(&Event::Delete) => {
                    Some("DELETE trigger's WHEN condition cannot reference NEW values")
                }
                NEW if create.is_before && table.columns[position].generated.is_some() => {
                    Some("BEFORE trigger's WHEN condition cannot reference NEW generated columns")
                }
                _ => None,
            });
        });
        if let Some(message) = obstacle {
            return Err(invalid(message));
        }
        let text = canonical(&bound, table, &self.schema);
        if text.is_none() && visit::any(&bound, &mut |part| part.called_routine().is_some()) {
            return Err(Error::unsupported(
                "a trigger's condition with both a whole row and a user's function",
            ));
        }
        self.resolved(text.as_ref().unwrap_or(written), Some(table))
            .map(Some)
    }

    pub(crate) fn alter_trigger(
        &mut self,
        name: &Name,
        path: &Path,
        action: &TriggerAction,
    ) -> Result<&'static str> {
        let may_lack = *action == TriggerAction::Drop { if_exists: true };
        let relation = format!("relation \"{}\"", dotted(path));
        let is_missing = |table: Arc<Table>| {
            self.schema
                .triggers_of(table.id)
                .iter()
                .all(|trigger| trigger.name != name.text)
        };
        if may_lack && self.heading(path)?.is_none_or(is_missing) {
            let object = match self.locate(path) {
                Some(_) => format!("trigger \"{}\" for {relation}", name.text),
                None => relation,
            };
            self.skip_missing(path, object);
            return Ok("DROP TRIGGER");
        }
        let table = self.table_with_triggers(path)?;
        let mut all = self.triggers(table.id);
        let at = position_of(name, &all, &table)?;
        let tag = match action {
            TriggerAction::Rename(new) if all.iter().any(|trigger| trigger.name == new.text) => {
                return Err(taken(new, &table));
            }
            TriggerAction::Rename(new) => {
                all[at].name.clone_from(&new.text);
                "ALTER TRIGGER"
            }
            TriggerAction::Comment(text) => {
                all[at].comment.clone_from(text);
                "COMMENT"
            }
            TriggerAction::Drop { .. } => {
                all.remove(at);
                "DROP TRIGGER"
            }
        };
        self.put_triggers(table.id, all).map(|()| tag)
    }

    /// The only rules are those that define views.
    pub(crate) fn drop_rule(
        &mut self,
        name: &Name,
        path: &Path,
        if_exists: bool,
    ) -> Result<&'static str> {
        let relation = format!("relation \"{}\"", dotted(path));
        let rule = format!("rule \"{}\" for {relation}", name.text);
        match self.heading(path)? {
            Some(view) if name.text == "_RETURN" && self.schema.views.contains_key(&view.id) => {
                let message = format!(
                    "cannot drop rule _RETURN on view {0} because view {0} requires it",
                    view.name
                );
                return Err(Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message));
            }
            Some(_) if if_exists => self.skip_missing(path, rule),
            None if if_exists => self.skip_missing(path, relation),
            Some(_) => {
                return Err(Error::new(
                    SqlState::UNDEFINED_OBJECT,
                    format!("{rule} does not exist"),
                ));
            }
            None => return Err(self.unknown_relation(path)),
        }
        Ok("DROP RULE")
    }

    /// Runs ENABLE or DISABLE TRIGGER.
    pub(crate) fn switch_triggers(
        &mut self,
        table: &Table,
        which: &Triggers,
        enabled: char,
    ) -> Result<()> {
        let mut all = self.triggers(table.id);
        let positions = match which {
            Triggers::Named(name) => position_of(name, &all, table).map(|at| at..at + 1)?,
            _ => 0..all.len(),
        };
        for trigger in &mut all[positions] {
            trigger.enabled = enabled;
            if !self.is_only {
                self.switch_in_partitions(table.id, trigger.id, enabled)?;
            }
        }
        if *which == Triggers::All {
            self.set_triggers(table, enabled != 'D')?;
        }
        self.put_triggers(table.id, all)
    }

    /// Enables or disables the copies of a trigger in partitions, whose state may differ from the
    /// trigger's.
    fn switch_in_partitions(&mut self, parent: TableId, of: ObjectId, enabled: char) -> Result<()> {
        let schema = &self.schema;
        let partitions = schema.partitions_of(parent).into_iter();
        let copies: Vec<_> = partitions
            .filter_map(|(id, _)| Some((id, schema.heir(id, of)?)))
            .collect();
        for (table, own) in copies {
            let mut all = self.triggers(table);
            for trigger in all.iter_mut().filter(|trigger| trigger.id == own) {
                trigger.enabled = enabled;
            }
            self.put_triggers(table, all)?;
            self.switch_in_partitions(table, own, enabled)?;
        }
        Ok(())
    }

    /// Drops some triggers of a table, and returns their descriptions.
    pub(crate) fn drop_triggers(
        &mut self,
        table: TableId,
        goes: impl Fn(&Trigger) -> bool,
    ) -> Result<Vec<String>> {
        let (going, kept): (Vec<_>, Vec<_>) = self.triggers(table).into_iter().partition(goes);
        let of = self.schema.heading(table).cloned();
        let of = of.ok_or_else(|| Error::internal("a trigger without a table"))?;
        let described = going
            .iter()
            .map(|trigger| self.trigger_in_words(trigger, &of))
            .collect();
        self.put_triggers(table, kept).map(|()| described)
    }

    /// Drops the triggers that use the column `what`. Without CASCADE, they are an error.
    pub(crate) fn drop_triggers_of_column(
        &mut self,
        table: &Arc<Table>,
        column: &Column,
        what: &str,
        cascade: bool,
    ) -> Result<()> {
        let users = self.triggers_using(table, column)?;
        let dropped = self.drop_triggers(table.id, |trigger| {
            users.iter().any(|user| user.id == trigger.id)
        })?;
        self.report_dropped(&dropped, what, cascade)
    }

    /// Fails if a trigger uses a column whose type is to change.
    pub(crate) fn expect_no_trigger_of(&self, table: &Arc<Table>, column: &Column) -> Result<()> {
        self.triggers_using(table, column)?
            .first()
            .map_or(Ok(()), |trigger| {
                let error = Error::new(
                    SqlState::FEATURE_NOT_SUPPORTED,
                    "cannot alter type of a column used in a trigger definition",
                );
                Err(error.detail(format!(
                    "{} depends on column \"{}\"",
                    self.trigger_in_words(trigger, table),
                    column.name
                )))
            })
    }

    fn triggers_using(&self, table: &Arc<Table>, column: &Column) -> Result<Vec<Trigger>> {
        let binding = Binding {
            schema: &self.schema,
            ..self.binding
        };
        let mut users = Vec::new();
        let position = table.position(column.id).unwrap_or_default();
        for trigger in self.triggers(table.id) {
            let condition = trigger
                .condition
                .as_ref()
                .map(|condition| trigger_condition(condition, table, &binding))
                .transpose()?;
            if trigger.columns.contains(&column.id)
                || condition.is_some_and(|condition| names_column(&condition, position))
            {
                users.push(trigger);
            }
        }
        Ok(users)
    }

    /// The tables and views that had triggers: `all`, or those that the statement may have changed.
    fn tables_with_triggers(&self, all: bool) -> Vec<(TableId, Arc<Table>)> {
        let before = self.binding.schema;
        let ids = match before.touched_by(&self.changes) {
            Some(oids) if !all => oids.into_iter().map(TableId).collect::<Vec<_>>(),
            _ => before.triggers.keys().copied().collect(),
        };
        let ids = ids
            .into_iter()
            .filter(|id| before.triggers.contains_key(id));
        ids.filter_map(|id| Some((id, before.heading(id)?.clone())))
            .collect()
    }

    /// Fails if the statement has made the condition of a trigger invalid.
    pub(crate) fn verify_triggers(&self) -> Result<()> {
        let before = self.binding.schema;
        let has_new_objects =
            before.types != self.schema.types || before.extensions != self.schema.extensions;
        let after = Binding {
            schema: &self.schema,
            ..self.binding
        };
        for (id, old) in self.tables_with_triggers(has_new_objects) {
            let heading = self.schema.heading(id);
            let Some(new) = heading.filter(|new| has_new_objects || **new != old) else {
                continue;
            };
            for trigger in self.schema.triggers_of(id) {
                // One that was broken before must not keep others from changing the schema.
                if let Some(sql) = &trigger.condition
                    && let Err(error) = trigger_condition(sql, new, &after)
                    && trigger_condition(sql, &old, &self.binding).is_ok()
                {
                    let what = self.trigger_in_words(trigger, new);
                    let message = format!("cannot make this change because {what} depends on it");
                    return Err(Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                        .detail(error.message().to_owned()));
                }
            }
        }
        Ok(())
    }

    fn table_with_triggers(&self, path: &Path) -> Result<Arc<Table>> {
        let table = self
            .heading(path)?
            .ok_or_else(|| self.unknown_relation(path))?;
        if self.schema.kind_of(table.id.0) == "materialized view" {
            Err(Error::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!("relation \"{}\" cannot have triggers", table.name),
            ))
        } else {
            Ok(table)
        }
    }

    pub(crate) fn triggers(&self, table: TableId) -> Vec<Trigger> {
        self.schema
            .triggers_of(table)
            .iter()
            .map(|trigger| Trigger::clone(trigger))
            .collect()
    }

    pub(crate) fn put_triggers(&mut self, table: TableId, triggers: Vec<Trigger>) -> Result<()> {
        if triggers == self.triggers(table) {
            Ok(())
        } else {
            self.change(SchemaChange::PutTriggers { table, triggers })
        }
    }

    fn trigger_in_words(&self, trigger: &Trigger, table: &Table) -> String {
        format!(
            "trigger {} on {} {}",
            trigger.name,
            self.schema.kind_of(table.id.0),
            self.relation_display_name(table.namespace, &table.name)
        )
    }
}

fn position_of(name: &Name, all: &[Trigger], table: &Table) -> Result<usize> {
    all.iter()
        .position(|parameter| parameter.name == name.text)
        .ok_or_else(|| {
            let message = format!(
                "trigger \"{}\" for table \"{}\" does not exist",
                name.text, table.name
            );
            Error::new(SqlState::UNDEFINED_OBJECT, message)
        })
}

fn taken(name: &Name, table: &Table) -> Error {
    let message = format!(
        "trigger \"{}\" for relation \"{}\" already exists",
        name.text, table.name
    );
    Error::new(SqlState::DUPLICATE_OBJECT, message)
}

fn invalid(message: &str) -> Error {
    Error::new(SqlState::INVALID_OBJECT_DEFINITION, message)
}

/// Whether a condition names a column, other than as part of a whole row.
pub(crate) fn names_column(part: &Expression, position: usize) -> bool {
    match &part.kind {
        ExpressionKind::Column { column, .. } => *column == position,
        ExpressionKind::Record(_) => false,
        _ => pyql_expression::evaluate::walk::children(part)
            .into_iter()
            .any(|child| names_column(child, position)),
    }
}
