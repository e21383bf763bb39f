//! Reads the tables of a PostgreSQL database that other programs have created.
//!
//! Only the schema `public` is read. Definitions are taken from the server's
//! own functions, which print them with qualified names because the session has
//! an empty `search_path`.

mod types;
mod unsupported;

use futures::future::BoxFuture;
use pyql_catalog::schema::Action;
use pyql_existing::{
    Column, Comment, Constraint, ConstraintKind, Existing, Identity, Index, Sequence, Table,
    advice_with_statement,
};
use pyql_sqlite::StorageError;
use pyql_types::Type;
use pyql_types::name::{public, quote};
use tokio_postgres::Row;

use super::session::Session;
use crate::errors::RowFields;

pub(super) use types::read_types;
use unsupported::find_unsupported;

/// Tables and their columns. Those of extensions are not read, and neither are
/// the parts of partitioned tables.
const COLUMNS: &str = "
SELECT c.relname::text, a.attname::text, a.atttypid::int8, a.atttypmod,
    format_type(a.atttypid, a.atttypmod), a.attnotnull, a.attidentity::text,
    a.attgenerated::text, pg_get_expr(d.adbin, d.adrelid)
FROM pg_class c
LEFT JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
LEFT JOIN pg_attrdef d ON d.adrelid = c.oid AND d.adnum = a.attnum
WHERE c.relnamespace = 'public'::regnamespace AND c.relkind IN ('r', 'p')
    AND NOT c.relispartition
    AND NOT EXISTS (SELECT FROM pg_depend e WHERE e.classid = 'pg_class'::regclass
        AND e.objid = c.oid AND e.deptype = 'e')
ORDER BY c.relname, a.attnum";

/// The sequences that the user may read, with the columns that own them.
const SEQUENCES: &str = "
SELECT c.relname::text, s.seqtypid::int8, s.seqstart, s.seqincrement, s.seqmin, s.seqmax,
    s.seqcycle, t.relname::text, a.attname::text, coalesce(d.deptype = 'i', false)
FROM pg_sequence s
JOIN pg_class c ON c.oid = s.seqrelid
LEFT JOIN pg_depend d ON d.classid = 'pg_class'::regclass AND d.objid = c.oid
    AND d.refclassid = 'pg_class'::regclass AND d.refobjsubid > 0 AND d.deptype IN ('a', 'i')
LEFT JOIN pg_class t ON t.oid = d.refobjid
LEFT JOIN pg_attribute a ON a.attrelid = d.refobjid AND a.attnum = d.refobjsubid
WHERE c.relnamespace = 'public'::regnamespace
    AND NOT EXISTS (SELECT FROM pg_depend e WHERE e.classid = 'pg_class'::regclass
        AND e.objid = c.oid AND e.deptype = 'e')
    AND has_sequence_privilege(s.seqrelid, 'SELECT')
ORDER BY c.relname";

/// Constraints, except exclusions, with their columns and those of the parent.
/// A foreign key that has followed a kept table refers to the one that has replaced it.
const CONSTRAINTS: &str = "
SELECT t.relname::text, k.conname::text, k.contype::text,
    regexp_replace(pg_get_constraintdef(k.oid), '^(FOREIGN KEY .* REFERENCES )pyql_kept[.]', '\\1public.'),
    ARRAY(SELECT a.attname::text FROM unnest(k.conkey) WITH ORDINALITY AS n (number, place)
        JOIN pg_attribute a ON a.attrelid = k.conrelid AND a.attnum = n.number ORDER BY n.place),
    p.relname::text,
    ARRAY(SELECT a.attname::text FROM unnest(k.confkey) WITH ORDINALITY AS n (number, place)
        JOIN pg_attribute a ON a.attrelid = k.confrelid AND a.attnum = n.number ORDER BY n.place),
    k.confdeltype::text, k.confupdtype::text
FROM pg_constraint k
JOIN pg_class t ON t.oid = k.conrelid
LEFT JOIN pg_class p ON p.oid = k.confrelid
WHERE t.relnamespace = 'public'::regnamespace AND k.contype IN ('p', 'u', 'c', 'f')
ORDER BY t.relname, k.contype = 'f', k.conname";

