//! Aggregates that combine the values of a group with a function of two arguments.

use pyql_base::error::Result;
use pyql_types::Value;

use super::Accumulator;
use super::definition::{Definition, aggregate};

#[rustfmt::skip]
pub(super) const TABLE: &[Definition] = &[
    aggregate!("any_value", fn(anyelement) -> anyelement, |_| by(|first, _| Ok(first.clone()))),
];

struct Reduced {
    /// NULL before the first row.
    value: Value,
    combine: fn(&Value, &Value) -> Result<Value>,
}

pub(super) fn by(combine: fn(&Value, &Value) -> Result<Value>) -> Box<dyn Accumulator> {
    Box::new(Reduced {
        value: Value::Null,
        combine,
    })
}

impl Accumulator for Reduced {
    fn step(&mut self, arguments: &[Value]) -> Result<()> {
        self.value = match self.finish()? {
            Value::Null => arguments[0].clone(),
            earlier => (self.combine)(&earlier, &arguments[0])?,
        };
        Ok(())
    }

    fn finish(&mut self) -> Result<Value> {
        Ok(std::mem::replace(&mut self.value, Value::Null))
    }
}
