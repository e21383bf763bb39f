//! The FORCE options and the WHERE clause of COPY.

use pyql_base::error::{Error, Result, SqlState};
use pyql_expression::visit;
use pyql_parser::keywords::{CopyForce, CopyFormat};
use pyql_parser::syntax::{Copy, CopySource};
use pyql_plan::statement::{Copy as Planned, CopyDirection};

use crate::Binder;
use crate::names::scope::{Clause, Item, Scope};

impl Binder<'_> {
    pub(crate) fn force_columns(&self, copy: &Copy, planned: &mut Planned) -> Result<()> {
        let copied: Vec<&String> = match &planned.direction {
            CopyDirection::In { table, columns, .. } => columns
                .iter()
                .map(|position| &table.columns[*position].name)
                .collect(),
            CopyDirection::Out { query } => {
                query.columns.iter().map(|column| &column.name).collect()
            }
        };
        for (force, names) in &copy.forced {
            let (option, direction) = match force {
                CopyForce::Quote => ("FORCE_QUOTE", "FROM"),
                CopyForce::NotNull => ("FORCE_NOT_NULL", "TO"),
                CopyForce::Null => ("FORCE_NULL", "TO"),
            };
            if copy.format != CopyFormat::Csv {
                let message = format!("COPY {option} requires CSV mode");
                return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
            if copy.from == (*force == CopyForce::Quote) {
                let message = format!("COPY {option} cannot be used with COPY {direction}");
                return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
            }
            if names.is_none() {
                planned
                    .forced
                    .extend((0..copied.len()).map(|position| (*force, position)));
            }
            for name in names.iter().flatten() {
                let position = copied.iter().position(|column| **column == name.text);
                let position = position.ok_or_else(|| self.not_copied(copy, option, &name.text))?;
                planned.forced.insert((*force, position));
            }
        }
        Ok(())
    }

    fn not_copied(&self, copy: &Copy, option: &str, name: &str) -> Error {
        let table = match &copy.source {
            CopySource::Table(path, _) => self.find_table(path).ok().flatten(),
            CopySource::Query(_) => None,
        };
        if table.is_some_and(|table| table.column_named(name).is_some()) {
            let option = option.to_uppercase().replace(' ', "_");
            let message = format!("{option} column \"{name}\" not referenced by COPY");
            return Error::new(SqlState::INVALID_COLUMN_REFERENCE, message);
        }
        let of = table
            .map(|table| format!(" of relation \"{}\"", table.name))
            .unwrap_or_default();
        Error::new(
            SqlState::UNDEFINED_COLUMN,
            format!("column \"{name}\"{of} does not exist"),
        )
    }

    pub(crate) fn filter_copy(&mut self, copy: &Copy, planned: &mut Planned) -> Result<()> {
        let (Some(filter), CopyDirection::In { table, .. }) = (&copy.filter, &planned.direction)
        else {
            return Ok(());
        };
        let relation = self.relation();
        self.scopes.push(Scope {
            items: vec![Item::table(table, relation, None)],
            relations: vec![relation],
            clause: Clause::CopyWhere,
            ..Scope::default()
        });
        let condition = self.condition(filter, "WHERE")?;
        let mut is_generated = false;
        visit::columns(&condition, &mut |_, at| {
            is_generated |= table.columns[at].generated.is_some()
        });
        if is_generated {
            let message = "generated columns are not supported in COPY FROM WHERE conditions";
            return Err(Error::new(SqlState::INVALID_COLUMN_REFERENCE, message));
        }
        planned.filter = Some(Box::new((condition, relation)));
        self.scopes.pop();
        Ok(())
    }
}