/// Valid indexes that do not belong to a constraint.
const INDEXES: &str = "
SELECT t.relname::text, i.relname::text, x.indisunique, m.amname::text,
    pg_get_indexdef(i.oid), x.indexprs IS NOT NULL OR x.indpred IS NOT NULL,
    ARRAY(SELECT a.attname::text FROM unnest(x.indkey::int2[]) WITH ORDINALITY AS n (number, place)
        JOIN pg_attribute a ON a.attrelid = t.oid AND a.attnum = n.number
        WHERE n.place <= x.indnkeyatts ORDER BY n.place)
FROM pg_index x
JOIN pg_class t ON t.oid = x.indrelid
JOIN pg_class i ON i.oid = x.indexrelid
JOIN pg_am m ON m.oid = i.relam
WHERE t.relnamespace = 'public'::regnamespace AND x.indisvalid
    AND NOT EXISTS (SELECT FROM pg_constraint k WHERE k.conindid = i.oid
        AND k.contype IN ('p', 'u', 'x'))
ORDER BY t.relname, i.relname";

/// Comments on tables, columns, constraints and indexes, with the names of indexes.
const COMMENTS: &str = "
SELECT c.relname::text, CASE d.objsubid WHEN 0 THEN format('TABLE public.%I', c.relname)
    ELSE format('COLUMN public.%I.%I', c.relname, a.attname) END, NULL, d.description
FROM pg_description d
JOIN pg_class c ON c.oid = d.objoid AND c.relkind = 'r'
LEFT JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = d.objsubid
WHERE d.classoid = 'pg_class'::regclass AND c.relnamespace = 'public'::regnamespace
UNION ALL
SELECT c.relname::text, format('CONSTRAINT %I ON public.%I', k.conname, c.relname), NULL,
    d.description
FROM pg_description d
JOIN pg_constraint k ON k.oid = d.objoid AND k.contype IN ('p', 'u', 'c', 'f')
JOIN pg_class c ON c.oid = k.conrelid AND c.relkind = 'r'
WHERE d.classoid = 'pg_constraint'::regclass AND c.relnamespace = 'public'::regnamespace
UNION ALL
SELECT c.relname::text, format('INDEX public.%I', i.relname), i.relname::text, d.description
FROM pg_description d
JOIN pg_index x ON x.indexrelid = d.objoid
JOIN pg_class i ON i.oid = x.indexrelid
JOIN pg_class c ON c.oid = x.indrelid AND c.relkind = 'r'
WHERE d.classoid = 'pg_class'::regclass AND c.relnamespace = 'public'::regnamespace
ORDER BY 1, 2";

/// The access methods whose indexes a data cluster has. The others cannot be
/// unique and only make searches faster.
const INDEX_METHODS: [&str; 2] = ["btree", "hash"];

/// Reads all tables in one snapshot.
///
/// ```text
/// let mut session = Session::connect(&config, &runtime).await?;
/// let found = existing::read(&mut session).await?;
/// let refusals = found.refusals();
/// let statements = found.ddl();
/// ```
pub fn read(session: &mut Session) -> BoxFuture<'_, Result<Existing, StorageError>> {
    Box::pin(async move {
        session
            .run("BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY")
            .await?;
        let found = read_snapshot(session).await;
        // The session is used again after an error.
        let ended = session.run("ROLLBACK").await;
        let found = found?;
        ended.map(|()| found)
    })
}

/// Reads all tables in the open transaction.
pub(super) async fn read_snapshot(session: &mut Session) -> Result<Existing, StorageError> {
    let mut found = read_types(session).await?;
    let columns = session.fetch(COLUMNS, Vec::new()).await?;
    let sequences = read_sequences(session).await?;
    for row in &columns {
        add_column(&mut found, row, &sequences)?;
    }
    let free = sequences.into_iter().filter(|(_, identity)| !identity);
    found.sequences = free.map(|(sequence, _)| sequence).collect();
    for row in session.fetch(CONSTRAINTS, Vec::new()).await? {
        add_constraint(&mut found, &row)?;
    }
    for row in session.fetch(INDEXES, Vec::new()).await? {
        add_index(&mut found, &row)?;
    }
    for row in session.fetch(COMMENTS, Vec::new()).await? {
        add_comment(&mut found, &row)?;
    }
    find_unsupported(session, &mut found).await?;
    Ok(found)
}

