//! The binder: resolves the names and types of queries, writes and utility statements against a
//! schema, checks privileges, and returns a [`Plan`]. The crate `pyql-ddl` adds DDL.
//!
//! Names, function calls, literals, parameters and error messages follow
//! PostgreSQL's rules. Binding has no side effects: the same text and the same
//! schema give the same plan.

pub mod call;
pub mod collation;
pub mod expression;
mod from;
pub mod names;
pub mod old_meaning;
mod query;
mod security;
pub mod types;
mod utility;
pub mod write;

use std::cell::Cell;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use names::notes;
use names::scope::{CommonEntry, Scope};
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::spend;
use pyql_catalog::actor::denied;
use pyql_catalog::extension::STATEMENTS;
use pyql_catalog::schema::{Namespace, Schema, Table};
use pyql_expression::binding::Binding;
use pyql_expression::coerce::{self, Strength};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::names::{STORED_PATH, searched_in};
use pyql_expression::function::{Volatility, large_object};
use pyql_expression::query::{CommonTableId, From, OutputColumn, RelationId, copied_queries};
use pyql_expression::{evaluate, visit};
use pyql_parser::parse::{self, Parsed};
use pyql_parser::script::VisibleVariable;
use pyql_parser::syntax::{Location, Name, Path, Statement};
use pyql_plan::statement::{CopyOptions, Statement as Planned};
use pyql_plan::{Plan, reads, routine_effects};
use pyql_types::datetime::parse::names_current_time;
use pyql_types::id::TableId;
use pyql_types::settings::Io;
use pyql_types::{Type, Value};
use security::state;
use types::record_type;

use collation::in_use::Collations;

pub use expression::standalone::{Stored, argument, constant_context, plan_arguments};
pub use expression::volatility::{is_declared_immutable, is_same_everywhere};
pub use names::variable::plan_in_script;
pub use types::domain::{has_domain, with_domain_checks};
pub use types::record_type::row_type;

/// The maximum depth of nested expressions and queries.
const MAX_DEPTH: usize = 1000;

/// The work units charged for planning one node.
const LEVEL_UNITS: usize = 256;

/// The maximum number of expressions that may be created by copying parts of
/// the statement, as BETWEEN copies its operand. Nested copies double each
/// time. Copies of single values and columns do not count.
const MAX_COPIES: usize = 200_000;

/// The maximum numbers of planned parts and of copied queries for a short
/// statement, and how many more each byte of its text allows. Some parts of a
/// statement are planned or copied several times, such as a window that several
/// functions use. If they nest, this multiplies with each level.
const MAX_PARTS: usize = 20_000;
const PARTS_PER_BYTE: usize = 16;

/// Plans one statement. `parameter_types` has the types that the client
/// specified. Without `ddl`, DDL statements fail with 0A000.
pub fn plan(
    parsed: &Parsed,
    binding: &Binding<'_>,
    parameter_types: &[Option<Type>],
    ddl: Option<PlanDdl>,
) -> Result<Plan> {
    let mut binder = Binder::new(binding, &parsed.text, parameter_types);
    binder.ddl = ddl;
    let (statement, columns) = binder.statement(&parsed.statement)?;
    binder.finish(statement, columns)
}

