//! Gives the tables of a replica back to the owner of the database.
//!
//! [`Ordinary`] tables are built beside those of the replica, which are only read. Then one
//! RENAME TABLE exchanges all of them and moves pyql's own tables away. So whenever the agent
//! or the server is killed, the database is either a whole replica or has left.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use pyql_catalog::schema::{CommentTarget, Schema};
use pyql_catalog::{SequenceValue, SequenceValues};
use pyql_db_server::connection::Result;
use pyql_db_server::pages::Pages;
use pyql_engine::StorageError;
use pyql_engine::ownership::{ObjectName, releasable};
use pyql_types::id::{ColumnId, ObjectId, TableId};
use pyql_types::name::{joined, quote};
use pyql_types::settings::Io;
use pyql_types::{Row, text};

use super::column_types::Literal;
use super::errors::{LOCKED, error_number};
use super::fetch::ALL;
use super::layout::Layout;
use super::names::{NAME_CHARACTERS_MAX, folded, table_name};
use super::ordinary::{Ordinary, OrdinaryColumn, TableProfile};
use super::rows::Inserts;
use super::session::Session;
use super::{name_conflicts, ownership, position, switch};

/// The beginning of the names of ordinary tables until they are exchanged.
const DRAFT: &str = "_pyql_draft_";

/// The column with a JSON object of those columns for which the server has no room.
const OTHERS: &str = "pyql_other_columns";

/// The server's errors that are not caused by a definition: a lack of resources, or a killed
/// statement.
const RESOURCE_ERRORS: [u16; 12] = [
    3, 1021, 1026, 1030, 1037, 1041, 1053, 1114, 1226, 1317, 1878, 1927,
];

type Tables = BTreeMap<TableId, Ordinary>;

/// Ends the replica in a database. Foreign keys must not be checked in the session.
pub(super) async fn release(session: &mut Session, sequence_values: &SequenceValues) -> Result<()> {
    let schema = position::load_schema(session).await?;
    let found = ownership::inventory(session, &ownership::table_names(&schema)).await?;
    let schema = releasable(&schema, |table| {
        found.is_marked(&ObjectName::flat(&table_name(table)))
    });
    let old: Vec<String> = schema
        .tables
        .values()
        .map(|table| table_name(table))
        .collect();
    switch::expect_unused(session, &old).await?;
    let schema = Arc::new(schema.without_imports());
    let mut tables = choose_types(session, &schema).await?;
    let mut names = ConstraintNames::load(session).await?;
    for table in tables.values_mut() {
        let mut clauses = create(session, table).await?;
        copy_rows(session, table).await?;
        clauses.extend(table.indexes().iter().map(|index| format!("ADD {index}")));
        alter(session, table, &clauses).await?;
    }
    for table in tables.values() {
        alter(session, table, &foreign_keys(table, &tables, &mut names)).await?;
        // A column that a foreign key changes cannot have a check. The key matters more.
        let clauses = completion(table, &schema, sequence_values, &mut names);
        alter(session, table, &clauses).await?;
    }
    report(&tables, &schema);
    exchange(session, old, &tables).await?;
    finish(session).await;
    tracing::warn!("the database is no replica any more: the tables are ordinary ones");
    Ok(())
}

/// Drops the tables of a release that was not completed.
pub(super) async fn drop_drafts(session: &mut Session) -> Result<()> {
    for name in name_conflicts::tables(session).await? {
        if name.starts_with(DRAFT) {
            session.run(&format!("DROP TABLE {}", quote(&name))).await?;
        }
    }
    Ok(())
}

/// Drops the former tables of a replica, if the database has left.
pub(super) async fn finish(session: &mut Session) {
    let dropped = async {
        let all = name_conflicts::tables(session).await?;
        if all.iter().any(|name| name == "_pyql_position") {
            Ok(())
        } else {
            switch::drop_spares(session).await
        }
    };
    if let Err(error) = dropped.await {
        tracing::warn!(%error, "the tables of the former replica are dropped at the next start");
    }
}

