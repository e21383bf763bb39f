//! Translates schema changes for a source: those of tables, columns, keys, indexes and checks.
//!
//! Each becomes at most one statement. New columns get types that hold their values exactly, and texts
//! that compare by code points. Comments, privileges and sequences stay in the data cluster.

use std::sync::Arc;

use pyql_catalog::change::SchemaChange;
use pyql_catalog::collation::Collation;
use pyql_catalog::generated::is_generated;
use pyql_catalog::schema::{Column, ForeignKey, Index, IndexKey, Namespace, Table};
use pyql_db_server::connection::Result;
use pyql_source::engine::{Alteration, SchemaStep, Translation};
use pyql_types::Type;
use pyql_types::id::{ColumnId, ObjectId};
use pyql_types::name::{joined, quote};

use super::connection::SourceConnection;
use super::fence;
use super::statement::tokens;
use crate::column_types::Native;
use crate::existing::catalog;
use crate::existing::collation::locale;
use crate::existing::listed::{ListedColumn, ListedTable, PRIMARY, ServerCatalog};
use crate::index_build::adopting;
use crate::names::{NameAllocator, is_table_name};
use crate::ordinary::{Ordinary, TableProfile};
use crate::session::Session;

/// The length of a text in a key, which the server needs. Three of them fit into an index.
const KEY_CHARACTERS: u32 = 255;

pub(super) async fn translate(
    connection: &mut SourceConnection,
    step: SchemaStep<'_>,
) -> Result<Translation<Alteration>> {
    if step.stays_in_cluster() {
        return Ok(Ok(Alteration::default()));
    }
    let table = step
        .change
        .table()
        .and_then(|id| step.before.table(id).or(step.after.table(id)));
    let Some(table) = table.filter(|table| table.namespace == Namespace::Public) else {
        return Ok(Err("schemas, views, functions or types".to_owned()));
    };
    let renames = matches!(
        step.change,
        SchemaChange::DropTable(_)
            | SchemaChange::RenameTable { .. }
            | SchemaChange::DropColumn { .. }
            | SchemaChange::RenameColumn { .. }
    );
    if renames && fence::has_triggers_aside(connection, &table.name).await? {
        return Ok(Err(
            "this change of a table whose triggers are set aside".to_owned()
        ));
    }
    let session = connection.session().await?;
    let mut translated = translator(session, step, table).await?.statement();
    let start = format!("ALTER TABLE {} ", quote(&table.name));
    if let Ok(Some(sql)) = &mut translated
        && let Some(clause) = sql.strip_prefix(&start)
    {
        let clause = adopting(session, &table.name, clause).await?;
        *sql = format!("{start}{clause}");
    }
    Ok(translated.map(|statement| statement.map(Alteration::from).unwrap_or_default()))
}

/// The clause of ALTER TABLE that makes a change, if there is one.
pub(crate) async fn clause(
    session: &mut Session,
    step: SchemaStep<'_>,
    table: &Arc<Table>,
) -> Result<Option<String>> {
    Ok(translator(session, step, table)
        .await?
        .alteration()
        .ok()
        .flatten())
}

async fn translator<'a>(
    session: &mut Session,
    step: SchemaStep<'a>,
    table: &'a Arc<Table>,
) -> Result<Translator<'a>> {
    let catalog = catalog::read(session).await?;
    let mut shown = String::new();
    if catalog.tables.contains_key(&table.name) {
        shown.extend(
            session
                .fetch(&format!("SHOW CREATE TABLE {}", quote(&table.name)))
                .await?
                .iter()
                .map(|row| row.string(1)),
        );
    }
    Ok(Translator {
        step,
        table,
        catalog,
        shown,
        is_mariadb: session.is_mariadb,
        collation: session.collation(),
    })
}

struct Translator<'a> {
    step: SchemaStep<'a>,
    /// The table before the change, or the new one.
    table: &'a Arc<Table>,
    catalog: ServerCatalog,
    /// The table as the server prints it; empty if an earlier statement of the transaction creates it.
    shown: String,
    is_mariadb: bool,
    collation: &'static str,
}

