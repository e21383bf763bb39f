//! Ordered-set aggregates such as
//! `percentile_cont(0.5) WITHIN GROUP (ORDER BY x)`, and hypothetical-set
//! aggregates such as `rank(5) WITHIN GROUP (ORDER BY x)`.
//!
//! The first kind is bound as an aggregate with both the direct arguments and
//! the sort keys as arguments, which reads its rows in this order. The second
//! kind is rewritten: it counts the rows that would precede a row with the
//! direct arguments.

use pyql_base::error::{Result, SqlState};
use pyql_expression::coerce::{self, Strength};
use pyql_expression::expression::{Aggregate, Expression, ExpressionKind};
use pyql_expression::function::resolve;
use pyql_parser::syntax::{Call, Location};
use pyql_types::{Type, Value};

use super::function::argument_locations;
use crate::Binder;
use crate::collation::comparison::unsupported_for;
use crate::expression::node::boolean;

/// The hypothetical-set aggregates.
#[derive(Clone, Copy)]
enum Hypothetical {
    Rank,
    DenseRank,
    PercentRank,
    CumeDist,
}

impl Hypothetical {
    fn named(name: &str) -> Option<Hypothetical> {
        Some(match name {
            "rank" => Hypothetical::Rank,
            "dense_rank" => Hypothetical::DenseRank,
            "percent_rank" => Hypothetical::PercentRank,
            "cume_dist" => Hypothetical::CumeDist,
            _ => return None,
        })
    }
}