/// Reads a column, or a table that has none.
fn add_column(
    found: &mut Existing,
    row: &Row,
    sequences: &[(Sequence, bool)],
) -> Result<(), StorageError> {
    let table: String = row.field(0)?;
    if found.tables.last().is_none_or(|last| last.name != table) {
        found.tables.push(Table {
            name: table.clone(),
            ..Table::default()
        });
    }
    let Some(name) = row.field::<Option<String>>(1)? else {
        return Ok(());
    };
    let declared: String = row.field(4)?;
    let ty = stored_type(row.field(2)?, row.field(3)?, &declared);
    if ty.is_none() && !found.defines(&declared) {
        found.refuse(
            format!("column {name} of table {table}"),
            format!("a data cluster does not have the type {declared}"),
            advice_with_statement(
                "Drop it, or change its type.",
                &format!(
                    "ALTER TABLE {} ALTER COLUMN {} TYPE text",
                    public(&table),
                    quote(&name)
                ),
            ),
        );
    }
    let (generation, expression): (&str, Option<String>) = (row.field(7)?, row.field(8)?);
    if generation == "v" {
        found.refuse(
            format!("column {name} of table {table}"),
            "it is a virtual generated column",
            "Replace it by a stored one.",
        );
    }
    let numbering: String = row.field(6)?;
    let owner = Some((table, name.clone()));
    let mut identities = sequences.iter().filter(|(_, identity)| *identity);
    let sequence = identities.find(|(sequence, _)| sequence.owner == owner);
    let column = Column {
        ty,
        declared,
        not_null: row.field(5)?,
        default: expression.clone().filter(|_| generation.is_empty()),
        generated: expression.filter(|_| !generation.is_empty()),
        identity: sequence.map(|(sequence, _)| Identity {
            always: numbering == "a",
            sequence: sequence.clone(),
        }),
        name,
    };
    if let Some(table) = found.tables.last_mut() {
        table.columns.push(column);
    }
    Ok(())
}

/// The type with this oid and modifier, if a column of a data cluster may have
/// it.
fn stored_type(oid: i64, modifier: i32, declared: &str) -> Option<Type> {
    let ty = Type::from_oid(u32::try_from(oid).ok()?)?;
    let ty = with_modifier(ty, modifier);
    // The names differ if the type has a modifier that is not supported, such as
    // the fields of an interval.
    let is_known = ty.is_storable() && ty.to_string() == declared;
    // Oids refer to large objects or catalogs that only this database has.
    (is_known && *ty.element() != Type::Oid).then_some(ty)
}

/// Adds PostgreSQL's `atttypmod` to a type.
pub(super) fn with_modifier(ty: Type, modifier: i32) -> Type {
    if modifier < 0 {
        return ty;
    }
    let length = u32::try_from(modifier - 4).ok();
    let digits = u8::try_from(modifier & 0xffff).ok();
    match ty {
        Type::Array(element) => Type::Array(Box::new(with_modifier(*element, modifier))),
        Type::Varchar(_) => Type::Varchar(length),
        Type::Char(_) => Type::Char(length),
        Type::Numeric(_) => {
            let precision = ((modifier - 4) >> 16) & 0xffff;
            // The scale is a signed number of 11 bits.
            let scale = (((modifier - 4) & 0x7ff) ^ 1024) - 1024;
            Type::Numeric(Some((precision as u16, scale as i16)))
        }
        Type::Packed(kind, _) => Type::Packed(kind, Some(modifier as u32)),
        Type::Time(_) => Type::Time(digits),
        Type::Timetz(_) => Type::Timetz(digits),
        Type::Timestamp(_) => Type::Timestamp(digits),
        Type::Timestamptz(_) => Type::Timestamptz(digits),
        Type::Interval(_) => Type::Interval(digits.filter(|digits| *digits <= 6)),
        other => other,
    }
}

