//! Plans SQL statements against the schema that the session sees.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::Cluster;
use pyql_catalog::schema::Schema;
use pyql_expression::context::Context;
use pyql_expression::evaluate::cast::prints_names;
use pyql_parser::parse::{Parameterized, Parsed};
use pyql_parser::script::Named;
use pyql_parser::{parse, syntax};
use pyql_planner::bind::Binding;
use pyql_planner::statement::Statement;
use pyql_planner::{Plan, bind};
use pyql_types::id::SchemaVersion;
use pyql_types::settings::Io;
use pyql_types::{Type, Value, text};

use super::Session;
use super::arrival::hiding::protect_types;
use super::plans::Known;

impl Session {
    /// Splits the text of a simple query into statements.
    pub fn split(&self, sql: &str) -> Result<Vec<String>> {
        let parsed = self.within_limits(sql, || parse::parse(sql))?;
        Ok(parsed.into_iter().map(|parsed| parsed.text).collect())
    }

    /// Plans a statement. `types` has the parameter types that the client
    /// specified.
    pub fn plan(&mut self, sql: &str, types: &[Option<Type>]) -> Result<Arc<Plan>> {
        if let Some(plan) = self.plan_if_committed(sql) {
            return Ok(plan);
        }
        let schema = self.schema()?;
        if !self.block.changes_schema()
            && let Known::Plan(plan) = self.plans.get(sql, types, schema.planning_version())
        {
            return Ok(plan);
        }
        let access = self.check_access();
        let planned = self.within_limits(sql, || self.new_plan(sql, types, &schema, &access));
        let (plan, lasts) = planned.inspect_err(|error| self.notice_all(error))?;
        if lasts {
            self.plans.keep(sql, types, Some(plan.clone()));
        }
        Ok(plan)
    }

    /// Runs work on the text of a statement, before its execution, within the
    /// session's limits. It has the time of `statement_timeout` for itself,
    /// unless the statement already runs.
    pub(super) fn within_limits<T: Send>(
        &self,
        sql: &str,
        work: impl Fn() -> Result<T> + Sync,
    ) -> Result<T> {
        self.with_deadline(|| self.limits.run_on(sql.len(), work))
    }

    /// The same for reading values of these types.
    pub fn read_values<T: Send>(
        &self,
        types: &[Type],
        work: impl Fn() -> Result<T> + Sync,
    ) -> Result<T> {
        if types.iter().any(Type::is_costly_to_read) {
            self.with_deadline(|| self.limits.run(work))
        } else {
            work()
        }
    }

    fn with_deadline<T>(&self, work: impl FnOnce() -> T) -> T {
        let limit = self.parsed.statement_timeout;
        let limit = limit.filter(|_| !self.limits.has_deadline());
        if let Some(limit) = limit {
            let deadline = self.dispatch.runtime().now() + limit;
            self.limits.set_deadline(Some(deadline));
        }
        let done = work();
        if limit.is_some() {
            self.limits.set_deadline(None);
        }
        done
    }

    /// Returns the plan and whether it may be used again later.
    pub(super) fn new_plan(
        &self,
        sql: &str,
        types: &[Option<Type>],
        schema: &Arc<Schema>,
        access: &Result<()>,
    ) -> Result<(Arc<Plan>, bool)> {
        self.new_plan_by(sql, schema, access, |parsed, binding| {
            bind::plan(parsed, binding, types)
        })
    }

    /// The same for a statement that can use the variables of a script.
    pub(super) fn plan_in_script(
        &mut self,
        sql: &str,
        variables: &Arc<[Named]>,
    ) -> Result<(Arc<Plan>, bool)> {
        let schema = self.schema()?;
        let access = self.check_access();
        let planned = self.within_limits(sql, || {
            self.new_plan_by(sql, &schema, &access, |parsed, binding| {
                bind::plan_in_script(parsed, binding, variables)
            })
        });
        planned.inspect_err(|error| self.notice_all(error))
    }

    /// Sends the notices of a statement that could not be planned.
    fn notice_all(&mut self, error: &Error) {
        for message in &error.report().notices {
            self.notice(message.clone());
        }
    }

