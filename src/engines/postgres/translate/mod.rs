//! Translates a bound query to PostgreSQL's SQL, if all of it means the same there.
//!
//! The binder has made every cast explicit, so the server resolves each call to the function that
//! pyql resolved. It finds only those of `pg_catalog`, which is the session's search path.
//!
//! Every text in a translation has the collation "C", except in the searches of [`mod@column`].
//! The parts that depend on no row are evaluated here, and are sent as parameters.

mod call;
mod column;
mod constant;
mod expression;
mod functions;
mod query;
#[cfg(test)]
mod tests;
mod types;

use std::collections::HashMap;
use std::sync::Arc;

use pyql_catalog::schema::Table;
use pyql_db_server::query::{PushdownQuery, QueryCall, Untranslatable};
use pyql_expression::context::FOLDING_UNITS;
use pyql_expression::query::RelationId;
use pyql_types::{Type, Value};

use crate::layout::Layouts;
use types::Target;

/// Translates a query for a server with this major version.
pub(super) fn translate(
    call: QueryCall<'_>,
    version: i32,
    layouts: &Layouts,
) -> Result<PushdownQuery, Untranslatable> {
    let mut translator = Translator {
        call,
        target: Target {
            version,
            settings: &call.context.settings,
        },
        layouts,
        tables: HashMap::new(),
        parameters: Vec::new(),
        numbers: HashMap::new(),
        folding_units: FOLDING_UNITS,
        case_operand: None,
        repeated_bytes: 0,
    };
    Ok(PushdownQuery {
        text: translator.query(call.query)?,
        parameters: translator.parameters,
        columns: call.query.columns.iter().map(|it| it.ty.clone()).collect(),
    })
}

struct Translator<'a> {
    call: QueryCall<'a>,
    target: Target<'a>,
    layouts: &'a Layouts,
    /// The tables in FROM so far. The columns of other relations are named by their positions.
    tables: HashMap<RelationId, Arc<Table>>,
    parameters: Vec<(Type, Value)>,
    /// The number of each parameter, by its type and encoding. Equal values share a parameter, so
    /// that the server recognises the keys of GROUP BY in the select list.
    numbers: HashMap<(Type, Vec<u8>), usize>,
    /// The work that may still be spent on evaluating constant expressions.
    folding_units: usize,
    /// The SQL of the operand of the innermost simple CASE.
    case_operand: Option<String>,
    /// The total size of the copies of such operands.
    repeated_bytes: usize,
}
