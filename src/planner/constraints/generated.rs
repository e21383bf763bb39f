//! Computes generated columns, and brings keys into the form in which they are stored.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_base::error::Result;
use pyql_catalog::schema::Table;
use pyql_expression::coerce::{Strength, coerce};
use pyql_expression::context::Context;
use pyql_expression::evaluate::{RowScope, Total};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::RelationId;
use pyql_expression::visit;
use pyql_types::{Row, Type};

use crate::bind;
use crate::bind::Binding;

const OWN_ROW: RelationId = RelationId(0);

/// The generated columns of a table.
#[derive(Default)]
pub struct Generated {
    /// The position of each, and its value over the row.
    values: Vec<(usize, Expression, RelationId)>,
    /// Their positions and those of the columns that they are computed from.
    involved: BTreeSet<usize>,
}

impl Generated {
    pub(super) fn of(table: &Arc<Table>, binding: &Binding<'_>) -> Result<Generated> {
        let mut all = Generated::default();
        // Keys are trimmed before generated columns read them, and again if they are generated.
        let keys = table
            .visible()
            .filter(|(_, it)| it.ty == Type::Char(None) && table.is_in_key(it.id));
        let (generated, plain): (Vec<_>, Vec<_>) = keys.partition(|(_, it)| it.generated.is_some());
        let trim = |(place, _)| (place, trimmed(place), OWN_ROW);
        all.values.extend(plain.into_iter().map(trim));
        for (place, column) in table.visible() {
            let Some(text) = &column.generated else {
                continue;
            };
            let (value, relation) = bind::table_expression(text, table, binding)?;
            let value = coerce(
                value,
                &column.ty,
                Strength::Assignment,
                binding.context.io(),
            )?;
            all.involved.insert(place);
            visit::columns(&value, &mut |_, input| all.involved.extend([input]));
            all.values.push((place, value, relation));
        }
        all.values.extend(generated.into_iter().map(trim));
        Ok(all)
    }

    /// Whether they must be computed again after an assignment to a column.
    pub fn involves(&self, place: usize) -> bool {
        self.involved.contains(&place)
    }

    /// Computes them in a new or changed row.
    pub fn fill(&self, row: &mut Row, context: &Context) -> Result<()> {
        let mut total = Total::default();
        for (place, value, relation) in &self.values {
            let scope = RowScope {
                relation: *relation,
                row,
                parameters: &[],
            };
            row[*place] = total.evaluate(value, &scope, context)?;
        }
        Ok(())
    }
}

/// A column of plain bpchar without its trailing blanks, since engines compare keys by their bytes.
fn trimmed(place: usize) -> Expression {
    let operand = Box::new(Expression::column(OWN_ROW, place, Type::Char(None)));
    Expression {
        kind: ExpressionKind::Cast {
            operand,
            explicit: false,
        },
        ty: Type::Text,
    }
}
