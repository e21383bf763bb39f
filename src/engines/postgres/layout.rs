//! How the server really stores the columns of a table, whether pyql or the user has created it.

use std::collections::HashMap;

use pyql_catalog::schema::{Column, Table};
use pyql_db_server::connection::Result;
use pyql_types::Type;
use pyql_types::id::{ColumnId, TableId};
use pyql_types::name::quote;

use crate::errors::RowFields;
use crate::protocol::Row;
use crate::session::Session;
use crate::stored::{is_converted, server_type};
use crate::values::Parameter;

/// The columns of a table, each with the type below its domains.
const COLUMNS: &str = "
WITH RECURSIVE typed AS (
    SELECT attname, attcollation, atttypid AS declared, atttypid AS base FROM pg_attribute
    WHERE attrelid = to_regclass($1) AND attnum > 0 AND NOT attisdropped
    UNION ALL SELECT attname, attcollation, declared, typbasetype
    FROM typed, LATERAL (SELECT typbasetype FROM pg_type WHERE oid = base AND typtype = 'd' OFFSET 0) AS d)
SELECT attname::text, declared, base, typtype = 'e', typnamespace::regnamespace::text, quote_ident(typname::text),
    (SELECT pg_catalog.format('%s.%I', collnamespace::regnamespace, collname) FROM pg_collation WHERE oid = attcollation),
    (SELECT collisdeterministic FROM pg_collation WHERE oid = attcollation) IS NOT FALSE
FROM typed, LATERAL (SELECT * FROM pg_type WHERE oid = base AND typtype <> 'd' OFFSET 0) AS t";

/// Has a row for an ordinary table. The materialized views of a source do not have pyql's rows.
const TABLE: &str = "
SELECT EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND (indpred IS NOT NULL OR indexprs IS NOT NULL))
FROM pg_class c WHERE oid = to_regclass($1) AND relkind = 'r'";

/// The layouts of the tables that a session has read since the schema last changed.
pub(crate) type Layouts = HashMap<TableId, TableLayout>;

pub(crate) struct TableLayout {
    /// The columns that the server has. An adopted table lacks the hidden key.
    pub(crate) columns: HashMap<ColumnId, ColumnLayout>,
    /// Whether it has a partial index, or an index on expressions.
    pub(crate) has_special_index: bool,
}

pub(crate) struct ColumnLayout {
    /// The quoted name.
    pub(crate) name: String,
    pub(crate) form: Form,
    /// The qualified name of the collation, unless it is "C" or there is none.
    pub(crate) collation: Option<String>,
    /// Whether only identical texts are equal in that collation.
    pub(crate) is_deterministic: bool,
}

/// How the type of a column relates to [`server_type`].
#[derive(PartialEq)]
pub(crate) enum Form {
    Same,
    /// A cast gives that type, as for a domain or a composite type.
    Cast,
    /// The enum with this qualified name.
    Enum(String),
    /// The `citext` of the schema with this quoted name.
    Citext(String),
    /// An opaque type, whose values are what the server prints.
    Opaque,
    /// The import has given the column another type, so the server compares it by other rules.
    Converted,
}

impl ColumnLayout {
    /// Reads a row of [`COLUMNS`]. `None` if the column cannot have the values of the data cluster.
    fn read(column: &Column, listed: &Row) -> Result<Option<ColumnLayout>> {
        let ty = &column.ty;
        let declared: u32 = listed.field(1)?;
        let base: u32 = listed.field(2)?;
        let schema: &str = listed.field(4)?;
        let name: &str = listed.field(5)?;
        let collation: Option<String> = listed.field(6)?;
        let is_deterministic: bool = listed.field(7)?;
        let expected = server_type(ty).oid();
        let form = if ty.is_citext() && !is_deterministic {
            Form::Converted
        } else if declared == expected {
            Form::Same
        } else if ty.is_opaque() {
            Form::Opaque
        } else if ty.is_enum() && listed.field::<bool>(3)? {
            Form::Enum(format!("{schema}.{name}"))
        } else if ty.is_citext() && name == "citext" {
            Form::Citext(schema.to_owned())
        } else if base == Type::Text.oid() && (ty.is_vector() || ty.element().delimiter() != b',') {
            // A mirror has the text of such a value, which no cast reads.
            return Ok(None);
        } else if base == expected || is_converted(ty) || matches!(ty, Type::Array(_)) {
            Form::Cast
        } else if *ty == Type::Text {
            Form::Converted
        } else {
            return Ok(None);
        };
        Ok(Some(ColumnLayout {
            name: quote(&column.name),
            form,
            collation: collation.filter(|collation| collation != "pg_catalog.\"C\""),
            is_deterministic,
        }))
    }

    /// The column as a value of [`server_type`]. `prefix` is the alias of its table with a dot.
    pub(crate) fn value(&self, prefix: &str, ty: &Type) -> String {
        let own = format!("{prefix}{}", self.name);
        match self.form {
            Form::Same => own,
            // The data cluster has what the server prints, from which a cast may differ.
            Form::Converted | Form::Opaque => printed(&own),
            _ => format!("CAST({own} AS {})", server_type(ty)),
        }
    }
}

/// The SQL for what the output function of its type makes of a column. It names the column twice.
pub(crate) fn printed(column: &str) -> String {
    format!("CASE pg_catalog.num_nulls({column}) WHEN 0 THEN pg_catalog.concat({column}) END")
}

/// Reads the layouts that the session does not know yet, in one round trip.
pub(crate) async fn load(session: &mut Session, mut tables: Vec<&Table>) -> Result<()> {
    tables.retain(|table| !session.reader.layouts.contains_key(&table.id));
    if tables.is_empty() {
        return Ok(());
    }
    for table in &tables {
        for sql in [TABLE, COLUMNS] {
            let name = Parameter::bytes(table.qualified().into_bytes());
            session.queue(sql, vec![name]);
        }
    }
    let results = session.send().await?;
    for (table, found) in tables.iter().rev().zip(results.rchunks_exact(2)) {
        let Some(whole) = found[0].first() else {
            continue;
        };
        let mut layout = TableLayout {
            columns: HashMap::new(),
            has_special_index: whole.field(0)?,
        };
        for listed in &found[1] {
            let name: &str = listed.field(0)?;
            if let Some(column) = table.columns.iter().find(|column| column.name == name)
                && let Some(stored) = ColumnLayout::read(column, listed)?
            {
                layout.columns.insert(column.id, stored);
            }
        }
        session.reader.layouts.insert(table.id, layout);
    }
    Ok(())
}

/// The layouts of a mirror with this schema.
#[cfg(test)]
pub(crate) fn of_mirror(schema: &pyql_catalog::schema::Schema) -> Layouts {
    let stored = |column: &Column| ColumnLayout {
        name: quote(&column.name),
        form: Form::Same,
        collation: None,
        is_deterministic: true,
    };
    let layout = |table: &Table| TableLayout {
        columns: table
            .columns
            .iter()
            .map(|column| (column.id, stored(column)))
            .collect(),
        has_special_index: false,
    };
    schema
        .tables
        .values()
        .map(|table| (table.id, layout(table)))
        .collect()
}
