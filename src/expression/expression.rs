//! Typed expressions, in which each operator and function is resolved to one
//! definition.

use std::sync::Arc;

use pyql_parser::keywords::{Exclusion, FrameUnits};
use pyql_types::{Type, Value};

use super::function::{FunctionRef, TypedArguments};
use super::query::{Query, RelationId};

/// An expression and its type.
#[derive(Clone, Debug, PartialEq)]
pub struct Expression {
    pub kind: ExpressionKind,
    pub ty: Type,
}

#[derive(Clone, Debug, PartialEq)]
pub enum ExpressionKind {
    Constant(Value),
    /// `$1` is parameter 0.
    Parameter(usize),
    /// A column of a FROM item of this query or of an outer one.
    Column {
        relation: RelationId,
        column: usize,
    },
    /// A call of a function or operator with ordinary arguments. Its definition
    /// says whether it is strict.
    Call {
        function: FunctionRef,
        arguments: Vec<Expression>,
    },
    Aggregate(Box<Aggregate>),
    /// GROUPING of these keys. The planner replaces it, so engines never
    /// receive it.
    Grouping(Vec<Expression>),
    Window(Box<Window>),
    /// A cast to the type of this expression, including its modifier. An
    /// explicit cast truncates a value where an assignment would fail.
    Cast {
        operand: Box<Expression>,
        explicit: bool,
    },
    /// The operand, after it has passed the constraints of the domains in a type.
    Checked {
        operand: Box<Expression>,
        guard: Arc<Guard>,
    },
    And(Vec<Expression>),
    Or(Vec<Expression>),
    Not(Box<Expression>),
    IsNull {
        operand: Box<Expression>,
        negated: bool,
    },
    /// IS \[NOT\] TRUE, FALSE or UNKNOWN (`value` is `None`).
    IsTruth {
        operand: Box<Expression>,
        value: Option<bool>,
        negated: bool,
    },
    /// IS \[NOT\] DISTINCT FROM. Both sides have the same type.
    IsDistinct {
        left: Box<Expression>,
        right: Box<Expression>,
        negated: bool,
    },
    /// CASE. A simple CASE has an operand, which is evaluated once; its conditions
    /// refer to it as [`ExpressionKind::CaseOperand`].
    Case {
        operand: Option<Box<Expression>>,
        branches: Vec<(Expression, Expression)>,
        otherwise: Option<Box<Expression>>,
    },
    /// The operand of the innermost simple CASE around this expression, in one
    /// of its conditions.
    CaseOperand,
    Coalesce(Vec<Expression>),
    /// NULLIF: NULL if `equal` returns true for both sides, otherwise the left
    /// side.
    NullIf {
        left: Box<Expression>,
        right: Box<Expression>,
        equal: FunctionRef,
    },
    /// GREATEST or LEAST. All arguments have the same type.
    Extreme {
        greatest: bool,
        arguments: Vec<Expression>,
    },
    /// `operand = ANY (list)` with a resolved comparison: IN with a list of
    /// values.
    InList {
        operand: Box<Expression>,
        list: Vec<Expression>,
        equal: FunctionRef,
        negated: bool,
    },
    /// `operand op ANY/ALL (array)`.
    AnyArray {
        operand: Box<Expression>,
        array: Box<Expression>,
        operator: FunctionRef,
        all: bool,
    },
    /// `(operands) op ANY/ALL (query)`; IN is `= ANY`, NOT IN is `<> ALL`.
    AnyQuery {
        operands: Vec<Expression>,
        query: Box<Query>,
        operators: Vec<FunctionRef>,
        all: bool,
    },
    Exists {
        query: Box<Query>,
        negated: bool,
    },
    /// A query of one column used as a value.
    Scalar(Box<Query>),
    /// ARRAY(query).
    ArrayQuery(Box<Query>),
    /// ARRAY[...] with elements of one type.
    Array(Vec<Expression>),
    /// ROW(...).
    Record(Vec<Expression>),
    /// `array[index]…`.
    Subscript {
        array: Box<Expression>,
        indexes: Vec<Expression>,
    },
    /// `array[lower:upper]`.
    Slice {
        array: Box<Expression>,
        lower: Option<Box<Expression>>,
        upper: Option<Box<Expression>>,
    },
}

