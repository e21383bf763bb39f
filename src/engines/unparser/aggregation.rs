//! Computes an aggregate with pyql's own code, from the rows that an engine supplies for a group.

use std::collections::BTreeMap;

use pyql_db_server::query::{QueryFailure, Untranslatable};
use pyql_expression::context::Context;
use pyql_expression::evaluate::{RowScope, evaluate_all};
use pyql_expression::expression::{Aggregate, Expression};
use pyql_expression::function::{
    Accumulator, ArgumentTypes, Call, FunctionBody, FunctionRef, Intrinsic,
};
use pyql_types::{Row, Type, Value, ordered, row_bytes};

use crate::refuse;

type Result<T> = std::result::Result<T, QueryFailure>;

/// The maximum size in bytes of the rows that are kept for one group or frame.
const KEPT_BYTES_MAX: usize = 32 << 20;

/// The approximate size in bytes that a kept row has besides its values.
const ROW_OVERHEAD_BYTES: usize = 64;

/// A call of an aggregate, without its FILTER clause.
pub struct Aggregation {
    function: FunctionRef,
    start: fn(&Call<'_>) -> Box<dyn Accumulator>,
    /// The arguments, followed by the keys of ORDER BY.
    inputs: Vec<Expression>,
    argument_types: Vec<Type>,
    /// For each key whether it is descending, and whether NULLs come first.
    directions: Vec<(bool, bool)>,
    is_distinct: bool,
    result: Type,
}

/// The state of an aggregate for one group.
pub struct Group {
    accumulator: Box<dyn Accumulator>,
    /// The arguments that must be sorted first, by their keys and then in the order of arrival.
    sorted: BTreeMap<(Vec<u8>, usize), Row>,
    bytes: usize,
}

impl Aggregation {
    /// `supply` replaces the parts of each input that the engine computes by columns of the rows that
    /// [`Aggregation::input`] will get.
    pub fn new(
        call: &Aggregate,
        result: &Type,
        mut supply: impl FnMut(&mut Expression) -> crate::Result<()>,
    ) -> crate::Result<Aggregation> {
        // All others return NULL for no rows.
        let counts = matches!(
            call.function.intrinsic,
            Some(Intrinsic::Count | Intrinsic::PairCount)
        );
        let start = match call.function.body {
            FunctionBody::Aggregate(start) | FunctionBody::Ordered(start) if !counts => start,
            _ => return refuse(format!("aggregate {} of this form", call.function.name)),
        };
        let keys = call.order_by.iter().map(|(key, ..)| key);
        let mut inputs: Vec<_> = call.arguments.iter().chain(keys).cloned().collect();
        inputs.iter_mut().try_for_each(&mut supply)?;
        Ok(Aggregation {
            function: call.function,
            start,
            inputs,
            argument_types: call
                .arguments
                .iter()
                .map(|value| value.ty.clone())
                .collect(),
            directions: call.order_by.iter().map(|key| (key.1, key.2)).collect(),
            is_distinct: call.distinct,
            result: result.clone(),
        })
    }

    /// Whether the state of a group grows with its rows, so that a large group is refused.
    pub fn grows(&self) -> bool {
        let is_small = self.result.is_number() || self.result == Type::Bool;
        self.sorts() || !is_small || self.function.is_ordered_set()
    }

    fn sorts(&self) -> bool {
        self.is_distinct || !self.directions.is_empty()
    }

    /// Evaluates the arguments and keys for a supplied row.
    pub fn input(&self, supplied: &RowScope<'_>, context: &Context) -> Result<Row> {
        evaluate_all(&self.inputs, supplied, context).map_err(QueryFailure::Statement)
    }

    /// Begins a group.
    pub fn start(&self, context: &Context) -> Group {
        let call = Call {
            context,
            arguments: ArgumentTypes::Types(&self.argument_types),
            result_type: &self.result,
        };
        Group {
            accumulator: (self.start)(&call),
            sorted: BTreeMap::new(),
            bytes: 0,
        }
    }

    /// Adds an [input](Aggregation::input) to a group.
    pub fn step(&self, group: &mut Group, input: &[Value], context: &Context) -> Result<()> {
        let (arguments, keys) = input.split_at(self.argument_types.len().min(input.len()));
        if self.function.strict && arguments.iter().any(Value::is_null) {
            return Ok(());
        }
        if self.grows() {
            group.bytes += kept_bytes(input);
            expect_room(group.bytes, context)?;
        }
        if !self.sorts() {
            return (group.accumulator.step(arguments)).map_err(QueryFailure::Statement);
        }
        let mut key = Vec::new();
        for (value, (descending, nulls_first)) in keys.iter().zip(&self.directions) {
            put_key(value, *descending, *nulls_first, &mut key);
        }
        let mut arrival = group.sorted.len();
        if self.is_distinct {
            arrival = 0;
            (arguments.iter()).for_each(|value| put_key(value, false, false, &mut key));
        }
        let entry = group.sorted.entry((key, arrival));
        entry.or_insert_with(|| arguments.to_vec());
        Ok(())
    }
}

impl Group {
    /// Returns the aggregate of the rows that were added.
    pub fn finish(mut self) -> Result<Value> {
        let mut rows = self.sorted.values();
        let stepped = rows.try_for_each(|row| self.accumulator.step(row));
        let result = stepped.and_then(|()| self.accumulator.finish());
        result.map_err(QueryFailure::Statement)
    }
}

/// The size in bytes that an input counts towards [`expect_room`].
pub fn kept_bytes(input: &[Value]) -> usize {
    row_bytes(input) + ROW_OVERHEAD_BYTES
}

/// Refuses the query if the rows of a group or frame take too many bytes.
pub fn expect_room(bytes: usize, context: &Context) -> Result<()> {
    if bytes > KEPT_BYTES_MAX.min(context.limits.statement_bytes()) {
        return Err(Untranslatable("a large group".to_owned()).into());
    }
    Ok(())
}

fn put_key(value: &Value, descending: bool, nulls_first: bool, key: &mut Vec<u8>) {
    key.push(u8::from(value.is_null() != nulls_first));
    let start = key.len();
    ordered::put(value, key);
    if descending {
        key[start..].iter_mut().for_each(|byte| *byte = !*byte);
    }
}
