//! Utility statements, which are neither queries nor DDL.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::privilege::Privileges;
use pyql_catalog::schema::Table;
use pyql_catalog::trigger::Event;
use pyql_expression::evaluate::cast::prints_names;
use pyql_expression::expression::Expression;
use pyql_expression::query::{Body, Distinct, From, OutputColumn, Query as Bound, Select};
use pyql_parser::admin::AdminStatement;
use pyql_parser::command::{LockMode, SessionStatement, TransactionStatement};
use pyql_parser::keywords::{CopyFormat, CopyHeader, ExplainFormat};
use pyql_parser::parse;
use pyql_parser::syntax::{Copy, CopySource, Path, Statement, TypeName};
use pyql_plan::Plan;
use pyql_plan::statement::{Copy as Planned, CopyDirection, Statement as PlannedStatement};
use pyql_types::Type;
use pyql_types::id::TableId;
use pyql_types::packed::Kind;

use crate::Binder;
use crate::names::scope::{Item, Scope};

type UtilityPlan = Result<(PlannedStatement, Vec<OutputColumn>)>;

impl Binder<'_> {
    /// Binds EXPLAIN. The plan of the explained statement has the same
    /// parameters.
    pub(crate) fn explain(
        &mut self,
        statement: &Statement,
        analyze: bool,
        format: ExplainFormat,
    ) -> UtilityPlan {
        let (inner, columns) = self.statement(statement)?;
        let plan = Plan {
            statement: inner,
            parameters: Vec::new(),
            columns,
            tables: self.tables.clone(),
            partitions: self.partitions.clone(),
            system: self.system,
            locking: self.locking,
            is_guarded: self.checked.is_guarded.get(),
            schema_version: self.binding.schema.planning_version(),
            search_path: self.binding.context.settings.search_path.clone(),
            ..Plan::empty()
        };
        let planned = PlannedStatement::Explain {
            plan: std::sync::Arc::new(plan),
            analyze,
            format,
        };
        Ok((planned, explained_columns(format)))
    }

    pub(crate) fn truncate(
        &mut self,
        paths: &[(Path, bool)],
        restart_identity: bool,
        cascade: bool,
    ) -> UtilityPlan {
        let mut tables: Vec<TableId> = Vec::with_capacity(paths.len());
        for (path, only) in paths {
            self.refuse_view(path, |_, name| format!("\"{name}\" is not a table"))?;
            let table = self.unplaced(path, |binder, path| {
                binder.written_table(path, Privileges::TRUNCATE)
            })?;
            if *only && self.binding.schema.is_partitioned(table.id) {
                let error = Error::new(
                    SqlState::WRONG_OBJECT_TYPE,
                    "cannot truncate only a partitioned table",
                );
                return Err(error.hint("Omit ONLY, or truncate single partitions."));
            }
            let mut all = if *only {
                vec![table.id]
            } else {
                self.binding.schema.table_tree(table.id)
            };
            all.retain(|id| !tables.contains(id));
            tables.extend(all);
            self.with_partitions(table);
        }
        // Tables with foreign keys to these must be truncated too; without
        // CASCADE, this is an error.
        let mut at = 0;
        while at < tables.len() {
            let parent = tables[at];
            let children: Vec<_> = self.binding.schema.references_to(parent).collect();
            for (child, key) in children {
                if tables.contains(&child.id) {
                    continue;
                }
                if !cascade {
                    return Err(self.truncate_refused(parent, &child.name, &key.name));
                }
                self.need(&self.checked.open(child.id), Privileges::TRUNCATE)?;
                self.uses(child);
                tables.push(child.id);
            }
            at += 1;
        }
        if restart_identity {
            self.expect_own_sequences(&tables)?;
        }
        let planned = PlannedStatement::Truncate {
            tables,
            restart_identity,
        };
        Ok((planned, Vec::new()))
    }

    fn expect_own_sequences(&self, tables: &[TableId]) -> Result<()> {
        let schema = self.binding.schema;
        let mut all = schema
            .sequences
            .values()
            .filter(|sequence| !sequence.hidden);
        let foreign = all.find(|sequence| {
            sequence
                .owner
                .is_some_and(|owner| tables.contains(&owner.0))
                && !self.checked.actor.owns(schema, sequence.id.0)
        });
        foreign.map_or(Ok(()), |sequence| {
            let message = format!("must be owner of sequence {}", sequence.name);
            Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message))
        })
    }

    /// Finds a table of a utility statement. If there is none, PostgreSQL's
    /// error has no position.
    pub(crate) fn unplaced<'p>(
        &mut self,
        path: &'p Path,
        find: impl FnOnce(&mut Self, &'p Path) -> Result<Arc<Table>>,
    ) -> Result<Arc<Table>> {
        if self.find_table(path)?.is_none() {
            return Err(Error::new(
                SqlState::UNDEFINED_TABLE,
                format!("relation \"{}\" does not exist", crate::dotted(path)),
            )
            .missing(crate::unqualified(path)));
        }
        find(self, path)
    }

    fn truncate_refused(&self, parent: TableId, child: &str, key: &str) -> Error {
        let parent = self.binding.schema.table(parent);
        let parent = parent.map_or("", |table| table.name.as_str());
        let _ = key;
        Error::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            "cannot truncate a table referenced in a foreign key constraint",
        )
        .detail(format!("Table \"{child}\" references \"{parent}\"."))
        .hint(format!(
            "Truncate table \"{child}\" at the same time, or use TRUNCATE ... CASCADE."
        ))
    }

    pub(crate) fn lock(&mut self, paths: &[Path], mode: LockMode, no_wait: bool) -> UtilityPlan {
        let mut wanted =
            Privileges::UPDATE | Privileges::DELETE | Privileges::TRUNCATE | Privileges::MAINTAIN;
        match mode {
            LockMode::AccessShare => wanted |= Privileges::SELECT | Privileges::INSERT,
            LockMode::RowExclusive => wanted |= Privileges::INSERT,
            LockMode::RowShare | LockMode::Share | LockMode::Exclusive => {}
        }
        for path in paths {
            if !self.use_view(path, wanted)? {
                let table =
                    self.unplaced(path, |binder, path| binder.written_table(path, wanted))?;
                self.with_partitions(table);
            }
        }
        self.system = false;
        let tables = self.tables.clone();
        let planned = PlannedStatement::Transaction(TransactionStatement::Lock {
            tables,
            mode,
            no_wait,
        });
        Ok((planned, Vec::new()))
    }

    pub(crate) fn session(&mut self, statement: &SessionStatement) -> UtilityPlan {
        if let SessionStatement::Declare { text, .. } = statement {
            self.take_parameters_of(text)?;
        }
        let columns = match statement {
            SessionStatement::Show { name } => {
                vec![column(&setting_display_name(name), Type::Text)]
            }
            SessionStatement::ExecuteWithin {
                explained: Some(format),
                ..
            } => explained_columns(*format),
            SessionStatement::ShowAll => ["name", "setting", "description"]
                .map(|name| column(name, Type::Text))
                .to_vec(),
            _ => Vec::new(),
        };
        Ok((PlannedStatement::Session(statement.clone()), columns))
    }

    /// Binds the query of DECLARE, so that the statement gets the query's
    /// parameters.
    fn take_parameters_of(&mut self, text: &str) -> Result<()> {
        let behind = self.text.find(text).unwrap_or_default();
        let before = &self.text[..behind];
        let parsed = parse::parse(text).map_err(|error| error.shift_position(before))?;
        if let [query] = parsed.as_slice() {
            let plan = crate::plan(query, &self.binding, &self.parameters, None)
                .map_err(|error| error.shift_position(before))?;
            self.parameters = plan.parameters.into_iter().map(Some).collect();
        }
        Ok(())
    }

    pub(crate) fn prepare(
        &mut self,
        name: &str,
        types: &[TypeName],
        text: &str,
        source: &str,
    ) -> UtilityPlan {
        let types = types.iter().map(|ty| self.declared_type(ty));
        let planned = PlannedStatement::Session(SessionStatement::Prepare {
            name: name.to_owned(),
            types: types.collect::<Result<_>>()?,
            text: text.to_owned(),
            source: source.to_owned(),
        });
        Ok((planned, Vec::new()))
    }

    pub(crate) fn admin(&mut self, statement: &AdminStatement) -> UtilityPlan {
        Ok((PlannedStatement::Admin(statement.clone()), Vec::new()))
    }

    pub(crate) fn copy(&mut self, copy: &Copy) -> UtilityPlan {
        let (direction, columns) = match (&copy.source, copy.from) {
            (CopySource::Table(path, names), true) => self.copy_in(path, names.as_deref())?,
            (CopySource::Table(path, names), false) => self.copy_table(path, names.as_deref())?,
            (CopySource::Query(query), _) => {
                let mut query = self.query(query, true)?;
                self.push_into_barriers(&mut query, true);
                let columns = query.columns.clone();
                let query = Box::new(query);
                (CopyDirection::Out { query }, columns)
            }
        };
        let mut planned = copy_options(copy, direction)?;
        self.force_columns(copy, &mut planned)?;
        self.filter_copy(copy, &mut planned)?;
        if planned.format == pyql_parser::keywords::CopyFormat::Binary {
            for column in &columns {
                column.ty.refuse_opaque("the binary format")?;
            }
        }
        let mut columns = columns;
        if planned.format != pyql_parser::keywords::CopyFormat::Binary
            && let CopyDirection::Out { query } = &mut planned.direction
            && columns.iter().any(|column| prints_names(&column.ty))
        {
            self.names_as_text(query);
            columns.clone_from(&query.columns);
        }
        Ok((PlannedStatement::Copy(planned), columns))
    }

    /// Casts values of reg types to text, since COPY TO writes names instead of
    /// oids. The query looks them up.
    fn names_as_text(&mut self, query: &mut Box<pyql_expression::query::Query>) {
        let relation = self.relation();
        let mut columns = query.columns.clone();
        let mut projection = Vec::with_capacity(columns.len());
        for (position, column) in columns.iter_mut().enumerate() {
            let value = Expression::column(relation, position, column.ty.clone());
            if !prints_names(&column.ty) {
                projection.push(value);
                continue;
            }
            column.ty = Type::Text;
            projection.push(Expression {
                kind: pyql_expression::expression::ExpressionKind::Cast {
                    operand: Box::new(value),
                    explicit: true,
                },
                ty: Type::Text,
            });
        }
        let outer = pyql_expression::query::Query {
            with: Vec::new(),
            body: Body::Values(Vec::new()),
            order_by: Vec::new(),
            limit: None,
            offset: None,
            columns,
            locks: Vec::new(),
        };
        let inner = std::mem::replace(query.as_mut(), outer);
        query.body = Body::Select(Box::new(Select {
            distinct: Distinct::No,
            projection,
            from: vec![From::Subquery {
                relation,
                query: Box::new(inner),
                alias: String::new(),
                lateral: false,
            }],
            filter: None,
            group_by: Vec::new(),
            grouped: false,
            having: None,
        }));
    }

    fn copy_in(
        &mut self,
        path: &Path,
        names: Option<&[pyql_parser::syntax::Name]>,
    ) -> Result<(CopyDirection, Vec<OutputColumn>)> {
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
            let message = "COPY FROM not supported with row-level security";
            let error = Error::new(SqlState::FEATURE_NOT_SUPPORTED, message);
            return Err(error.hint("Use INSERT statements instead."));
        }
        let mut defaults = Vec::new();
        for position in 0..table.columns.len() {
            if !columns.contains(&position) {
                defaults.push((position, self.default_of(&table, position)?));
            }
        }
        let direction = CopyDirection::In {
            table,
            columns,
            defaults,
        };
        Ok((direction, Vec::new()))
    }

    /// Returns the positions of the columns of COPY, which leaves out generated ones.
    fn copied_columns(
        &self,
        table: &Table,
        names: Option<&[pyql_parser::syntax::Name]>,
    ) -> Result<Vec<usize>> {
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
        names: Option<&[pyql_parser::syntax::Name]>,
    ) -> Result<(CopyDirection, Vec<OutputColumn>)> {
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
        let query = Box::new(Bound {
            with: Vec::new(),
            body: Body::Select(Box::new(select)),
            order_by: Vec::new(),
            limit: None,
            offset: None,
            columns: columns.clone(),
            locks: Vec::new(),
        });
        Ok((CopyDirection::Out { query }, columns))
    }
}

