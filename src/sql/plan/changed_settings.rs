//! Lets a query that calls routines see the settings that it changes itself.
//!
//! Stable functions are normally evaluated once for equal arguments, and routines run in batches.
//! Both are wrong if one call sets what another call reads.

use pyql_catalog::schema::Schema;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::{FunctionRef, Intrinsic, RoutineCall, registry};
use pyql_expression::query::Query;
use pyql_expression::replay::Repetition;
use pyql_expression::visit;

use crate::routine_effects::RoutineEffects;

/// Returns the query with volatile calls wherever it reads a setting, or `None` unless it both
/// changes and reads settings. The routines of the returned query must run one at a time.
pub fn with_volatile_reads(query: &Query, schema: &Schema) -> Option<Query> {
    let mut changes = |part: &Expression| match &part.kind {
        ExpressionKind::Call { function, .. } if function.changes_state => {
            function.is(Intrinsic::SetConfig)
                || effects_of(part, schema)
                    .is_some_and(|effects| effects.changes_settings || effects.is_opaque)
        }
        _ => false,
    };
    // The first test is cheap. The others parse the bodies of routines.
    let is_needed = visit::is_volatile_query(query)
        && visit::any_within(query, &mut |part| volatile_reader(part, schema).is_some())
        && visit::any_within(query, &mut changes);
    is_needed.then(|| {
        let mut query = query.clone();
        visit::each_expression_mut(&mut query, &mut |part| {
            if let Some(reader) = volatile_reader(part, schema)
                && let ExpressionKind::Call { function, .. } = &mut part.kind
            {
                *function = reader;
            }
        });
        query
    })
}

/// The volatile form of a call that reads a setting. Routines that write need none, because they
/// always run in order.
fn volatile_reader(call: &Expression, schema: &Schema) -> Option<FunctionRef> {
    let ExpressionKind::Call { function, .. } = &call.kind else {
        return None;
    };
    let kind = match function.intrinsic? {
        _ if function.changes_state => return None,
        Intrinsic::CurrentSetting => {
            return registry::named("pyql_latest_setting")
                .find(|candidate| candidate.arguments == function.arguments);
        }
        Intrinsic::Routine(RoutineCall::Direct { .. }) => RoutineCall::Direct { is_volatile: true },
        // A STABLE routine must still not see what the query writes.
        Intrinsic::Routine(RoutineCall::Session(Repetition::Same)) => {
            RoutineCall::Session(Repetition::StableChanging)
        }
        Intrinsic::Routine(RoutineCall::SessionSet(Repetition::Same)) => {
            RoutineCall::SessionSet(Repetition::StableChanging)
        }
        Intrinsic::Routine(volatile) => volatile,
        _ => return None,
    };
    effects_of(call, schema)?
        .reads_settings
        .then(|| kind.function())
}

fn effects_of(call: &Expression, schema: &Schema) -> Option<RoutineEffects> {
    let routine = schema.routine_with(call.called_routine()?.0)?;
    Some(RoutineEffects::of(routine, schema))
}