impl Translator<'_> {
    fn statement(&self) -> Translation<Option<String>> {
        self.step.keeps_limits()?;
        // A copy of a column, as by CREATE TABLE AS, has the collation that the server has given it.
        let adds_columns = matches!(
            self.step.change,
            SchemaChange::CreateTable(_) | SchemaChange::AddColumn { .. }
        );
        let mut collations = self.step.collations().into_iter();
        if !adds_columns || collations.any(|collation| self.own_collation(collation).is_none()) {
            self.step.declares_no_collation()?;
        }
        self.check_names()?;
        let name = quote(&self.table.name);
        Ok(match self.step.change {
            SchemaChange::CreateTable(_) => Some(self.create()?),
            SchemaChange::DropTable(_) => Some(format!("DROP TABLE {name}")),
            _ => self
                .alteration()?
                .map(|alteration| format!("ALTER TABLE {name} {alteration}")),
        })
    }

    /// Refuses new names that the server would reject, since it cannot undo a transaction's earlier changes.
    fn check_names(&self) -> Translation<()> {
        let before = self.step.before.table(self.table.id);
        let after = self.after();
        if before.is_none_or(|before| before.name != after.name) && !is_table_name(&after.name) {
            return Err(format!("the table name {}", quote(&after.name)));
        }
        let is_new = |column: &Column| {
            let former = before.and_then(|before| before.column(column.id));
            former.is_none_or(|former| former.name != column.name)
        };
        let mut columns: Vec<_> = after
            .visible()
            .map(|(_, column)| (is_new(column), &column.name))
            .collect();
        // Existing columns take their names first.
        columns.sort();
        let mut names = NameAllocator::of_columns();
        for (is_new, name) in columns {
            if names.take(name, 0) != *name && is_new {
                return Err(format!("the column name {}", quote(name)));
            }
        }
        Ok(())
    }

    /// The server's name for a collation, if the import has brought the collation from the server.
    fn own_collation(&self, collation: Collation) -> Option<&str> {
        let object = self.step.last.user_collation(collation)?;
        let collator = object.collation()?.collator.as_ref()?;
        // A user can choose the name of a collation, and statements have it without quotes.
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
        let is_own = locale(&object.name)? == collator.locale.tag();
        (is_own && object.name.bytes().all(is_plain)).then_some(object.name.as_str())
    }

    fn after(&self) -> &Arc<Table> {
        self.step.after.table(self.table.id).unwrap_or(self.table)
    }

    fn listed(&self, table: &Table) -> Option<&ListedTable> {
        self.catalog.tables.get(&table.name)
    }

    fn name(&self, id: ColumnId) -> String {
        quote(self.table.column(id).map_or("", |column| &column.name))
    }

    fn create(&self) -> Translation<String> {
        let table = self.table;
        let mut parts = table
            .visible()
            .map(|(_, column)| self.definition(column))
            .collect::<Translation<Vec<_>>>()?;
        parts.extend(table.primary_key().map(|key| {
            format!(
                "PRIMARY KEY ({})",
                joined(key.iter().map(|id| self.name(*id)))
            )
        }));
        for index in &table.indexes {
            parts.push(self.index(index)?);
        }
        for check in &table.checks {
            parts.push(self.check(check.id)?);
        }
        for key in &table.foreign_keys {
            parts.push(self.foreign_key(key)?);
        }
        Ok(format!(
            "CREATE TABLE {} ({}) ENGINE = InnoDB CHARACTER SET utf8mb4 COLLATE {}",
            quote(&table.name),
            joined(parts),
            self.collation
        ))
    }

    fn alteration(&self) -> Translation<Option<String>> {
        Ok(Some(match self.step.change {
            SchemaChange::RenameTable { name, .. } => format!("RENAME TO {}", quote(name)),
            SchemaChange::RenameColumn { column, name, .. } => {
                format!("RENAME COLUMN {} TO {}", self.name(*column), quote(name))
            }
            SchemaChange::AddColumn { column, fill, .. }
                if fill.is_null() && column.default.is_some() || column.identity.is_some() =>
            {
                return Err("a new column with another value in each row".to_owned());
            }
            SchemaChange::AddColumn { column, fill, .. } => self.add_column(column, fill)?,
            SchemaChange::DropColumn { column, .. } => {
                format!("DROP COLUMN {}", self.name(*column))
            }
            SchemaChange::SetDefault {
                column,
                default: None,
                ..
            } => format!("ALTER {} DROP DEFAULT", self.name(*column)),
            SchemaChange::SetDefault { column, .. } => self.set_default(*column)?,
            SchemaChange::SetNotNull {
                column, not_null, ..
            } => self.modify(*column, |_, line| with_nullability(line, *not_null)),
            SchemaChange::SetType { column, ty, .. }
                if self.step.change.only_widens(self.step.before) =>
            {
                let native = Native::of(ty).to_string();
                self.modify(*column, |field, line| {
                    line.replacen(&field.declared, &native, 1)
                })
            }
            SchemaChange::AddPrimaryKey { columns, .. } => {
                format!("ADD PRIMARY KEY ({})", self.key_parts(columns, true)?)
            }
            SchemaChange::AddIndex { index, .. } => format!("ADD {}", self.index(index)?),
            SchemaChange::AddCheck { check, .. } => format!("ADD {}", self.check(check.id)?),
            SchemaChange::AddForeignKey { key, .. } => format!("ADD {}", self.foreign_key(key)?),
            SchemaChange::DropIndex { index, .. } => {
                return Ok(self
                    .own_index(*index)
                    .map(|index| format!("DROP INDEX {index}")));
            }
            SchemaChange::RenameIndex { index, name, .. } => {
                return Ok(self
                    .own_index(*index)
                    .map(|index| format!("RENAME INDEX {index} TO {}", quote(name))));
            }
            SchemaChange::DropConstraint { constraint, .. } => {
                return self.drop_constraint(*constraint);
            }
            SchemaChange::Validate { .. } => return Ok(None),
            _ => return Err("this change of a table".to_owned()),
        }))
    }

    fn set_default(&self, id: ColumnId) -> Translation<String> {
        let column = self.after().column(id).ok_or("this default")?;
        let default = self
            .ordinary_with(column)?
            .default_of(id)
            .ok_or("this default")?;
        let field = self
            .listed(self.table)
            .and_then(|listed| listed.field(&column.name));
        let is_long = field.is_some_and(|field| {
            field.base.ends_with("text") || field.base.ends_with("blob") || field.base == "json"
        });
        let is_clock = default.to_uppercase().starts_with("CURRENT_");
        Ok(if self.is_mariadb || !(is_long || is_clock) {
            format!("ALTER {} SET DEFAULT {default}", self.name(id))
        } else {
            // MySQL takes a clock, or any default of a long column, only in a column's definition.
            // The last default there counts.
            self.modify(id, |_, line| format!("{line} DEFAULT {default}"))
        })
    }

    /// The server gives the existing rows the default, which must then be what the data cluster has given them.
    fn add_column(&self, column: &Column, fill: &pyql_types::Value) -> Translation<String> {
        let definition = self.definition(column)?;
        let default = self
            .ordinary_with(column)?
            .default_of(column.id)
            .unwrap_or_default();
        let is_computed = column
            .default
            .as_ref()
            .is_some_and(|default| default.has_calls())
            || default.to_uppercase().starts_with("CURRENT_")
            || default.starts_with('(') && !default.starts_with("('");
        if !fill.is_null() && is_computed {
            return Err("a new column whose default is no constant. Add it without the default, and set that afterwards".to_owned());
        }
        Ok(format!("ADD COLUMN {definition}"))
    }

    /// The type that a column has or gets in the source, with its collation.
    fn declared(&self, table: &Table, column: &Column) -> Translation<String> {
        let collated = |ty: &str, collation: &str| {
            if collation.is_empty() {
                ty.to_owned()
            } else {
                format!("{ty} COLLATE {collation}")
            }
        };
        if let Some(field) = self
            .listed(table)
            .and_then(|listed| listed.field(&column.name))
        {
            return Ok(collated(&field.declared, &field.collation));
        }
        // Both ends of a foreign key must have the same type.
        let last = self.step.last.table(table.id).map_or(table, |last| last);
        for key in last
            .foreign_keys
            .iter()
            .filter(|key| key.parent != table.id)
        {
            let own = key.columns.iter().position(|id| *id == column.id);
            let parent = self
                .step
                .last
                .table(key.parent)
                .filter(|parent| self.listed(parent).is_some());
            if let Some((parent, other)) = parent
                .zip(own)
                .and_then(|(parent, own)| Some((parent, parent.column(key.parent_columns[own])?)))
            {
                return self.declared(parent, other);
            }
        }
        let native = match Native::of(&column.ty) {
            _ if column.generated.is_some() || column.domain.is_some() => {
                return Err("generated columns and domains".to_owned());
            }
            Native::Text if matches!(column.ty, Type::Numeric(_)) => {
                return Err("numeric without a precision and a scale".to_owned());
            }
            Native::Text if last.is_in_key(column.id) => Native::Varchar(KEY_CHARACTERS),
            native => native,
        };
        let ignoring_case = if self.is_mariadb {
            "utf8mb4_uca1400_nopad_as_ci"
        } else {
            "utf8mb4_0900_as_ci"
        };
        let own = column
            .collation
            .and_then(|collation| self.own_collation(collation));
        let collation = if let Some(own) = own {
            own
        } else if column.ty.is_citext() {
            ignoring_case
        } else if native.is_text() {
            self.collation
        } else {
            ""
        };
        Ok(collated(&native.to_string(), collation))
    }

    fn ordinary(&self) -> Ordinary {
        Ordinary::of(
            self.after(),
            self.step.last,
            &TableProfile::default(),
            self.is_mariadb,
        )
    }

    /// The table with only this column, which has the type that the source gives it.
    fn ordinary_with(&self, column: &Column) -> Translation<Ordinary> {
        let declared = self.declared(self.table, column)?;
        let mut ordinary = self.ordinary();
        ordinary
            .fields
            .retain(|field| field.column.id == column.id && field.name == column.name);
        ordinary
            .field_mut(column.id)
            .ok_or("a column of this name")?
            .declared = declared;
        ordinary.left_out.clear();
        Ok(ordinary)
    }

    fn definition(&self, column: &Column) -> Translation<String> {
        let mut ordinary = self.ordinary_with(column)?;
        let definition = ordinary.columns().concat();
        if ordinary.counted().is_some() && self.after().primary_key() != Some(vec![column.id]) {
            return Err("a numbered column that is not the primary key".to_owned());
        }
        ordinary.left_out.pop().map_or(Ok(definition), Err)
    }

    /// Changes the definition of a column as the server prints it, so that all else of it stays.
    fn modify(&self, id: ColumnId, change: impl Fn(&ListedColumn, &str) -> String) -> String {
        let start = format!("  {} ", self.name(id));
        let line = self
            .shown
            .lines()
            .find_map(|line| line.strip_prefix(&start))
            .unwrap_or_default();
        let field = self
            .listed(self.table)
            .zip(self.table.column(id))
            .and_then(|(listed, column)| listed.field(&column.name));
        format!(
            "MODIFY{start}{}",
            field.map_or_else(String::new, |field| change(
                field,
                line.trim_end_matches(',')
            ))
        )
    }

    fn key_parts(&self, columns: &[ColumnId], is_unique: bool) -> Translation<String> {
        let part = |column: &Column| {
            let declared = self.declared(self.table, column)?.to_lowercase();
            let is_long = declared.contains("text") || declared.contains("blob");
            match (is_long, is_unique) {
                (false, _) => Ok(quote(&column.name)),
                (true, false) => Ok(format!("{}({KEY_CHARACTERS})", quote(&column.name))),
                (true, true) => Err("a unique key over a column without a length".to_owned()),
            }
        };
        Ok(joined(
            columns
                .iter()
                .filter_map(|column| self.table.column(*column))
                .map(part)
                .collect::<Translation<Vec<_>>>()?,
        ))
    }

    fn index(&self, index: &Index) -> Translation<String> {
        let is_plain = index.is_built()
            && !index.is_exclusion()
            && index.predicate.is_none()
            && !index.nulls_not_distinct
            && !index.options.deferrable;
        let columns = match index.plain_columns() {
            Some(columns) if is_plain => columns,
            _ => return Err("this kind of index".to_owned()),
        };
        let is_loose = |id: &ColumnId| {
            self.listed(self.table)
                .zip(self.table.column(*id))
                .and_then(|(listed, column)| listed.field(&column.name))
                .is_some_and(|field| field.collation.ends_with("_bin") && field.compares_loosely())
        };
        if index.unique && columns.iter().any(is_loose) {
            return Err(
                "a unique key over a column whose collation ignores trailing blanks".to_owned(),
            );
        }
        let kind = if index.unique { "UNIQUE" } else { "INDEX" };
        Ok(format!(
            "{kind} {} ({})",
            quote(&index.name),
            self.key_parts(&columns, index.unique)?
        ))
    }

    /// The source's name for an index, which the import may have renamed; `None` if it has none.
    fn own_index(&self, id: ObjectId) -> Option<String> {
        let index = self
            .table
            .indexes
            .iter()
            .find(|index| index.id == id)
            .filter(|index| !is_generated(&index.name))?;
        let keys = &self.listed(self.table)?.keys;
        let first = index.columns.first().and_then(|part| match part.key {
            IndexKey::Column(id) => self.table.column(id),
            IndexKey::Expression(..) => None,
        });
        let renamed = index.name.strip_prefix(&format!("{}_", self.table.name));
        let names = [Some(&*index.name), renamed].into_iter().flatten();
        let name = names
            .into_iter()
            .find(|name| *name != PRIMARY && keys.contains_key(*name))?;
        // The server refuses to drop the index that a foreign key needs.
        let is_needed = first.is_some_and(|first| {
            self.after()
                .foreign_keys
                .iter()
                .any(|key| key.columns.first() == Some(&first.id))
        });
        (!is_needed || index.unique).then(|| quote(name))
    }

    fn check(&self, id: ObjectId) -> Translation<String> {
        let check = self
            .after()
            .checks
            .iter()
            .find(|check| check.id == id && !check.not_valid)
            .ok_or("a check that is NOT VALID")?;
        Ok(format!(
            "CONSTRAINT {} {}",
            quote(&check.name),
            self.ordinary().check(check).ok_or("this check")?
        ))
    }

    fn foreign_key(&self, key: &ForeignKey) -> Translation<String> {
        let parent = self
            .step
            .after
            .table(key.parent)
            .ok_or("this foreign key")?;
        let mut names = Vec::new();
        for (own, other) in key
            .columns
            .iter()
            .filter_map(|column| self.table.column(*column))
            .zip(
                key.parent_columns
                    .iter()
                    .filter_map(|column| parent.column(*column)),
            )
        {
            if comparable(&self.declared(self.table, own)?)
                != comparable(&self.declared(parent, other)?)
            {
                return Err(format!(
                    "a foreign key whose column {} has another type in the source than its parent",
                    own.name
                ));
            }
            names.push(quote(&other.name));
        }
        if [key.on_delete, key.on_update].contains(&pyql_catalog::schema::Action::SetDefault)
            || !key.delete_columns.is_empty()
        {
            return Err("this action of a foreign key".to_owned());
        }
        Ok(format!(
            "CONSTRAINT {} FOREIGN KEY ({}) REFERENCES {} ({}) ON DELETE {} ON UPDATE {}",
            quote(&key.name),
            joined(key.columns.iter().map(|column| self.name(*column))),
            quote(&parent.name),
            joined(names),
            key.on_delete.words(),
            key.on_update.words()
        ))
    }

    fn drop_constraint(&self, id: ObjectId) -> Translation<Option<String>> {
        let listed = self.listed(self.table);
        if let Some(key) = self.table.foreign_keys.iter().find(|key| key.id == id) {
            let exists = listed.is_some_and(|listed| listed.references.contains_key(&key.name));
            return Ok(exists.then(|| format!("DROP FOREIGN KEY {}", quote(&key.name))));
        }
        let name = self
            .table
            .checks
            .iter()
            .find(|check| check.id == id)
            .map_or("", |check| &check.name);
        let exists = self
            .shown
            .contains(&format!("CONSTRAINT {} CHECK", quote(name)));
        Ok(exists.then(|| format!("DROP CONSTRAINT {}", quote(name))))
    }
}

