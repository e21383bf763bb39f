//! Makes comparisons, aggregates and windows follow their collations, by giving them
//! [keys](pyql_expression::collated) in place of texts.
//!
//! A deterministic collation changes only the order. Equal texts are then equal in their bytes, so
//! equality, joins and groups stay as they are.

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::collation::Collation;
use pyql_expression::coerce::Strength;
use pyql_expression::collated::{self, Comparer, from_sort_key};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::{CollationCall, FunctionRef, Intrinsic, resolve};
use pyql_expression::query::Query;
use pyql_parser::syntax::Location;
use pyql_types::{Type, Value};

use crate::Binder;
use crate::call::function::Sorted;

/// The functions that look for a part of a text or of an array, other than those for patterns.
const SEARCHES: [&str; 14] = [
    "array_position",
    "array_positions",
    "array_remove",
    "array_replace",
    "arraycontained",
    "arraycontains",
    "arrayoverlap",
    "position",
    "replace",
    "split_part",
    "starts_with",
    "string_to_array",
    "string_to_table",
    "strpos",
];

/// The functions whose counterparts in MySQL match case and accents under every collation.
const EXACT_IN_MYSQL: [&str; 3] = ["replace", "split_part", "translate"];

impl Binder<'_> {
    /// Applies the collation of its operands to the outermost operation of an expression.
    pub(crate) fn collated(&mut self, mut value: Expression) -> Result<Expression> {
        self.compare_row_keys(&mut value)?;
        if !self.collations.matter() && !self.knows_only_ascii(Collation::Default) {
            return Ok(value);
        }
        self.limit_to_ascii(&mut value)?;
        let mut value = self.with_keys(value)?;
        self.name_letters(&mut value)?;
        Ok(value)
    }

    /// Gives the outermost operation of an expression the keys of its operands, if it needs them.
    fn with_keys(&mut self, mut value: Expression) -> Result<Expression> {
        use ExpressionKind as K;
        match &mut value.kind {
            K::Call { .. } => return self.collated_call(value),
            K::InList {
                operand,
                list,
                equal,
                ..
            } => {
                self.compare_keys(equal, std::iter::once(&mut **operand).chain(list).collect())?;
            }
            K::AnyArray {
                operand,
                array,
                operator,
                ..
            } if operand.ty != Type::Jsonb => {
                self.compare_keys(operator, vec![&mut **operand, &mut **array])?;
            }
            K::AnyQuery {
                operands,
                query,
                operators,
                ..
            } => {
                for (position, (operand, operator)) in
                    operands.iter_mut().zip(operators).enumerate()
                {
                    self.compare_with_column(operator, operand, query, position)?;
                }
            }
            K::Extreme { arguments, .. } => {
                if let Some(collator) = self.collator_of(&arguments.iter().collect::<Vec<_>>())? {
                    arguments
                        .iter_mut()
                        .for_each(|argument| *argument = collator.sort_key(argument.clone()));
                    let own = arguments[0].ty.clone();
                    let ty = std::mem::replace(&mut value.ty, own);
                    return Ok(from_sort_key(value, &ty));
                }
            }
            K::Aggregate(_) | K::Window(_) => return self.collated_aggregate(value),
            _ => {}
        }
        Ok(value)
    }

    /// Replaces a value by its key if its order is not that of its bytes.
    pub(crate) fn order_by_key(&self, value: &mut Expression) -> Result<()> {
        if let ExpressionKind::Record(fields) = &mut value.kind
            && self.collations.matter()
        {
            value.ty = Type::Record;
            return fields
                .iter_mut()
                .try_for_each(|field| self.order_by_key(field));
        }
        if let Some(collator) = self.collator_of(&[value])? {
            *value = collator.key(value.clone());
        }
        Ok(())
    }

    /// The collator of a value if it takes some different texts as equal.
    pub(crate) fn nondeterministic(&self, value: &Expression) -> Result<Option<Comparer>> {
        Ok(self
            .collator_of(&[value])?
            .filter(|collator| !collator.is_deterministic()))
    }

    fn collated_call(&mut self, mut call: Expression) -> Result<Expression> {
        let ExpressionKind::Call {
            function,
            arguments,
        } = &mut call.kind
        else {
            return Ok(call);
        };
        if EXACT_IN_MYSQL.contains(&function.name)
            && let Some(Comparer::Texts(collator)) = self.collator_of(&[&arguments[0]])?
            && collator.locale.mysql_rules().is_some()
        {
            for argument in arguments.iter_mut().filter(|value| value.ty.is_citext()) {
                *argument = self.coerce(
                    argument.clone(),
                    &Type::Text,
                    Strength::Implicit,
                    Location::default(),
                )?;
            }
            let types: Vec<_> = arguments.iter().map(|value| value.ty.clone()).collect();
            *function = resolve::function(function.name, &types)?.function;
            return Ok(call);
        }
        if function.operator.is_some() && call.ty == Type::Bool || search_kind(*function).is_some()
        {
            self.compare_keys(function, arguments.iter_mut().collect())?;
            return Ok(call);
        }
        if collated::compares_in_order(function)
            && let Some(collator) = self.collator_of(&arguments.iter().collect::<Vec<_>>())?
        {
            for argument in arguments.iter_mut() {
                *argument = collator.key(argument.clone());
            }
            return Ok(call);
        }
        let kind = match function.sql_id.as_str() {
            "lower_text" => CollationCall::Lower,
            "upper_text" => CollationCall::Upper,
            _ => return Ok(call),
        };
        Ok(match self.collator_of(&[&arguments[0]])? {
            Some(Comparer::Texts(collator) | Comparer::Server(collator, _))
                if collator.maps_case =>
            {
                collated::with_locale(kind, arguments.remove(0), &collator)
            }
            _ => call,
        })
    }

    /// Gives an operator the keys of its operands, if it needs them.
    fn compare_keys(
        &self,
        function: &mut FunctionRef,
        mut operands: Vec<&mut Expression>,
    ) -> Result<()> {
        if !is_comparison(*function) && search_kind(*function).is_none() {
            return Ok(());
        }
        let Some(collator) = self.collator_of(
            &operands
                .iter()
                .map(|operand| &**operand)
                .collect::<Vec<_>>(),
        )?
        else {
            return Ok(());
        };
        // The empty text comes first in every order, so `CHECK (name > '')` needs no server.
        let is_empty = |operand: &Expression| matches!(&operand.kind, ExpressionKind::Constant(Value::Text(text)) if text.is_empty());
        if self.stored
            && matches!(collator, Comparer::Server(..))
            && matches!(&operands[..], [_, right] if is_empty(right))
        {
            return Ok(());
        }
        let is_like = matches!(search_kind(*function), Some("LIKE" | "ILIKE"));
        if is_like
            && !collator.is_deterministic()
            && !collator.requires_keys()
            && let Comparer::Texts(collator) = &collator
        {
            for text in operands {
                *text = collated::folded(text.clone(), collator);
            }
        } else if needs_keys(*function, &collator)? {
            operands
                .iter_mut()
                .for_each(|operand| **operand = collator.key((**operand).clone()));
            *function = over_keys(*function, &operands[0].ty)?;
        } else if matches!(function.operator, Some("~~*" | "!~~*"))
            && let Comparer::Texts(collator) | Comparer::Server(collator, _) = collator
            && collator.locale.has_own_case()
        {
            for text in operands
                .into_iter()
                .filter(|operand| operand.ty.is_string())
            {
                *text = collated::with_locale(CollationCall::Lower, text.clone(), &collator);
            }
        }
        Ok(())
    }

    fn compare_with_column(
        &mut self,
        operator: &mut FunctionRef,
        operand: &mut Expression,
        query: &mut Query,
        position: usize,
    ) -> Result<()> {
        let of_column = query.columns[position].collation.to_implicit();
        let derived = self.combined(self.derivation(operand)?, of_column)?;
        let compared = *operator;
        self.match_with_column(operator, (operand, query), derived.collation)?;
        if let Some(collator) = self.collator(&derived, &operand.ty)?
            && needs_keys(compared, &collator)?
        {
            *operand = collator.key(operand.clone());
            *operator = over_keys(*operator, &operand.ty)?;
            self.select_from(query, |select| {
                select.projection[position] = collator.key(select.projection[position].clone());
            });
        }
        Ok(())
    }

    fn collated_aggregate(&mut self, mut value: Expression) -> Result<Expression> {
        let (function, arguments, order_by) = match &mut value.kind {
            ExpressionKind::Aggregate(aggregate) => {
                if aggregate.distinct {
                    self.collate_distinct(
                        aggregate.function,
                        &mut aggregate.arguments,
                        &mut aggregate.order_by,
                    )?;
                }
                (
                    &mut aggregate.function,
                    &mut aggregate.arguments,
                    &mut aggregate.order_by,
                )
            }
            ExpressionKind::Window(window) => {
                for part in &mut window.partition_by {
                    if let Some(collator) = self.nondeterministic(part)? {
                        *part = collator.key(part.clone());
                    }
                }
                (
                    &mut window.function,
                    &mut window.arguments,
                    &mut window.order_by,
                )
            }
            _ => return Ok(value),
        };
        order_by
            .iter_mut()
            .try_for_each(|key| self.order_by_key(&mut key.0))?;
        if let (Some(Intrinsic::Min | Intrinsic::Max), [argument]) =
            (function.intrinsic, &mut arguments[..])
            && let Some(collator) = self.collator_of(&[argument])?
        {
            *argument = collator.sort_key(argument.clone());
            *function =
                resolve::function(function.name, std::slice::from_ref(&argument.ty))?.function;
            let own = argument.ty.clone();
            let ty = std::mem::replace(&mut value.ty, own);
            return Ok(from_sort_key(value, &ty));
        }
        Ok(value)
    }

    /// Like PostgreSQL, passes distinct values to an aggregate in their order.
    fn collate_distinct(
        &self,
        function: FunctionRef,
        arguments: &mut [Expression],
        order_by: &mut Vec<Sorted>,
    ) -> Result<()> {
        let mut is_collated = false;
        for argument in arguments.iter_mut() {
            match (self.collator_of(&[argument])?, function.intrinsic) {
                (None, _) | (_, Some(Intrinsic::Min | Intrinsic::Max)) => {}
                (Some(collator), Some(Intrinsic::Count)) if !collator.is_deterministic() => {
                    *argument = collator.key(argument.clone());
                }
                (_, Some(Intrinsic::Count)) => {}
                (Some(collator), _) if !collator.requires_keys() => is_collated = true,
                _ => return Err(unsupported_for(&format!("DISTINCT in {}", function.name))),
            }
        }
        if is_collated && order_by.is_empty() {
            order_by.extend(
                arguments
                    .iter()
                    .map(|argument| (argument.clone(), false, false)),
            );
        }
        Ok(())
    }

    /// NULLIF over keys, which must return the text and not its key.
    pub(crate) fn null_if_equal(
        &mut self,
        equal: Expression,
        left: &Expression,
    ) -> Result<Expression> {
        let null = Expression::constant(Value::Null, left.ty.clone());
        let kind = ExpressionKind::Case {
            operand: None,
            branches: vec![(equal, null)],
            otherwise: Some(Box::new(self.copy_of(left)?)),
        };
        Ok(Expression {
            kind,
            ty: left.ty.clone(),
        })
    }
}

