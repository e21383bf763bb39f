//! Finds the tables and columns of a data cluster in the source.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use pyql_catalog::schema::{Column, Schema};
use pyql_db_server::connection::Result;
use pyql_source::layout::{
    ANY_VALUE, Assignment, Layout, Layouts, PLAIN, SEARCHED, StoredColumn, stores_rows,
};
use pyql_types::Type;
use pyql_types::name::joined;
use xxhash_rust::xxh3::xxh3_64;

use super::connection::{SourceConnection, text};
use crate::mirror::staging;

/// The number of groups into which the tables are divided. A schema change is read again with its group.
const GROUPS: u32 = 32;

/// The columns that were read last, in groups of tables by the digest of each group.
#[derive(Default)]
pub(crate) struct KnownColumns(Mutex<Groups>);

type Groups = HashMap<String, Arc<Vec<ListedColumn>>>;

/// The columns of all tables: with the type, the category of its base type, and whether texts sort by
/// their bytes. A domain's base type stands for it, since old rows may violate a NOT VALID check.
/// Each ends with its number and the group of its table.
fn columns_query(is_mirror: bool) -> String {
    // A mirror goes on after the restore of a dump, in which the user's types have other oids.
    let ty = if is_mirror {
        "typnamespace::regnamespace, typname"
    } else {
        "atttypid"
    };
    format!("
    SELECT nspname, relname, attname,
        CASE typtype WHEN 'd' THEN format_type(typbasetype, typtypmod) ELSE format_type(atttypid, atttypmod) END,
        typcategory, attgenerated,
        attcollation = 0 OR collname IN ('C', 'POSIX'), pg_catalog.concat_ws(' ', attname, {ty}, atttypmod, attgenerated),
        attidentity, {EQUALITY}, attnum, c.oid::int8 % {GROUPS}
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    LEFT JOIN pg_attribute ON attrelid = c.oid AND attnum > 0 AND NOT attisdropped
    LEFT JOIN pg_type t ON t.oid = atttypid LEFT JOIN pg_collation l ON l.oid = attcollation
    WHERE relkind IN ('r', 'm') AND c.oid >= 16384 AND relpersistence <> 't'")
}

/// The equality of the type `t` if an extension defines it, and otherwise NULL. The search path may lack
/// the extension's schema, and `=` would then compare a `citext` as text.
pub(super) const EQUALITY: &str = "(SELECT 'OPERATOR(' || pronamespace::regnamespace::text || '.=)' \
    FROM pg_proc WHERE pg_proc.oid = t.typoutput AND pronamespace <> 11)";

type ListedColumn = [String; 10];

/// Lists the columns of all tables. Of a group that is known, the server sends only one row.
async fn list(connection: &mut SourceConnection) -> Result<Groups> {
    let known = connection.config.columns.0.lock().clone();
    let fields = "c1, c2, c3, c4, c5, c6, c7, c8, c9, c10";
    let sql = format!(
        "SELECT digest, {fields} FROM (SELECT *, pg_catalog.row_number() OVER same AS place, \
         (pg_catalog.sum(pg_catalog.hashtextextended(listed::text, 0)) OVER same)::text AS digest \
         FROM ({} OFFSET 0) AS listed ({fields}, number, part) WINDOW same AS (PARTITION BY part)) AS summed \
         WHERE place = 1 OR digest <> ALL (ARRAY[{}]::text[]) ORDER BY number",
        columns_query(connection.is_mirror),
        joined(known.keys().map(|digest| text(digest)))
    );
    let mut read: HashMap<String, Vec<ListedColumn>> = HashMap::new();
    for [digest, column @ ..] in connection.texts::<11>(&sql).await? {
        read.entry(digest).or_default().push(column);
    }
    let complete = |(digest, columns)| {
        let columns = known.get(&digest).cloned().unwrap_or(Arc::new(columns));
        (digest, columns)
    };
    let groups: Groups = read.into_iter().map(complete).collect();
    connection.config.columns.0.lock().clone_from(&groups);
    Ok(groups)
}

pub(super) async fn read(connection: &mut SourceConnection, schema: &Schema) -> Result<Layouts> {
    let groups = list(connection).await?;
    let mut by_table: HashMap<(&str, &str), Vec<&ListedColumn>> = HashMap::new();
    for column in groups.values().flat_map(|group| group.iter()) {
        by_table
            .entry((&column[0], &column[1]))
            .or_default()
            .push(column);
    }
    let layouts = schema
        .tables
        .values()
        .filter(|table| stores_rows(schema, table.id))
        .filter_map(|table| {
            let staged =
                staging::stand_in(table).filter(|copy| by_table.contains_key(&("pyql", copy)));
            let (own, name) = match &staged {
                Some(copy) => (by_table.get(&("pyql", copy))?, format!("pyql.{copy}")),
                None => (
                    by_table.get(&(table.namespace.name(), &table.name))?,
                    table.qualified(),
                ),
            };
            let columns = table.visible().map(|(_, column)| {
                let listed = own.iter().find(|row| row[2] == column.name)?;
                let found = stored(column, listed);
                let is_plain = listed[3] == "text" && column.ty.element().is_defined();
                Some(if is_plain { as_text(found) } else { found })
            });
            let unknown = own.iter().find(|row| {
                !row[2].is_empty() && row[5].is_empty() && table.column_named(&row[2]).is_none()
            });
            let layout = Layout {
                unknown_column: unknown.map(|row| row[2].clone()),
                table: table.clone(),
                own_rows: format!("ONLY {name}"),
                name,
                has_transactions: true,
                defaulted: Vec::new(),
                columns: columns.collect::<Option<_>>()?,
                shape: xxh3_64(
                    own.iter()
                        .map(|row| &*row[7])
                        .collect::<Vec<_>>()
                        .join("\0")
                        .as_bytes(),
                ),
            };
            Some((table.id, Arc::new(layout)))
        });
    Ok(layouts.collect())
}

/// Completes a column in which a mirror stores the values of a user-defined type as their texts.
fn as_text(column: StoredColumn) -> StoredColumn {
    let compared = |value| crate::stored::compared(value, &column.ty);
    StoredColumn {
        matched: (column.ty.is_citext())
            .then(|| format!("{} = {}", compared(PLAIN), compared(SEARCHED))),
        sorted: crate::stored::sorted(PLAIN, &column.ty),
        has_own_order: false,
        ..column
    }
}

fn stored(column: &Column, listed: &ListedColumn) -> StoredColumn {
    let [
        ..,
        declared,
        category,
        generated,
        sorts_by_bytes,
        _,
        identity,
        equality,
    ] = listed;
    let is_text = column.ty.is_string() || column.ty.is_citext();
    // The data cluster has only the text of such a value.
    let is_foreign = is_text && category != "S";
    let lacks_equality = matches!(column.ty.element(), Type::Json)
        || column.ty.opaque_part().is_some()
        || ["point", "xml", "polygon", "jsonpath"]
            .iter()
            .any(|type_name| declared.contains(type_name))
        || category == "C";
    let is_compared = !is_foreign && !lacks_equality;
    StoredColumn {
        form: if category == "C" {
            format!("::{declared}")
        } else {
            String::new()
        },
        compared: is_compared.then_some(PLAIN),
        matched: (is_compared && !equality.is_empty())
            .then(|| format!("{PLAIN} {equality} {SEARCHED}")),
        operator_schema: equality.is_empty().then_some("pg_catalog"),
        exact: format!("({PLAIN})::{declared}::text COLLATE \"C\""),
        sorted: match (is_text, sorts_by_bytes == "t" && !is_foreign) {
            _ if column.ty.is_citext() => "lower(({})::text) COLLATE \"C\"",
            (_, true) => PLAIN,
            (true, false) => "({})::text COLLATE \"C\"",
            (false, false) => "{} COLLATE \"C\"",
        }
        .to_owned(),
        // An extension's `>` may be outside the search path, and would then disagree with ORDER BY.
        has_own_order: !is_foreign && equality.is_empty() && !column.ty.is_citext(),
        // IS NULL also holds for a composite value whose fields are all NULL.
        is_null: if category == "C" {
            "pg_catalog.num_nulls({}) = 1"
        } else {
            "{} IS NULL"
        },
        assignment: match identity.as_str() {
            _ if !generated.is_empty() => Assignment::Never,
            "a" => Assignment::OnInsert,
            _ => Assignment::WhenChanged,
        },
        may_convert: is_foreign.then_some(ANY_VALUE),
        ..StoredColumn::plain(&column.name, column.ty.clone())
    }
}
