//! Generates the SQL that creates the tables and indexes of a schema.
//!
//! Tables, columns and indexes keep their names. Foreign keys and CHECK
//! constraints are not created, because pyql has checked every row, and unique
//! indexes only if they are checked immediately and over plain columns. The
//! others are enforced by side tables in the schema `pyql`, which have the same
//! contents as those of an embedded replica.

use pyql_catalog::index_method::IndexMethod;
use pyql_catalog::schema::{Column, Index, IndexKey, Namespace, PrimaryKey, Table};
use pyql_engine::ownership::LABEL;
use pyql_executor::layout::has_side_table;
use pyql_expression::function::string::quote_literal;
use pyql_types::id::{ColumnId, ObjectId};
use pyql_types::name::{joined, quote};
use pyql_types::{Type, Value};

use super::stored;

/// The qualified name of an index's side table.
pub(super) fn side_table(index: ObjectId) -> String {
    format!("pyql.unique_{index}")
}

pub(super) fn create_side_table(index: ObjectId) -> String {
    let name = side_table(index);
    format!("CREATE TABLE {name} (entry bytea PRIMARY KEY, owner bytea NOT NULL)")
}

/// The type of an array of these values.
pub(super) fn array_type(ty: &Type) -> String {
    if stored::is_listed_as_text(ty) {
        "text[]".to_owned()
    } else {
        format!("{}[]", ty.without_modifier())
    }
}

/// The declared type of a column.
pub(super) fn column_type(ty: &Type) -> String {
    match ty.element() {
        // Versions before 15 refuse such scales.
        Type::Numeric(Some((precision, scale))) if !(0..=*precision as i16).contains(scale) => {
            ty.without_modifier().to_string()
        }
        element if element.is_defined() => column_type(&stored::server_type(ty)),
        element if element.is_string() => format!("{ty} COLLATE \"C\""),
        _ => ty.to_string(),
    }
}

/// The CREATE TABLE statement without indexes. `name` is the qualified name.
pub(super) fn create_table(table: &Table, name: &str) -> String {
    let columns: Vec<String> = table.columns.iter().map(definition).collect();
    format!("CREATE TABLE {name} ({})", columns.join(", "))
}

/// Like [`create_table`], for a table whose rows logical decoding does not show.
pub(super) fn create_unlogged(table: &Table, name: &str) -> String {
    let columns = joined(table.columns.iter().map(definition));
    format!("CREATE UNLOGGED TABLE {name} ({columns})")
}

pub(super) fn definition(column: &Column) -> String {
    let not_null = if column.not_null { " NOT NULL" } else { "" };
    let name = quote(&column.name);
    let ty = column_type(&column.ty);
    format!("{name} {ty}{not_null}")
}

/// The statement that adds the primary key, declared or hidden.
pub(super) fn add_primary_key(table: &Table) -> Option<String> {
    let (name, columns) = match &table.key {
        PrimaryKey::Declared { name, columns, .. } => (name.clone(), &columns[..]),
        PrimaryKey::Hidden { column, .. } => (hidden_key_name(table), std::slice::from_ref(column)),
        PrimaryKey::None => return None,
    };
    Some(format!(
        "ALTER TABLE {} ADD CONSTRAINT {} PRIMARY KEY ({}){}",
        table.qualified(),
        quote(&name),
        names(table, columns),
        folded_key(table).unwrap_or_default()
    ))
}

/// The name of the index in which a primary key with citext is looked up.
fn folded_key_name(table: &Table) -> Option<String> {
    let PrimaryKey::Declared { id, columns, .. } = &table.key else {
        return None;
    };
    let mut columns = columns.iter().filter_map(|id| table.column(*id));
    columns
        .any(|column| column.ty.is_citext())
        .then(|| format!("_pyql_folded_{id}"))
}

pub(super) fn drop_folded_key(table: &Table) -> Option<String> {
    let name = table.namespace.qualify(&folded_key_name(table)?);
    Some(format!("DROP INDEX IF EXISTS {name}"))
}

/// The extra statement that creates the index of [`folded_key_name`].
fn folded_key(table: &Table) -> Option<String> {
    let name = folded_key_name(table)?;
    let columns = table
        .key_positions()
        .into_iter()
        .map(|at| &table.columns[at]);
    let of = table.qualified();
    let keys = joined(columns.map(|column| stored::compared(&quote(&column.name), &column.ty)));
    Some(format!(
        "; CREATE INDEX IF NOT EXISTS {name} ON {of} ({keys})"
    ))
}

/// The name of the constraint on a hidden key, which no client can choose.
fn hidden_key_name(table: &Table) -> String {
    format!("_pyql_key_{}", table.id)
}

/// The name of the primary key's constraint and index.
pub(super) fn key_name(table: &Table) -> String {
    match &table.key {
        PrimaryKey::Declared { name, .. } => name.clone(),
        _ => hidden_key_name(table),
    }
}

/// The CREATE INDEX statement. `None` if the index has other keys than plain
/// columns, or a method that is not built.
pub(super) fn create_index(table: &Table, index: &Index) -> Option<String> {
    if !index.is_built() {
        return None;
    }
    let mut columns = Vec::new();
    for part in &index.columns {
        let IndexKey::Column(id) = &part.key else {
            return None;
        };
        let direction = if part.descending { " DESC" } else { " ASC" };
        let nulls = if part.nulls_first { "FIRST" } else { "LAST" };
        let column = table.column(*id)?;
        let name = stored::compared(&quote(&column.name), &column.ty);
        if index.options.method == IndexMethod::Hash {
            // It has only this column, whose values may be too long for a B-tree.
            let index = quote(&index.name);
            let table = table.qualified();
            return Some(format!(
                "CREATE INDEX {index} ON {table} USING hash ({name})"
            ));
        }

        columns.push(format!("{name}{direction} NULLS {nulls}"));
    }
    let unique = index.unique && !index.options.deferrable && !has_side_table(index);
    Some(format!(
        "CREATE {}INDEX {} ON {} ({})",
        if unique { "UNIQUE " } else { "" },
        quote(&index.name),
        table.qualified(),
        columns.join(", "),
    ))
}

