//! The notation in which functions are defined, as short rows of a table.

use super::{Accumulator, Call, Evaluate, EvaluateRows, EvaluateSeries, FunctionBody, Volatility};

/// The definition of one function in the table of its topic.
#[derive(Clone, Copy)]
pub(super) struct Definition {
    pub(super) name: &'static str,
    /// For example `int4 text[] variadic any -> bool`; see `signature`.
    pub(super) signature: &'static str,
    pub(super) operator: Option<&'static str>,
    pub(super) volatility: Volatility,
    pub(super) strict: bool,
    pub(super) has_effects: bool,
    pub(super) is_outward: bool,
    pub(super) body: FunctionBody,
}

/// Defines an immutable, strict function.
pub(super) const fn scalar(
    name: &'static str,
    signature: &'static str,
    body: Evaluate,
) -> Definition {
    define(name, signature, FunctionBody::Scalar(body))
}

/// Defines a strict aggregate, which ignores NULL arguments.
pub(super) const fn aggregate(
    name: &'static str,
    signature: &'static str,
    body: fn(&Call<'_>) -> Box<dyn Accumulator>,
) -> Definition {
    define(name, signature, FunctionBody::Aggregate(body))
}

/// Defines a strict ordered-set aggregate. Its arguments are the direct
/// arguments, followed by the sort keys.
pub(super) const fn ordered(
    name: &'static str,
    signature: &'static str,
    body: fn(&Call<'_>) -> Box<dyn Accumulator>,
) -> Definition {
    define(name, signature, FunctionBody::Ordered(body))
}

pub(super) const fn window(name: &'static str, signature: &'static str) -> Definition {
    define(name, signature, FunctionBody::Window)
}

/// Defines a strict set-returning function, which returns no rows for a NULL
/// argument.
pub(super) const fn rows(
    name: &'static str,
    signature: &'static str,
    body: EvaluateRows,
) -> Definition {
    define(name, signature, FunctionBody::Rows(body))
}

/// Defines a strict set-returning function that computes one value after
/// another.
pub(super) const fn series(
    name: &'static str,
    signature: &'static str,
    body: EvaluateSeries,
) -> Definition {
    define(name, signature, FunctionBody::Series(body))
}

const fn define(name: &'static str, signature: &'static str, body: FunctionBody) -> Definition {
    Definition {
        name,
        signature,
        operator: None,
        volatility: Volatility::Immutable,
        strict: true,
        has_effects: false,
        is_outward: false,
        body,
    }
}

impl Definition {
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

    /// Marks a function that can use rights outside the data cluster, or those of an admin.
    pub(super) const fn outward(mut self) -> Definition {
        self.is_outward = true;
        self
    }

    /// Marks a function that acts on its session or transaction.
    pub(super) const fn with_effects(mut self) -> Definition {
        self.has_effects = true;
        self.volatile()
    }

    /// Makes the function non-strict, so that it is also called with NULL
    /// arguments.
    pub(super) const fn lenient(mut self) -> Definition {
        self.strict = false;
        self
    }
}
