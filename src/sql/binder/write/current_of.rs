//! WHERE CURRENT OF: compares the table's key with placeholders, which [`pyql_plan::cursor`]
//! replaces when the statement runs.

use pyql_base::error::{Error, Result, SqlState};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_parser::syntax::{Name, Path};
use pyql_types::packed::Kind;
use pyql_types::{Type, Value};

use super::view::Written;
use crate::Binder;
use crate::expression::node::boolean;

impl Binder<'_> {
    pub(crate) fn current_of(
        &mut self,
        cursor: &Name,
        path: &Path,
        written: &Written,
    ) -> Result<Expression> {
        if self.find_view(path)?.is_some() {
            let message = "WHERE CURRENT OF on a view is not implemented";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        if written.table.includes_inheritors() {
            return Err(Error::unsupported(
                "WHERE CURRENT OF on a table from which others inherit",
            ));
        }
        self.uses_cursor = true;
        let variable = self.variable(&[&cursor.text]);
        let name = match variable.filter(|variable| variable.ty.kind() == Some(Kind::Refcursor)) {
            Some(variable) => variable.kind,
            None => ExpressionKind::Constant(Value::cursor(&cursor.text)),
        };
        let mut terms = Vec::new();
        for (number, at) in (0..).zip(written.table.key_positions().iter()) {
            let arguments = vec![
                Expression {
                    kind: name.clone(),
                    ty: Type::Text,
                },
                Expression::constant(Value::Int(number), Type::Int4),
            ];
            let mut value = self.builtin("pyql_cursor_key", arguments, cursor.location)?;
            value.ty = written.table.columns[*at].ty.clone();
            let column = Expression::column(written.relation, *at, value.ty.clone());
            terms.push(self.apply("=", column, value, cursor.location)?);
        }
        if terms.is_empty() {
            Err(Error::unsupported(
                "WHERE CURRENT OF on a table without a key",
            ))
        } else {
            Ok(boolean(ExpressionKind::And(terms)))
        }
    }
}
