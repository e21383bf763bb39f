//! Functions, operators and aggregates. Each has one definition with
//! PostgreSQL's name, and one implementation in Rust, which the evaluator and
//! the SQLite engine share.
//!
//! The definitions are in tables, one file per topic, which `topics` lists. `registry` reads them
//! once, and `resolve` chooses among them by PostgreSQL's rules.
//!
//! # Adding a function
//!
//! Add a row to the table of its topic, and write the body:
//!
//! ```text
//! scalar!("repeat", fn(text, int4) -> text, repeat),
//!
//! fn repeat(source: &str, count: i64) -> Result<String> { … }
//! ```
//!
//! The signature is a Rust type, and the compiler checks the parameters and the result of the body
//! against it. `sql.rs` lists the SQL types with their Rust types, and `Call`, `optional<T>`,
//! `variadic<T>` and `raw<T>`. A body returns an `Option` if the result can be NULL.
//!
//! A function is immutable and strict unless its row says otherwise, as with `.stable()`.
//! `definition.rs` has these properties, and the macros for aggregates and set-returning functions.
//! `CONTRIBUTING.md` has the remaining steps: the oid, and a test in `cases/`.

pub mod acl;
mod aggregate;
mod arguments;
mod array;
mod bit_string;
mod bits;
pub mod built_in;
mod citext;
mod clock;
pub mod collation;
mod comment;
mod compare;
mod conversion;
mod crypt;
mod crypto;
mod datetime;
mod decimal;
mod definition;
pub mod definitions;
mod degrees;
pub mod deparse_stored;
mod description;
mod digest;
mod effects;
mod encoding;
mod enums;
mod float;
mod hashtext;
mod hstore;
pub mod information_schema;
mod input;
mod integer;
mod intrinsic;
mod json;
mod json_build;
mod jsonpath;
pub mod large_object;
mod like;
mod ltree;
mod memo;
mod money;
pub mod monitor;
mod named_object;
pub mod names;
mod network;
mod normalize;
mod notation;
pub mod oids;
mod ordered;
pub mod partition;
pub mod partition_hash;
pub mod partition_text;
pub mod parts;
mod point;
pub mod portable;
mod privilege;
mod quote;
mod range;
pub(crate) mod records;
mod reduce;
mod regex;
pub mod registry;
pub mod resolve;
pub mod roles;
mod routine;
pub mod routine_name;
pub mod routine_text;
mod row_address;
pub mod rows;
pub mod same_json;
mod sample;
pub mod search;
mod sequence;
mod server;
mod signature;
mod sql;
mod sql_json;
mod statistics;
pub mod statistics_object;
pub mod string;
mod system;
mod template;
#[cfg(test)]
pub(crate) mod tests;
mod timetz;
mod topics;
pub(crate) mod trigram;
pub mod type_names;
mod unaccent;
mod unimplemented;
mod user_aggregate;
pub mod user_operator;
mod uuids;
mod variadic;
pub mod vector;
mod view;
pub mod window;
mod xml;

use std::fmt;

use pyql_base::error::{Error, Result};
use pyql_types::settings::Io;
use pyql_types::{Row, Type, Value};

use crate::context::Context;
use crate::effects::Effects;
use crate::replay::Repetition;

pub use intrinsic::{CollationCall, Intrinsic, RoutineCall};
pub use system::{SERVER_VERSION, older_version};

