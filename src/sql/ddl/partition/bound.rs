//! FOR VALUES: computes the bound of a new partition, and compares it with those of the others.

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::spend;
use pyql_binder::names::output::start;
use pyql_binder::names::scope::Clause;
use pyql_catalog::partition::{
    Bound, KeyPart, RangeDatum, Strategy, as_key, compare_limits, is_among,
};
use pyql_catalog::schema::Table;
use pyql_expression::coerce::{self, Strength};
use pyql_expression::collated;
use pyql_expression::evaluate::{NoScope, evaluate};
use pyql_expression::function::partition_text::part_text;
use pyql_parser::syntax::{BoundValues, Expr, Location, Node, PartitionBound};
use pyql_types::Value;

use crate::planner::DdlPlanner;

impl DdlPlanner<'_> {
    /// The bound for the partition `name` of a table.
    pub(super) fn partition_bound(
        &self,
        parent: &Table,
        name: &str,
        written: &PartitionBound,
    ) -> Result<Bound> {
        let key = self
            .schema
            .partition_key(parent.id)
            .ok_or_else(|| not_partitioned(parent))?;
        let bound = match (&written.values, key.strategy) {
            (BoundValues::Default, Strategy::Hash) => {
                return Err(invalid(
                    "a hash-partitioned table may not have a default partition",
                ));
            }
            (BoundValues::Default, _) => Bound::Default,
            (BoundValues::List(list), Strategy::List) => {
                let mut values = Vec::with_capacity(list.len());
                for expr in list {
                    let value = self.bound_value(parent, &key.parts[0], expr)?;
                    spend(values.len())?;
                    if !is_among(&value, &values) {
                        values.push(value);
                    }
                }
                Bound::List(values)
            }
            (BoundValues::Range(from, to), Strategy::Range) => {
                let start = self.limits(parent, &key.parts, from, "FROM")?;
                let end = self.limits(parent, &key.parts, to, "TO")?;
                if compare_limits(&start, &end).is_ge() {
                    let message = format!("empty range bound specified for partition \"{name}\"");
                    return Err(self.conflict(deciding(from, &start, &end), message));
                }
                Bound::Range(start, end)
            }
            (BoundValues::Hash { modulus, remainder }, Strategy::Hash) => {
                hash_bound(*modulus, *remainder)?
            }
            (_, strategy) => {
                let message = format!(
                    "invalid bound specification for a {} partition",
                    strategy.name()
                );
                return Err(self.error(
                    SqlState::INVALID_TABLE_DEFINITION,
                    written.location,
                    message,
                ));
            }
        };
        self.expect_no_overlap(parent, name, &bound, written)?;
        Ok(bound)
    }

    fn limits(
        &self,
        parent: &Table,
        parts: &[KeyPart],
        list: &[Expr],
        word: &str,
    ) -> Result<Vec<RangeDatum>> {
        if list.len() != parts.len() {
            return Err(invalid(&format!(
                "{word} must specify exactly one value per partitioning column"
            )));
        }
        let mut limits: Vec<RangeDatum> = Vec::with_capacity(list.len());
        for (part, expr) in parts.iter().zip(list) {
            let limit = match &expr.node {
                Node::Column(path) if path.len() == 1 && path[0].text == "minvalue" => {
                    RangeDatum::Min
                }
                Node::Column(path) if path.len() == 1 && path[0].text == "maxvalue" => {
                    RangeDatum::Max
                }
                _ => self.range_datum(parent, part, expr)?,
            };
            if limit.value().is_some_and(Value::is_null) {
                let message = "cannot specify NULL in range bound";
                return Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message));
            }
            if let Some(before) = limits
                .last()
                .filter(|last| last.value().is_none() && **last != limit)
            {
                let word = if *before == RangeDatum::Min {
                    "MINVALUE"
                } else {
                    "MAXVALUE"
                };
                let message = format!("every bound following {word} must also be {word}");
                return Err(self.error(SqlState::DATATYPE_MISMATCH, start(expr), message));
            }
            limits.push(limit);
        }
        Ok(limits)
    }

    fn range_datum(&self, parent: &Table, part: &KeyPart, expr: &Expr) -> Result<RangeDatum> {
        let value = self.bound_value(parent, part, expr)?;
        let Some(collator) = self.part_collator(&self.current(parent.id)?, part)? else {
            return Ok(RangeDatum::Value(value));
        };
        let ty = parent.type_of_part(part);
        Ok(RangeDatum::Collated {
            key: collated::key_of(&value, ty, &collator, self.binding.context)?,
            value,
            collator,
        })
    }

    fn bound_value(&self, parent: &Table, part: &KeyPart, expr: &Expr) -> Result<Value> {
        let ty = parent.type_of_part(part);
        let value = self.binder(None, Clause::Default, |binder| {
            let value = binder
                .expression(expr)
                .map_err(|error| match error.state() {
                    SqlState::UNDEFINED_COLUMN => {
                        let message = "cannot use column reference in partition bound expression";
                        Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                            .with_position(error.report().position)
                    }
                    _ => error
                        .map_texts(|text| text.replace("DEFAULT expression", "partition bound")),
                })?;
            if !coerce::can_coerce(&value.ty, ty, Strength::Assignment) {
                let ty = ty.without_modifier();
                let column = part_text(parent, part, &self.schema);
                let message =
                    format!("specified value cannot be cast to type {ty} for column \"{column}\"");
                return Err(self.error(SqlState::DATATYPE_MISMATCH, start(expr), message));
            }
            binder.coerce(value, ty, Strength::Assignment, expr.location)
        })?;
        Ok(as_key(
            evaluate(&value, &NoScope, self.binding.context)?,
            ty,
        ))
    }

    /// Fails if a bound overlaps that of another partition.
    fn expect_no_overlap(
        &self,
        parent: &Table,
        name: &str,
        bound: &Bound,
        written: &PartitionBound,
    ) -> Result<()> {
        let others = self.schema.partitions_of(parent.id);
        if let Bound::Hash { modulus: own, .. } = bound
            && others.iter().any(|other| {
                matches!(other.1, Bound::Hash { modulus, .. } if own.max(modulus) % own.min(modulus) != 0)
            })
        {
            let message = "every hash partition modulus must be a factor of the next larger modulus";
            return Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        }
        let Some((id, other)) = others.iter().find(|other| bound.overlaps(other.1)) else {
            return Ok(());
        };
        let location = match (&written.values, bound, other) {
            (BoundValues::Range(from, to), Bound::Range(own, end), Bound::Range(start, _)) => {
                if compare_limits(own, start).is_ge() {
                    deciding(from, own, start)
                } else {
                    deciding(to, end, start)
                }
            }
            (BoundValues::List(list), Bound::List(own), Bound::List(taken)) => {
                let shared = own.iter().position(|value| is_among(value, taken));
                start(&list[shared.unwrap_or_default()])
            }
            _ => written.location,
        };
        let problem = match bound {
            Bound::Default => "conflicts with existing default partition",
            _ => "would overlap partition",
        };
        let message = format!(
            "partition \"{name}\" {problem} \"{}\"",
            self.current(*id)?.name
        );
        Err(self.conflict(location, message))
    }

    fn conflict(&self, location: Location, message: String) -> Error {
        self.error(SqlState::INVALID_OBJECT_DEFINITION, location, message)
    }
}

/// The location of the first of some limits that differs from other ones.
fn deciding(written: &[Expr], own: &[RangeDatum], other: &[RangeDatum]) -> Location {
    let at = own
        .iter()
        .zip(other)
        .position(|(a, b)| a.compare(b).is_ne());
    start(&written[at.unwrap_or_default()])
}

fn hash_bound(modulus: i64, remainder: i64) -> Result<Bound> {
    if !(1..=i64::from(i32::MAX)).contains(&modulus) {
        return Err(invalid(
            "modulus for hash partition must be an integer value greater than zero",
        ));
    }
    if !(0..modulus).contains(&remainder) {
        return Err(invalid(
            "remainder for hash partition must be less than modulus",
        ));
    }
    Ok(Bound::Hash {
        modulus: modulus as u32,
        remainder: remainder as u32,
    })
}

pub(super) fn not_partitioned(table: &Table) -> Error {
    let message = format!("table \"{}\" is not partitioned", table.name);
    Error::new(SqlState::INVALID_OBJECT_DEFINITION, message)
}

fn invalid(message: &str) -> Error {
    Error::new(SqlState::INVALID_TABLE_DEFINITION, message)
}
