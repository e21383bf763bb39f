//! COPY and its options. COPY TO is planned as the query or the write whose rows it sends.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::privilege::Privileges;
use pyql_catalog::schema::Table;
use pyql_catalog::trigger::Event;
use pyql_expression::expression::Expression;
use pyql_expression::query::{Body, Distinct, OutputColumn, Query, RelationId, Select};
use pyql_expression::visit;
use pyql_parser::keywords::{CopyForce, CopyFormat, CopyHeader, CopyOnError};
use pyql_parser::syntax::{Copy, CopySource, Expr, Name, Path, Statement};
use pyql_plan::statement::{CopyFrom, CopyOptions, Statement as Planned};

use crate::Binder;
use crate::names::scope::{Clause, Item, Scope};

impl Binder<'_> {
    pub(crate) fn copy(&mut self, copy: &Copy) -> Result<(Planned, Vec<OutputColumn>)> {
        let (statement, columns) = match &copy.source {
            CopySource::Table(path, names) if copy.from => {
                let planned = self.copy_from(copy, path, names.as_deref())?;
                return Ok((Planned::Copy(Arc::new(planned)), Vec::new()));
            }
            CopySource::Table(path, names) => self.copy_table(path, names.as_deref())?,
            CopySource::Statement(statement) => self.statement(statement)?,
        };
        if let CopySource::Statement(statement) = &copy.source
            && !matches!(**statement, Statement::Query(_))
            && columns.is_empty()
        {
            return Err(unsupported("COPY query must have a RETURNING clause"));
        }
        let names: Vec<_> = columns.iter().map(|column| &column.name).collect();
        self.copy_to = Some(Arc::new(self.copy_options(copy, &names)?));
        if copy.format == CopyFormat::Binary {
            for column in &columns {
                column.ty.refuse_opaque("the binary format")?;
            }
        }
        Ok((statement, columns))
    }

    fn copy_from(&mut self, copy: &Copy, path: &Path, names: Option<&[Name]>) -> Result<CopyFrom> {
        let schema = self.binding.schema;
        if self
            .find_view(path)?
            .is_some_and(|view| schema.has_instead_trigger(view.0.id, Event::Insert))
        {
            return Err(Error::unsupported("COPY into a view"));
        }
        self.refuse_view(path, |kind, name| {
            format!("cannot copy to {kind} \"{name}\"")
        })?;
        let table = self.written_table(path, Privileges::INSERT)?;
        let table = self.with_written_tables(table, true);
        let columns = self.copied_columns(&table, names)?;
        let opened = self.checked.open(table.id);
        let ids = columns.iter().map(|at| table.columns[*at].id);
        self.need_on(&opened, ids, Privileges::INSERT)?;
        if self.has_row_security(&opened)? {
            let error = unsupported("COPY FROM not supported with row-level security");
            return Err(error.hint("Use INSERT statements instead."));
        }

        let mut defaults = Vec::new();
        let mut field_defaults = vec![None; columns.len()];
        for (position, column) in table.columns.iter().enumerate() {
            let has_default = column.identity.is_some() || schema.default_of(column).is_some();
            match columns.iter().position(|copied| *copied == position) {
                None => defaults.push((position, self.default_of(&table, position)?)),
                Some(field) if copy.default.is_some() && has_default => {
                    field_defaults[field] = Some(self.default_of(&table, position)?);
                }
                Some(_) => {}
            }
        }

        let names: Vec<_> = columns.iter().map(|at| &table.columns[*at].name).collect();
        let options = self.copy_options(copy, &names)?;
        let filter = match &copy.filter {
            Some(filter) => Some(self.copy_filter(filter, &table)?),
            None => None,
        };
        Ok(CopyFrom {
            table,
            columns,
            defaults,
            field_defaults,
            filter,
            options,
        })
    }

    fn copy_filter(
        &mut self,
        filter: &Expr,
        table: &Arc<Table>,
    ) -> Result<(Expression, RelationId)> {
        let relation = self.relation();
        self.scopes.push(Scope {
            items: vec![Item::table(table, relation, None)],
            relations: vec![relation],
            clause: Clause::CopyWhere,
            ..Scope::default()
        });
        let condition = self.condition(filter, "WHERE")?;
        let mut is_generated = false;
        visit::columns(&condition, &mut |_, at| {
            is_generated |= table.columns[at].generated.is_some()
        });
        if is_generated {
            let message = "generated columns are not supported in COPY FROM WHERE conditions";
            return Err(Error::new(SqlState::INVALID_COLUMN_REFERENCE, message));
        }
        self.scopes.pop();
        Ok((condition, relation))
    }

    /// Returns the positions of the columns of COPY, which leaves out generated ones.
    fn copied_columns(&self, table: &Table, names: Option<&[Name]>) -> Result<Vec<usize>> {
        let is_generated = |at: &usize| table.columns[*at].generated.is_some();
        let Some(names) = names else {
            return Ok(table
                .visible()
                .map(|column| column.0)
                .filter(|at| !is_generated(at))
                .collect());
        };
        let positions = self.written_columns(table, names)?;
        if let Some(at) = positions.iter().position(is_generated) {
            let message = format!("column \"{}\" is a generated column", names[at].text);
            return Err(Error::new(SqlState::INVALID_COLUMN_REFERENCE, message)
                .detail("Generated columns cannot be used in COPY."));
        }
        Ok(positions)
    }

    /// Converts COPY table TO into a query of the table's columns.
    fn copy_table(
        &mut self,
        path: &Path,
        names: Option<&[Name]>,
    ) -> Result<(Planned, Vec<OutputColumn>)> {
        self.refuse_view(path, |kind, name| {
            format!("cannot copy from {kind} \"{name}\"")
        })?;
        let table = self.unchecked_table(path)?;
        if self.binding.schema.is_partitioned(table.id) {
            let message = format!("cannot copy from partitioned table \"{}\"", table.name);
            return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message)
                .hint("Try the COPY (SELECT ...) TO variant."));
        }
        let positions = self.copied_columns(&table, names)?;
        let relation = self.relation();
        self.open(&table, relation)?;
        let item = Item::table(&table, relation, None);
        self.scopes.push(Scope::default());
        let mut columns = Vec::with_capacity(positions.len());
        let mut projection = Vec::with_capacity(positions.len());
        for position in positions {
            let column = &item.columns[position];
            self.read_column(column)?;
            columns.push(OutputColumn {
                name: column.name.clone(),
                ty: column.expression.ty.clone(),
                collation: Default::default(),
                origin: column.origin,
                domain: column.domain.clone(),
            });
            projection.push(Expression::column(
                relation,
                position,
                column.expression.ty.clone(),
            ));
        }
        self.scopes.pop();
        let select = Select {
            distinct: Distinct::No,
            projection,
            from: vec![self.rows_to_read(table.clone(), relation, table.name.clone())?],
            filter: None,
            group_by: Vec::new(),
            grouped: false,
            having: None,
        };
        let query = Box::new(Query {
            with: Vec::new(),
            body: Body::Select(Box::new(select)),
            order_by: Vec::new(),
            limit: None,
            offset: None,
            columns: columns.clone(),
            locks: Vec::new(),
        });
        Ok((Planned::Query(query), columns))
    }

    /// Checks the options as PostgreSQL does, and adds their defaults. `copied` has the names of the
    /// copied columns.
    fn copy_options(&self, copy: &Copy, copied: &[&String]) -> Result<CopyOptions> {
        check_format(copy)?;
        let usual = CopyOptions::new(copy.format);
        let delimiter = single_byte(copy.delimiter.as_deref(), usual.delimiter, "delimiter")?;
        let quote = single_byte(copy.quote.as_deref(), usual.quote, "quote")?;
        let mut options = CopyOptions {
            delimiter,
            quote,
            escape: single_byte(copy.escape.as_deref(), quote, "escape")?,
            null: copy.null.clone().unwrap_or(usual.null),
            default: copy.default.clone(),
            header: copy.header,
            encoding: copy.encoding,
            on_error: copy.on_error,
            verbosity: copy.verbosity,
            ..usual
        };
        check_delimiter(&options)?;
        check_marker(&options, &options.null, "NULL", invalid)?;
        if let Some(default) = &options.default {
            if !copy.from {
                return Err(unsupported("COPY DEFAULT cannot be used with COPY TO"));
            }
            check_marker(&options, default, "DEFAULT", unsupported)?;
            if *default == options.null {
                let message = "NULL specification and DEFAULT specification cannot be the same";
                return Err(unsupported(message));
            }
        }

        for (force, names) in &copy.forced {
            let (option, direction) = match force {
                CopyForce::Quote => ("FORCE_QUOTE", "FROM"),
                CopyForce::NotNull => ("FORCE_NOT_NULL", "TO"),
                CopyForce::Null => ("FORCE_NULL", "TO"),
            };
            if copy.format != CopyFormat::Csv {
                return Err(unsupported(&format!("COPY {option} requires CSV mode")));
            }
            if copy.from == (*force == CopyForce::Quote) {
                let message = format!("COPY {option} cannot be used with COPY {direction}");
                let error = if copy.from { unsupported } else { invalid };
                return Err(error(&message));
            }
            if names.is_none() {
                let all = (0..copied.len()).map(|position| (*force, position));
                options.forced.extend(all);
            }
            for name in names.iter().flatten() {
                let position = copied.iter().position(|column| **column == name.text);
                let position = position.ok_or_else(|| self.not_copied(copy, option, &name.text))?;
                options.forced.insert((*force, position));
            }
        }
        Ok(options)
    }

    fn not_copied(&self, copy: &Copy, option: &str, name: &str) -> Error {
        let table = match &copy.source {
            CopySource::Table(path, _) => self.find_table(path).ok().flatten(),
            CopySource::Statement(_) => None,
        };
        if table.is_some_and(|table| table.column_named(name).is_some()) {
            let message = format!("{option} column \"{name}\" not referenced by COPY");
            return Error::new(SqlState::INVALID_COLUMN_REFERENCE, message);
        }
        let of = table
            .map(|table| format!(" of relation \"{}\"", table.name))
            .unwrap_or_default();
        Error::new(
            SqlState::UNDEFINED_COLUMN,
            format!("column \"{name}\"{of} does not exist"),
        )
    }
}

