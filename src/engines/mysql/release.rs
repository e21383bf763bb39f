//! Gives the tables of a replica back to the owner of the database.
//!
//! [`Ordinary`] tables are built beside those of the replica, which are only read. Then one
//! RENAME TABLE exchanges all of them and moves pyql's own tables away. So whenever the agent
//! or the server is killed, the database is either a whole replica or has left. A rehearsal drops the
//! new tables instead.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use pyql_catalog::consent::MISSING_OBJECTS;
use pyql_catalog::generated::is_generated;
use pyql_catalog::schema::{CommentTarget, ForeignKey, Schema};
use pyql_catalog::source_limits::{is_imported_limit, without_limits};
use pyql_catalog::{SequenceValue, SequenceValues};
use pyql_db_server::connection::Result;
use pyql_db_server::pages::Pages;
use pyql_engine::StorageError;
use pyql_engine::ownership::{ObjectName, releasable};
use pyql_engine::release::{Losses, ReleaseMode, as_row_of, row_holders, without_partitions};
use pyql_types::id::{ColumnId, ObjectId, TableId};
use pyql_types::name::{joined, quote};
use pyql_types::settings::Io;
use pyql_types::{Row, text};

use super::column_types::Literal;
use super::errors::{LOCKED, error_number};
use super::fetch::ALL;
use super::layout::Layout;
use super::names::{NAME_CHARACTERS_MAX, folded, table_name};
use super::ordinary::read_back::{self, Accepted, Constraint};
use super::ordinary::{OTHERS, Ordinary, OrdinaryColumn, TableProfile};
use super::rows::Inserts;
use super::session::Session;
use super::{name_conflicts, ownership, position, switch};

/// The beginning of the names of ordinary tables until they are exchanged.
const DRAFT: &str = "_pyql_draft_";

/// The server's errors that are not caused by a definition: a lack of resources, or a killed
/// statement.
const RESOURCE_ERRORS: [u16; 12] = [
    3, 1021, 1026, 1030, 1037, 1041, 1053, 1114, 1226, 1317, 1878, 1927,
];

type Tables = BTreeMap<TableId, Ordinary>;

/// The key that a table without one gets if the server insists on keys, as with `sql_require_primary_key`.
/// A table can have only one column with AUTO_INCREMENT.
const ROW_NUMBER: &str = "my_row_id BIGINT UNSIGNED NOT NULL AUTO_INCREMENT INVISIBLE PRIMARY KEY";
const ROW_UUID: &str =
    "my_row_id BINARY(16) NOT NULL DEFAULT (unhex(replace(uuid(), '-', ''))) INVISIBLE PRIMARY KEY";

/// Why a definition is left out that was never sent to the server.
const UNKNOWN: &str = "MySQL has no equivalent";

/// The server's error for a duplicate key, and a reason that quotes no row.
const DUPLICATE: u16 = 1062;
const EQUAL_VALUES: &str = "MySQL takes two of its values for equal";

/// The server's error for a comparison of columns with different collations.
const MIXED_COLLATIONS: u16 = 1267;

/// A clause of ALTER TABLE, and what it adds.
struct Clause {
    sql: String,
    object: String,
    /// Whether the table accepts other rows without it, or fills them in another way.
    is_rule: bool,
    constraint: Option<Constraint>,
}

/// Builds the ordinary tables.
struct Builder<'a> {
    session: &'a mut Session,
    /// The schema as the mirror stores it.
    stored: &'a Schema,
    names: ConstraintNames,
    losses: Losses,
    accepted: Accepted,
}

