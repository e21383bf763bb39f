//! Adds, drops and renames constraints and indexes.
//!
//! A constraint need not have a name in the file, or has another name there. Then its columns identify it.

use pyql_base::error::{Error, SqlState};
use pyql_catalog::generated::is_generated;
use pyql_catalog::schema::{Check, ForeignKey, Index, IndexKey, Schema, Table};
use pyql_catalog::stored_sql::StoredSql;
use pyql_introspection::MAX_NAME_BYTES;
use pyql_sqlite::existing::is_carried_check;
use pyql_sqlite::existing::table_sql::{Clause, ClauseKind, IndexSql};
use pyql_types::Type;
use pyql_types::id::{ColumnId, ObjectId};
use pyql_types::name::quote;

use super::Result;
use super::definitions::names;
use super::rebuild::TableEditor;
use crate::probes::texts;
use crate::spelling;

pub(super) fn check_with(table: &Table, id: ObjectId) -> Option<&Check> {
    table.checks.iter().find(|check| check.id == id)
}

pub(super) fn index_with(table: &Table, id: ObjectId) -> Option<&Index> {
    table.indexes.iter().find(|index| index.id == id)
}

/// The columns that an expression reads, in the order of the table.
pub(super) fn used_columns(table: &Table, sql: &StoredSql) -> Vec<ColumnId> {
    let ids = table.columns.iter().map(|column| column.id);
    ids.filter(|id| sql.uses_column(*id)).collect()
}