/// Fails if an option does not apply to the format.
fn check_format(copy: &Copy) -> Result<()> {
    if copy.format == CopyFormat::Binary {
        let texts = [
            ("DELIMITER", &copy.delimiter),
            ("NULL", &copy.null),
            ("DEFAULT", &copy.default),
        ];
        if let Some((option, _)) = texts.iter().find(|(_, text)| text.is_some()) {
            let message = format!("cannot specify {option} in BINARY mode");
            return Err(Error::new(SqlState::SYNTAX_ERROR, message));
        }
        if copy.on_error != CopyOnError::Stop {
            let message = "only ON_ERROR STOP is allowed in BINARY mode";
            return Err(Error::new(SqlState::SYNTAX_ERROR, message));
        }
        if copy.header != CopyHeader::No {
            return Err(unsupported("cannot specify HEADER in BINARY mode"));
        }
    }
    let of_csv = [("QUOTE", &copy.quote), ("ESCAPE", &copy.escape)];
    match of_csv.iter().find(|(_, text)| text.is_some()) {
        Some((option, _)) if copy.format != CopyFormat::Csv => {
            Err(unsupported(&format!("COPY {option} requires CSV mode")))
        }
        _ => Ok(()),
    }
}

fn single_byte(text: Option<&str>, default: u8, option: &str) -> Result<u8> {
    match text.map(str::as_bytes) {
        None => Ok(default),
        Some([byte]) => Ok(*byte),
        Some(_) => Err(unsupported(&format!(
            "COPY {option} must be a single one-byte character"
        ))),
    }
}