/// Quoted column names, separated by commas.
pub(super) fn names(table: &Table, columns: &[ColumnId]) -> String {
    let columns = columns.iter().filter_map(|id| table.column(*id));
    joined(columns.map(|column| quote(&column.name)))
}

pub(super) fn all_names(table: &Table) -> String {
    joined(table.columns.iter().map(|column| quote(&column.name)))
}

/// Formats a value as an SQL literal of its type.
pub(super) fn literal(value: &Value, ty: &Type) -> String {
    let text = stored::literal_text(value, ty);
    let ty = if stored::is_converted(ty) {
        &stored::server_type(ty)
    } else {
        ty
    };
    format!("'{}'::{ty}", text.replace('\'', "''"))
}

/// The statement that creates a schema. Other programs may have a schema of this name, which is
/// then shared with them.
pub(super) fn create_namespace(namespace: Namespace) -> String {
    let name = quote(namespace.name());
    let block = format!(
        "BEGIN CREATE SCHEMA {name}; COMMENT ON SCHEMA {name} IS '{LABEL}'; \
         EXCEPTION WHEN duplicate_schema THEN END"
    );
    format!("DO {}", quote_literal(&block))
}

/// The statement that drops a schema, unless other programs have created it or use it.
pub(super) fn drop_namespace(namespace: Namespace) -> String {
    if namespace == Namespace::Public {
        return String::new();
    }
    let name = quote(namespace.name());
    let block = format!(
        "BEGIN IF obj_description(to_regnamespace({}), 'pg_namespace') = '{LABEL}' \
         THEN DROP SCHEMA {name}; END IF; \
         EXCEPTION WHEN dependent_objects_still_exist OR insufficient_privilege THEN END",
        quote_literal(&name)
    );
    format!("DO {}", quote_literal(&block))
}

#[cfg(test)]
mod tests {
    use pyql_catalog::schema::IndexColumn;
    use pyql_catalog::stored_sql::StoredSql;
    use pyql_types::id::TableId;

    use super::*;

    fn table() -> Table {
        let column = |id, name: &str, ty, not_null| Column {
            id: ColumnId(id),
            name: name.to_owned(),
            ty,
            not_null,
            default: None,
            identity: None,
            collation: None,
            generated: None,
            domain: None,
            hidden: false,
            is_stored_by_id: false,
        };
        Table {
            id: TableId(16384),
            namespace: Namespace::Public,
            name: "A \"b\"".to_owned(),
            columns: vec![
                column(1, "id", Type::Int8, true),
                column(2, "Name", Type::Varchar(Some(20)), false),
                column(3, "price", Type::Numeric(Some((3, -2))), false),
            ],
            next_column: 4,
            key: PrimaryKey::Hidden {
                column: ColumnId(1),
                sequence: ObjectId(16385),
            },
            indexes: Vec::new(),
            foreign_keys: Vec::new(),
            checks: Vec::new(),
            is_stored_by_id: false,
        }
    }

    #[test]
    fn tables_look_as_declared() {
        let table = table();
        assert_eq!(
            create_table(&table, &table.qualified()),
            "CREATE TABLE public.\"A \"\"b\"\"\" (\"id\" bigint NOT NULL, \
             \"Name\" character varying(20) COLLATE \"C\", \"price\" numeric)"
        );
        assert_eq!(
            add_primary_key(&table).unwrap(),
            "ALTER TABLE public.\"A \"\"b\"\"\" ADD CONSTRAINT \"_pyql_key_16384\" \
             PRIMARY KEY (\"id\")"
        );
        let part = |id, descending| IndexColumn {
            key: IndexKey::Column(ColumnId(id)),
            descending,
            nulls_first: descending,
        };
        let mut index = Index {
            id: ObjectId(16386),
            name: "i".to_owned(),
            columns: vec![part(2, false), part(3, true)],
            unique: true,
            constraint: false,
            nulls_not_distinct: false,
            predicate: None,
            options: Default::default(),
        };
        let columns = "ON public.\"A \"\"b\"\"\" \
                       (\"Name\" ASC NULLS LAST, \"price\" DESC NULLS FIRST)";
        let unique = format!("CREATE UNIQUE INDEX \"i\" {columns}");
        assert_eq!(create_index(&table, &index), Some(unique));
        index.predicate = Some(StoredSql::verbatim("price > 0"));
        let plain = format!("CREATE INDEX \"i\" {columns}");
        assert_eq!(create_index(&table, &index), Some(plain));
    }

    #[test]
    fn literals_are_quoted() {
        let cases = [
            (Value::text("it's \\"), Type::Text, "'it''s \\'::text"),
            (Value::Int(-5), Type::Int2, "'-5'::smallint"),
            (
                Value::Bytes(vec![0, 39].into()),
                Type::Bytea,
                "'\\x0027'::bytea",
            ),
        ];
        for (value, ty, expected) in cases {
            assert_eq!(literal(&value, &ty), expected);
        }
    }
}
