//! Deparses the constructs of SQL/JSON.

use pyql_parser::syntax::{JsonConstruct, JsonForm};
use pyql_types::{Type, Value};

use super::{Deparser, identifier};
use crate::expression::{Expression, ExpressionKind};

impl Deparser<'_> {
    /// Writes a call with this result type, or a column of a JSON_TABLE with this row type.
    pub(super) fn json(&mut self, arguments: &[Expression], ty: &Type) {
        let number = |at: usize| match arguments.get(at)?.kind {
            ExpressionKind::Constant(Value::Int(number)) => Some(number),
            _ => None,
        };
        let Some(form) = number(0).and_then(JsonForm::unpacked) else {
            return self.push("?");
        };
        let column = if form.is_column {
            number(1).and_then(|at| ty.field(at as usize))
        } else {
            None
        };
        let mut names: Vec<_> = column
            .map(|column| identifier(&column.0))
            .into_iter()
            .collect();
        let mut parts = Vec::new();
        for argument in arguments.iter().skip(1 + names.len()) {
            let start = self.out.len();
            match &argument.kind {
                ExpressionKind::Constant(Value::Text(name))
                    if names.len() < form.variables as usize =>
                {
                    names.push(identifier(name));
                    continue;
                }
                ExpressionKind::Record(fields)
                    if matches!(form.kind, JsonConstruct::Table | JsonConstruct::Nested) =>
                {
                    self.json(fields, ty);
                }
                _ => self.expression(argument),
            }
            parts.push(self.out.split_off(start));
        }
        let returning = column.map_or(ty, |column| &column.1).to_string();
        let text = form.print(&parts, &names, Some(&returning));
        self.push(&if form.kind.is_test() {
            format!("({text})")
        } else {
            text
        });
    }
}