/// A function, operator or aggregate.
pub struct Function {
    /// `pg_proc.proname`. An operator has the name of its function, such as
    /// `int4pl`.
    pub name: &'static str,
    /// A unique name that contains the argument types, such as
    /// `int4pl_int4_int4`.
    pub sql_id: String,
    /// The operator that calls the function. It is a prefix operator if the
    /// function takes one argument.
    pub operator: Option<&'static str>,
    /// The types of the parameters, in order.
    pub arguments: Vec<Parameter>,
    /// Whether the last parameter can be repeated. Its type is that of a single
    /// argument.
    pub variadic: bool,
    /// The result type, or how it follows from the arguments.
    pub result: Returns,
    /// Whether the result depends only on the arguments.
    pub volatility: Volatility,
    /// Whether the result is NULL, without a call, if an argument is NULL.
    pub strict: bool,
    /// Whether the function acts on its session or transaction.
    pub has_effects: bool,
    /// Whether the function can use privileges outside the data cluster, or an admin's.
    pub is_outward: bool,
    /// Whether the function matches a text against a regular expression in its second argument, as
    /// `regexp_match` does. Operators and `substring` are not marked.
    pub takes_regex: bool,
    /// Whether the function has side effects, like `nextval`, so that no call may be repeated.
    pub changes_state: bool,
    /// Whether all sessions compute the same result from strings and integers, although it is
    /// stable.
    pub is_immutable_for_plain_types: bool,
    /// Whether the function is written as a keyword, such as `CURRENT_DATE`.
    pub is_keyword: bool,
    /// How far the function is exposed to users.
    pub visibility: Visibility,
    /// Set if the planner, the executor or an engine treats the function specially.
    pub intrinsic: Option<Intrinsic>,
    /// The implementation.
    pub body: FunctionBody,
    /// The extension that must be created before a statement can call it.
    pub extension: Option<&'static str>,
    /// Whether a supported version of PostgreSQL may lack it, so that it is never sent there.
    pub is_recent: bool,
}

/// Where a function can be found by its name.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Visibility {
    /// In `pg_catalog`, or in the schema of its extension.
    Normal,
    /// Like `Normal`, and also by its unqualified name while its extension does not exist.
    Unqualified,
    /// In any schema.
    Everywhere,
    /// Not listed in the catalogs, because the function only implements some syntax.
    Unlisted,
    /// Unlisted, and callable only by the binder, because the function skips a privilege check.
    Internal,
}

/// The type of a parameter.
#[derive(Clone, Debug, PartialEq)]
pub enum Parameter {
    /// This concrete type.
    Of(Type),
    /// A polymorphic type of PostgreSQL. All such parameters of a call have the
    /// same type.
    AnyElement,
    /// `anyarray`: an array of `AnyElement`.
    AnyArray,
    /// `anynonarray`: an `AnyElement` that is no array.
    AnyNonArray,
    /// `anyenum`: an `AnyElement` that is an enum.
    AnyEnum,
    /// The range or multirange over AnyElement.
    AnyRange,
    /// The multirange over `AnyElement`.
    AnyMultirange,
    /// The type citext, which has another oid in each data cluster.
    Citext,
    /// Polymorphic types whose arguments can differ, but must have a common
    /// type.
    Compatible,
    /// An array of the common type.
    CompatibleArray,
    /// A range or multirange whose subtype is the common type.
    CompatibleRange,
    /// The multirange over the common type.
    CompatibleMultirange,
    /// Any type, independently of the other arguments.
    Any,
}

/// The type of a result.
#[derive(Clone, Debug, PartialEq)]
pub enum Returns {
    /// This concrete type.
    Of(Type),
    /// The type for which AnyElement stands.
    Element,
    /// The array type whose element is AnyElement.
    Array,
    /// The range or multirange over AnyElement.
    Range,
    /// The multirange over `AnyElement`.
    Multirange,
    /// The common type of the Compatible arguments.
    Compatible,
    /// An array of the common type.
    CompatibleArray,
    /// Rows with these columns. The type of the call is `record`, or the type
    /// of the column if there is only one.
    Columns(Vec<(String, Type)>),
}

impl Returns {
    /// Returns the type of a call that returns rows with these columns.
    pub fn row_type(columns: &[(String, Type)]) -> Type {
        match columns {
            [(_, only)] => only.clone(),
            _ => Type::Record,
        }
    }
}

/// Whether repeated calls with the same arguments can have different results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Volatility {
    /// The result depends only on the arguments.
    Immutable,
    /// The result is constant within a statement. It depends on settings, the
    /// time or the schema.
    Stable,
    /// Each call can have another result, as with `random()`.
    Volatile,
}

