//! TABLESAMPLE. The table is joined to one row with the percentage and the seed, on the condition
//! that the hash of the seed and the row's key is low enough.

use pyql_base::error::{Result, SqlState};
use pyql_expression::coerce::{Strength, can_coerce};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::From;
use pyql_expression::query_builder::{of_select, plain, whole_row};
use pyql_parser::keywords::JoinKind;
use pyql_parser::syntax::{Expr, Location, Path, Sample};
use pyql_types::Type;

use crate::names::scope::{Clause, Scope};
use crate::write::update::source;
use crate::{Binder, dotted};

impl Binder<'_> {
    pub(crate) fn sampled(&mut self, from: From, path: &Path, sample: &Sample) -> Result<From> {
        let location = path.first().map_or(Location(0), |name| name.location);
        let is_view = self.find_view(path)?.is_some();
        let (
            From::Table {
                relation, table, ..
            },
            false,
        ) = (&from, is_view)
        else {
            let message = "TABLESAMPLE clause can only be applied to tables and materialized views";
            return Err(self.error(SqlState::FEATURE_NOT_SUPPORTED, location, message));
        };
        let mut key = whole_row(table, *relation);
        let positions = table.key_positions();
        if !positions.is_empty() {
            key = positions.iter().map(|at| key[*at].clone()).collect();
        }
        let percent = self.percentage(sample)?;
        let percent = self.sample_argument(percent, &Type::Float4, "TABLESAMPLE")?;
        let seed = match &sample.seed {
            Some(seed) => self.sample_argument(seed, &Type::Float8, "REPEATABLE")?,
            None => self.builtin("random", Vec::new(), location)?,
        };
        let chosen = self.relation();
        let arguments = vec![
            Expression::column(chosen, 0, Type::Float4),
            Expression::column(chosen, 1, Type::Float8),
            Expression {
                kind: ExpressionKind::Record(key),
                ty: Type::Record,
            },
        ];
        let row = of_select(plain(vec![percent, seed], Vec::new(), None));
        Ok(From::Join {
            kind: JoinKind::Inner,
            left: Box::new(source(chosen, row, false)),
            right: Box::new(from),
            on: Some(
                self.unnoted(|binder| binder.builtin("pyql_is_sampled", arguments, location))?,
            ),
        })
    }

    /// Returns the only argument of a known method.
    fn percentage<'s>(&self, sample: &'s Sample) -> Result<&'s Expr> {
        let name = dotted(&sample.method);
        let location = sample
            .method
            .first()
            .map_or(Location(0), |name| name.location);
        if !matches!(
            name.trim_start_matches("pg_catalog."),
            "bernoulli" | "system"
        ) {
            let message = format!("tablesample method {name} does not exist");
            return Err(self.error(SqlState::UNDEFINED_OBJECT, location, message));
        }
        match sample.arguments.as_slice() {
            [percent] => Ok(percent),
            all => {
                let count = all.len();
                let message = format!("tablesample method {name} requires 1 argument, not {count}");
                Err(self.error(SqlState::INVALID_TABLESAMPLE_ARGUMENT, location, message))
            }
        }
    }

    fn sample_argument(&mut self, expr: &Expr, ty: &Type, clause: &str) -> Result<Expression> {
        self.scopes.push(Scope {
            clause: Clause::From,
            ..Scope::default()
        });
        let value = self.expression(expr);
        self.scopes.pop();
        let value = value?;
        if !can_coerce(&value.ty, ty, Strength::Assignment) {
            let found = value.ty.without_modifier();
            let message = format!("argument of {clause} must be type {ty}, not type {found}");
            return Err(self.error(SqlState::DATATYPE_MISMATCH, expr.location, message));
        }
        // The definition of a view does not show this cast.
        self.unnoted(|binder| binder.coerce(value, ty, Strength::Assignment, expr.location))
    }
}