#[derive(Clone, Debug, PartialEq)]
pub struct Aggregate {
    pub function: FunctionRef,
    /// Empty for `count(*)`.
    pub arguments: Vec<Expression>,
    /// The number of arguments before WITHIN GROUP. They are the same for all
    /// rows of a group.
    pub direct: usize,
    pub distinct: bool,
    pub filter: Option<Expression>,
    pub order_by: Vec<(Expression, bool, bool)>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Window {
    pub function: FunctionRef,
    pub arguments: Vec<Expression>,
    pub filter: Option<Expression>,
    pub partition_by: Vec<Expression>,
    /// Each sort key: the expression, whether it is descending, whether nulls
    /// come first.
    pub order_by: Vec<(Expression, bool, bool)>,
    pub frame: Option<Frame>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Frame {
    pub units: FrameUnits,
    pub start: FrameBound,
    pub end: FrameBound,
    pub exclusion: Exclusion,
}

#[derive(Clone, Debug, PartialEq)]
pub enum FrameBound {
    UnboundedPreceding,
    Preceding(Expression),
    CurrentRow,
    Following(Expression),
    UnboundedFollowing,
}

impl<T: AsRef<[Expression]> + Sync> TypedArguments for T {
    fn type_at(&self, index: usize) -> Option<&Type> {
        self.as_ref().get(index).map(|argument| &argument.ty)
    }
}

impl Expression {
    /// The function and both arguments, if this is a call with two.
    pub fn as_binary_call(&self) -> Option<(FunctionRef, &Expression, &Expression)> {
        match &self.kind {
            ExpressionKind::Call {
                function,
                arguments,
            } => match arguments.as_slice() {
                [left, right] => Some((*function, left, right)),
                _ => None,
            },
            _ => None,
        }
    }

    pub fn constant(value: Value, ty: Type) -> Expression {
        Expression {
            kind: ExpressionKind::Constant(value),
            ty,
        }
    }

    pub fn column(relation: RelationId, column: usize, ty: Type) -> Expression {
        Expression {
            kind: ExpressionKind::Column { relation, column },
            ty,
        }
    }

    pub fn is_null_constant(&self) -> bool {
        matches!(self.kind, ExpressionKind::Constant(Value::Null))
    }
}

/// The constraints of all domains in a type.
#[derive(Clone, Debug, PartialEq)]
pub struct Guard {
    pub declared: Type,
    pub parts: Vec<GuardPart>,
    /// The names of the table and column, if existing rows are checked.
    pub existing: Option<(String, String)>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum GuardPart {
    /// The value is JSON from whose objects rows are built. With `has_defaults`, the fields that
    /// an object lacks come from a row that was checked before.
    JsonRows {
        row: Guard,
        has_defaults: bool,
    },
    NotNull,
    /// The name of a check, and its condition over the first column of relation 0.
    Check(String, Expression),
    Elements(Guard),
    Field(usize, Guard),
}

impl Expression {
    /// Whether it is a call of a set-returning function.
    pub fn is_set_call(&self) -> bool {
        matches!(&self.kind, ExpressionKind::Call { function, .. } if function.is_set())
    }

    /// Whether it is a call of a routine that needs the session.
    pub fn is_session_call(&self) -> bool {
        matches!(&self.kind, ExpressionKind::Call { function, .. } if function.needs_session())
    }

    /// The oid of the routine that it calls, and the arguments for that.
    pub fn called_routine(&self) -> Option<(i64, &[Expression])> {
        match &self.kind {
            ExpressionKind::Call {
                function,
                arguments,
            } if function.calls_routine() => match arguments.split_first()? {
                (
                    Expression {
                        kind: ExpressionKind::Constant(Value::Int(oid)),
                        ..
                    },
                    rest,
                ) => Some((*oid, rest)),
                _ => None,
            },
            _ => None,
        }
    }

    /// Whether its values are records that become several columns in FROM.
    pub fn is_spread(&self) -> bool {
        self.ty.is_composite() || matches!(self.ty, Type::Row(_)) && self.called_routine().is_some()
    }
}