/// The implementation of a scalar function.
pub type Evaluate = fn(&Call<'_>, &[Value]) -> Result<Value>;

/// The implementation of a set-returning function, which returns all rows.
pub type EvaluateRows = fn(&Call<'_>, &[Value]) -> Result<Vec<Row>>;

/// The values of a set that is too large to be in memory as a whole.
pub type Series = Box<dyn Iterator<Item = Result<Value>>>;

/// The implementation of a set-returning function of one column whose values
/// are computed when they are needed.
pub type EvaluateSeries = fn(&Call<'_>, &[Value]) -> Result<Series>;

/// The data that a function can use besides the values of its arguments.
#[derive(Clone, Copy)]
pub struct Call<'a> {
    /// The settings, time and schema of the statement.
    pub context: &'a Context,
    /// The types of the arguments in this call.
    pub arguments: ArgumentTypes<'a>,
    /// The resolved result type of this call.
    pub result_type: &'a Type,
}

/// The types of a call's arguments, in the form that the caller has.
#[derive(Clone, Copy)]
pub enum ArgumentTypes<'a> {
    /// The argument expressions, which know their types.
    Expressions(&'a dyn TypedArguments),
    /// One type for each argument.
    Types(&'a [Type]),
    /// The types of exactly two operands.
    Pair(&'a Type, &'a Type),
}

/// The argument expressions of a call, of which a function sees only the types.
pub trait TypedArguments: Sync {
    /// The type of the argument at `index`, from 0; `None` after the last argument.
    fn type_at(&self, index: usize) -> Option<&Type>;
}

/// The kind of a function, with the code that computes it.
#[derive(Clone, Copy)]
pub enum FunctionBody {
    /// Computes one value from the values of the arguments.
    Scalar(Evaluate),
    /// An ordinary aggregate.
    Aggregate(fn(&Call<'_>) -> Box<dyn Accumulator>),
    /// An ordered-set aggregate. It receives the rows in the order of WITHIN
    /// GROUP, each with the direct arguments followed by the sort keys.
    Ordered(fn(&Call<'_>) -> Box<dyn Accumulator>),
    /// A function that requires OVER, such as row_number, rank or lag.
    Window,
    /// A set-returning function, such as generate_series. The planner moves its
    /// calls to FROM.
    Rows(EvaluateRows),
    /// A set-returning function that computes one value after another.
    Series(EvaluateSeries),
}

/// The state of one aggregate for one group. `step` of a strict aggregate is
/// not called with a NULL argument.
pub trait Accumulator: Send + std::any::Any {
    /// Adds the arguments of one input row to the state.
    fn step(&mut self, arguments: &[Value]) -> Result<()>;
    /// Returns the aggregate of the rows that were added.
    fn finish(&mut self) -> Result<Value>;

    /// A faster `step` for one numeric argument. If it returns `false`, `step` must be called.
    fn add(&mut self, _: pyql_types::numeric::ShortDecimal) -> bool {
        false
    }

    /// Adds the state of the same aggregate over other rows. Only counts, extremes, `bool_and`,
    /// `bool_or` and exact sums and averages can do that.
    fn merge(&mut self, _: Box<dyn Accumulator>) -> Result<()> {
        Err(Error::internal("an aggregate cannot be computed in parts"))
    }
}

/// A reference to a definition, which is compared by identity.
#[derive(Clone, Copy)]
pub struct FunctionRef(pub &'static Function);

impl Call<'_> {
    /// Returns the session. Constraints and replicas evaluate without one.
    fn effects(&self) -> Result<&dyn Effects> {
        let effects = self.context.effects.as_deref();
        effects.ok_or_else(|| Error::unsupported("a function that needs a session at this place"))
    }

    /// Returns the type of an argument, or `unknown` if there is no such
    /// argument.
    pub(crate) fn argument_type(&self, index: usize) -> &Type {
        let ty = match self.arguments {
            ArgumentTypes::Expressions(expressions) => expressions.type_at(index),
            ArgumentTypes::Types(types) => types.get(index),
            ArgumentTypes::Pair(left, right) => [left, right].get(index).copied(),
        };
        ty.unwrap_or(&Type::Unknown)
    }

    /// The settings for reading and printing values.
    pub fn io(&self) -> Io<'_> {
        self.context.io()
    }
}

impl Function {
    /// Returns PostgreSQL's `proname(argument types)`.
    pub fn signature(&self) -> String {
        let arguments: Vec<String> = self.arguments.iter().map(Parameter::to_string).collect();
        format!("{}({})", self.name, arguments.join(","))
    }

    /// Whether the function is marked as this intrinsic.
    pub fn is(&self, intrinsic: Intrinsic) -> bool {
        self.intrinsic == Some(intrinsic)
    }

    /// Whether its first argument is the oid of a routine, which it calls.
    pub fn calls_routine(&self) -> bool {
        matches!(
            self.intrinsic,
            Some(Intrinsic::Routine(_) | Intrinsic::LargeObject)
        )
    }

    /// Whether it calls a routine that runs in the session; see [`crate::replay`].
    pub fn needs_session(&self) -> bool {
        self.repetition().is_some()
    }

    /// If it calls a routine that runs in the session, how that behaves when it is called again.
    pub fn repetition(&self) -> Option<Repetition> {
        match self.intrinsic? {
            Intrinsic::Routine(
                RoutineCall::Session(repetition) | RoutineCall::SessionSet(repetition),
            ) => Some(repetition),
            Intrinsic::LargeObject => Some(Repetition::Changing),
            _ => None,
        }
    }

    /// Whether the catalogs list it.
    pub fn is_listed(&self) -> bool {
        !matches!(self.visibility, Visibility::Unlisted | Visibility::Internal)
    }

    /// Whether this is an ordinary function with one result for each row.
    pub fn is_scalar(&self) -> bool {
        matches!(self.body, FunctionBody::Scalar(_))
    }

    /// Whether this is an aggregate without `WITHIN GROUP`.
    pub fn is_aggregate(&self) -> bool {
        matches!(self.body, FunctionBody::Aggregate(_))
    }

    /// Whether this is an ordered-set aggregate, which requires WITHIN GROUP.
    pub fn is_ordered_set(&self) -> bool {
        matches!(self.body, FunctionBody::Ordered(_))
    }

    /// Whether the function requires `OVER`.
    pub fn is_window(&self) -> bool {
        matches!(self.body, FunctionBody::Window)
    }

    /// Whether this is a set-returning function.
    pub fn is_set(&self) -> bool {
        matches!(self.body, FunctionBody::Rows(_) | FunctionBody::Series(_))
    }
}

impl fmt::Display for Parameter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Parameter::Of(ty) => write!(f, "{ty}"),
            Parameter::AnyElement => f.write_str("anyelement"),
            Parameter::AnyArray => f.write_str("anyarray"),
            Parameter::AnyEnum => f.write_str("anyenum"),
            Parameter::AnyRange => f.write_str("anyrange"),
            Parameter::AnyMultirange => f.write_str("anymultirange"),
            Parameter::Citext => f.write_str("citext"),
            Parameter::AnyNonArray => f.write_str("anynonarray"),
            Parameter::Compatible => f.write_str("anycompatible"),
            Parameter::CompatibleArray => f.write_str("anycompatiblearray"),
            Parameter::CompatibleRange => f.write_str("anycompatiblerange"),
            Parameter::CompatibleMultirange => f.write_str("anycompatiblemultirange"),
            Parameter::Any => f.write_str("\"any\""),
        }
    }
}

impl PartialEq for FunctionRef {
    fn eq(&self, other: &FunctionRef) -> bool {
        std::ptr::eq(self.0, other.0)
    }
}

impl fmt::Debug for FunctionRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.sql_id)
    }
}

impl std::ops::Deref for FunctionRef {
    type Target = Function;

    fn deref(&self) -> &Function {
        self.0
    }
}