    fn new_plan_by(
        &self,
        sql: &str,
        schema: &Arc<Schema>,
        access: &Result<()>,
        bind: impl Fn(&Parsed, &Binding<'_>) -> Result<Plan>,
    ) -> Result<(Arc<Plan>, bool)> {
        let mut parsed = parse::parse(sql)?;
        let mut lasts = true;
        let plan = match (parsed.pop(), parsed.is_empty()) {
            (None, _) => Plan::empty(),
            (Some(one), true) => {
                if !matches!(one.statement, syntax::Statement::Transaction(_)) {
                    access.clone()?;
                }
                let context = self.context(schema);
                let binding = Binding {
                    schema: &context.schema,
                    system: &context.system,
                    context: &context,
                };
                // Error positions are relative to the start of the client's
                // text.
                let start = sql.find(one.text.as_str()).unwrap_or(0);
                let mut plan = bind(&one, &binding)
                    .inspect_err(|error| self.audit_unplanned(&one, error))
                    .map_err(|error| error.shift_position(&sql[..start]))?;
                protect_types(schema, &plan.statement)?;
                plan.text = Arc::from(sql);
                lasts = !context.clock_read.load(Ordering::Relaxed);
                plan
            }
            _ => {
                let message = "cannot insert multiple commands into a prepared statement";
                return Err(Error::new(SqlState::SYNTAX_ERROR, message));
            }
        };
        lasts &= !self.block.changes_schema() && !matches!(plan.statement, Statement::Schema(_));
        Ok((Arc::new(plan), lasts))
    }

    /// Plans a statement without parameters. Literals are replaced by
    /// parameters, so that statements that differ only in their literals share
    /// one plan. Returns the plan and the values of the literals.
    pub fn plan_literals(&mut self, sql: &str) -> Result<(Arc<Plan>, Vec<Value>)> {
        let mut read = std::mem::take(&mut self.parameterized);
        let planned = if read.read(sql) {
            self.plan_parameterized(sql, &read)
        } else {
            self.plan(sql, &[]).map(|plan| (plan, Vec::new()))
        };
        self.parameterized = read;
        planned
    }

    fn plan_parameterized(
        &mut self,
        sql: &str,
        read: &Parameterized,
    ) -> Result<(Arc<Plan>, Vec<Value>)> {
        let types: Vec<Option<Type>> = read.literals.iter().map(|it| it.ty.clone()).collect();
        let version = self.schema_version()?;
        let (plan, is_refused) = match self.plans.get(&read.text, &types, version) {
            Known::Plan(plan) if !self.block.changes_schema() => (Some(plan), false),
            Known::NeedsLiterals => (None, false),
            _ => match self.plan(&read.text, &types) {
                Ok(plan) => (Some(plan), false),
                Err(_) => (None, true),
            },
        };
        if let Some(plan) = plan
            && let Some(values) = self.read_values(&plan.parameters, || {
                Ok(self.literal_values(read, &plan.parameters))
            })?
        {
            return Ok((plan, values));
        }
        // Plans the original text, so that error positions are correct.
        let plan = self.plan(sql, &[])?;
        if is_refused {
            self.plans.keep(&read.text, &types, None);
        }
        Ok((plan, Vec::new()))
    }

    /// Returns what the input of values of these types needs. The clock is not read for the
    /// most common types, for which `'now'` means nothing.
    pub fn io_for(&self, types: &[Type]) -> Io<'_> {
        let is_timeless = |ty: &Type| {
            matches!(
                ty,
                Type::Int2 | Type::Int4 | Type::Int8 | Type::Text | Type::Varchar(_) | Type::Uuid
            )
        };
        Io {
            settings: &self.settings,
            transaction_time: if types.iter().all(is_timeless) {
                0
            } else {
                self.transaction_time()
            },
        }
    }

    /// Converts the literals to the types of the parameters. Returns `None` if
    /// this is not possible for one of them.
    fn literal_values(&self, read: &Parameterized, types: &[Type]) -> Option<Vec<Value>> {
        let io = self.io_for(types);
        let pairs = read.literals.iter().zip(types);
        let values = pairs.map(|(literal, ty)| match &literal.value {
            Value::Text(_) if *ty == Type::Text => Some(literal.value.clone()),
            // The value may be a name that has to be looked up in the catalog.
            Value::Text(_) if prints_names(ty) => None,
            Value::Text(text) => text::input(text, ty, io).ok(),
            number => Some(number.clone()),
        });
        values.collect()
    }

    /// Returns the schema that statements are currently planned against.
    pub fn schema(&self) -> Result<Arc<Schema>> {
        Ok(self.temporary.over(match self.block.schema() {
            Some(schema) => schema,
            None => self.cluster.definition()?.schema.clone(),
        }))
    }

    /// Returns the version of that schema.
    fn schema_version(&self) -> Result<SchemaVersion> {
        if self.temporary.is_used() {
            return Ok(self.schema()?.planning_version());
        }
        match self.block.schema() {
            Some(schema) => Ok(schema.version),
            None => self.cluster.schema_version(),
        }
    }

    /// Returns the data cluster's definition.
    pub fn definition(&self) -> Result<Arc<Cluster>> {
        self.cluster.definition()
    }

    /// Returns a context for printing values of types such as regclass, which
    /// are stored as numbers and printed as names. Returns `None` if there are
    /// no such types.
    pub fn naming(
        &self,
        types: &mut (dyn Iterator<Item = &Type> + '_),
    ) -> Result<Option<Arc<Context>>> {
        let mut types = types;
        if !Iterator::any(&mut types, prints_names) {
            return Ok(None);
        }
        let schema = self.schema()?;
        Ok(Some(self.context(&schema)))
    }

    /// Whether the plan is still valid: neither the schema nor the search path
    /// nor the role has changed since.
    pub fn is_current(&self, plan: &Plan) -> bool {
        let same = |version| version == plan.schema_version;
        self.schema_version().is_ok_and(same)
            && self.settings.search_path == plan.search_path
            && plan.is_for(&self.actor)
    }

    /// Plans a statement again after the schema has changed.
    pub(super) async fn replan(&mut self, plan: &Arc<Plan>) -> Result<Arc<Plan>> {
        // This node may not have applied the schema change yet that the replica
        // has.
        self.dispatch
            .runtime()
            .sleep(Duration::from_millis(1))
            .await;
        self.plan_again(plan)
    }

    /// Plans a statement for the current schema and role.
    pub(super) fn plan_again(&mut self, plan: &Plan) -> Result<Arc<Plan>> {
        let types: Vec<Option<Type>> = plan.parameters.iter().cloned().map(Some).collect();
        let new = match &plan.variables {
            Some(variables) => self.plan_in_script(&plan.text, variables)?.0,
            None => self.plan(&plan.text, &types)?,
        };
        new.check_columns(&plan.columns)?;
        Ok(new)
    }
}