fn check_delimiter(options: &CopyOptions) -> Result<()> {
    let is_csv = options.format == CopyFormat::Csv;
    match options.delimiter {
        b'\n' | b'\r' => Err(invalid(
            "COPY delimiter cannot be newline or carriage return",
        )),
        // After a backslash, these would mean something else.
        delimiter @ (b'\\' | b'.' | b'a'..=b'z' | b'0'..=b'9') if !is_csv => {
            let delimiter = char::from(delimiter);
            Err(invalid(&format!(
                "COPY delimiter cannot be \"{delimiter}\""
            )))
        }
        delimiter if is_csv && delimiter == options.quote => {
            Err(invalid("COPY delimiter and quote must be different"))
        }
        _ => Ok(()),
    }
}

/// Fails if the text of the option NULL or DEFAULT could not be read as one field.
fn check_marker(
    options: &CopyOptions,
    marker: &str,
    option: &str,
    error: fn(&str) -> Error,
) -> Result<()> {
    if marker.contains(['\n', '\r']) {
        let option = option.to_lowercase();
        let message = format!("COPY {option} representation cannot use newline or carriage return");
        return Err(invalid(&message));
    }
    let character = if marker.as_bytes().contains(&options.delimiter) {
        "COPY delimiter"
    } else if options.format == CopyFormat::Csv && marker.as_bytes().contains(&options.quote) {
        "CSV quote"
    } else {
        return Ok(());
    };
    Err(error(&format!(
        "{character} character must not appear in the {option} specification"
    )))
}

fn invalid(message: &str) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

fn unsupported(message: &str) -> Error {
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
}