fn is_comparison(function: FunctionRef) -> bool {
    matches!(
        function.operator,
        Some("=" | "<>" | "<" | "<=" | ">" | ">=")
    )
}

/// The name of the kind of search that a function makes, if it makes one.
fn search_kind(function: FunctionRef) -> Option<&'static str> {
    match function.operator {
        Some("~~" | "!~~") => Some("LIKE"),
        Some("~~*" | "!~~*") => Some("ILIKE"),
        Some("~" | "!~" | "~*" | "!~*") if function.arguments.len() == 2 => {
            Some("regular expressions")
        }
        _ if function.takes_regex => Some("regular expressions"),
        _ => SEARCHES
            .contains(&function.name)
            .then_some("substring searches"),
    }
}

/// Whether a function has another result under a collation. Fails with 0A000 if keys cannot give it.
fn needs_keys(function: FunctionRef, collator: &Comparer) -> Result<bool> {
    match (search_kind(function), function.operator) {
        (Some(kind), _) if collator.requires_keys() => Err(unsupported_for(kind)),
        (_, Some("=" | "<>")) => Ok(!collator.is_deterministic()),
        _ => Ok(is_comparison(function)),
    }
}

/// The same comparison for keys of this type.
fn over_keys(function: FunctionRef, ty: &Type) -> Result<FunctionRef> {
    let symbol = function.operator.unwrap_or_default();
    Ok(resolve::operator(symbol, &[ty.clone(), ty.clone()])?.function)
}

/// The error 0A000 for an operation, such as `LIKE`, under a nondeterministic collation.
pub fn unsupported_for(what: &str) -> Error {
    let message = format!("nondeterministic collations are not supported for {what}");
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
}
