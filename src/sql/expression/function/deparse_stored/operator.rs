//! Names the operators of extensions so that PostgreSQL finds the same ones in a dump.

use pyql_parser::syntax::{Expr, Node};
use pyql_types::Type;

use super::{Form, Printer, type_named};
use crate::function::{Parameter, names, registry};

impl Printer<'_> {
    /// Qualifies the operator of an extension that is not on the search path, if the known
    /// types of the operands leave no other.
    pub(super) fn operator_name(
        &self,
        symbol: &str,
        types: impl IntoIterator<Item = Option<Type>>,
    ) -> String {
        if self.form == Form::Stored {
            return symbol.to_owned();
        }
        let types: Vec<_> = types.into_iter().collect();
        let takes = |(parameter, ty): (&Parameter, &Option<Type>)| match (parameter, ty) {
            (_, None) | (Parameter::Of(Type::Text), Some(Type::Varchar(_))) => true,
            (Parameter::Of(wanted), Some(ty)) => wanted.same_base(ty),
            (Parameter::Citext, Some(ty)) => ty.is_citext(),
            (_, Some(ty)) => !ty.is_of_extension(),
        };
        let fitting = registry::operators(symbol)
            .filter(|operator| operator.arguments.iter().zip(&types).all(takes));
        match names::extension_prefix(
            fitting.map(|operator| operator.extension).min().flatten(),
            self.context,
        ) {
            prefix if prefix.is_empty() => symbol.to_owned(),
            prefix => format!("OPERATOR({prefix}{symbol})"),
        }
    }

    /// The type of an operand, as far as the text and the tables tell it.
    pub(super) fn operand_type(&self, expr: &Expr) -> Option<Type> {
        match &expr.node {
            Node::Cast { ty, .. } if ty.dimensions == 0 => {
                type_named(ty).or_else(|| self.context.schema.stored_type(&ty.path))
            }
            Node::Column(path) if self.form == Form::Query => {
                let [alias, column] = path.as_slice() else {
                    return None;
                };
                let (_, table) = self.sources.iter().rfind(|source| source.0 == alias.text)?;
                Some(table.column_named(&column.text)?.1.ty.clone())
            }
            _ => self.type_of(expr),
        }
    }
}
