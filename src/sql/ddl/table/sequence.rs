//! Sequences, including those of serial and identity columns.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState, StatementNotice};
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::{Column, Namespace, Schema, Sequence, Table};
use pyql_catalog::stored_sql::ObjectRef;
use pyql_parser::syntax::{Name, Path, SequenceOption};
use pyql_types::Type;
use pyql_types::id::{ColumnId, ObjectId, TableId};

use crate::planner::DdlPlanner;

/// The name of the hidden key column of a table without a declared key.
pub(crate) const HIDDEN_KEY: &str = "_pyql_key";

/// The number of ids for hidden keys. As many follow for the columns of type conversions.
const INTERNAL_IDS: u32 = 8000;

impl DdlPlanner<'_> {
    pub(crate) fn create_sequence(
        &mut self,
        path: &Path,
        if_not_exists: bool,
        options: &[SequenceOption],
    ) -> Result<&'static str> {
        const TAG: &str = "CREATE SEQUENCE";
        let name = self.new_name(path)?;
        if self.is_taken(&name.text) {
            return self.report_existing(name, if_not_exists, TAG);
        }
        let id = self.object();
        let mut sequence = new_sequence(id, self.namespace, &name.text, Type::Int8);
        self.set_options(&mut sequence, options, true)?;
        self.change(SchemaChange::CreateSequence(sequence))?;
        Ok(TAG)
    }

    /// Returns the name for the sequence of an identity column, either the one
    /// in its options or a generated one.
    pub(crate) fn identity_name(
        &mut self,
        options: &[SequenceOption],
        table: &str,
        column: &str,
    ) -> Result<String> {
        let named = options.iter().find_map(|option| match option {
            SequenceOption::Name(path) => Some(path),
            _ => None,
        });
        let Some(path) = named else {
            return Ok(self.names().new_relation(table, column, "seq"));
        };
        let of_table = self.namespace;
        let name = match path.as_slice() {
            [name] => self.not_reserved(name).map(|()| name)?,
            path => self.new_name(path)?,
        };
        if self.namespace != of_table {
            return Err(apart_from_table());
        }
        if !self.names().take_relation(&name.text) {
            return Err(duplicate(name));
        }
        Ok(name.text.clone())
    }

    /// Reports that a relation already exists: as a notice with IF NOT EXISTS,
    /// otherwise as an error.
    pub(crate) fn report_existing(
        &mut self,
        name: &Name,
        if_not_exists: bool,
        tag: &'static str,
    ) -> Result<&'static str> {
        if if_not_exists {
            self.notices.push(StatementNotice::Skipped(
                SqlState::DUPLICATE_TABLE,
                format!("relation \"{}\" already exists", name.text),
            ));
            return Ok(tag);
        }
        Err(duplicate(name))
    }

    pub(crate) fn alter_sequence(
        &mut self,
        path: &Path,
        if_exists: bool,
        options: &[SequenceOption],
        rename: Option<&Name>,
    ) -> Result<&'static str> {
        const TAG: &str = "ALTER SEQUENCE";
        let Some(found) = self.find_sequence(path) else {
            if if_exists {
                self.notices.push(StatementNotice::skipped(format!(
                    "relation \"{}\" does not exist",
                    pyql_binder::dotted(path)
                )));
                return Ok(TAG);
            }
            return Err(self.unknown_relation(path));
        };
        self.enter(found.namespace);
        let mut sequence = found.as_ref().clone();
        self.set_options(&mut sequence, options, false)?;
        if let Some(name) = rename {
            self.not_reserved(name)?;
            if self.is_taken(&name.text) {
                return self.report_existing(name, false, TAG);
            }
            sequence.name.clone_from(&name.text);
        }
        if sequence != *found {
            self.change(SchemaChange::AlterSequence(sequence))?;
        }
        Ok(TAG)
    }

    pub(crate) fn find_sequence(&self, path: &Path) -> Option<Arc<Sequence>> {
        let (namespace, name) = self.locate(path)?;
        self.schema
            .sequence_named(namespace, name)
            .cloned()
            .filter(|sequence| !sequence.hidden)
    }

    /// Fails for the sequence of an identity column, which cannot exist without that column.
    fn check_not_of_identity(&self, sequence: &Sequence) -> Result<()> {
        let column = sequence
            .owner
            .and_then(|(table, column)| self.schema.table(table)?.column(column));
        let identity = column.and_then(|column| column.identity.as_ref());
        if identity.is_some_and(|identity| identity.sequence == sequence.id) {
            let message = "cannot change ownership of identity sequence";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        Ok(())
    }

    /// Sets the options of a sequence and checks that they are consistent.
    pub(crate) fn set_options(
        &mut self,
        sequence: &mut Sequence,
        options: &[SequenceOption],
        new: bool,
    ) -> Result<()> {
        let mut start = None;
        let mut restart = None;
        let mut min = None;
        let mut max = None;
        for option in options {
            match option {
                SequenceOption::Type(name) => {
                    set_sequence_type(sequence, self.type_name(name)?);
                    if !sequence.ty.is_integer() {
                        return Err(invalid(
                            "sequence type must be smallint, integer, or bigint".to_owned(),
                        ));
                    }
                }
                SequenceOption::Start(value) => start = Some(*value),
                SequenceOption::Restart(value) => restart = Some(*value),
                SequenceOption::Increment(value) => sequence.increment = *value,
                SequenceOption::Min(value) => min = Some(*value),
                SequenceOption::Max(value) => max = Some(*value),
                SequenceOption::Name(_) => named_by_identity(sequence)?,
                SequenceOption::Cache(size) => {
                    self.relation_properties(sequence.id.0).cache = cache(*size)?
                }
                SequenceOption::Unlogged(is) => {
                    self.relation_properties(sequence.id.0).is_unlogged = *is
                }
                SequenceOption::Cycle(cycle) => sequence.cycle = *cycle,
                SequenceOption::OwnedBy(owner) => {
                    self.check_not_of_identity(sequence)?;
                    sequence.owner = owner.as_ref().map(|path| self.owner(path)).transpose()?;
                }
            }
        }
        if sequence.increment == 0 {
            return Err(invalid("INCREMENT must not be zero".to_owned()));
        }
        let (least, most) = limits(&sequence.ty);
        let ascending = sequence.increment > 0;
        match (min, new) {
            (Some(Some(value)), _) => sequence.min = value,
            (Some(None), _) | (None, true) => sequence.min = if ascending { 1 } else { least },
            (None, false) => {}
        }
        match (max, new) {
            (Some(Some(value)), _) => sequence.max = value,
            (Some(None), _) | (None, true) => sequence.max = if ascending { most } else { -1 },
            (None, false) => {}
        }
        let first = if ascending {
            sequence.min
        } else {
            sequence.max
        };
        sequence.start = start.unwrap_or(if new { first } else { sequence.start });
        check_bounds(sequence)?;
        if let Some(value) = restart {
            let value = value.unwrap_or(sequence.start);
            if !(sequence.min..=sequence.max).contains(&value) {
                return Err(outside("RESTART", value, sequence));
            }
            self.restarts.push((sequence.id, value));
        }
        Ok(())
    }

    /// Finds the column in OWNED BY table.column.
    fn owner(&self, path: &Path) -> Result<(TableId, ColumnId)> {
        let Some((column, table_path)) = path.split_last().filter(|(_, table)| !table.is_empty())
        else {
            return Err(
                Error::new(SqlState::SYNTAX_ERROR, "invalid OWNED BY option")
                    .hint("Specify OWNED BY table.column or OWNED BY NONE."),
            );
        };
        let Some(table) = self.table(table_path)? else {
            return Err(self.unknown_relation(table_path));
        };
        if table.namespace != self.namespace {
            return Err(apart_from_table());
        }
        match table.column_named(&column.text) {
            Some((_, found)) => Ok((table.id, found.id)),
            None => Err(Error::new(
                SqlState::UNDEFINED_COLUMN,
                format!(
                    "column \"{}\" of relation \"{}\" does not exist",
                    column.text, table.name
                ),
            )),
        }
    }

    /// The id of the column that holds the new values of `old` while its type changes.
    pub(crate) fn conversion_column(&self, table: &Table, old: ColumnId) -> ColumnId {
        self.internal_column(table, INTERNAL_IDS + u32::from(old.0) % INTERNAL_IDS)
    }

    /// An id that leaves no gap in `attnum`. If the table has used up its ordinary ids, it is the next one.
    fn internal_column(&self, table: &Table, offset: u32) -> ColumnId {
        ColumnId(if table.next_column < Table::FIRST_INTERNAL_COLUMN {
            Table::FIRST_INTERNAL_COLUMN + offset as u16
        } else {
            table.next_column
        })
    }

    /// Returns the hidden key column of a table and the sequence that generates
    /// its values.
    pub(crate) fn hidden_key(&mut self, table: &Table) -> (Column, Sequence) {
        let id = self.object();
        // A transaction can replace a hidden key, so each gets another id.
        let column = self.internal_column(table, id.0 % INTERNAL_IDS);
        let sequence_name = self.names().new_relation(&table.name, HIDDEN_KEY, "seq");
        let sequence = Sequence {
            owner: Some((table.id, column)),
            hidden: true,
            ..new_sequence(id, self.namespace, &sequence_name, Type::Int8)
        };
        let column = Column {
            not_null: true,
            hidden: true,
            ..Column::new(column, HIDDEN_KEY, Type::Int8)
        };
        (column, sequence)
    }
}

