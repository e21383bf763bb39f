//! Expressions that are bound outside of a statement: stored expressions, and the arguments of EXECUTE.

use std::sync::Arc;

use pyql_base::error::Result;
use pyql_catalog::schema::{Schema, Table};
use pyql_catalog::stored_sql::StoredSql;
use pyql_expression::binding::{Binding, StoredBinder};
use pyql_expression::coerce::Strength;
use pyql_expression::context::Context;
use pyql_expression::expression::Expression;
use pyql_expression::query::{Derivation, RelationId};
use pyql_expression::stored;
use pyql_parser::parse;
use pyql_parser::syntax::Location;
use pyql_types::Type;

use crate::Binder;
use crate::names::scope::{self, Scope};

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

/// Binds an argument of EXECUTE: an expression without columns, converted to
/// the type of the parameter.
pub fn argument(text: &str, ty: &Type, binding: &Binding<'_>) -> Result<Expression> {
    let syntax = parse::parse_expression(text)?;
    let mut binder = Binder::new(binding, text, &[]);
    binder.scopes.push(Scope {
        clause: scope::Clause::Values,
        ..Scope::default()
    });
    let value = binder.expression(&syntax)?;
    binder.coerce(value, ty, Strength::Assignment, Location(0))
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