/// Ends the replica in a database. Foreign keys must not be checked in the session.
pub(super) async fn release(
    session: &mut Session,
    sequence_values: &SequenceValues,
    mode: ReleaseMode,
) -> Result<Losses> {
    let logged = position::load_schema(session).await?;
    let found = ownership::inventory(session, &ownership::table_names(&logged)).await?;
    let stored = releasable(&logged, |table| {
        found.is_marked(&ObjectName::flat(&table_name(table)))
    });
    let old: Vec<_> = stored.tables.values().map(|own| table_name(own)).collect();
    switch::expect_unused(session, &old).await?;
    let schema = Arc::new(without_limits(without_partitions(
        &stored.without_imports(),
    )));
    let tables = choose_types(session, &stored, &schema).await?;
    let mut builder = Builder {
        names: ConstraintNames::load(session).await?,
        session,
        stored: &stored,
        losses: Losses::default(),
        accepted: Accepted::default(),
    };
    builder.losses.note_missing_tables(&logged, &stored);
    builder.losses.note_partitions(&stored);
    for table in tables.values() {
        builder.build(table).await?;
    }
    for table in tables.values() {
        let keys = builder.foreign_keys(table, &tables).await?;
        builder.alter(table, &keys).await?;
        // A column that a foreign key changes cannot have a check. The key matters more.
        let clauses = builder.completion(table, &schema, sequence_values);
        builder.alter(table, &clauses).await?;
    }
    let mut losses = builder.losses;
    for table in tables.values() {
        read_back::check(builder.session, table, &draft(table), &builder.accepted).await?;
    }
    report(&tables, &schema, &mut losses);
    if mode == ReleaseMode::Rehearsal {
        drop_drafts(session).await?;
    } else {
        exchange(session, old, &tables).await?;
        finish(session).await;
        tracing::warn!("the database is no replica any more: the tables are ordinary ones");
    }
    Ok(losses)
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
async fn choose_types(
    session: &mut Session,
    stored: &Schema,
    schema: &Arc<Schema>,
) -> Result<Tables> {
    let mut tables = Tables::new();
    for (id, table) in schema.tables.iter() {
        let mut contents = TableProfile::default();
        for holder in row_holders(stored, *id) {
            let layout = Layout::of(holder);
            let mut pages = Pages::after(None);
            while let Some(rows) = layout.next_page(session, ALL, &mut pages).await? {
                for row in rows {
                    contents.add(table, &as_row_of(table, holder, row), session.is_mariadb);
                }
            }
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

impl Builder<'_> {
    /// Creates a table with its rows, its columns' defaults and its indexes.
    async fn build(&mut self, table: &Ordinary) -> Result<()> {
        let columns = table.columns(&mut self.losses);
        let bare: Vec<_> = (table.fields.iter().map(OrdinaryColumn::definition)).collect();
        let mut clauses = Vec::new();
        if !self.fill(table, [&columns, &bare]).await? {
            for ((field, whole), bare) in table.fields.iter().zip(&columns).zip(&bare) {
                let object = format!("the default of column {}", field.column.name);
                clauses.extend(
                    (whole != bare).then(|| Clause::rule(format!("MODIFY {whole}"), object)),
                );
            }
        }
        for (index, clause) in table.indexes() {
            let object = format!("index {}", index.name);
            if index.nulls_not_distinct {
                let part = table.describe(&format!("NULLS NOT DISTINCT of {object}"));
                self.losses.leave_out(&part);
            }
            let added = Clause {
                sql: clause.map_or_else(String::new, |clause| format!("ADD {clause}")),
                object,
                is_rule: (index.unique || index.is_exclusion()) && !is_generated(&index.name),
                constraint: index.unique.then_some(Constraint::Unique),
            };
            if added.sql.is_empty() {
                self.leave_out(table, &added, UNKNOWN);
            } else {
                clauses.push(added);
            }
        }
        self.alter(table, &clauses).await
    }

    /// Creates a table with its rows, and with its primary key if the server can have it. Returns whether
    /// the columns have their `whole` definitions.
    async fn fill(&mut self, table: &Ordinary, [whole, bare]: [&[String]; 2]) -> Result<bool> {
        let declared = table.primary_key();
        let surrogate = table.counted().map_or(ROW_NUMBER, |_| ROW_UUID);
        let keys = declared.as_deref().map(Some).into_iter();
        let mut reason = "MySQL has no room for one of its columns".to_owned();
        let mut refused = None;
        for key in keys.chain([None, Some(surrogate)]) {
            let is_declared = key == declared.as_deref();
            for columns in [whole, bare] {
                refused = self.create(table, columns, key).await?;
                match &refused {
                    None => {
                        self.note_key(table, key, &reason);
                        return Ok(columns == whole);
                    }
                    // The server ignores the case of more letters than pyql.
                    Some(error) if error_number(error) == Some(DUPLICATE) => {
                        EQUAL_VALUES.clone_into(&mut reason);
                        break;
                    }
                    Some(error) if is_declared => reason = error.to_string(),
                    Some(_) => {}
                }
            }
        }
        let reason = refused.map(|error| error.to_string()).unwrap_or_default();
        let name = table.table.flat_name();
        Err(StorageError::failed(format!(
            "the server refuses table {name}: {reason}"
        )))
    }

    fn note_key(&mut self, table: &Ordinary, key: Option<&str>, reason: &str) {
        let name = table.table.flat_name();
        let is_surrogate = key.is_some_and(|key| [ROW_NUMBER, ROW_UUID].contains(&key));
        let primary = (key.is_some() && !is_surrogate).then_some(Constraint::Primary);
        self.accepted.add(table, primary);
        if table.table.primary_key().is_some() && (key.is_none() || is_surrogate) {
            let text = format!("the primary key of table {name} is left out: {reason}");
            self.losses.add("primary-key", &name, text);
        }
        if is_surrogate {
            let text = format!(
                "table {name} gets the invisible primary key my_row_id, since the server demands a key"
            );
            self.losses.note(text);
        }
    }

    /// Creates a table with its rows. Returns the reason if the server cannot have it.
    async fn create(
        &mut self,
        table: &Ordinary,
        columns: &[String],
        key: Option<&str>,
    ) -> Result<Option<StorageError>> {
        let mut parts = columns.to_vec();
        parts.extend(has_others(table).then(|| format!("{OTHERS} LONGTEXT")));
        parts.extend(key.map(str::to_owned));
        parts.extend(table.auto_increment_index());
        let name = draft(table);
        let options = self.session.table_options();
        let create = format!("CREATE TABLE {name} ({}) {options}", joined(parts));
        if let Some(error) = refusal(self.session, &create).await? {
            return Ok(Some(error));
        }
        match self.copy_rows(table).await {
            Err(error) if error_number(&error) == Some(DUPLICATE) => {
                self.session.run(&format!("DROP TABLE {name}")).await?;
                Ok(Some(error))
            }
            copied => copied.map(|()| None),
        }
    }

    async fn copy_rows(&mut self, table: &Ordinary) -> Result<()> {
        let changed =
            || StorageError::failed(format!("another program writes to table {}", table.name));
        for holder in row_holders(self.stored, table.table.id) {
            let layout = Layout::of(holder);
            let mut pages = Pages::after(None);
            while let Some(rows) = layout.next_page(self.session, ALL, &mut pages).await? {
                let mut inserts = Inserts::new(format!("INSERT INTO {}", draft(table)));
                for row in rows {
                    let row = &as_row_of(&table.table, holder, row);
                    let fields = table.fields.iter();
                    let literals = fields.map(|field| field.literal(&row[field.position]));
                    let mut literals = literals.collect::<Option<Vec<_>>>().ok_or_else(changed)?;
                    literals.extend(has_others(table).then(|| others(table, row)));
                    inserts.add(&literals);
                }
                inserts.queue(self.session).await?;
            }
        }
        self.session.send().await.map(drop)
    }

    /// The clauses for checks, the next number and the comment.
    fn completion(
        &mut self,
        table: &Ordinary,
        schema: &Schema,
        sequence_values: &SequenceValues,
    ) -> Vec<Clause> {
        let mut clauses = Vec::new();
        for check in table.checks() {
            let Some(sql) = table.check(check) else {
                self.losses.leave_out_check(&table.table, check, UNKNOWN);
                continue;
            };
            clauses.push(Clause {
                sql: format!("ADD CONSTRAINT {} {sql}", self.names.take(&check.name)),
                object: format!("check {}", check.name),
                is_rule: !is_imported_limit(check),
                constraint: Some(Constraint::Check),
            });
        }
        if let Some((_, sequence)) = table.counted() {
            // The server goes on after the highest value in the column, if that is further.
            let first = SequenceValue::before_first(sequence);
            let value = sequence_values.get(&sequence.id).unwrap_or(&first);
            let next = value.last_value.saturating_add(value.is_called.into());
            let sql = format!("AUTO_INCREMENT = {}", next.max(1));
            clauses.push(Clause::rule(sql, "the next number".to_owned()));
            if sequence.increment != 1 || sequence.cycle {
                let name = &sequence.name;
                self.losses
                    .note(format!("the options of sequence {name} are left out"));
            }
        }
        let target = CommentTarget::Relation(ObjectId(table.table.id.0));
        clauses.extend(schema.comments.get(&target).map(|text| Clause {
            sql: format!("COMMENT {}", Literal::text(text)),
            object: "the comment".to_owned(),
            is_rule: false,
            constraint: None,
        }));
        clauses
    }

    async fn foreign_keys(&mut self, table: &Ordinary, all: &Tables) -> Result<Vec<Clause>> {
        let mut clauses = Vec::new();
        for key in &table.table.foreign_keys {
            let object = format!("foreign key {}", key.name);
            if key.deferrable || key.match_full {
                let part = table.describe(&format!("DEFERRABLE or MATCH FULL of {object}"));
                self.losses.note(format!("{part} is left out"));
            }
            let found = all
                .get(&key.parent)
                .and_then(|parent| Some((table.foreign_key(key, parent, &draft(parent))?, parent)));
            let Some((sql, parent)) = found else {
                self.leave_out(table, &Clause::rule(String::new(), object), UNKNOWN);
                continue;
            };
            let name = self.names.take(&key.name);
            let clause = Clause {
                constraint: Some(Constraint::Foreign),
                ..Clause::rule(format!("ADD CONSTRAINT {name} {sql}"), object)
            };
            if self.has_new_orphans(table, key, parent).await? {
                let reason = "MySQL finds no parent for some rows that spell their key differently";
                self.leave_out(table, &clause, reason);
            } else {
                clauses.push(clause);
            }
        }
        Ok(clauses)
    }

    /// The server does not check the rows, and its collation may differ from that of the key in pyql.
    async fn has_new_orphans(
        &mut self,
        table: &Ordinary,
        key: &ForeignKey,
        parent: &Ordinary,
    ) -> Result<bool> {
        let pairs = key.columns.iter().zip(&key.parent_columns);
        let pairs: Vec<_> = pairs
            .filter_map(|(own, other)| table.field(*own).zip(parent.field(*other)))
            .collect();
        let is_loose = |field: &OrdinaryColumn| {
            field.column.collation.is_some() || field.column.ty.is_citext()
        };
        if key.not_valid || !pairs.iter().any(|(own, _)| is_loose(own)) {
            return Ok(false);
        }
        let mut present = String::new();
        let mut equal = Vec::new();
        for (own, other) in pairs {
            present += &format!("c.{} IS NOT NULL AND ", quote(&own.name));
            equal.push(format!("p.{} = c.{}", quote(&other.name), quote(&own.name)));
        }
        let sql = format!(
            "SELECT 1 FROM {} AS c WHERE {present}NOT EXISTS (SELECT 1 FROM {} AS p WHERE {}) LIMIT 1",
            draft(table),
            draft(parent),
            equal.join(" AND ")
        );
        match self.session.fetch(&sql).await {
            // The server then refuses the key as well.
            Err(error) if error_number(&error) == Some(MIXED_COLLATIONS) => Ok(false),
            found => Ok(!found?.is_empty()),
        }
    }

    /// Applies those clauses that the server accepts, if possible all at once.
    async fn alter(&mut self, table: &Ordinary, clauses: &[Clause]) -> Result<()> {
        let statement = |clause: &str| format!("ALTER TABLE {} {clause}", draft(table));
        let all = statement(&joined(clauses.iter().map(|clause| clause.sql.clone())));
        if clauses.len() > 1 && refusal(self.session, &all).await?.is_none() {
            for clause in clauses {
                self.accepted.add(table, clause.constraint);
            }
            return Ok(());
        }
        for clause in clauses {
            match refusal(self.session, &statement(&clause.sql)).await? {
                Some(error) if error_number(&error) == Some(DUPLICATE) => {
                    self.leave_out(table, clause, EQUAL_VALUES);
                }
                Some(error) => self.leave_out(table, clause, &error.to_string()),
                None => self.accepted.add(table, clause.constraint),
            }
        }
        Ok(())
    }

    fn leave_out(&mut self, table: &Ordinary, clause: &Clause, reason: &str) {
        let text = format!("{} is left out: {reason}", table.describe(&clause.object));
        if clause.is_rule {
            self.losses.add(MISSING_OBJECTS, "", text);
        } else {
            self.losses.note(text);
        }
    }
}

impl Clause {
    fn rule(sql: String, object: String) -> Clause {
        Clause {
            sql,
            object,
            is_rule: true,
            constraint: None,
        }
    }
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

/// Runs a definition. Returns the reason if the server cannot have it.
async fn refusal(session: &mut Session, sql: &str) -> Result<Option<StorageError>> {
    let is_refusal = |number| !RESOURCE_ERRORS.contains(&number) && !LOCKED.contains(&number);
    match session.run(sql).await {
        Err(error) if error_number(&error).is_some_and(is_refusal) => Ok(Some(error)),
        done => done.map(|()| None),
    }
}

/// Records the changed names and types, and the sequences.
fn report(tables: &Tables, schema: &Schema, losses: &mut Losses) {
    for table in tables.values() {
        table.note_layout(losses);
        for field in &table.fields {
            if let Some(reason) = field.reason {
                let change = format!("column {} becomes {}", field.column.name, field.declared);
                losses.note(format!(
                    "{change} in table {}: {reason}",
                    table.table.flat_name()
                ));
            }
        }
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
            0 => losses.note(format!("sequence {} is left out", sequence.qualified())),
            1 => {}
            _ => losses.note(format!(
                "the tables that shared sequence {} count separately",
                sequence.qualified()
            )),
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
        // A table that was stored under its id gets a new name, which another table may have.
        let mut name = table.name.clone();
        let is_new = name != table_name(&table.table);
        while is_new && taken.iter().any(|other| folded(other) == folded(&name)) {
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