fn draft(table: &Ordinary) -> String {
    format!("{DRAFT}{}", table.table.id)
}

/// Reads all rows, and finds types that hold them.
async fn choose_types(session: &mut Session, schema: &Arc<Schema>) -> Result<Tables> {
    let mut tables = Tables::new();
    for (id, table) in schema.tables.iter() {
        let layout = Layout::of(table);
        let mut pages = Pages::after(None);
        let mut contents = TableProfile::default();
        while let Some(rows) = layout.next_page(session, ALL, &mut pages).await? {
            rows.iter()
                .for_each(|row| contents.add(table, row, session.is_mariadb));
        }
        tables.insert(
            *id,
            Ordinary::of(table, schema, &contents, session.is_mariadb),
        );
    }
    // This ends, since the requirements on each type only grow.
    while widen(&mut tables, schema) {}
    Ok(tables)
}

/// Widens the narrower side of each foreign key. Returns whether there was one.
fn widen(tables: &mut Tables, schema: &Schema) -> bool {
    let mut widen = |(table, column): (TableId, ColumnId), (other, other_column)| {
        let other = tables.get(&other)?.field(other_column)?.clone();
        let table = tables.get_mut(&table)?;
        let is_counted = table
            .counted()
            .is_some_and(|(field, _)| field.column.id == column);
        Some(table.field_mut(column)?.widen(&other, is_counted))
    };
    let mut changed = false;
    for table in schema.tables.values() {
        for key in &table.foreign_keys {
            for (own, other) in key.columns.iter().zip(&key.parent_columns) {
                let child = (table.id, *own);
                let parent = (key.parent, *other);
                changed |= [widen(child, parent), widen(parent, child)].contains(&Some(true));
            }
        }
    }
    changed
}

/// Whether a table has the column [`OTHERS`]. The server needs at least one column.
fn has_others(table: &Ordinary) -> bool {
    !table.others.is_empty() || table.fields.is_empty()
}

/// Creates the empty table. Returns the clauses of ALTER TABLE for what it still lacks.
async fn create(session: &mut Session, table: &mut Ordinary) -> Result<Vec<String>> {
    let columns = table.columns();
    let key = table.primary_key();
    let table = &*table;
    let options = session.table_options();
    let statement = |mut parts: Vec<String>| {
        parts.extend(has_others(table).then(|| format!("{OTHERS} LONGTEXT")));
        parts.extend(table.auto_increment_index());
        format!(
            "CREATE TABLE {} ({}) {options}",
            draft(table),
            joined(parts)
        )
    };
    // The server ignores the case of more letters, so the rows may violate such a key.
    let ids = table.table.primary_key().unwrap_or_default();
    let ignores_case = ids
        .iter()
        .filter_map(|id| table.field(*id))
        .any(|field| field.column.ty.is_citext());
    let whole = statement(columns.iter().chain(&key).cloned().collect());
    if !ignores_case && refusal(session, &whole).await?.is_none() {
        return Ok(Vec::new());
    }
    let bare: Vec<String> = table
        .fields
        .iter()
        .map(OrdinaryColumn::definition)
        .collect();
    session.run(&statement(bare.clone())).await?;
    let completed = columns
        .iter()
        .filter(|column| !bare.contains(column))
        .map(|column| format!("MODIFY {column}"));
    Ok(key
        .iter()
        .map(|key| format!("ADD {key}"))
        .chain(completed)
        .collect())
}

