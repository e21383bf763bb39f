//! The domains that untyped arguments get from the other polymorphic arguments of a call, as
//! `'-1'` does in `array_append(a, '-1')`.

use pyql_base::error::Result;
use pyql_expression::expression::Expression;
use pyql_expression::function::Parameter;
use pyql_types::Type;

use crate::Binder;

/// The role of a polymorphic parameter.
#[derive(Clone, Copy)]
struct Polymorphic {
    /// `anycompatible` and `anyelement` stand for different types.
    is_compatible: bool,
    is_array: bool,
}

impl Polymorphic {
    fn of(parameter: &Parameter) -> Option<Polymorphic> {
        let (is_compatible, is_array) = match parameter {
            Parameter::AnyElement | Parameter::AnyNonArray => (false, false),
            Parameter::AnyArray => (false, true),
            Parameter::Compatible => (true, false),
            Parameter::CompatibleArray => (true, true),
            _ => return None,
        };
        Some(Polymorphic {
            is_compatible,
            is_array,
        })
    }
}

impl Binder<'_> {
    /// Returns the positions of the untyped arguments of polymorphic parameters, each with its
    /// declared type. Definitions get none: a check would keep them from being immutable.
    pub(crate) fn inferred_types(
        &self,
        parameters: &[Parameter],
        arguments: &[Expression],
    ) -> Vec<(usize, Type)> {
        if self.stored || self.as_written || self.binding.schema.types.is_empty() {
            return Vec::new();
        }
        let all = parameters.iter().zip(arguments).enumerate();
        let (untyped, typed): (Vec<_>, Vec<_>) = all
            .filter_map(|(at, (parameter, value))| Some((at, Polymorphic::of(parameter)?, value)))
            .partition(|(.., value)| value.ty == Type::Unknown);
        let inferred = untyped.into_iter().filter_map(|(at, role, _)| {
            let mut elements = typed
                .iter()
                .filter(|(_, other, _)| other.is_compatible == role.is_compatible)
                .map(|(_, other, value)| self.declared_element(value, *other));
            let element = elements.next()??;
            if !elements.all(|other| other.is_some_and(|other| other.same_base(&element))) {
                return None;
            }
            if role.is_array {
                Some((at, Type::Array(Box::new(element))))
            } else {
                Some((at, element))
            }
        });
        inferred.collect()
    }

    /// Makes converted arguments check the domains in their [inferred types](Self::inferred_types).
    pub(crate) fn guard_inferred(
        &self,
        arguments: &mut [Expression],
        inferred: &[(usize, Type)],
    ) -> Result<()> {
        for (at, declared) in inferred {
            arguments[*at] = self.guarded(arguments[*at].clone(), declared)?;
        }
        Ok(())
    }

    /// The declared type of an argument, or of its elements if the parameter is an array.
    fn declared_element(&self, value: &Expression, role: Polymorphic) -> Option<Type> {
        let declared = self.declared_type_of(value)?;
        Some(if role.is_array {
            declared.by_itself().element().clone()
        } else {
            declared
        })
    }
}