/// Plans a DDL statement. The caller supplies it, because the two crates call each other: DDL
/// contains expressions and queries, while EXPLAIN, REINDEX and CLUSTER can contain DDL.
pub type PlanDdl = fn(&mut Binder<'_>, &Statement) -> Result<(Planned, Vec<OutputColumn>)>;

/// The state of binding one statement or expression. The public parts are for the crate `pyql-ddl`.
pub struct Binder<'a> {
    /// Plans DDL; `None` where the text cannot contain any.
    pub ddl: Option<PlanDdl>,
    /// The schemas and the context in which names are looked up.
    pub binding: Binding<'a>,
    /// The statement's text. A [`Location`] is a byte offset into it.
    pub text: &'a str,
    /// The types of `$1` and following; `None` while a type has not been inferred.
    pub parameters: Vec<Option<Type>>,
    /// The names of the parameters, if the statement is part of a script.
    pub variables: Option<Arc<[VisibleVariable]>>,
    next_relation: u32,
    next_common: u32,
    next_memory_table: u32,
    /// Whether the text is stored in the schema, as a default or a check is.
    /// Names without a schema then refer to `public` and `pg_catalog`, whatever
    /// the `search_path`.
    pub stored: bool,
    /// Whether this is part of a statement whose WITH contains INSERT, UPDATE
    /// or DELETE.
    compound: bool,
    /// See [`Plan::copy_to`].
    copy_to: Option<Arc<CopyOptions>>,
    /// The user tables that the statement has named so far.
    pub tables: Vec<TableId>,
    /// See [`Plan::partitions`].
    partitions: BTreeMap<TableId, Vec<TableId>>,
    system: bool,
    concerns_followers: bool,
    shows_server_figures: bool,
    /// Whether a query in the statement locks rows.
    locking: bool,
    /// Whether the statement changes or deletes rows, so that `ctid` serves only to find them.
    identifies_rows: bool,
    /// Whether `ctid` has been bound as the text of a key.
    has_key_text: Cell<bool>,
    /// Whether the statement has WHERE CURRENT OF or `WHERE ctid = value`.
    uses_cursor: bool,
    /// One scope for each query around the current position, outermost first.
    pub scopes: Vec<Scope>,
    /// The CTEs that are visible at the current position, innermost
    /// last.
    commons: Vec<CommonEntry>,
    /// What the names were resolved to. It is recorded while a view is defined.
    pub notes: Option<Box<notes::Notes>>,
    /// The views that have been replaced by their queries.
    views: Vec<TableId>,
    /// The length of the statement and of the queries of these views.
    text_bytes: usize,
    depth: usize,
    /// The greatest nesting depth since this field was last reset.
    deepest: usize,
    /// The number of expressions copied so far by [`Binder::copy_of`].
    copies: usize,
    /// The number of expressions and queries planned so far.
    parts: usize,
    /// The value of [`copied_queries`] when planning began.
    copied_before: usize,
    /// The fields of those columns that are records.
    records: HashMap<(RelationId, usize), record_type::Fields>,
    /// The row types of the tables and views whose whole rows are used.
    whole_rows: record_type::WholeRows,
    /// FROM items for `SET (a, b) = (SELECT …)` with a volatile query. Each has
    /// one row for each row that is written, so that the query runs once per
    /// row.
    set_rows: Vec<From>,
    /// Whether implicit casts of constants are kept instead of evaluated. This
    /// is set for definitions, which are displayed as they were written.
    pub as_written: bool,
    /// The number of routines around this text whose calls are replaced by their bodies.
    inlined: usize,
    /// Whether replicas compute the expressions of an index, which then cannot call routines.
    pub is_computed_key: bool,
    /// The state of the privilege checks.
    pub checked: state::PrivilegeChecks,
    /// The collations that the statement has used so far.
    pub collations: Collations,
    /// Whether an IN list was bound as separate comparisons although its items have a common type.
    has_split_in_list: bool,
}