/// Returns the options of COPY with their defaults. They are checked as in
/// PostgreSQL.
fn copy_options(copy: &Copy, direction: CopyDirection) -> Result<Planned> {
    let csv = copy.format == CopyFormat::Csv;
    let refused = |message: &str| Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    if copy.format == CopyFormat::Binary && (copy.delimiter.is_some() || copy.null.is_some()) {
        let option = if copy.delimiter.is_some() {
            "DELIMITER"
        } else {
            "NULL"
        };
        return Err(Error::new(
            SqlState::SYNTAX_ERROR,
            format!("cannot specify {option} in BINARY mode"),
        ));
    }
    if !csv && (copy.quote.is_some() || copy.escape.is_some()) {
        let option = if copy.quote.is_some() {
            "QUOTE"
        } else {
            "ESCAPE"
        };
        return refused(&format!("COPY {option} requires CSV mode"));
    }
    if copy.format == CopyFormat::Binary && copy.header != CopyHeader::No {
        return refused("cannot specify HEADER in BINARY mode");
    }
    let single = |text: &Option<String>, default: u8, what: &str| match text.as_deref() {
        None => Ok(default),
        Some(text) => match text.as_bytes() {
            [byte] => Ok(*byte),
            _ => Err(Error::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                format!("COPY {what} must be a single one-byte character"),
            )),
        },
    };
    let delimiter = single(&copy.delimiter, if csv { b',' } else { b'\t' }, "delimiter")?;
    let quote = single(&copy.quote, b'"', "quote")?;
    let escape = single(&copy.escape, quote, "escape")?;
    if matches!(delimiter, b'\n' | b'\r') {
        return Err(Error::new(
            SqlState::INVALID_PARAMETER_VALUE,
            "COPY delimiter cannot be newline or carriage return",
        ));
    }
    if !csv && (delimiter.is_ascii_alphanumeric() || matches!(delimiter, b'\\' | b'.')) {
        return Err(Error::new(
            SqlState::INVALID_PARAMETER_VALUE,
            format!("COPY delimiter cannot be \"{}\"", delimiter as char),
        ));
    }
    if csv && delimiter == quote {
        return Err(Error::new(
            SqlState::INVALID_PARAMETER_VALUE,
            "COPY delimiter and quote must be different",
        ));
    }
    let default_null = if csv { "" } else { "\\N" };
    let null = copy.null.as_deref().unwrap_or(default_null);
    check_null_text(null, delimiter, csv.then_some(quote))?;
    Ok(Planned {
        direction,
        format: copy.format,
        delimiter,
        null: null.to_owned(),
        header: copy.header,
        encoding: copy.encoding,
        forced: Default::default(),
        filter: None,
        quote,
        escape,
    })
}

