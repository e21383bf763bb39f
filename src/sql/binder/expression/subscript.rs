//! Subscripts of arrays and of the other types that have them.

use pyql_base::error::{Error, Result, SqlState};
use pyql_expression::coerce::{self, Strength};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_parser::syntax::{Expr, Location, Node};
use pyql_types::Type;
use pyql_types::packed::Kind;

use super::node::DIMENSIONS_MAX;
use crate::Binder;

impl Binder<'_> {
    /// Binds `a[i][j]`. On a value of type `name`, a single index returns a
    /// character.
    pub(crate) fn element(
        &mut self,
        operand: &Expr,
        index: &Expr,
        location: Location,
    ) -> Result<Expression> {
        let mut operand = operand;
        let mut chain = vec![index];
        while let Node::Subscript {
            operand: inner,
            index,
        } = &operand.node
        {
            chain.push(index);
            operand = inner;
        }
        self.element_at(operand, &chain, location)
    }

    /// Binds subscripts, which are listed from the last to the first.
    pub(crate) fn element_at(
        &mut self,
        operand: &Expr,
        chain: &[&Expr],
        location: Location,
    ) -> Result<Expression> {
        let array = self.expression(operand)?;
        if array.ty == Type::Name
            && let [index] = chain
        {
            let letter = self.subscript(index)?;
            return self.builtin("pyql_letter", vec![array, letter], location);
        }
        if array.ty.kind() == Some(Kind::Point)
            && let [index] = chain
        {
            let index = self.subscript(index)?;
            return self.builtin("pyql_coordinate", vec![array, index], location);
        }
        if array.ty.is_hstore()
            && let [index] = chain
        {
            let key = self.hstore_key(index)?;
            return self.builtin("fetchval", vec![array, key], location);
        }
        let indexes = chain.iter().copied().rev();
        if array.ty == Type::Jsonb {
            return self.json_element(array, indexes, location);
        }
        let array = self.subscriptable(array, operand.location)?;
        if chain.len() > DIMENSIONS_MAX && !self.stored {
            let message = format!(
                "number of array dimensions ({}) exceeds the maximum allowed ({DIMENSIONS_MAX})",
                chain.len()
            );
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        let indexes: Result<_> = indexes.map(|index| self.subscript(index)).collect();
        Ok(subscripted(array, indexes?))
    }

    /// Binds `j['a'][0]`, which returns the value at a path of keys and array
    /// indexes.
    fn json_element<'e>(
        &mut self,
        json: Expression,
        keys: impl Iterator<Item = &'e Expr>,
        location: Location,
    ) -> Result<Expression> {
        let mut arguments = vec![json];
        for key in keys {
            let bound = self.json_subscript(key)?;
            arguments.push(self.coerce(bound, &Type::Text, Strength::Explicit, key.location)?);
        }
        self.builtin("jsonb_extract_path", arguments, location)
    }

    pub(crate) fn json_subscript(&mut self, key: &Expr) -> Result<Expression> {
        let bound = self.expression(key)?;
        let fits = |ty| coerce::can_coerce(&bound.ty, ty, Strength::Implicit);
        if !fits(&Type::Int4) && !fits(&Type::Text) {
            let message = format!("subscript type {} is not supported", bound.ty);
            let error = self.error(SqlState::DATATYPE_MISMATCH, key.location, message);
            return Err(error.hint("jsonb subscript must be coercible to either integer or text."));
        }
        if bound.ty.is_integer() {
            Ok(bound)
        } else {
            self.coerce(bound, &Type::Text, Strength::Explicit, key.location)
        }
    }

    pub(crate) fn array_operand(&mut self, operand: &Expr) -> Result<Expression> {
        let array = self.expression(operand)?;
        self.subscriptable(array, operand.location)
    }

    pub(crate) fn subscriptable(
        &self,
        array: Expression,
        location: Location,
    ) -> Result<Expression> {
        match &array.ty {
            Type::Array(_) | Type::Int2Vector | Type::OidVector => Ok(array),
            ty => {
                ty.refuse_opaque("a subscript")?;
                let message =
                    format!("cannot subscript type {ty} because it does not support subscripting");
                Err(self.error(SqlState::DATATYPE_MISMATCH, location, message))
            }
        }
    }

    pub(crate) fn subscript(&mut self, index: &Expr) -> Result<Expression> {
        let bound = self.expression(index)?;
        if !coerce::can_coerce(&bound.ty, &Type::Int4, Strength::Assignment) {
            return Err(self.error(
                SqlState::DATATYPE_MISMATCH,
                index.location,
                "array subscript must have type integer",
            ));
        }
        self.coerce(bound, &Type::Int4, Strength::Assignment, index.location)
    }
}

/// Builds a single subscript with several indexes, such as `a[i][j]`.
pub(crate) fn subscripted(array: Expression, indexes: Vec<Expression>) -> Expression {
    let ty = match &array.ty {
        Type::Array(element) => element.by_itself().clone(),
        Type::Int2Vector => Type::Int2,
        _ => Type::Oid,
    };
    Expression {
        kind: ExpressionKind::Subscript {
            array: Box::new(array),
            indexes,
        },
        ty,
    }
}