/// A type without what may differ between the two ends of a foreign key: lengths and display widths.
fn comparable(declared: &str) -> String {
    let (start, rest) = declared.split_once('(').unwrap_or((declared, ")"));
    let text = format!("{start}{}", rest.split_once(')').unwrap_or_default().1).to_lowercase();
    text.replace(" character set ascii", "")
}

/// Changes whether a column, as the server prints it, may be NULL. Its labels, its default, its comment
/// and its check may contain the same words.
fn with_nullability(line: &str, not_null: bool) -> String {
    let mut depth = 0;
    let mut words = Vec::new();
    for token in tokens(line) {
        depth += i32::from(token == "(");
        if depth == 0 {
            words.push((token, token.as_ptr().addr() - line.as_ptr().addr()));
        }
        depth -= i32::from(token == ")");
    }
    let later = [
        "NOT",
        "NULL",
        "DEFAULT",
        "ON",
        "AUTO_INCREMENT",
        "COMMENT",
        "CHECK",
    ];
    let first = words.iter().position(|word| later.contains(&word.0));
    let rest = &words[first.unwrap_or(words.len())..];
    let start = |words: &[(&str, usize)]| words.first().map_or(line.len(), |word| word.1);
    let mut edited = format!(
        "{} {}",
        line[..start(rest)].trim_end(),
        if not_null { "NOT NULL" } else { "NULL" }
    );
    let mut kept = start(rest);
    for (at, (word, offset)) in rest.iter().enumerate() {
        let is_before_null = matches!(rest.get(at + 1), Some(("NULL", _)));
        if *word == "NULL" || is_before_null && matches!(*word, "NOT" | "DEFAULT") {
            edited += &line[kept..*offset];
            kept = offset + word.len();
        }
    }
    format!("{edited} {}", &line[kept..])
}
