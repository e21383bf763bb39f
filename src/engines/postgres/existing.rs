//! Reads the tables of the schema `public` for the REST API of an agent.

use futures::future::BoxFuture;
use pyql_catalog::schema::Action;
use pyql_engine::StorageError;
use pyql_expression::function::names::with_modifier;
use pyql_introspection::definitions::Importance;
use pyql_introspection::{Column, Constraint, ConstraintKind, Existing, Identity, Index, Table};
use pyql_types::Type;

use super::errors::RowFields;
use super::protocol::Row;
use super::session::Session;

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

/// Constraints, except exclusions, with their columns and those of the parent.
const CONSTRAINTS: &str = "
SELECT t.relname::text, k.conname::text, k.contype::text,
    pg_get_constraintdef(k.oid),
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

/// Reads all tables in one snapshot.
pub(super) fn read(session: &mut Session) -> BoxFuture<'_, Result<Existing, StorageError>> {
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
async fn read_snapshot(session: &mut Session) -> Result<Existing, StorageError> {
    let mut found = Existing::default();
    for row in session.fetch(COLUMNS, Vec::new()).await? {
        add_column(&mut found, &row)?;
    }
    for row in session.fetch(CONSTRAINTS, Vec::new()).await? {
        add_constraint(&mut found, &row)?;
    }
    for row in session.fetch(INDEXES, Vec::new()).await? {
        add_index(&mut found, &row)?;
    }
    Ok(found)
}

/// Reads a column, or a table that has none.
fn add_column(found: &mut Existing, row: &Row) -> Result<(), StorageError> {
    let table: String = row.field(0)?;
    if found.tables.last().is_none_or(|last| last.name != table) {
        found.tables.push(Table {
            name: table,
            ..Table::default()
        });
    }
    let Some(name) = row.field::<Option<String>>(1)? else {
        return Ok(());
    };
    let declared: String = row.field(4)?;
    let numbering: &str = row.field(6)?;
    let generation: &str = row.field(7)?;
    let expression: Option<String> = row.field(8)?;
    let column = Column {
        name,
        ty: stored_type(row.field(2)?, row.field(3)?, &declared),
        declared,
        not_null: row.field(5)?,
        default: if generation.is_empty() {
            expression
        } else {
            None
        },
        identity: (!numbering.is_empty()).then_some(Identity {
            always: numbering == "a",
        }),
        ..Column::default()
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

fn add_constraint(found: &mut Existing, row: &Row) -> Result<(), StorageError> {
    let table: String = row.field(0)?;
    let name: String = row.field(1)?;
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
    if let Some(table) = tables.find(|candidate| candidate.name == table) {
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
    let table: String = row.field(0)?;
    let name: String = row.field(1)?;
    let unique: bool = row.field(2)?;
    let definition: String = row.field(4)?;
    let complex: bool = row.field(5)?;
    let columns: Vec<String> = row.field(6)?;
    let mut tables = found.tables.iter_mut();
    if let Some(table) = tables.find(|candidate| candidate.name == table) {
        table.indexes.push(Index {
            name,
            unique,
            columns: (!complex).then_some(columns),
            definition,
            importance: Importance::Usable,
        });
    }
    Ok(())
}
