//! Plans SQL statements against the schema that the session sees, and keeps their plans.

pub(crate) mod plans;
pub(crate) mod prepared;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::authors::Authors;
use pyql_catalog::schema::Schema;
use pyql_expression::binding::Binding;
use pyql_expression::evaluate::cast::prints_names;
use pyql_expression::query::OutputColumn;
use pyql_parser::parse::{self, Parameterized, Parsed};
use pyql_parser::script::VisibleVariable;
use pyql_parser::syntax;
use pyql_plan::Plan;
use pyql_plan::statement::Statement;
use pyql_types::{Type, Value, text};

use crate::activity::audit;
use crate::environment::Environment;
use crate::failover::request::ClientRequest;
use crate::import_filter::protect_arrival;
use plans::{PlanLookup, SessionPlanCache};
use prepared::{Origin, PreparedStatement, PreparedStatements};

/// Plans and prepares the statements of a session.
pub struct SessionPlanner<'a> {
    pub(crate) plans: &'a mut SessionPlanCache,
    pub(crate) prepared: &'a mut PreparedStatements,
    pub(crate) env: &'a mut Environment,
    pub(crate) request: &'a ClientRequest,
}

impl SessionPlanner<'_> {
    /// Splits the text of a simple query into statements.
    pub fn split(&self, sql: &str) -> Result<Vec<String>> {
        let parsed = self.env.within_limits(sql, || parse::parse(sql))?;
        Ok(parsed.into_iter().map(|parsed| parsed.text).collect())
    }

    /// Plans a statement. `types` has the parameter types that the client specified.
    pub(crate) fn plan(&mut self, sql: &str, types: &[Option<Type>]) -> Result<Arc<Plan>> {
        // A resent statement that has committed already may be impossible to plan, like a second
        // CREATE TABLE.
        if let Some(plan) = self.request.plan_if_committed(sql) {
            return Ok(plan);
        }

        // A transaction that changes the schema sees its own draft, so it does not use the cache.
        let schema = self.env.schema()?;
        if !self.env.block.changes_schema()
            && let PlanLookup::Plan(plan) = self.cache().get(sql, types, schema.planning_version())
        {
            return Ok(plan);
        }

        let (plan, is_reusable) = self.plan_by(sql, &schema, |parsed, binding| {
            pyql_planner::plan(parsed, binding, types)
        })?;
        if is_reusable {
            self.cache().keep(sql, types, Some(plan.clone()));
        }
        Ok(plan)
    }

    /// Plans a statement that can use the variables of a script. Also returns whether the plan may
    /// be used again later.
    pub(crate) fn plan_in_script(
        &mut self,
        sql: &str,
        variables: &Arc<[VisibleVariable]>,
    ) -> Result<(Arc<Plan>, bool)> {
        self.plan_by(sql, &self.env.schema()?, |parsed, binding| {
            pyql_planner::plan_in_script(parsed, binding, variables)
        })
    }

    fn plan_by(
        &mut self,
        sql: &str,
        schema: &Arc<Schema>,
        bind: impl Fn(&Parsed, &Binding<'_>) -> Result<Plan> + Sync,
    ) -> Result<(Arc<Plan>, bool)> {
        let access = self.env.check_access();
        let env = &*self.env;
        let planned = env.within_limits(sql, || new_plan(env, sql, schema, &access, &bind));
        planned.inspect_err(|error| {
            for message in &error.report().notices {
                self.env.notice(message.clone());
            }
        })
    }

    fn cache(&mut self) -> &mut SessionPlanCache {
        let env = &*self.env;
        self.plans
            .under(env.settings.formats(), env.identity.actor())
    }

    /// Plans a statement without parameters. Literals are replaced by
    /// parameters, so that statements that differ only in their literals share
    /// one plan. Returns the plan and the values of the literals.
    pub fn plan_literals(&mut self, sql: &str) -> Result<(Arc<Plan>, Vec<Value>)> {
        let mut read = std::mem::take(&mut self.plans.parameterized);
        let planned = if read.read(sql) {
            self.plan_parameterized(sql, &read)
        } else {
            self.plan(sql, &[]).map(|plan| (plan, Vec::new()))
        };
        self.plans.parameterized = read;
        planned
    }

    fn plan_parameterized(
        &mut self,
        sql: &str,
        read: &Parameterized,
    ) -> Result<(Arc<Plan>, Vec<Value>)> {
        let types: Vec<Option<Type>> = read
            .literals
            .iter()
            .map(|literal| literal.ty.clone())
            .collect();
        let version = self.env.database.schema_version(self.env.block.schema())?;

        // The cache also remembers texts that cannot be planned without their literals, so that
        // they do not fail each time.
        let (plan, is_refused) = match self.cache().get(&read.text, &types, version) {
            PlanLookup::Plan(plan) if !self.env.block.changes_schema() => (Some(plan), false),
            PlanLookup::NeedsLiterals => (None, false),
            _ => match self.plan(&read.text, &types) {
                Ok(plan) => (Some(plan), false),
                Err(_) => (None, true),
            },
        };

        // The shared plan is of no use if a literal does not fit the type of its parameter.
        if let Some(plan) = plan
            && let Some(values) = self.env.read_values(&plan.parameters, || {
                Ok(literal_values(self.env, read, &plan.parameters))
            })?
        {
            return Ok((plan, values));
        }

        // Plans the original text, so that error positions are correct.
        let plan = self.plan(sql, &[])?;
        if is_refused {
            self.cache().keep(&read.text, &types, None);
        }
        Ok((plan, Vec::new()))
    }

    /// Plans a statement for the current schema and role.
    pub(crate) fn plan_again(&mut self, plan: &Plan) -> Result<Arc<Plan>> {
        let types: Vec<Option<Type>> = plan.parameters.iter().cloned().map(Some).collect();
        let new = match &plan.variables {
            Some(variables) => self.plan_in_script(&plan.text, variables)?.0,
            None => self.plan(&plan.text, &types)?,
        };
        new.check_columns(&plan.columns)?;
        let limited = plan
            .derived
            .added_limit
            .and_then(|limit| new.limited(limit));
        Ok(limited.unwrap_or(new))
    }

    /// Runs PREPARE. `text` is the statement to prepare, and `source` the whole PREPARE.
    pub(crate) fn prepare(
        &mut self,
        name: &str,
        declared: &[Type],
        text: &str,
        source: &str,
    ) -> Result<()> {
        self.prepared.check_new(name)?;
        // As in PostgreSQL, a parameter has no length or precision, unless its domain has one.
        let declared: Vec<Type> = declared.iter().map(Type::without_modifier).collect();
        let types: Vec<Option<Type>> = declared.iter().map(|ty| Some(ty.base())).collect();
        let plan = self.plan(text, &types)?;
        let bytes = name.len() + text.len() + source.len();
        let prepared = PreparedStatement {
            origin: Origin::Sql,
            text: text.into(),
            source: source.into(),
            types,
            declared,
            parameters: plan.parameters.clone(),
            prepared_at: self.env.now(),
            columns: Some(plan.columns.clone()),
            authors: self.env.identity.authors().clone(),
            _reservation: Some(self.env.control.reserve(bytes)?),
        };
        self.prepared.add(name, prepared);
        Ok(())
    }

    /// Plans a prepared statement. Fails if a schema change has changed its columns.
    pub(crate) fn plan_prepared(&mut self, prepared: &PreparedStatement) -> Result<Arc<Plan>> {
        let plan = self.plan(&prepared.text, &prepared.types)?;
        if let Some(columns) = &prepared.columns {
            plan.check_columns(columns)?;
        }
        Ok(plan)
    }

    /// Plans a statement for a Bind or Describe message, if the front end has none with this name.
    /// Fails with 26000 if PREPARE has not made one either.
    pub fn plan_named(&mut self, name: &str) -> Result<Arc<Plan>> {
        let prepared = self.prepared.get(name)?.clone();
        // Its portal would run with all privileges of the session.
        if !prepared.authors.is_empty() {
            return Err(Error::unsupported(
                "a Bind or Describe message for a statement that a routine has prepared",
            ));
        }
        self.plan_prepared(&prepared)
    }

    /// Whether PREPARE or a Parse message has taken a name.
    pub fn is_prepared(&self, name: &str) -> bool {
        self.prepared.find(name).is_some()
    }

    /// Makes a statement of a Parse message known to SQL. `planned` has the types of its parameters
    /// and its columns, unless only another node has planned it.
    pub fn list_statement(
        &mut self,
        name: &str,
        (sql, types): (&Arc<str>, &[Option<Type>]),
        planned: Option<(&[Type], &[OutputColumn])>,
    ) {
        let earlier = self.prepared.find(name).map(|earlier| earlier.prepared_at);
        let (parameters, columns) = planned.unzip();
        let prepared = PreparedStatement {
            origin: Origin::Protocol,
            text: sql.clone(),
            source: sql.clone(),
            types: types.to_vec(),
            declared: Vec::new(),
            parameters: parameters.unwrap_or_default().to_vec(),
            prepared_at: earlier.unwrap_or_else(|| self.env.now()),
            columns: columns.map(<[OutputColumn]>::to_vec),
            authors: Authors::default(),
            _reservation: None,
        };
        self.prepared.add(name, prepared);
    }

    /// Removes the statement with this name, if there is one.
    pub fn unlist_statement(&mut self, name: &str) {
        self.prepared.remove(name);
    }

    /// Returns the statements of Parse messages that DEALLOCATE or DISCARD has removed since the
    /// last call. The front end must forget them.
    pub fn take_deallocated(&mut self) -> Vec<String> {
        self.prepared.take_deallocated()
    }
}

