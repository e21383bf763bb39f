//! The notation in which functions are defined, as short rows of a table.

use super::signature::{Signature, Slot};
use super::{Function, FunctionBody, Intrinsic, Parameter, Visibility, Volatility};

/// The definition of one function in the table of its topic.
#[derive(Clone, Copy)]
pub(super) struct Definition {
    pub(super) name: &'static str,
    signature: Signature,
    /// Whether the body receives its arguments as Rust types.
    is_typed: bool,
    operator: Option<&'static str>,
    volatility: Volatility,
    strict: bool,
    has_effects: bool,
    is_outward: bool,
    changes_state: bool,
    is_immutable_for_plain_types: bool,
    is_keyword: bool,
    takes_regex: bool,
    visibility: Visibility,
    pub(super) intrinsic: Option<Intrinsic>,
    pub(super) body: FunctionBody,
}

/// Defines an immutable, strict function with a typed body.
macro_rules! scalar {
    ($name:expr, $signature:ty, $body:expr $(,)?) => {
        $crate::function::definition::row!(
            $name,
            [$signature],
            Scalar($crate::function::definition::adapt!(
                scalar, $signature, $body
            ))
        )
        .typed()
    };
}

/// Defines a strict set-returning function with a typed body, which returns all rows. The result
/// is the type of the only column, or `(name: type, …)`.
macro_rules! rows {
    ($name:expr, fn($($parameter:ty),*) -> $result:tt, $body:expr $(,)?) => {
        $crate::function::definition::row!($name, [fn($($parameter),*) -> $result], Rows(
            $crate::function::definition::adapt!(apply, fn($($parameter),*) -> record, $body)
        )).typed()
    };
}

/// Like `rows`, for a body that computes the values of one column when they are needed.
macro_rules! series {
    ($name:expr, $signature:ty, $body:expr $(,)?) => {
        $crate::function::definition::row!(
            $name,
            [$signature],
            Series($crate::function::definition::adapt!(
                apply, $signature, $body
            ))
        )
        .typed()
    };
}

/// Like `scalar`, for a body that takes `&Call` and all arguments as `&[Value]`, because it serves
/// signatures of several shapes. The compiler does not check the body against the signature.
macro_rules! untyped {
    ($name:expr, $signature:ty, $body:expr $(,)?) => {
        $crate::function::definition::row!($name, [$signature], Scalar($body))
    };
}

/// Like `untyped`, for a set-returning function.
macro_rules! untyped_rows {
    ($name:expr, $signature:ty, $body:expr $(,)?) => {
        $crate::function::definition::row!($name, [$signature], Rows($body))
    };
}

/// Defines a strict aggregate, which ignores NULL arguments. The body creates an accumulator.
macro_rules! aggregate {
    ($name:expr, $signature:ty, $body:expr $(,)?) => {
        $crate::function::definition::row!($name, [$signature], Aggregate($body))
    };
}

/// Defines a strict ordered-set aggregate. Its parameters are the direct ones, then the sort keys.
macro_rules! ordered {
    ($name:expr, $signature:ty, $body:expr $(,)?) => {
        $crate::function::definition::row!($name, [$signature], Ordered($body))
    };
}

/// Defines a window function, which the executor implements.
macro_rules! window {
    ($name:expr, $signature:ty $(,)?) => {
        $crate::function::definition::row!($name, [$signature], Window)
    };
}

/// Defines a function whose body is a variant of [`FunctionBody`].
macro_rules! row {
    ($name:expr, [$($signature:tt)*], $($body:tt)*) => {
        $crate::function::definition::define(
            $name,
            $crate::function::definition::signature!($($signature)*),
            $crate::function::FunctionBody::$($body)*,
        )
    };
}

/// Returns the [`Signature`] for `fn(…) -> …`, where the result can be `(column: type, …)`.
macro_rules! signature {
    (fn($($parameter:ty),*) -> ($($column:ident: $ty:ty),+)) => {
        $crate::function::signature::Signature {
            result: || {
                #[allow(unused_imports)]
                use $crate::function::{signature::Concrete, sql::*};
                $crate::function::sql::columns(&[$((stringify!($column), <$ty>::ty)),+])
            },
            ..$crate::function::definition::signature!(fn($($parameter),*) -> record)
        }
    };
    ($signature:ty) => {{
        #[allow(unused_imports)]
        use $crate::function::sql::*;
        <$signature as $crate::function::signature::Adapter>::SIGNATURE
    }};
}

/// Wraps a typed body in a function of `&[Value]`. `$method` is a method of `Adapter`.
macro_rules! adapt {
    ($method:ident, $signature:ty, $body:expr) => {
        |call, values| {
            // The markers are in scope for the signature only, not for the body.
            ({
                #[allow(unused_imports)]
                use $crate::function::sql::*;
                <$signature as $crate::function::signature::Adapter>::$method
            })(call, values, $body)
        }
    };
}