impl<'a> Binder<'a> {
    /// Makes a binder without scopes. Error positions refer to `text`.
    pub fn new(binding: &Binding<'a>, text: &'a str, parameters: &[Option<Type>]) -> Binder<'a> {
        Binder {
            ddl: None,
            binding: *binding,
            text,
            parameters: parameters
                .iter()
                .map(|ty| ty.as_ref().filter(|ty| **ty != Type::Unknown))
                .map(|ty| ty.map(|ty| binding.current_type(ty)))
                .collect(),
            variables: None,
            next_relation: 0,
            next_common: 0,
            next_memory_table: 0,
            stored: false,
            compound: false,
            copy_to: None,
            tables: Vec::new(),
            partitions: BTreeMap::new(),
            system: false,
            concerns_followers: false,
            shows_server_figures: false,
            locking: false,
            identifies_rows: false,
            has_key_text: Cell::new(false),
            uses_cursor: false,
            scopes: Vec::new(),
            commons: Vec::new(),
            notes: None,
            views: Vec::new(),
            text_bytes: text.len(),
            depth: 0,
            deepest: 0,
            copies: 0,
            parts: 0,
            copied_before: copied_queries(),
            records: HashMap::new(),
            whole_rows: record_type::WholeRows::default(),
            set_rows: Vec::new(),
            as_written: false,
            inlined: 0,
            is_computed_key: true,
            checked: state::PrivilegeChecks::new(&binding.context.actor),
            collations: Collations::new(binding.context.locale(binding.schema)),
            has_split_in_list: false,
        }
    }

    /// Binds a statement, and returns it with its result columns.
    pub fn statement(&mut self, statement: &Statement) -> Result<(Planned, Vec<OutputColumn>)> {
        if let Some(compound) = self.try_compound(statement) {
            return compound;
        }
        self.identifies_rows |= matches!(statement, Statement::Update(_) | Statement::Delete(_));
        match statement {
            Statement::Query(query) => {
                let mut query = self.query(query, true)?;
                self.push_into_barriers(&mut query, !self.compound);
                let columns = query.columns.clone();
                Ok((Planned::Query(Box::new(query)), columns))
            }
            Statement::Insert(insert) => self.insert(insert),
            Statement::Update(update) => self.update(update),
            Statement::Delete(delete) => self.delete(delete),
            Statement::Merge(merge) => self.merge(merge),
            Statement::Truncate {
                tables,
                restart_identity,
                cascade,
            } => self.truncate(tables, *restart_identity, *cascade),
            Statement::Copy(copy) => self.copy(copy),
            Statement::Explain {
                statement,
                analyze,
                format,
            } => self.explain(statement, *analyze, *format),
            Statement::Lock {
                tables,
                mode,
                no_wait,
            } => self.lock(tables, *mode, *no_wait),
            Statement::Transaction(statement) => {
                Ok((Planned::Transaction(statement.clone()), Vec::new()))
            }
            Statement::Session(statement) => self.session(statement),
            Statement::Prepare {
                name,
                types,
                text,
                source,
            } => self.prepare(name, types, text, source),
            Statement::Admin(statement) => self.admin(statement),
            Statement::Call(call, location) => self.call_statement(call, *location),
            Statement::Maintenance(statement) => self.maintenance(statement),
            Statement::Nothing { tag } => Ok((Planned::Nothing { tag, notice: None }, Vec::new())),
            Statement::Empty => Ok((Planned::Empty, Vec::new())),
            _ => self.define(statement),
        }
    }

    fn define(&mut self, statement: &Statement) -> Result<(Planned, Vec<OutputColumn>)> {
        let define = self
            .ddl
            .ok_or_else(|| Error::unsupported("this statement"))?;
        define(self, statement)
    }

    /// Builds the plan. Fails if the type of a parameter is still unknown.
    fn finish(self, statement: Planned, mut columns: Vec<OutputColumn>) -> Result<Plan> {
        self.expect_secured()?;
        for column in &mut columns {
            if let Some(declared) = self.whole_rows.declared(&column.ty) {
                column.ty = declared;
            }
        }
        let authors = self.authors(&statement);
        let mut parameters = Vec::with_capacity(self.parameters.len());
        for (index, ty) in self.parameters.into_iter().enumerate() {
            parameters.push(ty.ok_or_else(|| {
                Error::new(
                    SqlState::INDETERMINATE_DATATYPE,
                    format!("could not determine data type of parameter ${}", index + 1),
                )
            })?);
        }
        let schema = self.binding.schema;
        let calls = reads::calls(&statement);
        let checks_in_session = routine_effects::checks_in_session(&statement, schema);
        Ok(Plan {
            needs_session: calls.needs_session
                || checks_in_session
                || routine_effects::fires_in_session(&statement, schema),
            checks_in_session,
            calls_writer: calls.has_writer,
            statement,
            parameters,
            variables: self.variables,
            columns,
            copy_to: self.copy_to,
            tables: self.tables,
            partitions: self.partitions,
            system: self.system,
            concerns_followers: self.concerns_followers,
            shows_server_figures: self.shows_server_figures,
            locking: self.locking,
            is_guarded: self.checked.is_guarded.get(),
            has_system_rows: false,
            uses_cursor: self.uses_cursor,
            schema_version: self.binding.schema.planning_version(),
            search_path: self.binding.context.settings.search_path.clone(),
            text: Arc::from(""),
            actor: Some(self.binding.context.actor.clone()),
            authors,
            derived: pyql_plan::Derived::default(),
        })
    }

    fn io(&self) -> Io<'a> {
        self.binding.context.io()
    }

    fn position(&self, location: Location) -> Option<u32> {
        Some(parse::position(self.text, location))
    }

    /// Creates an error that points at a location in the statement.
    fn error(&self, state: SqlState, location: Location, message: impl Into<String>) -> Error {
        Error::new(state, message).with_position(self.position(location))
    }

    fn unsupported<T>(&self, construct: &str, location: Location) -> Result<T> {
        Err(Error::unsupported(construct).with_position(self.position(location)))
    }

    /// Allocates a relation id that is unique in the statement.
    pub fn relation(&mut self) -> RelationId {
        let relation = RelationId(self.next_relation);
        self.next_relation += 1;
        relation
    }

    fn common(&mut self) -> CommonTableId {
        let common = CommonTableId(self.next_common);
        self.next_common += 1;
        common
    }

    fn new_memory_table(&mut self) -> TableId {
        let table = pyql_plan::memory_table::id(self.next_memory_table);
        self.next_memory_table += 1;
        table
    }

    /// Runs `inner` one level deeper. Fails if the nesting is too deep for the
    /// stack.
    fn nested<T>(&mut self, inner: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        if self.depth >= MAX_DEPTH {
            return Err(too_complex().detail(format!(
                "A statement can have at most {MAX_DEPTH} levels, with those of its views."
            )));
        }
        spend(LEVEL_UNITS)?;
        self.parts += 1;
        let copied = copied_queries().wrapping_sub(self.copied_before);
        if self.parts.max(copied) > MAX_PARTS + PARTS_PER_BYTE * self.text_bytes {
            return Err(too_complex());
        }
        self.depth += 1;
        self.deepest = self.deepest.max(self.depth);
        let result = inner(self);
        self.depth -= 1;
        result
    }

    /// Copies an expression, where PostgreSQL's grammar also repeats it. Fails
    /// if the statement has copied too many.
    fn copy_of(&mut self, expression: &Expression) -> Result<Expression> {
        self.count_copy(expression)?;
        try_clone(expression)
    }

    fn count_copy(&mut self, expression: &Expression) -> Result<()> {
        let copied = visit::size(expression) - 1;
        spend(copied)?;
        self.copies = self.copies.saturating_add(copied);
        if self.copies > MAX_COPIES {
            return Err(too_complex());
        }
        Ok(())
    }

    /// Finds the table that a path names, or `None` if there is none. Without a
    /// schema in the path, the schemas of the search path are tried in order.
    pub fn find_table(&self, path: &Path) -> Result<Option<&'a Arc<Table>>> {
        let found = self.locate(path)?;
        Ok(found
            .and_then(|(namespace, name)| self.definitions(namespace).table_named(namespace, name)))
    }

    /// Finds the namespace and name of the relation that a path names, whatever its kind.
    pub fn locate<'p>(&self, path: &'p [Name]) -> Result<Option<(Namespace, &'p str)>> {
        let Some((name, qualifiers)) = path.split_last() else {
            return Ok(None);
        };
        let has_it = |namespace: &Namespace| {
            self.definitions(*namespace)
                .relation_named(*namespace, &name.text)
                .is_some()
        };
        let searched = self.searched(qualifiers)?;
        let is_of_extension = || {
            let extension = self.binding.schema.extensions.get(STATEMENTS);
            name.text == STATEMENTS
                && extension.is_some_and(|extension| searched.contains(&extension.namespace))
        };
        let found = searched.iter().copied().find(has_it);
        let found = found.or_else(|| is_of_extension().then_some(Namespace::Pyql));
        // The tables of large objects replace the empty catalogs of the same names.
        let storage = || {
            self.binding
                .schema
                .namespace_named(large_object::STORAGE)
                .filter(has_it)
        };
        let stored = found.filter(|namespace| {
            *namespace == Namespace::PgCatalog && name.text.starts_with("pg_largeobject")
        });
        let found = stored.and_then(|_| storage()).or(found);
        Ok(found.map(|namespace| (namespace, name.text.as_str())))
    }

    /// The namespaces in which a name with these qualifiers is looked up, in order.
    pub fn searched(&self, qualifiers: &[Name]) -> Result<Vec<Namespace>> {
        Ok(match qualifiers {
            [] if self.stored => STORED_PATH.to_vec(),
            [] => searched_in(self.binding.schema, self.binding.context),
            _ => self.namespace(qualifiers)?.into_iter().collect(),
        })
    }

    /// The schema that has the objects of a namespace.
    fn definitions(&self, namespace: Namespace) -> &'a Arc<Schema> {
        if namespace.is_system() {
            self.binding.system
        } else {
            self.binding.schema
        }
    }

    /// Finds the namespace that `schema` or `database.schema` names.
    pub fn namespace(&self, qualifiers: &[Name]) -> Result<Option<Namespace>> {
        if let [database, schema] = qualifiers
            && database.text != *self.binding.context.database
        {
            return Err(self.error(
                SqlState::FEATURE_NOT_SUPPORTED,
                database.location,
                format!(
                    "cross-database references are not implemented: \"{}.{}\"",
                    database.text, schema.text
                ),
            ));
        }
        let schema = match qualifiers.last() {
            Some(schema) if qualifiers.len() <= 2 => schema,
            _ => {
                return Err(Error::new(
                    SqlState::SYNTAX_ERROR,
                    "improper qualified name (too many dotted names)",
                ));
            }
        };
        let actor = &self.binding.context.actor;
        let all = self.binding.schema;
        match all.namespace_named(&schema.text) {
            Some(namespace) if !self.stored && !actor.may_use(all, namespace) => {
                Err(denied(all, namespace.oid())
                    .with_position(self.position(qualifiers[0].location)))
            }
            found => Ok(found),
        }
    }

    /// Finds the table that a path names and records that the statement uses
    /// it. The caller checks the privileges on it.
    pub fn unchecked_table(&mut self, path: &Path) -> Result<Arc<Table>> {
        let Some(table) = self.find_table(path)? else {
            return Err(self.unknown_relation(path));
        };
        if table.id.is_temporary() {
            self.binding.schema.expect_current_types(table)?;
        }
        self.uses(table);
        Ok(Arc::clone(table))
    }

    fn unknown_relation(&self, path: &Path) -> Error {
        let name = dotted(path);
        let location = path.first().map_or(Location(0), |name| name.location);
        self.error(
            SqlState::UNDEFINED_TABLE,
            location,
            format!("relation \"{name}\" does not exist"),
        )
        .missing(unqualified(path))
    }

    fn uses(&mut self, table: &Table) {
        if table.namespace.is_system() {
            self.system = true;
            self.concerns_followers |= pyql_expression::monitor::concerns_followers(&table.name);
        } else if !self.tables.contains(&table.id) {
            self.tables.push(table.id);
        }
    }

    /// Converts an expression to a type. A parameter of unknown type gets this
    /// type.
    pub fn coerce(
        &mut self,
        expression: Expression,
        to: &Type,
        strength: Strength,
        location: Location,
    ) -> Result<Expression> {
        if let Some(coerced) = self.coerce_under_clause(&expression, to, strength, location)? {
            return Ok(coerced);
        }
        if let Some(cast) = self.user_cast(&expression.ty, to)
            && strength >= cast.strength
        {
            return self.apply_user_cast(&cast, expression, (to, strength), location);
        }
        if self.notes.is_some() {
            return self.coerce_noted(expression, to, strength, location);
        }
        let expression = self.infer_parameter_type(expression, to, location)?;
        let expression = self.key_as(expression, to);
        if to.is_composite()
            && let ExpressionKind::Record(items) = expression.kind
        {
            return self.composite_value(items, to, strength, location);
        }
        if let Some(constant) = self.named_object(&expression, to, location)? {
            return Ok(constant);
        }
        if let Some(converted) = self.added_cast(&expression, to, strength)? {
            return Ok(converted);
        }
        if let ExpressionKind::Constant(Value::Text(text)) = &expression.kind
            && names_current_time(text, to)
        {
            let clock_read = &self.binding.context.clock_read;
            clock_read.store(true, Ordering::Relaxed);
        }
        let coerced = coerce::coerce(expression, to, strength, self.io());
        let coerced = coerced.map_err(|error| error.with_position(self.position(location)))?;
        Ok(self.fold_cast(coerced))
    }

    /// Evaluates the cast of a constant, so that the conversion happens only
    /// once.
    fn fold_cast(&self, expression: Expression) -> Expression {
        match &expression.kind {
            ExpressionKind::Cast { operand, .. }
                if !self.as_written && matches!(operand.kind, ExpressionKind::Constant(_)) =>
            {
                evaluate::fold(expression, Volatility::Immutable, self.binding.context)
            }
            _ => expression,
        }
    }

    /// Converts an expression to text if its type is still unknown.
    pub fn resolve_unknown(
        &mut self,
        expression: Expression,
        location: Location,
    ) -> Result<Expression> {
        if expression.ty == Type::Unknown {
            return self.coerce(expression, &Type::Text, Strength::Implicit, location);
        }
        Ok(expression)
    }
}

/// Clones a bound part of a statement. Fails if the statement is cancelled or over its limits.
///
/// Expressions come from syntax, which [`Binder::nested`] checks, or from copies. A few bytes such
/// as `*` or `DEFAULT` can stand for thousands of copies, so loops must copy with this function.
fn try_clone<T: Clone>(part: &T) -> Result<T> {
    spend(1)?;
    Ok(part.clone())
}

fn too_complex() -> Error {
    Error::new(
        SqlState::STATEMENT_TOO_COMPLEX,
        "stack depth limit exceeded",
    )
}

/// The last name of a path.
fn unqualified(path: &[Name]) -> &str {
    path.last().map_or("", |name| &name.text)
}

/// Formats a path as `a.b.c`, without quotes.
pub fn dotted(path: &Path) -> String {
    let names: Vec<&str> = path.iter().map(|name| name.text.as_str()).collect();
    names.join(".")
}
