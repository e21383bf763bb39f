//! Exclusion constraints.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::index_method::{IndexMethod, OperatorClass};
use pyql_catalog::schema::{Index, Table};
use pyql_expression::function::names::type_name;
use pyql_expression::function::resolve;
use pyql_parser::syntax::{CreateIndex, KeyOptions, Name};
use pyql_types::Type;

use crate::index::create::key_names;
use crate::planner::DdlPlanner;

/// The operators of indexes that give the same result with their operands exchanged.
const COMMUTATIVE: [&str; 5] = ["=", "<>", "&&", "-|-", "~="];

impl DdlPlanner<'_> {
    /// Returns the index of a new exclusion constraint.
    pub(crate) fn exclusion_index(
        &mut self,
        table: &Arc<Table>,
        (create, operators, options): (&CreateIndex, &[String], &KeyOptions),
        given: Option<&Name>,
    ) -> Result<Index> {
        let method = self.index_method(create)?;
        if matches!(method, IndexMethod::Gin | IndexMethod::Brin) {
            let name = method.name();
            let message =
                format!("access method \"{name}\" does not support exclusion constraints");
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let (mut index, keys, _) = self.unnamed_index(create, table, method, true)?;
        for ((operator, key), class) in operators.iter().zip(&keys).zip(index.classes(table)) {
            check_operator(operator, &key.ty, class)?;
        }
        index.name = self.index_name(
            given,
            table,
            &key_names(table, &index, &self.schema),
            "excl",
        )?;
        index.constraint = true;
        index.options.operators = operators.to_vec();
        index.options.deferrable = options.deferrable;
        index.options.initially_deferred = options.initially_deferred;
        Ok(index)
    }
}

fn check_operator(operator: &str, ty: &Type, class: Option<&OperatorClass>) -> Result<()> {
    let resolved = resolve::operator(operator, &[ty.clone(), ty.clone()])?;
    let types: Vec<_> = resolved
        .arguments
        .iter()
        .map(|argument| type_name(argument).to_string())
        .collect();
    let description = format!("operator {operator}({})", types.join(","));
    if !COMMUTATIVE.contains(&operator) {
        let error = Error::new(
            SqlState::WRONG_OBJECT_TYPE,
            format!("{description} is not commutative"),
        );
        return Err(
            error.detail("Only commutative operators can be used in exclusion constraints.")
        );
    }
    if class.map_or(operator == "=", |class| is_member(operator, class)) {
        return Ok(());
    }
    let family = class.map_or("", |class| class.family_name);
    let message = format!("{description} is not a member of operator family \"{family}\"");
    Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message).detail(
        "The exclusion operator must be related to the index operator class for the constraint.",
    ))
}

/// Whether the family of a class has a commutative operator that exists for its type.
fn is_member(operator: &str, class: &OperatorClass) -> bool {
    match (class.method, class.input) {
        (IndexMethod::Btree | IndexMethod::Hash, _) => operator == "=",
        _ if class.extension == Some("btree_gist") => matches!(operator, "=" | "<>"),
        (_, "anyrange" | "anymultirange") => operator != "<>",
        (_, "inet") => true,
        (_, "point") => operator == "~=",
        (_, "text" | "ltree") => operator == "=",
        _ => false,
    }
}
