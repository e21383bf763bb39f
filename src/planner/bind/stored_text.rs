//! Keeps the stored texts of expressions valid when the objects that they name are changed.

use std::sync::Arc;

use pyql_base::error::Result;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{IndexKey, Schema, Table};
use pyql_catalog::user_type::UserType;

use super::callers::Called;
use super::define::Definer;
use super::named_object::{Kind, NamedObject};

/// Changes a text, and returns whether that has made a difference.
type Edit<'a> = &'a dyn Fn(&mut String) -> Result<bool>;

impl Definer<'_> {
    /// Writes the new names of objects into constants such as `'t'::regclass`, and drops what
    /// names a dropped one. Without CASCADE, that is an error.
    pub(super) fn follow_objects(&mut self, cascade: bool) -> Result<()> {
        for named in NamedObject::all_in(&self.schema) {
            let Some(oid) = named.oid(self.binding.context) else {
                continue;
            };
            match [self.binding.schema, &self.schema].map(|it| named.kind.name_of(oid, it)) {
                [Some(old), Some(new)] if old != new => {
                    // Otherwise it could mean a relation of `pg_catalog`.
                    let is_public = named.kind == Kind::Relation && !new.contains('.');
                    let new = if is_public && new.starts_with("pg_") {
                        format!("public.{new}")
                    } else {
                        new
                    };
                    self.edit_texts(&|text| Ok(named.rename(text, &new)))?;
                }
                [Some(old), None] => {
                    let kind = match named.kind {
                        Kind::Relation => self.binding.schema.kind_of(oid),
                        Kind::Type => "type",
                        Kind::Namespace => "schema",
                    };
                    self.drop_namers(&named, &format!("{kind} {old}"), cascade)?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Drops what has the name of the object `what` in its text.
    fn drop_namers(&mut self, named: &NamedObject, what: &str, cascade: bool) -> Result<()> {
        let before = Arc::clone(&self.schema);
        let names_it = |text: &String| named.is_in(text);
        let mut dropped = self.drop_callers(Called::Named(named))?;
        for table in before.triggers.keys() {
            dropped.extend(self.drop_triggers(*table, |it| it.condition.iter().any(names_it))?);
        }
        for routine in before.routines.values() {
            if routine
                .parameters
                .iter()
                .flat_map(|it| &it.default)
                .any(names_it)
            {
                dropped.push(format!("function {}", self.shown_routine(routine)));
                self.remove_routine(routine)?;
            }
        }
        self.report_dropped(&dropped, what, cascade)
    }

    fn edit_texts(&mut self, edit: Edit<'_>) -> Result<()> {
        let before = Arc::clone(&self.schema);
        let mut afterwards = Vec::new();
        for table in before.tables.values() {
            self.withdraw_texts(table, edit, &mut afterwards)?;
        }
        for old in before.types.values() {
            let mut new = UserType::clone(old);
            let checks = new.checks.iter_mut().map(|it| &mut it.expression);
            for text in checks.chain(&mut new.default) {
                edit(text)?;
            }
            if new != **old {
                self.put_types(vec![new])?;
            }
        }
        self.edit_view_defaults(&before, edit)?;
        self.edit_routines(&before, edit)?;
        afterwards.into_iter().try_for_each(|it| self.change(it))
    }

    /// Edits the defaults of parameters and the conditions of triggers.
    pub(super) fn edit_routines(&mut self, before: &Schema, edit: Edit<'_>) -> Result<()> {
        for old in before.routines.values() {
            let mut routine = (**old).clone();
            for text in routine.parameters.iter_mut().flat_map(|it| &mut it.default) {
                edit(text)?;
            }
            self.put_routine(routine)?;
        }
        for table in before.triggers.keys() {
            let mut triggers = self.triggers(*table);
            for text in triggers.iter_mut().flat_map(|it| &mut it.condition) {
                edit(text)?;
            }
            self.put_triggers(*table, triggers)?;
        }
        Ok(())
    }

    pub(super) fn edit_view_defaults(&mut self, before: &Schema, edit: Edit<'_>) -> Result<()> {
        for view in before.view_headings() {
            for column in &view.columns {
                if let Some(mut text) = column.default.clone()
                    && edit(&mut text)?
                {
                    self.put_default(view.id, column.id, Some(text))?;
                }
            }
        }
        Ok(())
    }

    /// Drops the checks and indexes whose texts change, and collects the steps that bring the
    /// new texts.
    pub(super) fn withdraw_texts(
        &mut self,
        of: &Table,
        edit: Edit<'_>,
        afterwards: &mut Vec<SchemaChange>,
    ) -> Result<()> {
        let table = of.id;
        for column in &of.columns {
            if let Some(mut text) = column.generated.clone()
                && edit(&mut text)?
            {
                let set = |generated| SchemaChange::SetGenerated {
                    table,
                    column: column.id,
                    generated,
                };
                self.change(set(None))?;
                afterwards.push(set(Some(text)));
            }
            if let Some(mut text) = column.default.clone()
                && edit(&mut text)?
            {
                afterwards.push(SchemaChange::SetDefault {
                    table,
                    column: column.id,
                    default: Some(text),
                });
            }
        }
        for mut check in of.checks.iter().cloned() {
            if edit(&mut check.expression)? {
                self.change(SchemaChange::DropConstraint {
                    table,
                    constraint: check.id,
                })?;
                afterwards.push(SchemaChange::AddCheck { table, check });
            }
        }
        for old in &of.indexes {
            let mut index = old.clone();
            let keys = index
                .columns
                .iter_mut()
                .filter_map(|part| match &mut part.key {
                    IndexKey::Expression(text, _) => Some(text),
                    IndexKey::Column(_) => None,
                });
            for text in keys.chain(&mut index.predicate) {
                edit(text)?;
            }
            if index != *old {
                self.change(SchemaChange::DropIndex {
                    table,
                    index: index.id,
                })?;
                afterwards.push(SchemaChange::AddIndex { table, index });
            }
        }
        Ok(())
    }
}