/// Fails if the text that stands for NULL could not be read back as one field.
fn check_null_text(null: &str, delimiter: u8, quote: Option<u8>) -> Result<()> {
    if null.contains(['\n', '\r']) {
        let message = "COPY null representation cannot use newline or carriage return";
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
    }
    let message = if null.as_bytes().contains(&delimiter) {
        "COPY delimiter character must not appear in the NULL specification"
    } else if quote.is_some_and(|quote| null.as_bytes().contains(&quote)) {
        "CSV quote character must not appear in the NULL specification"
    } else {
        return Ok(());
    };
    Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message))
}

fn explained_columns(format: ExplainFormat) -> Vec<OutputColumn> {
    let ty = match format {
        ExplainFormat::Text | ExplainFormat::Yaml => Type::Text,
        ExplainFormat::Xml => Type::Packed(Kind::Xml, None),
        ExplainFormat::Json => Type::Json,
    };
    vec![column("QUERY PLAN", ty)]
}

fn column(name: &str, ty: Type) -> OutputColumn {
    OutputColumn {
        name: name.to_owned(),
        ty,
        collation: Default::default(),
        origin: None,
        domain: None,
    }
}

/// Returns the name of a setting in PostgreSQL's spelling, which has capital
/// letters for some.
fn setting_display_name(name: &str) -> String {
    match name.to_ascii_lowercase().as_str() {
        "timezone" => "TimeZone".to_owned(),
        "datestyle" => "DateStyle".to_owned(),
        "intervalstyle" => "IntervalStyle".to_owned(),
        other => other.to_owned(),
    }
}
