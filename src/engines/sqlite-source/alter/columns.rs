//! Adds, drops and redefines columns and the primary key.

use pyql_base::error::{Error, SqlState};
use pyql_catalog::schema::Column;
use pyql_sqlite::existing::table_sql::{ClauseKind, TableSql};
use pyql_types::Value;
use pyql_types::id::ColumnId;
use pyql_types::name::quote;

use super::definitions::{names, numbered_key};
use super::rebuild::{TableEditor, stored_sql};
use super::{Result, breaks};
use crate::probes;
use crate::values::literal;

impl TableEditor<'_> {
    /// Keeps a text in double quotes, as in `WHERE state = "active"`, from becoming a new column's name.
    pub(super) fn free_name(&mut self, name: &str) -> Result<()> {
        let sql = "SELECT 1 FROM sqlite_schema WHERE instr(lower(sql), lower(?1)) \
            AND (tbl_name = ?2 COLLATE NOCASE OR type IN ('view', 'trigger') AND instr(lower(sql), lower(?2)))";
        let names = [&quote(name), &self.old.name];
        if self.connection.prepare(sql)?.exists(names)?
            && let Some(column) = self.layout.columns.first()
        {
            // Any rename of a column gives such texts single quotes.
            self.alter(&format!("RENAME {0} TO {0}", column.name))?;
            self.sql = TableSql::parse(stored_sql(self.connection, &self.old.name)?);
        }
        Ok(())
    }

    /// Adds a column that is NULL until the transaction writes its rows.
    pub(super) fn add_unfilled(&self, column: &Column) -> Result<()> {
        self.alter(&format!("ADD {}", self.new.declared(column)?))
    }

    /// Adds a column that is generated, or has the value `fill` in all rows. SQLite gives the rows the
    /// default, so `fill` takes the place of any other default. Returns whether it has.
    pub(super) fn add_column(&mut self, column: &Column, fill: &Value) -> Result<bool> {
        let mut definition = self.new.column(column)?;
        if column.generated.is_some() {
            self.sql.add_column(&definition);
            return self.rebuild().map(|()| false);
        }
        let mut is_replaced = false;
        if !fill.is_null() {
            let constant = self.new.constant_default(column, fill)?;
            is_replaced = self.new.default(column)?.as_ref() != Some(&constant);
            let not_null = if column.not_null { " NOT NULL" } else { "" };
            definition = format!("{}{not_null} {constant}", self.new.declared(column)?);
        }
        self.alter(&format!("ADD {definition}"))?;

        // SQLite may round the digits of a default to another float.
        let stored = self.new.stored(column);
        if matches!(fill, Value::Float(_) | Value::Numeric(_))
            && let Some(exact) = literal(&stored, fill)
        {
            let name = stored.name;
            self.run(&format!(
                "UPDATE {} SET {name} = {exact} WHERE {name} <> {exact}",
                self.layout.name
            ))?;
        }
        Ok(is_replaced)
    }

    pub(super) fn drop_column(&mut self, id: ColumnId) -> Result<()> {
        let name = &self.old_column(id)?.name;
        // These are the indexes and constraints that pyql has not imported.
        for index in self.created_indexes()? {
            if self.index_sql(&index)?.reads(name) {
                self.run(&format!("DROP INDEX {}", quote(&index)))?;
            }
        }
        for kind in [ClauseKind::Check, ClauseKind::ForeignKey] {
            self.sql.set_clause(name, kind, None);
        }
        self.redefine()?;
        self.sql.set_clause(name, ClauseKind::Unique, None);
        self.rebuild()?;
        self.alter(&format!("DROP {}", quote(name)))?;

        // SQLite has first given all texts single quotes, so only this column can be left over.
        match probes::reader_of_quoted_text(self.connection)? {
            Some(object) => Err(breaks(&object, &format!("it reads column {name}"))),
            None => Ok(()),
        }
    }

    /// Sets or drops the default or the numbering of a column.
    pub(super) fn set_default(&mut self, id: ColumnId) -> Result<()> {
        let column = self.new.find(id)?;
        let default = self.new.default(column)?;
        self.sql
            .set_clause(&column.name, ClauseKind::Default, default.as_deref());
        self.follow_numbering()?;
        self.rebuild()
    }

    pub(super) fn set_generated(&mut self, id: ColumnId) -> Result<()> {
        let column = self.new.find(id)?;
        let generated = self.new.generated(column)?;
        self.sql
            .set_clause(&column.name, ClauseKind::Generated, generated.as_deref());
        self.rebuild()
    }

    pub(super) fn set_not_null(&mut self, id: ColumnId) -> Result<()> {
        let column = self.new.find(id)?;
        let name = &column.name;
        if !column.not_null {
            self.sql.set_clause(name, ClauseKind::NotNull, None);
        } else if self.has_row(&format!("{} IS NULL", quote(name)))? {
            let message = format!(
                "column \"{name}\" of relation \"{}\" contains null values",
                self.old.name
            );
            return Err(Error::new(SqlState::NOT_NULL_VIOLATION, message).into());
        } else {
            self.forbid_null(name);
        }
        self.redefine()
    }

    fn forbid_null(&mut self, column: &str) {
        if self.sql.clause_of(column, ClauseKind::NotNull).is_none() {
            self.sql.set_clause(column, ClauseKind::Null, None);
            self.sql
                .set_clause(column, ClauseKind::NotNull, Some("NOT NULL"));
        }
    }

    /// Adds or drops the primary key.
    pub(super) fn set_primary_key(&mut self) -> Result<()> {
        self.edit_primary_key()?;
        self.rebuild()
    }

    /// Edits the primary key if it gains or loses AUTOINCREMENT.
    pub(super) fn follow_numbering(&mut self) -> Result<()> {
        if numbered_key(self.before, self.old) == self.new.numbered_key() {
            return Ok(());
        }
        self.edit_primary_key()
    }

    fn edit_primary_key(&mut self) -> Result<()> {
        // In PostgreSQL, the columns of a key are NOT NULL, and stay so without the key.
        let key = self
            .new
            .table
            .primary_key()
            .or_else(|| self.old.primary_key());
        let columns = names(self.old, &key.unwrap_or_default());
        for column in &columns {
            self.sql.set_clause(column, ClauseKind::PrimaryKey, None);
            self.forbid_null(column);
        }
        let Some(clause) = self.new.primary_key() else {
            self.sql.add_rowid();
            return Ok(());
        };

        match &columns[..] {
            // SQLite numbers only the rowid, so the rowids must become the keys.
            [only] if self.new.numbered_key().is_some() => {
                if let Some(trigger) = self.active_triggers()?.first()
                    && self.differs_from_rowid(only)?
                {
                    let object = format!("the virtual table that trigger {} fills", trigger.name);
                    return Err(breaks(&object, "the rows would get other rowids"));
                }
                self.sql.add_rowid();
                self.sql.set_type(only, "INTEGER");
                self.sql
                    .set_clause(only, ClauseKind::PrimaryKey, Some(&clause));
            }
            [only] if self.sql.is_integer(only) && self.differs_from_rowid(only)? => {
                self.sql.set_type(only, "INT");
                self.sql.add_constraint(&clause);
            }
            _ => self.sql.add_constraint(&clause),
        }
        Ok(())
    }

    fn differs_from_rowid(&self, column: &str) -> Result<bool> {
        match self.rowid() {
            Some(rowid) if self.sql.has_rowid() => {
                self.has_row(&format!("{rowid} IS NOT {}", quote(column)))
            }
            _ => Ok(false),
        }
    }
}
