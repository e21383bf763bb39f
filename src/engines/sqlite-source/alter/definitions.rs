//! Writes the SQL for new tables, columns, constraints and indexes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pyql_catalog::generated::is_generated;
use pyql_catalog::schema::{Check, Column, ForeignKey, Index, IndexKey, PrimaryKey, Schema, Table};
use pyql_expression::context::Context;
use pyql_expression::stored;
use pyql_source::engine::Translation;
use pyql_source::import::definition_context;
use pyql_source::layout::{StoredColumn, fits_float};
use pyql_types::Type;
use pyql_types::id::ColumnId;
use pyql_types::name::{joined, quote};

use crate::spelling::new_form;
use crate::typing::DIGITS_TYPE;

/// The clause of a `citext` column.
pub(super) const NOCASE: &str = "COLLATE NOCASE";

/// Translates the definitions of one table.
pub(super) struct Definitions<'a> {
    pub(super) table: &'a Arc<Table>,
    pub(super) context: Context,
    /// The forms of the columns that the file has already.
    pub(super) forms: BTreeMap<ColumnId, String>,
    /// The columns of texts in which the file may also have numbers.
    pub(super) untyped: BTreeSet<ColumnId>,
    pub(super) is_strict: bool,
}

/// The type with which a column is declared. A STRICT table allows only the storage classes.
pub(super) fn declared_type(ty: &Type, is_strict: bool) -> String {
    let (usual, strict) = match ty {
        // SQLite numbers the rows of a key with the type INTEGER.
        _ if ty.is_integer() => ("BIGINT", "INT"),
        Type::Numeric(Some((digits, scale))) if fits_float(ty) && !is_strict => {
            return format!("NUMERIC({digits}, {scale})");
        }
        Type::Numeric(_) if !fits_float(ty) => (DIGITS_TYPE, "TEXT"),
        Type::Float4 | Type::Float8 | Type::Numeric(_) => ("REAL", "REAL"),
        Type::Bool => ("BOOLEAN", "INT"),
        Type::Bytea => ("BLOB", "BLOB"),
        Type::Date => ("DATE", "TEXT"),
        Type::Time(_) => ("TIME", "TEXT"),
        Type::Timestamptz(Some(0)) => ("TIMESTAMP", "INT"),
        Type::Timestamp(_) | Type::Timestamptz(_) => ("TIMESTAMP", "TEXT"),
        _ => ("TEXT", "TEXT"),
    };
    if is_strict { strict } else { usual }.to_owned()
}

/// The names of some columns, without quotes.
pub(super) fn names(table: &Table, columns: &[ColumnId]) -> Vec<String> {
    let found = columns.iter().filter_map(|id| table.column(*id));
    found.map(|column| column.name.clone()).collect()
}

fn list(table: &Table, columns: &[ColumnId]) -> String {
    joined(names(table, columns).iter().map(|name| quote(name)))
}

/// Whether a column is `serial`, or an identity column.
pub(super) fn is_numbered(schema: &Schema, table: &Table, column: &Column) -> bool {
    stored::numbering_sequence(column, schema)
        .is_some_and(|sequence| sequence.owner == Some((table.id, column.id)))
}

/// The column that gets AUTOINCREMENT. SQLite numbers only a primary key of one column.
pub(super) fn numbered_key(schema: &Schema, table: &Table) -> Option<ColumnId> {
    let [only] = table.primary_key()?[..] else {
        return None;
    };
    let column = table.column(only)?;
    (column.ty.is_integer() && is_numbered(schema, table, column)).then_some(only)
}

impl<'a> Definitions<'a> {
    /// Assumes that pyql has created all columns.
    pub(super) fn new(schema: &Arc<Schema>, table: &'a Arc<Table>) -> Definitions<'a> {
        Definitions {
            table,
            context: definition_context(schema),
            forms: BTreeMap::new(),
            untyped: BTreeSet::new(),
            is_strict: false,
        }
    }

    pub(super) fn find(&self, column: ColumnId) -> Translation<&'a Column> {
        Ok(self
            .table
            .column(column)
            .ok_or("a change of a missing column")?)
    }

    pub(super) fn stored(&self, column: &Column) -> StoredColumn {
        let form = self.forms.get(&column.id).cloned();
        StoredColumn {
            form: form.unwrap_or_else(|| new_form(&column.ty)),
            ..StoredColumn::plain(&column.name, column.ty.clone())
        }
    }

    pub(super) fn numbered_key(&self) -> Option<ColumnId> {
        numbered_key(&self.context.schema, self.table)
    }