async fn copy_rows(session: &mut Session, table: &Ordinary) -> Result<()> {
    let layout = Layout::of(&table.table);
    let mut pages = Pages::after(None);
    let changed =
        || StorageError::failed(format!("another program writes to table {}", table.name));
    while let Some(rows) = layout.next_page(session, ALL, &mut pages).await? {
        let mut inserts = Inserts::new(format!("INSERT INTO {}", draft(table)));
        for row in &rows {
            let literals = table
                .fields
                .iter()
                .map(|field| field.literal(&row[field.position]));
            let mut literals = literals.collect::<Option<Vec<_>>>().ok_or_else(changed)?;
            literals.extend(has_others(table).then(|| others(table, row)));
            inserts.add(&literals);
        }
        inserts.queue(session).await?;
    }
    session.send().await.map(drop)
}

/// The value of [`OTHERS`].
fn others(table: &Ordinary, row: &Row) -> Literal<'static> {
    let members = table
        .others
        .iter()
        .filter(|position| !row[**position].is_null())
        .map(|position| {
            let column = &table.table.columns[*position];
            (
                column.name.clone(),
                text::to_text(&row[*position], &column.ty, Io::stored()),
            )
        });
    Literal::Text(members.collect::<serde_json::Value>().to_string().into())
}

/// The clauses for checks, the next number and the comment.
fn completion(
    table: &Ordinary,
    schema: &Schema,
    sequence_values: &SequenceValues,
    names: &mut ConstraintNames,
) -> Vec<String> {
    let mut clauses = Vec::new();
    for check in table.checks() {
        match table.check(check) {
            Some(sql) => clauses.push(format!("ADD CONSTRAINT {} {sql}", names.take(&check.name))),
            None => left_out(
                table,
                &format!("check {}: {}", check.name, table.text(&check.expression)),
            ),
        }
    }
    if let Some((_, sequence)) = table.counted() {
        // The server goes on after the highest value in the column, if that is further.
        let first = SequenceValue::before_first(sequence);
        let sequence_value = sequence_values.get(&sequence.id).unwrap_or(&first);
        clauses.push(format!(
            "AUTO_INCREMENT = {}",
            sequence_value
                .last_value
                .saturating_add(sequence_value.is_called.into())
                .max(1)
        ));
        if sequence.increment != 1 || sequence.cycle {
            left_out(table, &format!("the options of sequence {}", sequence.name));
        }
    }
    let comment = schema
        .comments
        .get(&CommentTarget::Relation(ObjectId(table.table.id.0)));
    clauses.extend(comment.map(|text| format!("COMMENT {}", Literal::text(text))));
    clauses
}

fn foreign_keys(table: &Ordinary, all: &Tables, names: &mut ConstraintNames) -> Vec<String> {
    let mut clauses = Vec::new();
    for key in &table.table.foreign_keys {
        match all
            .get(&key.parent)
            .and_then(|parent| table.foreign_key(key, parent, &draft(parent)))
        {
            Some(sql) => clauses.push(format!("ADD CONSTRAINT {} {sql}", names.take(&key.name))),
            None => left_out(table, &format!("foreign key {}", key.name)),
        }
        if key.deferrable || key.match_full {
            left_out(
                table,
                &format!("DEFERRABLE or MATCH FULL of foreign key {}", key.name),
            );
        }
    }
    clauses
}

/// Applies those clauses that the server accepts, if possible all at once.
async fn alter(session: &mut Session, table: &Ordinary, clauses: &[String]) -> Result<()> {
    let statement = |clause: &str| format!("ALTER TABLE {} {clause}", draft(table));
    if clauses.len() > 1
        && refusal(session, &statement(&clauses.join(", ")))
            .await?
            .is_none()
    {
        return Ok(());
    }
    for clause in clauses {
        if let Some(error) = refusal(session, &statement(clause)).await? {
            left_out(table, &format!("{clause}: {error}"));
        }
    }
    Ok(())
}

/// Runs a definition. Returns the reason if the server cannot have it.
async fn refusal(session: &mut Session, sql: &str) -> Result<Option<StorageError>> {
    let is_refusal = |number| !RESOURCE_ERRORS.contains(&number) && !LOCKED.contains(&number);
    match session.run(sql).await {
        Err(error) if error_number(&error).is_some_and(is_refusal) => Ok(Some(error)),
        done => done.map(|()| None),
    }
}

