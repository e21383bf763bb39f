//! Translates the schema changes that SQLite can make without building a table anew.

use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Column, ForeignKey, Index, Namespace, Schema, Table};
use pyql_expression::stored;
use pyql_source::engine::{SchemaStep, Translation};
use pyql_source::layout::StoredColumn;
use pyql_types::id::ColumnId;
use pyql_types::name::{joined, quote};
use pyql_types::settings::Io;
use pyql_types::{Type, Value, text};

use super::typing::DIGITS_TYPE;
use super::values;

pub(super) fn translate(step: SchemaStep<'_>) -> Translation<Vec<String>> {
    if step.stays_in_cluster() {
        return Ok(Vec::new());
    }
    step.keeps_limits()?;
    step.declares_no_collation()?;
    let table = step
        .change
        .table()
        .and_then(|id| step.before.table(id).or(step.after.table(id)));
    let table = table
        .filter(|table| table.namespace == Namespace::Public)
        .ok_or("schemas, views, functions or types")?;
    let name = quote(&table.name);
    let alter = |change: String| vec![format!("ALTER TABLE {name} {change}")];
    let last = step.last.table(table.id);
    // The foreign keys of new tables and columns are a part of their definitions.
    let is_new = |key: &ForeignKey| {
        key.columns.iter().all(|column| {
            step.first
                .table(table.id)
                .is_none_or(|first| first.column(*column).is_none())
        })
    };
    Ok(match step.change {
        SchemaChange::CreateTable(_) => create(table, last.unwrap_or(table), step.last)?,
        SchemaChange::DropTable(_) => vec![format!("DROP TABLE {name}")],
        SchemaChange::RenameTable { name, .. } => alter(format!("RENAME TO {}", quote(name))),
        SchemaChange::RenameColumn { column, name, .. } => alter(format!(
            "RENAME {} TO {}",
            names(table, &[*column]),
            quote(name)
        )),
        SchemaChange::AddColumn { column, fill, .. } => {
            if column.identity.is_some()
                || fill.is_null() && (column.not_null || column.default.is_some())
            {
                return Err("a new column without a constant for the existing rows".to_owned());
            }
            let key = last.and_then(|table| {
                table
                    .foreign_keys
                    .iter()
                    .find(|key| key.columns == [column.id])
            });
            let reference = key.map(|key| reference(key, step.last)).unwrap_or_default();
            alter(format!(
                "ADD {} {reference}",
                definition(column, false, Some(fill))?
            ))
        }
        SchemaChange::DropColumn { column, .. } => {
            alter(format!("DROP {}", names(table, &[*column])))
        }
        SchemaChange::AddIndex { index, .. } => vec![create_index(table, index)?],
        SchemaChange::DropIndex { index, .. } => {
            let index = table
                .indexes
                .iter()
                .find(|candidate| candidate.id == *index && !candidate.constraint)
                .ok_or("dropping a unique constraint")?;
            vec![format!("DROP INDEX IF EXISTS {}", quote(&index.name))]
        }
        SchemaChange::AddForeignKey { key, .. } if is_new(key) => Vec::new(),
        // The floats of a decimal column would not keep more digits.
        SchemaChange::SetType { ty, .. }
            if step.change.only_widens(step.before) && !matches!(ty, Type::Numeric(_)) =>
        {
            Vec::new()
        }
        SchemaChange::Validate { .. } => Vec::new(),
        _ => return Err("this change of a table, for which SQLite has no statement".to_owned()),
    })
}

fn names(table: &Table, columns: &[ColumnId]) -> String {
    joined(
        columns
            .iter()
            .filter_map(|column| table.column(*column))
            .map(|column| quote(&column.name)),
    )
}

fn create(table: &Table, last: &Table, schema: &Schema) -> Translation<Vec<String>> {
    if !table.checks.is_empty() {
        return Err("a check".to_owned());
    }
    let key = table.primary_key().unwrap_or_default();
    let is_numbered = |column: &Column| {
        schema
            .sequences_of(table.id)
            .any(|sequence| sequence.owner == Some((table.id, column.id)))
    };
    let mut parts = Vec::new();
    for (_, column) in table.visible() {
        let constant = column
            .default
            .as_ref()
            .map(|default| constant(&stored::text(default, None, schema), &column.ty));
        parts.push(match constant {
            _ if is_numbered(column) && key == [column.id] => {
                format!("{} INTEGER PRIMARY KEY AUTOINCREMENT", quote(&column.name))
            }
            _ if is_numbered(column) => {
                return Err("a numbered column that is not the primary key".to_owned());
            }
            Some(Err(text))
                if text.to_lowercase().contains("now()")
                    || text.eq_ignore_ascii_case("current_timestamp") =>
            {
                definition(column, true, None)? + " DEFAULT CURRENT_TIMESTAMP"
            }
            Some(Err(text)) => return Err(format!("the default {text}")),
            constant => definition(column, true, constant.and_then(Result::ok).as_ref())?,
        });
    }
    if !key.is_empty() && !table.visible().any(|(_, column)| is_numbered(column)) {
        parts.push(format!("PRIMARY KEY ({})", names(table, &key)));
    }
    let keys = last.foreign_keys.iter().filter(|key| {
        key.columns
            .iter()
            .all(|column| table.column(*column).is_some())
    });
    parts.extend(keys.map(|key| {
        format!(
            "FOREIGN KEY ({}) {}",
            names(table, &key.columns),
            reference(key, schema)
        )
    }));
    let create = Ok(format!(
        "CREATE TABLE {} ({})",
        quote(&table.name),
        joined(parts)
    ));
    [create]
        .into_iter()
        .chain(table.indexes.iter().map(|index| create_index(table, index)))
        .collect()
}