/// Parses a statement and plans it with `bind`. Also returns whether the plan may be used again
/// later. If `access` is an error, only statements that control the transaction can be planned.
pub(crate) fn new_plan(
    env: &Environment,
    sql: &str,
    schema: &Arc<Schema>,
    access: &Result<()>,
    bind: impl Fn(&Parsed, &Binding<'_>) -> Result<Plan>,
) -> Result<(Arc<Plan>, bool)> {
    let mut parsed = parse::parse(sql)?;
    let mut is_reusable = true;
    let plan = match (parsed.pop(), parsed.is_empty()) {
        (None, _) => Plan::empty(),
        (Some(one), true) => {
            // A user who has lost access must still be able to end the transaction.
            if !matches!(one.statement, syntax::Statement::Transaction(_)) {
                access.clone()?;
            }

            let context = env.context(schema);
            let binding = Binding {
                schema: &context.schema,
                system: &context.system,
                context: &context,
            };
            // Error positions are relative to the start of the client's
            // text.
            let start = sql.find(one.text.as_str()).unwrap_or(0);
            let mut plan = bind(&one, &binding)
                .inspect_err(|error| audit::log_unplanned(env, &one, error))
                .map_err(|error| error.shift_position(&sql[..start]))?;
            protect_arrival(schema, &plan.statement)?;
            plan.text = Arc::from(sql);
            is_reusable = !context.clock_read.load(Ordering::Relaxed);
            plan
        }
        _ => {
            let message = "cannot insert multiple commands into a prepared statement";
            return Err(Error::new(SqlState::SYNTAX_ERROR, message));
        }
    };

    // The plan of a schema change, or a plan made on top of an uncommitted one, is valid only now.
    is_reusable &= !env.block.changes_schema() && !matches!(plan.statement, Statement::Schema(_));
    Ok((Arc::new(plan), is_reusable))
}

/// Converts the literals to the types of the parameters. Returns `None` if
/// this is not possible for one of them.
fn literal_values(env: &Environment, read: &Parameterized, types: &[Type]) -> Option<Vec<Value>> {
    let io = env.io_for(types);
    let pairs = read.literals.iter().zip(types);
    let values = pairs.map(|(literal, ty)| match &literal.value {
        Value::Text(_) if *ty == Type::Text => Some(literal.value.clone()),
        // The value may be a name that has to be looked up in the catalog.
        Value::Text(_) if prints_names(ty) => None,
        // A parameter lacks the fields of an interval, which give such numbers their units.
        Value::Text(text)
            if matches!(ty, Type::Interval(_))
                && (text.contains(':') || !text.ends_with(char::is_alphabetic)) =>
        {
            None
        }
        Value::Text(text) => text::input(text, ty, io).ok(),
        number => Some(number.clone()),
    });
    values.collect()
}
