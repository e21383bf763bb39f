//! Expressions that are bound outside of a statement: stored expressions, and the arguments of EXECUTE.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::schema::{Schema, Table};
use pyql_catalog::stored_sql::StoredSql;
use pyql_expression::binding::{Binding, StoredBinder};
use pyql_expression::coerce::Strength;
use pyql_expression::context::Context;
use pyql_expression::expression::Expression;
use pyql_expression::query::{Derivation, RelationId};
use pyql_expression::query_builder::{of_select, plain};
use pyql_expression::stored;
use pyql_parser::parse;
use pyql_parser::syntax::Location;
use pyql_plan::Plan;
use pyql_plan::statement::Statement;
use pyql_types::Type;

use crate::Binder;
use crate::names::scope::{self, Scope};
use crate::types::domain::with_domain_checks;

/// The collation of a stored expression over the columns of a table.
pub fn table_collation(
    sql: &StoredSql,
    table: &Arc<Table>,
    binding: &Binding<'_>,
) -> Result<Derivation> {
    let text = stored::text(sql, Some(table), binding.schema);
    let mut binder = Binder::new(binding, &text, &[]);
    let (bound, _) = bind(&mut binder, &text, table)?;
    binder.derivation(&bound)
}

pub(crate) fn bind(
    binder: &mut Binder<'_>,
    text: &str,
    table: &Arc<Table>,
) -> Result<(Expression, RelationId)> {
    let syntax = parse::parse_expression(text)?;
    binder.stored = true;
    let relation = binder.relation();
    binder
        .scopes
        .push(Scope::of_table(Some(table), relation, scope::Clause::Check));
    Ok((binder.expression(&syntax)?, relation))
}

/// Binds an expression without columns, converted to a type as by an assignment.
pub fn argument(text: &str, ty: &Type, binding: &Binding<'_>) -> Result<Expression> {
    Binder::new(binding, text, &[]).argument(text, ty)
}

/// Plans the query whose one row has the arguments of EXECUTE, each converted to the type beside
/// it. That type may be a domain.
pub fn plan_arguments(arguments: &[(&str, &Type)], binding: &Binding<'_>) -> Result<Plan> {
    let mut binder = Binder::new(binding, "", &[]);
    let mut values = Vec::with_capacity(arguments.len());
    for (text, declared) in arguments {
        binder.text_bytes += text.len();
        let value = binder.argument(text, &declared.base())?;
        values.push(if declared.element().is_domain() {
            with_domain_checks(value, binding.guard(declared)?)
        } else {
            value
        });
    }
    if !binder.parameters.is_empty() {
        let message = format!("there is no parameter ${}", binder.parameters.len());
        return Err(Error::new(SqlState::UNDEFINED_PARAMETER, message));
    }
    let query = of_select(plain(values, Vec::new(), None));
    let columns = query.columns.clone();
    binder.finish(Statement::Query(Box::new(query)), columns)
}

impl<'a> Binder<'a> {
    fn argument(&mut self, text: &'a str, ty: &Type) -> Result<Expression> {
        let syntax = parse::parse_expression(text)?;
        self.text = text;
        self.scopes.push(Scope {
            clause: scope::Clause::Execute,
            ..Scope::default()
        });
        let value = self.expression(&syntax)?;
        let mut value = self.coerce(value, ty, Strength::Assignment, Location(0))?;
        self.collations.settle(&mut value);
        self.scopes.pop();
        Ok(value)
    }
}

/// Returns a [context that is the same on every replica](Context::constant), with this binder.
pub fn constant_context(schema: &Arc<Schema>) -> Context {
    Context::constant(schema, &Stored)
}

/// The binder of stored expressions, for [`Context::binder`].
pub struct Stored;

impl StoredBinder for Stored {
    fn canonical_expression(
        &self,
        text: &str,
        table: &Arc<Table>,
        binding: &Binding<'_>,
    ) -> Result<(Expression, RelationId)> {
        let mut binder = Binder::new(binding, text, &[]);
        let (mut bound, relation) = bind(&mut binder, text, table)?;
        binder.collations.settle(&mut bound);
        Ok((bound, relation))
    }

    fn ascii_expression(
        &self,
        sql: &StoredSql,
        table: &Arc<Table>,
        binding: &Binding<'_>,
    ) -> Result<(Expression, RelationId)> {
        let text = stored::text(sql, Some(table), binding.schema);
        let mut binder = Binder::new(binding, &text, &[]);
        binder.collations.has_ascii_default = true;
        let (mut bound, relation) = bind(&mut binder, &text, table)?;
        binder.collations.settle(&mut bound);
        Ok((bound, relation))
    }

    fn type_named(&self, text: &str, binding: &Binding<'_>) -> Result<Type> {
        Binder::new(binding, text, &[]).declared_type(&parse::parse_type(text)?)
    }

    fn trigger_condition(
        &self,
        text: &str,
        table: &Arc<Table>,
        binding: &Binding<'_>,
    ) -> Result<Expression> {
        let mut binder = Binder::new(binding, text, &[]);
        binder.stored = true;
        binder.over_old_and_new(&parse::parse_expression(text)?, table)
    }
}