/// Fails if SEQUENCE NAME is specified for a sequence that does not belong to
/// an identity column.
fn named_by_identity(sequence: &Sequence) -> Result<()> {
    match sequence.owner {
        Some(_) => Ok(()),
        None => Err(Error::new(
            SqlState::SYNTAX_ERROR,
            "invalid sequence option SEQUENCE NAME",
        )),
    }
}

/// Checks the size of CACHE. Returns `None` for the default.
fn cache(size: i64) -> Result<Option<i64>> {
    match size {
        ..1 => Err(invalid(format!("CACHE ({size}) must be greater than zero"))),
        _ => Ok((size > 1).then_some(size)),
    }
}

fn apart_from_table() -> Error {
    let message = "sequence must be in same schema as table it is linked to";
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

fn duplicate(name: &Name) -> Error {
    let message = format!("relation \"{}\" already exists", name.text);
    Error::new(SqlState::DUPLICATE_TABLE, message)
}

/// Returns a sequence that starts at 1 and counts up.
pub(crate) fn new_sequence(id: ObjectId, namespace: Namespace, name: &str, ty: Type) -> Sequence {
    let (_, max) = limits(&ty);
    Sequence {
        id,
        namespace,
        name: name.to_owned(),
        ty,
        start: 1,
        increment: 1,
        min: 1,
        max,
        cycle: false,
        owner: None,
        hidden: false,
    }
}

/// Sets the type. A limit that was the default of the old type becomes that of the new one.
pub(crate) fn set_sequence_type(sequence: &mut Sequence, ty: Type) {
    let before = limits(&sequence.ty);
    let after = limits(&ty);
    sequence.ty = ty;
    if sequence.max == before.1 {
        sequence.max = after.1;
    }
    if sequence.min == before.0 {
        sequence.min = after.0;
    }
}

fn limits(ty: &Type) -> (i64, i64) {
    match ty {
        Type::Int2 => (i64::from(i16::MIN), i64::from(i16::MAX)),
        Type::Int4 => (i64::from(i32::MIN), i64::from(i32::MAX)),
        _ => (i64::MIN, i64::MAX),
    }
}

fn invalid(message: String) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

fn outside(what: &str, value: i64, sequence: &Sequence) -> Error {
    if value < sequence.min {
        invalid(format!(
            "{what} value ({value}) cannot be less than MINVALUE ({})",
            sequence.min
        ))
    } else {
        invalid(format!(
            "{what} value ({value}) cannot be greater than MAXVALUE ({})",
            sequence.max
        ))
    }
}

fn check_bounds(sequence: &Sequence) -> Result<()> {
    let (least, most) = limits(&sequence.ty);
    for (what, value) in [("MAXVALUE", sequence.max), ("MINVALUE", sequence.min)] {
        if !(least..=most).contains(&value) {
            return Err(invalid(format!(
                "{what} ({value}) is out of range for sequence data type {}",
                sequence.ty
            )));
        }
    }
    if sequence.min >= sequence.max {
        return Err(invalid(format!(
            "MINVALUE ({}) must be less than MAXVALUE ({})",
            sequence.min, sequence.max
        )));
    }
    if !(sequence.min..=sequence.max).contains(&sequence.start) {
        return Err(outside("START", sequence.start, sequence));
    }
    Ok(())
}

/// Finds the columns whose default refers to a sequence, each with its position.
pub(crate) fn users_of(schema: &Schema, sequence: &Sequence) -> Vec<(Arc<Table>, usize)> {
    let object = ObjectRef::Relation(sequence.id.0);
    let mut users = Vec::new();
    for table in schema
        .tables_with_default(sequence.id.0)
        .chain(schema.view_headings())
    {
        for (position, column) in table.visible() {
            if column
                .default
                .as_ref()
                .is_some_and(|sql| sql.depends_on(object))
            {
                users.push((table.clone(), position));
            }
        }
    }
    users
}