/// Reads the sequences, and whether each belongs to an identity column.
async fn read_sequences(session: &mut Session) -> Result<Vec<(Sequence, bool)>, StorageError> {
    let mut sequences = Vec::new();
    for row in session.fetch(SEQUENCES, Vec::new()).await? {
        let ty = u32::try_from(row.field::<i64>(1)?).unwrap_or(0);
        let (table, column): (Option<String>, Option<String>) = (row.field(7)?, row.field(8)?);
        let sequence = Sequence {
            name: row.field(0)?,
            ty: Type::from_oid(ty).unwrap_or(Type::Int8),
            start: row.field(2)?,
            increment: row.field(3)?,
            min: row.field(4)?,
            max: row.field(5)?,
            cycle: row.field(6)?,
            last: 0,
            called: false,
            owner: table.zip(column),
        };
        sequences.push((sequence, row.field(9)?));
    }
    // The catalog does not have the exact position.
    for (sequence, _) in &mut sequences {
        let name = quote(&sequence.name);
        let sql = format!("SELECT last_value, is_called FROM public.{name}");
        session.queue(&sql, Vec::new()).await?;
    }
    for ((sequence, _), rows) in sequences.iter_mut().zip(session.send().await?) {
        if let Some(row) = rows.first() {
            (sequence.last, sequence.called) = (row.field(0)?, row.field(1)?);
        }
    }
    Ok(sequences)
}

fn add_constraint(found: &mut Existing, row: &Row) -> Result<(), StorageError> {
    let (table, name): (String, String) = (row.field(0)?, row.field(1)?);
    let kind = match row.field::<&str>(2)? {
        "p" => ConstraintKind::PrimaryKey,
        "u" => ConstraintKind::Unique,
        "c" => ConstraintKind::Check,
        _ => ConstraintKind::ForeignKey {
            parent: row.field(5)?,
            parent_columns: row.field(6)?,
            on_delete: action(row.field(7)?),
            on_update: action(row.field(8)?),
        },
    };
    let mut tables = found.tables.iter_mut();
    if let Some(table) = tables.find(|it| it.name == table) {
        table.constraints.push(Constraint {
            name: Some(name),
            kind,
            columns: row.field(4)?,
            definition: row.field(3)?,
        });
    }
    Ok(())
}

/// The action with this letter in `pg_constraint`.
fn action(letter: &str) -> Action {
    match letter {
        "r" => Action::Restrict,
        "c" => Action::Cascade,
        "n" => Action::SetNull,
        "d" => Action::SetDefault,
        _ => Action::NoAction,
    }
}

fn add_index(found: &mut Existing, row: &Row) -> Result<(), StorageError> {
    let (table, name): (String, String) = (row.field(0)?, row.field(1)?);
    let method: String = row.field(3)?;
    if !INDEX_METHODS.contains(&method.as_str()) {
        let note = format!("index {name} of table {table} is ignored: its method is {method}");
        found.notes.push(note);
        return Ok(());
    }
    let (unique, definition): (bool, String) = (row.field(2)?, row.field(4)?);
    if !unique && definition.contains(" COLLATE ") {
        let note = format!("index {name} of table {table} is ignored: it has a collation");
        found.notes.push(note);
        return Ok(());
    }
    let complex: bool = row.field(5)?;
    let columns: Vec<String> = row.field(6)?;
    let mut tables = found.tables.iter_mut();
    if let Some(table) = tables.find(|it| it.name == table) {
        table.indexes.push(Index {
            name,
            unique,
            columns: (!complex).then_some(columns),
            definition,
        });
    }
    Ok(())
}

fn add_comment(found: &mut Existing, row: &Row) -> Result<(), StorageError> {
    let comment = Comment {
        table: row.field(0)?,
        object: row.field(1)?,
        text: row.field(3)?,
    };
    let index: Option<String> = row.field(2)?;
    let mut tables = found.tables.iter();
    let table = tables.find(|table| table.name == comment.table);
    let has =
        |index: &String| table.is_some_and(|it| it.indexes.iter().any(|it| it.name == *index));
    // Some indexes are left out.
    if table.is_some() && index.as_ref().is_none_or(has) {
        found.comments.push(comment);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modifiers_are_read_as_they_are_written() {
        let types = [
            Type::Text,
            Type::Numeric(Some((10, 2))),
            Type::Numeric(Some((3, -2))),
            Type::NUMERIC,
            Type::Varchar(Some(20)),
            Type::Char(Some(1)),
            Type::Timestamp(Some(3)),
            Type::Interval(Some(2)),
            Type::INTERVAL,
        ];
        for ty in types {
            let bare = Type::from_oid(ty.oid()).unwrap();
            assert_eq!(with_modifier(bare, ty.modifier()), ty);
        }
    }
}
