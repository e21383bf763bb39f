//! Plans all statements of a routine without running any, to find what would fail in a call.

use std::sync::Arc;

use futures::FutureExt;
use pyql_base::error::{Error, Result};
use pyql_catalog::routine::Routine;
use pyql_catalog::schema::Table;
use pyql_catalog::trigger::{Event, Trigger};
use pyql_expression::context::Context;
use pyql_expression::expression::ExpressionKind;
use pyql_expression::invocation::Firing;
use pyql_parser::parse::{self, uses::Uses};
use pyql_parser::script::{
    Block, CASE_OPERAND, CursorAction, Declaration, DeclaredType, Loop, StatementSource, Step,
    VariablePath,
};
use pyql_parser::syntax::Statement;
use pyql_plan::Plan;
use pyql_types::{Type, Value};

use crate::Script;
use crate::alone::Alone;
use crate::host::rows_type;
use crate::parsed::ParsedRoutine;
use crate::variables::Variable;

/// What planning has found out about the body of a routine.
#[derive(Default)]
pub struct BodyCheck {
    /// Why statements could not be planned. A call may never reach them, or first create what they need.
    pub errors: Vec<Error>,
    /// Whether the body runs SQL that it computes.
    pub is_dynamic: bool,
    /// Whether the types of parameters were guessed, so that errors about types mean nothing.
    pub is_polymorphic: bool,
    /// The names in all statements.
    pub uses: Uses,
}

/// Checks a routine, as the function of a trigger if one is given. Fails if the body has a statement
/// that no call could run, such as one that cannot be parsed.
pub fn check(
    routine: &Arc<Routine>,
    trigger: Option<(&Arc<Table>, &Arc<Trigger>)>,
    context: Arc<Context>,
) -> Result<BodyCheck> {
    let schema = context.schema.clone();
    let parsed = ParsedRoutine::of(routine, &schema)?;
    let mut host = Alone(context);
    let mut script = Script::new(&mut host, &parsed.plans, &parsed.body)?;
    let mut found = BodyCheck::default();
    if let Some((table, trigger)) = trigger {
        let tables = trigger.options.transition_tables().into_iter().flatten();
        let firing = Firing {
            trigger: trigger.clone(),
            table: table.clone(),
            event: Event::Update,
            old: Value::Null,
            new: Value::Null,
            tables: tables.map(|name| (name.to_owned(), Value::Null)).collect(),
            is_as_owner: false,
        };
        script.output.ty = table.row_type().unwrap_or(Type::Record);
        script.declare_firing(&firing, true);
    } else {
        let ty = |oid: u32| schema.type_with(oid).map_or(Type::Text, |ty| ty.base());
        found.is_polymorphic = routine.types().any(|oid| schema.type_with(oid).is_none());
        script.output.ty = match routine.outputs().count() {
            0 | 1 => ty(routine.result),
            _ => Type::Row(
                routine
                    .outputs()
                    .map(|parameter| (parameter.name.clone(), ty(parameter.ty)))
                    .collect(),
            ),
        };
        let arguments: Vec<_> = routine
            .inputs()
            .map(|parameter| (Value::Null, ty(parameter.ty)))
            .collect();
        script.declare_parameters(routine, &arguments);
    }
    let mut checker = Checker { script, found };
    checker.block(&parsed.body.block)?;
    Ok(checker.found)
}

struct Checker<'a> {
    script: Script<'a>,
    found: BodyCheck,
}

