//! A parsed routine, and the plans of its statements.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use pyql_base::error::Result;
use pyql_catalog::routine::Routine;
use pyql_catalog::schema::Schema;
use pyql_expression::context::Context;
use pyql_expression::stored;
use pyql_parser::parse::parse_body;
use pyql_parser::script::{Body, VisibleVariable};
use pyql_plan::Plan;
use pyql_types::settings::Settings;

use crate::variables::KnownNames;

/// The maximum number of names of variables that the plans of a script keep.
const CACHED_NAMES_MAX: usize = 1 << 18;

/// The parsed body of a routine, with the cached plans of its statements.
pub struct ParsedRoutine {
    pub(super) routine: Arc<Routine>,
    /// The schema whose names are in the text of a [`Routine::sql_body`].
    schema: Weak<Schema>,
    pub(super) body: Body,
    pub(super) plans: ScriptPlans,
    /// Whether the routine may use TG_OP and related variables, which are otherwise not declared.
    pub(super) asks_trigger: bool,
}

/// At most one plan for each statement and expression in the text of a script.
#[derive(Default)]
pub(super) struct ScriptPlans {
    by_text: Mutex<HashMap<String, Planned>>,
    pub(super) names: KnownNames,
}

/// A cached plan, and the conditions under which it is valid.
struct Planned {
    plan: Arc<Plan>,
    schema: Weak<Schema>,
    settings: Arc<Settings>,
}

impl ParsedRoutine {
    pub(super) fn of(routine: &Arc<Routine>, schema: &Arc<Schema>) -> Result<ParsedRoutine> {
        Ok(ParsedRoutine {
            routine: routine.clone(),
            schema: Arc::downgrade(schema),
            body: parse_body(routine, &stored::body(routine, schema))?,
            plans: ScriptPlans::default(),
            asks_trigger: routine.body.to_ascii_lowercase().contains("tg_"),
        })
    }

    pub(super) fn is_for(&self, routine: &Arc<Routine>, schema: &Arc<Schema>) -> bool {
        Arc::ptr_eq(&self.routine, routine)
            && (routine.sql_body.is_none() || self.schema.as_ptr() == Arc::as_ptr(schema))
    }
}

impl ScriptPlans {
    pub(super) fn get(
        &self,
        sql: &str,
        variables: &Arc<[VisibleVariable]>,
        context: &Context,
    ) -> Option<Arc<Plan>> {
        let plans = self.by_text.lock();
        let Planned {
            plan,
            schema,
            settings,
        } = plans.get(sql)?;
        let is_valid = schema.as_ptr() == Arc::as_ptr(&context.schema)
            && (Arc::ptr_eq(settings, &context.settings) || *settings == context.settings)
            && plan.is_for(&context.actor)
            && plan
                .variables
                .as_ref()
                .is_none_or(|planned| Arc::ptr_eq(planned, variables) || planned == variables);
        is_valid.then(|| plan.clone())
    }

    pub(super) fn keep(&self, sql: &str, plan: &Arc<Plan>, context: &Context) {
        let planned = Planned {
            plan: plan.clone(),
            schema: Arc::downgrade(&context.schema),
            settings: context.settings.clone(),
        };
        let mut plans = self.by_text.lock();
        if plans.len()
            * plan
                .variables
                .as_ref()
                .map_or(0, |variables| variables.len())
            > CACHED_NAMES_MAX
        {
            plans.clear();
        }
        plans.insert(sql.to_owned(), planned);
    }
}
