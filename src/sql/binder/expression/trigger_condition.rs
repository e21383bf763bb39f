//! The condition of a trigger, over the rows `old` and `new`.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::schema::{Schema, Table};
use pyql_expression::binding::{NEW, OLD};
use pyql_expression::evaluate::is_evaluable;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::RelationId;
use pyql_expression::{deparse, visit};
use pyql_parser::syntax::Expr;

use crate::Binder;
use crate::names::scope::{Clause, Item, Scope};

const ROWS: [(RelationId, &str); 2] = [(OLD, "old"), (NEW, "new")];

impl Binder<'_> {
    /// Binds the WHEN condition of a trigger. Fails with 0A000 if it has a subquery.
    pub fn over_old_and_new(&mut self, condition: &Expr, table: &Arc<Table>) -> Result<Expression> {
        self.next_relation = 2;
        self.scopes = vec![Scope {
            items: ROWS
                .iter()
                .map(|(id, name)| Item::table(table, *id, Some(name)))
                .collect(),
            relations: vec![OLD, NEW],
            clause: Clause::Where,
            ..Scope::default()
        }];
        let bound = self.condition(condition, "WHEN")?;
        if is_evaluable(&bound) {
            Ok(bound)
        } else {
            Err(Error::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "cannot use subquery in trigger WHEN condition",
            ))
        }
    }
}

/// The text to be stored. `None` if the condition has a whole row, whose columns may change.
pub fn canonical(condition: &Expression, table: &Table, schema: &Schema) -> Option<String> {
    let has_row = visit::any(condition, &mut |part| {
        matches!(part.kind, ExpressionKind::Record(_))
    });
    (!has_row).then(|| deparse::over_rows(condition, schema, table, &ROWS))
}
