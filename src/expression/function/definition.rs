//! The notation in which functions are defined, as short rows of a table.

use super::{
    Accumulator, Call, Evaluate, EvaluateRows, EvaluateSeries, Function, FunctionBody, Intrinsic,
    Parameter, Visibility, Volatility, signature,
};

/// The definition of one function in the table of its topic.
#[derive(Clone, Copy)]
pub(super) struct Definition {
    pub(super) name: &'static str,
    /// For example `int4 text[] variadic any -> bool`; see `signature`.
    pub(super) signature: &'static str,
    operator: Option<&'static str>,
    volatility: Volatility,
    strict: bool,
    has_effects: bool,
    is_outward: bool,
    changes_state: bool,
    is_immutable_for_plain_types: bool,
    is_keyword: bool,
    visibility: Visibility,
    pub(super) intrinsic: Option<Intrinsic>,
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

pub(super) const fn define(
    name: &'static str,
    signature: &'static str,
    body: FunctionBody,
) -> Definition {
    Definition {
        name,
        signature,
        operator: None,
        volatility: Volatility::Immutable,
        strict: true,
        has_effects: false,
        is_outward: false,
        changes_state: false,
        is_immutable_for_plain_types: false,
        is_keyword: false,
        visibility: Visibility::Normal,
        intrinsic: None,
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
        self.changes_state()
    }

    /// Marks a function of which a call too many would be noticed.
    pub(super) const fn changes_state(mut self) -> Definition {
        self.changes_state = true;
        self.volatile()
    }

    /// Marks a stable function whose result from strings and integers is the same in all sessions.
    pub(super) const fn immutable_for_plain_types(mut self) -> Definition {
        self.is_immutable_for_plain_types = true;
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
    /// arguments.
    pub(super) const fn lenient(mut self) -> Definition {
        self.strict = false;
        self
    }

    pub(super) fn function(&self) -> Function {
        let signature = signature::parse(self.signature)
            .unwrap_or_else(|word| unreachable!("the tables are constant: {word}"));
        let mut sql_id = self.name.to_owned();
        for parameter in &signature.arguments {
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
            arguments: signature.arguments,
            variadic: signature.variadic,
            result: signature.result,
            volatility: self.volatility,
            strict: self.strict,
            has_effects: self.has_effects,
            is_outward: self.is_outward,
            changes_state: self.changes_state,
            is_immutable_for_plain_types: self.is_immutable_for_plain_types,
            is_keyword: self.is_keyword,
            visibility: self.visibility,
            intrinsic: self.intrinsic,
            body: self.body,
            extension: None,
        }
    }
}