pub(super) use {
    adapt, aggregate, ordered, row, rows, scalar, series, signature, untyped, untyped_rows, window,
};

pub(super) const fn define(
    name: &'static str,
    signature: Signature,
    body: FunctionBody,
) -> Definition {
    Definition {
        name,
        signature,
        is_typed: false,
        operator: None,
        volatility: Volatility::Immutable,
        strict: true,
        has_effects: false,
        is_outward: false,
        changes_state: false,
        is_immutable_for_plain_types: false,
        is_keyword: false,
        takes_regex: false,
        visibility: Visibility::Normal,
        intrinsic: None,
        body,
    }
}

impl Definition {
    pub(super) const fn typed(mut self) -> Definition {
        self.is_typed = true;
        self
    }

    /// Makes this the function behind an operator.
    pub(super) const fn operator(mut self, symbol: &'static str) -> Definition {
        self.operator = Some(symbol);
        self
    }

    pub(super) const fn stable(mut self) -> Definition {
        self.volatility = Volatility::Stable;
        self
    }

    pub(super) const fn volatile(mut self) -> Definition {
        self.volatility = Volatility::Volatile;
        self
    }

    /// Marks a function that can use privileges outside the data cluster, or an admin's.
    pub(super) const fn outward(mut self) -> Definition {
        self.is_outward = true;
        self
    }

    /// Marks a function that acts on its session or transaction.
    pub(super) const fn acts_on_session(mut self) -> Definition {
        self.has_effects = true;
        self.changes_state()
    }

    /// Marks a function with side effects, whose calls must not be repeated.
    pub(super) const fn changes_state(mut self) -> Definition {
        self.changes_state = true;
        self.volatile()
    }

    /// Marks a stable function whose result from strings and integers is the same in all sessions.
    pub(super) const fn immutable_for_plain_types(mut self) -> Definition {
        self.is_immutable_for_plain_types = true;
        self
    }

    /// See [`Function::takes_regex`].
    pub(super) const fn regex(mut self) -> Definition {
        self.takes_regex = true;
        self
    }

    /// Marks a function that is written as a keyword.
    pub(super) const fn keyword(mut self) -> Definition {
        self.is_keyword = true;
        self
    }

    pub(super) const fn visibility(mut self, visibility: Visibility) -> Definition {
        self.visibility = visibility;
        self
    }

    /// Marks a function that only implements some syntax.
    pub(super) const fn unlisted(self) -> Definition {
        self.visibility(Visibility::Unlisted)
    }

    /// Lets other code recognise the function.
    pub(super) const fn intrinsic(mut self, intrinsic: Intrinsic) -> Definition {
        self.intrinsic = Some(intrinsic);
        self
    }

    /// Makes the function non-strict, so that it is also called with NULL
    /// arguments. A table does not compile if a typed body cannot receive them.
    pub(super) const fn non_strict(mut self) -> Definition {
        let mut slots = self.signature.slots;
        while let [slot, rest @ ..] = slots {
            assert!(
                slot.accepts_null || !self.is_typed,
                "use `raw<T>` for a parameter that can be NULL"
            );
            slots = rest;
        }
        self.strict = false;
        self
    }

    /// If the last parameter is variadic, returns the number of those before it.
    pub(super) fn variadic_index(&self) -> Option<usize> {
        let slots = self.signature.slots.iter();
        slots
            .filter(|slot| slot.parameter.is_some())
            .position(|slot| slot.is_variadic)
    }

    /// Returns one function for each number of optional arguments, the shortest first.
    pub(super) fn functions(self) -> impl Iterator<Item = Function> {
        let slots = self.signature.slots;
        let required = slots.iter().take_while(|slot| !slot.is_optional).count();
        (required..=slots.len()).map(move |count| self.function(&slots[..count]))
    }

    fn function(&self, slots: &[Slot]) -> Function {
        let arguments: Vec<Parameter> = slots
            .iter()
            .filter_map(|slot| Some(slot.parameter?()))
            .collect();
        let mut sql_id = self.name.to_owned();
        for parameter in &arguments {
            sql_id.push('_');
            match parameter {
                Parameter::Of(ty) => sql_id.push_str(&ty.catalog_name()),
                Parameter::Any => sql_id.push_str("any"),
                other => sql_id.push_str(&other.to_string()),
            }
        }
        Function {
            name: self.name,
            sql_id,
            operator: self.operator,
            arguments,
            variadic: self.variadic_index().is_some(),
            result: (self.signature.result)(),
            volatility: self.volatility,
            strict: self.strict,
            has_effects: self.has_effects,
            is_outward: self.is_outward,
            changes_state: self.changes_state,
            is_immutable_for_plain_types: self.is_immutable_for_plain_types,
            is_keyword: self.is_keyword,
            takes_regex: self.takes_regex,
            visibility: self.visibility,
            intrinsic: self.intrinsic,
            body: self.body,
            extension: None,
            is_recent: false,
        }
    }
}