/// The value of a default, or its text if it is no constant.
fn constant(sql: &str, ty: &Type) -> Result<Value, String> {
    let quoted = sql
        .strip_prefix('\'')
        .and_then(|rest| rest.rsplit_once('\''))
        .map(|(text, _)| text.replace("''", "'"));
    let is_word = sql.starts_with(char::is_alphabetic) && !matches!(sql, "true" | "false");
    let value = text::input(quoted.as_deref().unwrap_or(sql), ty, Io::stored()).ok();
    match value {
        Some(value) if !is_word && !sql.contains("||") => Ok(value),
        _ => Err(sql.to_owned()),
    }
}

fn definition(
    column: &Column,
    is_in_new_table: bool,
    default: Option<&Value>,
) -> Translation<String> {
    let ty = &column.ty;
    let declared = match ty {
        _ if column.generated.is_some() || column.domain.is_some() => {
            return Err("generated columns and domains".to_owned());
        }
        // SQLite numbers the rows of a key with the type INTEGER.
        _ if ty.is_integer() => "BIGINT",
        _ if ty.is_citext() => "TEXT COLLATE NOCASE",
        Type::Float4 | Type::Float8 => "REAL",
        Type::Numeric(_) => DIGITS_TYPE,
        Type::Bool => "BOOLEAN",
        Type::Bytea => "BLOB",
        Type::Date => "DATE",
        Type::Time(_) => "TIME",
        Type::Timestamp(_) | Type::Timestamptz(_) => "TIMESTAMP",
        _ => "TEXT",
    };
    let form = match ty {
        Type::Numeric(_) => values::DIGITS,
        Type::Timestamptz(Some(0)) => "0",
        _ => "",
    };
    let stored = StoredColumn {
        form: form.to_owned(),
        ..StoredColumn::plain(&column.name, ty.clone())
    };
    let default = default
        .filter(|value| !value.is_null())
        .map(|value| match value {
            Value::Float(number) if number.is_finite() => Some(format!("{number:?}")),
            value => {
                values::literal(&stored, value).filter(|literal| !literal.contains(values::REAL))
            }
        });
    let default = default
        .map(|literal| {
            literal
                .map(|literal| format!(" DEFAULT {literal}"))
                .ok_or("this default")
        })
        .transpose()?;
    let not_null = if column.not_null && (is_in_new_table || default.is_some()) {
        " NOT NULL"
    } else {
        ""
    };
    Ok(format!(
        "{} {declared}{not_null}{}",
        stored.name,
        default.unwrap_or_default()
    ))
}

fn reference(key: &ForeignKey, schema: &Schema) -> String {
    let parent = schema.table(key.parent).map(|parent| {
        format!(
            "{} ({})",
            quote(&parent.name),
            names(parent, &key.parent_columns)
        )
    });
    let deferral = if key.initially_deferred {
        " DEFERRABLE INITIALLY DEFERRED"
    } else {
        ""
    };
    format!(
        "REFERENCES {} ON DELETE {} ON UPDATE {}{deferral}",
        parent.unwrap_or_default(),
        key.on_delete.words(),
        key.on_update.words()
    )
}

fn create_index(table: &Table, index: &Index) -> Translation<String> {
    let is_plain = index.is_built()
        && !index.is_exclusion()
        && index.predicate.is_none()
        && !index.nulls_not_distinct
        && !index.options.deferrable;
    let columns = match index.plain_columns() {
        Some(columns) if is_plain => columns,
        _ => return Err("this kind of index".to_owned()),
    };
    let kind = if index.unique {
        "UNIQUE INDEX"
    } else {
        "INDEX"
    };
    Ok(format!(
        "CREATE {kind} {} ON {} ({})",
        quote(&index.name),
        quote(&table.name),
        names(table, &columns)
    ))
}