impl Binder<'_> {
    pub(crate) fn ordered_set(
        &mut self,
        name: &str,
        call: &Call,
        location: Location,
    ) -> Result<Expression> {
        if call.over.is_some() {
            let message = format!("OVER is not supported for ordered-set aggregate {name}");
            return Err(self.error(SqlState::FEATURE_NOT_SUPPORTED, location, message));
        }
        if let Some(asked) = Hypothetical::named(name) {
            return self.hypothetical(asked, name, call, location);
        }
        let direct = self.direct_arguments(call, location)?;
        self.enter_aggregate(location)?;
        let bound = self.ordered_parts(name, call, direct, location);
        self.leave_aggregate(bound, location)
    }

    /// Binds the arguments before WITHIN GROUP, and keeps them for the check of the groups.
    fn direct_arguments(&mut self, call: &Call, location: Location) -> Result<Vec<Expression>> {
        let direct = self.expressions(&call.arguments)?;
        if direct
            .iter()
            .any(pyql_expression::visit::contains_aggregate)
        {
            let message = "aggregate function calls cannot be nested";
            return Err(self.error(SqlState::GROUPING_ERROR, location, message));
        }
        if let Some(scope) = self.scopes.last_mut() {
            scope.direct_arguments.extend(direct.iter().cloned());
        }
        Ok(direct)
    }

    fn ordered_parts(
        &mut self,
        name: &str,
        call: &Call,
        mut arguments: Vec<Expression>,
        location: Location,
    ) -> Result<(Aggregate, Type)> {
        let direct = arguments.len();
        let mut locations = argument_locations(call);
        for item in &call.within {
            arguments.push(self.expression(&item.by)?);
            locations.push(item.by.location);
        }
        let resolved = self.resolve(name, call, &arguments, location)?;
        if !resolved.function.is_ordered_set() {
            let message =
                format!("{name} is not an ordered-set aggregate, so it cannot have WITHIN GROUP");
            return Err(self.error(SqlState::WRONG_OBJECT_TYPE, location, message));
        }
        let arguments = self.call_arguments(&resolved.arguments, arguments, &locations)?;
        let mut settled = Vec::with_capacity(arguments.len());
        for argument in arguments {
            settled.push(self.resolve_unknown(argument, location)?);
        }
        let settled = self.padded_for(&resolved.result, settled);
        let mut order_by = Vec::with_capacity(call.within.len());
        for (item, key) in call.within.iter().zip(&settled[direct..]) {
            self.sortable_by(key, item)?;
            if direct == 0
                && self
                    .nondeterministic(key)?
                    .is_some_and(|collator| collator.requires_keys())
            {
                return Err(unsupported_for(name));
            }
            let nulls_first = item.nulls_first.unwrap_or(item.descending);
            let key = self.sorted_as(key.clone(), item);
            order_by.push((key, item.descending, nulls_first));
        }
        let filter = match &call.filter {
            Some(filter) => Some(self.condition(filter, "FILTER")?),
            None => None,
        };
        let level = self.innermost_level(settled[direct..].iter().chain(&filter));
        if level.is_some() && self.innermost_level(settled[..direct].iter()) > level && !self.stored
        {
            let message = "outer-level aggregate cannot contain a lower-level variable in its direct arguments";
            return Err(self.error(SqlState::GROUPING_ERROR, location, message));
        }
        let aggregate = Aggregate {
            function: resolved.function,
            arguments: settled,
            direct,
            distinct: false,
            filter,
            order_by,
        };
        Ok((aggregate, resolved.result))
    }

    fn hypothetical(
        &mut self,
        asked: Hypothetical,
        name: &str,
        call: &Call,
        location: Location,
    ) -> Result<Expression> {
        if call.arguments.len() != call.within.len() {
            let message = format!("function {name} does not exist");
            let hint = format!(
                "To use the hypothetical-set aggregate {name}, the number of hypothetical direct \
                 arguments must match the number of ordering columns (here {}).",
                call.within.len()
            );
            let error = self.error(SqlState::UNDEFINED_FUNCTION, location, message);
            return Err(error.missing(name).hint(hint));
        }
        let direct = self.direct_arguments(call, location)?;
        self.enter_aggregate(location)?;
        let keys = call.within.iter().map(|item| self.expression(&item.by));
        let keys = keys.collect::<Result<Vec<_>>>();
        let filter = call.filter.as_ref();
        let filter = filter.map(|filter| self.condition(filter, "FILTER"));
        if let Some(scope) = self.scopes.last_mut() {
            scope.in_aggregate = false;
        }
        let keys = keys?;
        let filter = filter.transpose()?;
        let mut before = boolean(ExpressionKind::Constant(Value::Bool(false)));
        let mut equal = boolean(ExpressionKind::Constant(Value::Bool(true)));
        let items = call.within.iter().rev();
        let mut values = Vec::with_capacity(keys.len());
        for ((item, key), given) in items
            .zip(keys.into_iter().rev())
            .zip(direct.into_iter().rev())
        {
            let types = [key.ty.clone(), given.ty.clone()];
            let ty = coerce::common_type(&types, "WITHIN GROUP")
                .map_err(|error| error.with_position(self.position(item.by.location)))?;
            let key = self.coerce(key, &ty, Strength::Implicit, item.by.location)?;
            let given = self.coerce(given, &ty, Strength::Implicit, location)?;
            self.sortable_by(&key, item)?;
            let nulls_first = item.nulls_first.unwrap_or(item.descending);
            let usual = if item.descending { ">" } else { "<" };
            let symbol = item.using.as_deref().unwrap_or(usual);
            let less = self.apply(symbol, key.clone(), given.clone(), location)?;
            let (first, second) = if nulls_first {
                (is_null(&key, false), is_null(&given, true))
            } else {
                (is_null(&key, true), is_null(&given, false))
            };
            let less = any([less, all([first, second])]);
            let same = boolean(ExpressionKind::IsDistinct {
                left: Box::new(key.clone()),
                right: Box::new(given),
                negated: true,
            });
            before = any([less, all([same.clone(), before])]);
            equal = all([same, equal]);
            values.insert(0, key);
        }
        self.hypothetical_result(asked, (before, equal, values), filter, location)
    }

    fn hypothetical_result(
        &mut self,
        asked: Hypothetical,
        (before, equal, values): (Expression, Expression, Vec<Expression>),
        filter: Option<Expression>,
        location: Location,
    ) -> Result<Expression> {
        let within = |condition: Expression| match &filter {
            Some(filter) => all([condition, filter.clone()]),
            None => condition,
        };
        let one = Expression::constant(Value::Int(1), Type::Int8);
        match asked {
            Hypothetical::Rank => {
                let before = self.count(Vec::new(), Some(within(before)), location)?;
                self.apply("+", before, one, location)
            }
            Hypothetical::DenseRank => {
                let row = Expression {
                    kind: ExpressionKind::Record(values),
                    ty: Type::Record,
                };
                let before = self.count(vec![row], Some(within(before)), location)?;
                self.apply("+", before, one, location)
            }
            Hypothetical::PercentRank => {
                let before = self.count(Vec::new(), Some(within(before)), location)?;
                let total = self.count(Vec::new(), filter, location)?;
                let share = self.share(before, total.clone(), location)?;
                let none = Expression::constant(Value::Int(0), Type::Int8);
                let empty = self.apply("=", total, none, location)?;
                let zero = Expression::constant(Value::Float(0.0), Type::Float8);
                Ok(Expression {
                    kind: ExpressionKind::Case {
                        operand: None,
                        branches: vec![(empty, zero)],
                        otherwise: Some(Box::new(share)),
                    },
                    ty: Type::Float8,
                })
            }
            Hypothetical::CumeDist => {
                let upto = any([before, equal]);
                let upto = self.count(Vec::new(), Some(within(upto)), location)?;
                let total = self.count(Vec::new(), filter, location)?;
                let upto = self.apply("+", upto, one.clone(), location)?;
                let total = self.apply("+", total, one, location)?;
                self.share(upto, total, location)
            }
        }
    }

    /// Builds `count(*)`, or `count(DISTINCT …)` if there are arguments.
    fn count(
        &mut self,
        arguments: Vec<Expression>,
        filter: Option<Expression>,
        location: Location,
    ) -> Result<Expression> {
        let types: Vec<Type> = arguments.iter().map(|a| a.ty.clone()).collect();
        let resolved = resolve::function("count", &types)?;
        let aggregate = Aggregate {
            function: resolved.function,
            distinct: !arguments.is_empty(),
            arguments,
            direct: 0,
            filter,
            order_by: Vec::new(),
        };
        self.leave_aggregate(Ok((aggregate, Type::Int8)), location)
    }

    fn share(
        &mut self,
        part: Expression,
        whole: Expression,
        location: Location,
    ) -> Result<Expression> {
        let part = self.coerce(part, &Type::Float8, Strength::Implicit, location)?;
        let whole = self.coerce(whole, &Type::Float8, Strength::Implicit, location)?;
        self.apply("/", part, whole, location)
    }
}

fn is_null(operand: &Expression, negated: bool) -> Expression {
    boolean(ExpressionKind::IsNull {
        operand: Box::new(operand.clone()),
        negated,
    })
}

fn any(parts: [Expression; 2]) -> Expression {
    boolean(ExpressionKind::Or(parts.to_vec()))
}

fn all(parts: [Expression; 2]) -> Expression {
    boolean(ExpressionKind::And(parts.to_vec()))
}