impl Checker<'_> {
    fn block(&mut self, block: &Block) -> Result<()> {
        let outer = self.script.variables.count();
        if self.declare(&block.declarations, block.label.as_deref())? {
            self.steps(&block.steps)?;
            self.add("sqlstate", Type::Text, None);
            self.add("sqlerrm", Type::Text, None);
            for handler in &block.handlers {
                self.steps(&handler.steps)?;
            }
        }
        self.script.variables.keep(outer);
        Ok(())
    }

    fn add(&mut self, name: &str, ty: Type, label: Option<&str>) {
        let variable = Variable::new(name, ty, Value::Null).under(label);
        self.script.variables.add(variable);
    }

    /// Returns whether the types of all variables are known.
    fn declare(&mut self, declarations: &[Declaration], label: Option<&str>) -> Result<bool> {
        for declaration in declarations {
            let mut bare = declaration.clone();
            if let Some(default) = bare.default.take() {
                self.plan(&default)?;
            }
            let count = self.script.variables.count();
            // A variable that must not be NULL is added before its value is refused.
            if let Some(Err(error)) = self.script.declare(&bare, label).now_or_never()
                && self.script.variables.count() == count
            {
                self.found.errors.push(error);
                return Ok(false);
            }
            if matches!(bare.ty, DeclaredType::Cursor(_)) {
                self.cursor_rows(std::slice::from_ref(&bare.name))?;
            }
        }
        Ok(true)
    }

    /// The type of the rows of a cursor that was declared with its query.
    fn cursor_rows(&mut self, name: &[String]) -> Result<Option<Type>> {
        let variables = &self.script.variables;
        let slot = variables.named(name)?.0;
        let Some(cursor) = variables.at(slot).cursor.clone() else {
            return Ok(None);
        };
        // The query does not see the variables that were declared after the cursor.
        let later = self.script.variables.split_off(slot + 1);
        let mut rows = None;
        if self.declare(&cursor.parameters, None)? {
            rows = self.plan(&cursor.query)?.and_then(|plan| rows_type(&plan));
        }
        self.script.variables.keep(slot + 1);
        for variable in later {
            self.script.variables.add(variable);
        }
        Ok(rows)
    }

    fn steps(&mut self, steps: &[Step]) -> Result<()> {
        for step in steps {
            let outer = self.script.variables.count();
            self.step(step)?;
            self.script.variables.keep(outer);
        }
        Ok(())
    }

    fn step(&mut self, step: &Step) -> Result<()> {
        match step {
            Step::Block(block) => return self.block(block),
            Step::Choose {
                operand: Some(operand),
                ..
            } => {
                let ty = self.value_type(operand)?;
                self.add(CASE_OPERAND, ty.unwrap_or(Type::Unknown), None);
            }
            _ => {}
        }
        let mut last = None;
        for query in step.queries() {
            last = self.value_type(query)?;
        }
        let rows = step
            .source()
            .map(|source| self.rows(source))
            .transpose()?
            .flatten();
        match step {
            Step::Run(_, Some(destination)) => self.assign(&destination.targets, rows),
            Step::Assign { target, .. } => self.assign(std::slice::from_ref(target), last),
            Step::Cursor(_, CursorAction::Open(_, source)) => drop(self.rows(source)?),
            Step::Cursor(cursor, CursorAction::Fetch(.., targets)) => {
                let rows = self.cursor_rows(cursor)?;
                self.assign(targets, rows);
            }
            Step::Choose {
                branches,
                otherwise,
                ..
            } => {
                for steps in branches.iter().map(|branch| &branch.1).chain(otherwise) {
                    self.steps(steps)?;
                }
            }
            Step::Loop { label, kind, steps } => {
                let label = label.as_deref();
                match kind {
                    Loop::Integers { variable, .. } => self.add(variable, Type::Int4, label),
                    Loop::Rows(targets, _) => self.assign(targets, rows),
                    Loop::Elements(targets, ..) => {
                        self.assign(targets, last.map(|ty| ty.element().clone()));
                    }
                    Loop::Cursor { record, cursor, .. } => {
                        let rows = self.cursor_rows(cursor)?;
                        self.add(record, rows.unwrap_or(Type::Record), label);
                    }
                    Loop::Endless | Loop::While(_) => {}
                }
                self.steps(steps)?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Gives a variable of the type `record` the type of the row that is assigned to it.
    fn assign(&mut self, targets: &[VariablePath], row: Option<Type>) {
        let variables = &mut self.script.variables;
        let row = row.filter(|ty| ty.is_record()).unwrap_or(Type::Record);
        for target in targets {
            match variables.find(target) {
                Ok((slot, None)) if variables.at(slot).is_record => {
                    variables.put(slot, (Value::Null, row.clone()));
                }
                found => self.found.errors.extend(found.err()),
            }
        }
    }

    fn value_type(&mut self, query: &str) -> Result<Option<Type>> {
        let plan = self.plan(query)?;
        Ok(plan.and_then(|plan| Some(plan.columns.first()?.ty.clone())))
    }

    fn rows(&mut self, source: &StatementSource) -> Result<Option<Type>> {
        let (text, parameters) = match source {
            StatementSource::Written(sql) => {
                return Ok(self.plan(sql)?.and_then(|plan| rows_type(&plan)));
            }
            StatementSource::Computed { text, parameters } => (text, parameters),
        };
        let mut values = Vec::new();
        for parameter in parameters {
            values.extend(self.value_type(parameter)?.map(|ty| (Value::Null, ty)));
        }
        let sql = self.plan(text)?.and_then(|plan| constant_text(&plan));
        let sql = match sql {
            Some(sql) if values.len() == parameters.len() => sql,
            _ => {
                self.found.is_dynamic = true;
                return Ok(None);
            }
        };
        let mut last = None;
        for statement in parse::parse(&sql)? {
            let planned = self.script.plan_with(&statement.text, &values);
            last = self.record(&statement.text, planned)?;
        }
        Ok(last.and_then(|plan| rows_type(&plan)))
    }

    fn plan(&mut self, sql: &str) -> Result<Option<Arc<Plan>>> {
        let planned = self.script.plan(sql);
        self.record(sql, planned)
    }

    fn record(
        &mut self,
        sql: &str,
        planned: Result<(Arc<Plan>, Vec<Value>)>,
    ) -> Result<Option<Arc<Plan>>> {
        use Statement::{Call, Delete, Insert, Merge, Query, Update};
        self.found.uses.add_statement(sql);
        let error = match planned {
            Ok((plan, _)) => {
                self.script.check_allowed(&plan, usize::MAX)?;
                return Ok(Some(plan));
            }
            Err(error) => error,
        };
        // The plans of other statements depend on the session, and on the statements before them.
        let counts = parse::parse(sql)?.iter().any(|parsed| {
            matches!(
                parsed.statement,
                Query(_) | Insert(_) | Update(_) | Delete(_) | Merge(_) | Call(..)
            )
        });
        self.found.errors.extend(counts.then_some(error));
        Ok(None)
    }
}

fn constant_text(plan: &Plan) -> Option<String> {
    match &plan.plain_query()?.without_clauses()?.first()?.kind {
        ExpressionKind::Constant(Value::Text(text)) => Some(text.to_string()),
        _ => None,
    }
}