fn left_out(table: &Ordinary, what: &str) {
    tracing::warn!(table = table.name, "left out: {what}");
}

/// Logs the remaining differences from the data cluster.
fn report(tables: &Tables, schema: &Schema) {
    for table in tables.values() {
        table.left_out.iter().for_each(|what| left_out(table, what));
        for OrdinaryColumn {
            name,
            declared,
            reason,
            ..
        } in &table.fields
        {
            if let Some(reason) = reason {
                tracing::warn!(
                    table = table.name,
                    "column {name} becomes {declared}: {reason}"
                );
            }
        }
        if !table.others.is_empty() {
            tracing::warn!(
                table = table.name,
                "the values of the columns without room are in {OTHERS}"
            );
        }
    }
    for view in schema.view_headings() {
        tracing::warn!("left out: view {}", view.qualified());
    }
    let counted: Vec<ObjectId> = tables
        .values()
        .filter_map(|table| Some(table.counted()?.1.id))
        .collect();
    for sequence in schema
        .sequences
        .values()
        .filter(|sequence| !sequence.hidden)
    {
        match counted.iter().filter(|id| **id == sequence.id).count() {
            0 => tracing::warn!("left out: sequence {}", sequence.qualified()),
            1 => {}
            _ => tracing::warn!(
                "the tables that shared sequence {} count separately",
                sequence.qualified()
            ),
        }
    }
}

/// Replaces the `old` tables and pyql's own by the ordinary ones.
async fn exchange(session: &mut Session, old: Vec<String>, tables: &Tables) -> Result<()> {
    let shared = session.config.shared.clone();
    let _exclusive = shared.tables.write().await;
    switch::end_snapshots(session).await?;
    let taken = name_conflicts::tables(session).await?;
    let mut own = Vec::from(position::TABLES.map(|(name, _)| name.to_owned()));
    own.extend(
        taken
            .iter()
            .find(|name| *name == ownership::MAY_REPLACE)
            .cloned(),
    );
    let mut pairs: Vec<_> = old
        .iter()
        .chain(&own)
        .map(|name| (name.clone(), switch::spare_name(session)))
        .collect();
    for table in tables.values() {
        // A table that was stored under its id gets a new name, which the owner may be using.
        let mut name = table.name.clone();
        while !old.contains(&name) && taken.contains(&name) {
            name.push('_');
        }
        pairs.push((draft(table), name));
    }
    switch::rename(session, &pairs).await
}

/// The names of foreign keys, and in MySQL of checks, are unique in a database. The kept tables
/// from which a data cluster was founded still have theirs.
struct ConstraintNames(HashSet<String>);

impl ConstraintNames {
    async fn load(session: &mut Session) -> Result<ConstraintNames> {
        let kinds = if session.is_mariadb {
            "'FOREIGN KEY'"
        } else {
            "'FOREIGN KEY', 'CHECK'"
        };
        let sql = format!(
            "SELECT constraint_name FROM information_schema.table_constraints \
             WHERE table_schema = database() AND constraint_type IN ({kinds})"
        );
        let rows = session.fetch(&sql).await?;
        Ok(ConstraintNames(
            rows.iter()
                .filter_map(|row| row.text(0))
                .map(folded)
                .collect(),
        ))
    }

    /// Returns the quoted name, with a number if it is taken.
    fn take(&mut self, name: &str) -> String {
        let numbered = (2_u32..).map(|number| {
            let ending = format!("_{number}");
            name.chars()
                .take(NAME_CHARACTERS_MAX - ending.len())
                .chain(ending.chars())
                .collect()
        });
        let mut all = std::iter::once(name.to_owned()).chain(numbered);
        quote(
            &all.find(|candidate| self.0.insert(folded(candidate)))
                .unwrap_or_default(),
        )
    }
}