    /// The statements for the table and its indexes.
    pub(super) fn create_table(&self) -> Translation<String> {
        let table = self.table;
        let mut key = self.primary_key();
        let mut parts = Vec::new();
        for (_, column) in table.visible() {
            parts.push(
                match key.take_if(|_| self.numbered_key() == Some(column.id)) {
                    Some(key) => format!("{} INTEGER {key}", quote(&column.name)),
                    None => self.column(column)?,
                },
            );
        }
        if parts.is_empty() {
            return Err("a table without columns".to_owned());
        }
        parts.extend(key);
        for check in table
            .checks
            .iter()
            .filter(|check| !is_generated(&check.name))
        {
            parts.push(self.check(check)?);
        }
        for key in &table.foreign_keys {
            parts.push(self.foreign_key(key)?);
        }
        let mut sql = format!("CREATE TABLE {} ({});", quote(&table.name), joined(parts));
        for index in &table.indexes {
            sql += &self.index(index)?;
        }
        Ok(sql)
    }

    /// The name, the type and the collation of a column.
    pub(super) fn declared(&self, column: &Column) -> Translation<String> {
        if column.domain.is_some() {
            return Err("a column of a domain".to_owned());
        }
        let mut parts = vec![
            quote(&column.name),
            declared_type(&column.ty, self.is_strict),
        ];
        parts.extend(column.ty.is_citext().then(|| NOCASE.to_owned()));
        Ok(parts.join(" "))
    }

    pub(super) fn column(&self, column: &Column) -> Translation<String> {
        let mut parts = vec![self.declared(column)?];
        parts.extend(column.not_null.then(|| "NOT NULL".to_owned()));
        parts.extend(self.default(column)?);
        parts.extend(self.generated(column)?);
        Ok(parts.join(" "))
    }

    pub(super) fn generated(&self, column: &Column) -> Translation<Option<String>> {
        let Some(sql) = &column.generated else {
            return Ok(None);
        };
        let value = self.translate("the generated value", sql, |bound| {
            self.assigned(bound, column)
        })?;
        Ok(Some(format!("GENERATED ALWAYS AS ({value}) STORED")))
    }

    /// The clause of the primary key. For a [numbered key](numbered_key), it belongs to the column.
    pub(super) fn primary_key(&self) -> Option<String> {
        let PrimaryKey::Declared { name, columns, .. } = &self.table.key else {
            return None;
        };
        let clause = match self.numbered_key() {
            Some(_) => "PRIMARY KEY AUTOINCREMENT".to_owned(),
            None => format!("PRIMARY KEY ({})", list(self.table, columns)),
        };
        Some(if *name == format!("{}_pkey", self.table.name) {
            clause
        } else {
            format!("CONSTRAINT {} {clause}", quote(name))
        })
    }

    pub(super) fn condition(&self, check: &Check) -> Translation<String> {
        self.translate("the check", &check.expression, |bound| self.value(bound))
    }

    pub(super) fn check(&self, check: &Check) -> Translation<String> {
        Ok(format!(
            "CONSTRAINT {} CHECK ({})",
            quote(&check.name),
            self.condition(check)?
        ))
    }

    pub(super) fn foreign_key(&self, key: &ForeignKey) -> Translation<String> {
        if key.columns.len() > 1 && (key.match_full || !key.delete_columns.is_empty()) {
            return Err(
                "a foreign key with MATCH FULL, or with an action for only some columns,"
                    .to_owned(),
            );
        }
        let parent = self
            .context
            .schema
            .table(key.parent)
            .ok_or("a foreign key to a missing table")?;
        let deferral = if key.initially_deferred {
            " DEFERRABLE INITIALLY DEFERRED"
        } else {
            ""
        };
        Ok(format!(
            "CONSTRAINT {} FOREIGN KEY ({}) REFERENCES {} ({}) ON DELETE {} ON UPDATE {}{deferral}",
            quote(&key.name),
            list(self.table, &key.columns),
            quote(&parent.name),
            list(parent, &key.parent_columns),
            key.on_delete.words(),
            key.on_update.words()
        ))
    }

    /// The statement for an index or a unique constraint. It is empty for an index that is no B-tree,
    /// which the release names.
    pub(super) fn index(&self, index: &Index) -> Translation<String> {
        if index.is_exclusion() || index.nulls_not_distinct || index.options.deferrable {
            return Err("EXCLUDE, NULLS NOT DISTINCT or a deferrable unique key".to_owned());
        }
        if !index.is_built() {
            return Ok(String::new());
        }
        let expression = |sql| self.translate("an index with", sql, |bound| self.value(bound));
        let mut keys = Vec::new();
        for part in &index.columns {
            let key = match &part.key {
                IndexKey::Column(id) => list(self.table, &[*id]),
                IndexKey::Expression(sql, _) => expression(sql)?,
            };
            keys.push(if part.descending { key + " DESC" } else { key });
        }
        let condition = index.predicate.as_ref().map(expression).transpose()?;
        Ok(format!(
            "CREATE {}INDEX {} ON {} ({}){};",
            if index.unique { "UNIQUE " } else { "" },
            quote(&index.name),
            quote(&self.table.name),
            joined(keys),
            condition.map_or_else(String::new, |condition| format!(" WHERE {condition}"))
        ))
    }
}