impl TableEditor<'_> {
    pub(super) fn add_foreign_key(&mut self, key: &ForeignKey) -> Result<()> {
        // New values must be spelled as in the parent.
        for id in &key.columns {
            spelling::forget(
                self.connection,
                self.entries,
                self.old,
                self.old_column(*id)?,
            )?;
        }
        self.sql.add_constraint(&self.new.foreign_key(key)?);
        self.redefine()
    }

    pub(super) fn add_check(&mut self, check: &Check) -> Result<()> {
        if !check.not_valid {
            self.verify(&self.new.condition(check)?)?;
        }
        self.sql.add_constraint(&self.new.check(check)?);
        self.redefine()
    }

    /// Fails unless the rows satisfy a check as SQLite evaluates it.
    pub(super) fn verify(&self, condition: &str) -> Result<()> {
        if self.has_row(&format!("NOT ({condition})"))? {
            let message = format!(
                "in the source, some row of table \"{}\" violates the check {condition}",
                self.old.name
            );
            return Err(Error::new(SqlState::CHECK_VIOLATION, message).into());
        }
        Ok(())
    }

    /// Drops a check, a foreign key or an index. `last` is the schema before the next rows are written.
    pub(super) fn drop_constraint(&mut self, id: ObjectId, last: &Schema) -> Result<()> {
        // All checks of a column go with it, so these need not be told apart.
        let is_dropped = |column| {
            last.table(self.old.id)
                .is_none_or(|table| table.column(column).is_none())
        };
        if let Some(check) = check_with(self.old, id)
            && self.check_clause(check).is_none()
            && used_columns(self.old, &check.expression)
                .into_iter()
                .any(is_dropped)
        {
            return Ok(());
        }
        match self.remove(id)? {
            Some(ClauseKind::Unique) => self.rebuild(),
            _ => self.redefine(),
        }
    }

    /// Drops an index, or removes a clause and returns its kind.
    pub(super) fn remove(&mut self, id: ObjectId) -> Result<Option<ClauseKind>> {
        if let Some(index) = self.stored_index(id)? {
            self.run(&format!("DROP INDEX {}", quote(&index)))?;
            return Ok(None);
        }
        let Some(clause) = self.clause(id)? else {
            return Ok(None);
        };
        self.sql.remove(&clause);

        // SQLite makes one index of equal unique constraints.
        let is_alike = |other: &Index| {
            other.id != id && other.constraint && self.key_names(other) == clause.columns
        };
        if clause.kind == ClauseKind::Unique && !self.old.indexes.iter().any(is_alike) {
            while let Some(twin) = self.key_clause(clause.kind, "", &clause.columns, "") {
                self.sql.remove(&twin);
            }
        }
        Ok(Some(clause.kind))
    }

    pub(super) fn rename_constraint(&mut self, id: ObjectId, name: &str) -> Result<()> {
        if let Some(index) = self.stored_index(id)? {
            let renamed = self
                .index_sql(&index)?
                .renamed(name)
                .ok_or_else(|| format!("renaming index {index}"))?;
            return self.run(&format!("DROP INDEX {}; {renamed}", quote(&index)));
        }
        if let Some(clause) = self.clause(id)? {
            self.sql.rename(&clause, name);
        }
        self.redefine()
    }

    /// The names in the file of the table's indexes from CREATE INDEX.
    pub(super) fn created_indexes(&self) -> Result<Vec<String>> {
        let sql = "SELECT name FROM pragma_index_list(?1, 'main') WHERE origin = 'c' ORDER BY name";
        Ok(texts(self.connection, sql, [&self.old.name])?)
    }

    pub(super) fn index_sql(&self, index: &str) -> Result<IndexSql> {
        let sql = "SELECT sql FROM sqlite_schema WHERE type = 'index' AND name = ?1";
        Ok(IndexSql::parse(
            texts(self.connection, sql, [index])?.concat(),
        ))
    }

    /// The name in the file of an index from CREATE INDEX. An import shortens long names.
    fn stored_index(&self, id: ObjectId) -> Result<Option<String>> {
        let Some(index) = index_with(self.old, id) else {
            return Ok(None);
        };
        let mut names = self.created_indexes()?.into_iter();
        Ok(names.find(|name| name[..name.floor_char_boundary(MAX_NAME_BYTES)] == index.name))
    }

    /// The clause of a constraint; `None` if the file lacks the constraint.
    fn clause(&self, id: ObjectId) -> Result<Option<Clause>> {
        let table = self.old;
        if let Some(check) = check_with(table, id) {
            let unknown = || {
                format!(
                    "a change of check {}, which matches no single CHECK of table {},",
                    check.name, table.name
                )
            };
            return Ok(Some(self.check_clause(check).ok_or_else(unknown)?));
        }
        if let Some(key) = table.foreign_keys.iter().find(|key| key.id == id) {
            let parent = self
                .before
                .table(key.parent)
                .map_or("", |parent| parent.name.as_str());
            return Ok(self.key_clause(
                ClauseKind::ForeignKey,
                &key.name,
                &names(table, &key.columns),
                parent,
            ));
        }
        Ok(match index_with(table, id) {
            Some(index) if index.unique => {
                self.key_clause(ClauseKind::Unique, &index.name, &self.key_names(index), "")
            }
            Some(_) => None,
            None => self.sql.clauses(ClauseKind::PrimaryKey).next().cloned(),
        })
    }

    /// The columns of an index. An import makes an expression of a key with a collation.
    fn key_names(&self, index: &Index) -> Vec<String> {
        let columns = index.columns.iter().flat_map(|part| match &part.key {
            IndexKey::Column(id) => vec![*id],
            IndexKey::Expression(sql, _) => used_columns(self.old, sql),
        });
        names(self.old, &columns.collect::<Vec<_>>())
    }

    /// Finds a key by its columns. It prefers a clause with this name, and then one without a name.
    fn key_clause(
        &self,
        kind: ClauseKind,
        name: &str,
        columns: &[String],
        parent: &str,
    ) -> Option<Clause> {
        let clauses = self.sql.keys(kind, columns, parent);
        clauses
            .min_by_key(|clause| (clause.name.as_deref() != Some(name), clause.name.is_some()))
            .cloned()
    }

    /// Finds a check by its name, or else by its place among the other checks of the same columns.
    pub(super) fn check_clause(&self, check: &Check) -> Option<Clause> {
        let table = self.old;
        let columns = used_columns(table, &check.expression);
        let names = names(table, &columns);
        let mut clauses: Vec<_> = self.sql.clauses(ClauseKind::Check).collect();
        let mut checks = Vec::new();
        for own in table.checks.iter().filter(|own| !is_generated(&own.name)) {
            let named = clauses
                .iter()
                .position(|clause| clause.name.as_ref() == Some(&own.name));
            match named.map(|at| clauses.remove(at)) {
                Some(clause) if own.id == check.id => return Some(clause.clone()),
                None if used_columns(table, &own.expression) == columns => checks.push(own.id),
                _ => {}
            }
        }
        clauses.retain(|clause| {
            clause.columns.len() == names.len()
                && names.iter().all(|name| clause.columns.contains(name))
        });
        if clauses.len() > checks.len() {
            let imported = as_imported(table);
            clauses.retain(|clause| is_carried_check(&self.sql.expression(clause), &imported));
        }
        if clauses.len() != checks.len() || !checks.contains(&check.id) {
            return None;
        }
        // The import has created the checks in the order of their clauses.
        let place = checks.iter().filter(|id| **id < check.id).count();
        clauses.get(place).copied().cloned()
    }
}

/// The columns of a table as an import has seen them.
fn as_imported(table: &Table) -> pyql_introspection::Table {
    let columns = table.visible().map(|(_, column)| {
        let ignores_case = column.ty.is_citext();
        pyql_introspection::Column {
            name: column.name.clone(),
            ty: Some(if ignores_case {
                Type::Text
            } else {
                column.ty.clone()
            }),
            ignores_case,
            ..Default::default()
        }
    });
    pyql_introspection::Table {
        name: table.name.clone(),
        columns: columns.collect(),
        ..Default::default()
    }
}
