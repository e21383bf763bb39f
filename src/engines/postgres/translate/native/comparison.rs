//! Translates comparisons in native mode, in the forms for which the server finds its indexes.

use crate::translate::column::prefix;
use std::sync::Arc;

use pyql_expression::collated::as_server_key;
use pyql_expression::expression::{Expression, ExpressionKind as Kind};
use pyql_expression::function::{Function, FunctionRef};
use pyql_expression::query::{Body, Query};
use pyql_types::{Array, Type, Value, packed};

use crate::layout::Form;
use crate::stored::compared;
use crate::translate::Translator;
use crate::translate::types::{Translated, is_built_in, is_cast_for_calls, refuse, type_name};

/// The operands of a comparison.
type Pair<'e> = [&'e Expression; 2];

impl Translator<'_> {
    /// Translates an expression if it compares values.
    pub(super) fn comparison(&mut self, test: &Expression) -> Translated<Option<String>> {
        if let Some((symbol, pairs)) = as_ordering(test) {
            let mut left = Vec::new();
            let mut right = Vec::new();
            for pair in pairs {
                let collation = self.collation_of(&pair)?;
                left.push(self.ordered(pair[0], &collation)?);
                right.push(self.ordered(pair[1], &collation)?);
            }
            return Ok(Some(format!(
                "(({}) {symbol} ({}))",
                left.join(", "),
                right.join(", ")
            )));
        }
        if let Some(sql) = self.typed_search(test)? {
            return Ok(Some(sql));
        }
        if let Some((function, left, right)) = test.as_binary_call()
            && let Some(symbol @ ("=" | "<>")) = function.operator
        {
            let (left, right) = if left.ty.is_citext() && self.stored(left).is_none() {
                (right, left)
            } else {
                (left, right)
            };
            let right = self.expression(right)?;
            return self.equality(left, symbol, "", &right).map(Some);
        }
        Ok(Some(match &test.kind {
            Kind::InList {
                operand,
                list,
                negated,
                ..
            } => self.native_list(operand, list, *negated)?,
            Kind::AnyArray {
                operand,
                array,
                operator,
                all,
            } => {
                self.with_elements(operand, operator, if *all { "ALL " } else { "ANY " }, array)?
            }
            Kind::AnyQuery {
                operands,
                query,
                operators,
                all,
            } => self.with_rows(operands, operators, *all, query)?,
            Kind::IsDistinct {
                left,
                right,
                negated,
            } => {
                let left = self.equality_key(left)?;
                let right = self.equality_key(right)?;
                let not = if *negated { "NOT " } else { "" };
                format!("({left} IS {not}DISTINCT FROM {right})")
            }
            Kind::NullIf { left, right, .. } => {
                self.target.require_equality(&left.ty)?;
                format!(
                    "NULLIF({}, {})",
                    self.expression(left)?,
                    self.expression(right)?
                )
            }
            _ => return Ok(None),
        }))
    }

    /// Translates `=` or `<>`. With a quantifier, `right` is an array.
    fn equality(
        &mut self,
        left: &Expression,
        symbol: &str,
        quantifier: &str,
        right: &str,
    ) -> Translated {
        let brackets = if quantifier.is_empty() { "" } else { "[]" };
        if let Some((relation, stored)) = self.stored(left) {
            let own = prefix(relation) + &stored.name;
            match &stored.form {
                Form::Citext(schema) => {
                    let right = format!("CAST({right} AS {schema}.citext{brackets})");
                    return Ok(format!(
                        "({own} OPERATOR({schema}.{symbol}) {quantifier}({right}))"
                    ));
                }
                Form::Cast if left.ty.kind() == Some(packed::Kind::Ltree) => {
                    let own = self.argument(left)?;
                    let schema = self.schema_of(left.ty.extension())?;
                    let right = format!("CAST({right} AS {schema}.ltree{brackets})");
                    return Ok(format!(
                        "({own} OPERATOR({schema}.{symbol}) {quantifier}({right}))"
                    ));
                }
                Form::Enum(name) => {
                    let right = format!("CAST({right} AS {name}{brackets})");
                    return Ok(format!("({own}::{name} {symbol} {quantifier}({right}))"));
                }
                _ => {}
            }
        }
        let right = if left.ty.is_citext() {
            let folded = compared(&format!("CAST({right} AS text)"), &left.ty);
            format!("CAST({folded} AS text{brackets})")
        } else if left.ty.is_record() {
            // Two row constructors would be compared field by field, with other rules for NULL.
            return refuse("a comparison of whole rows");
        } else {
            right.to_owned()
        };
        Ok(format!(
            "({} {symbol} {quantifier}({right}))",
            self.equality_key(left)?
        ))
    }

    /// Translates IN. A list of constants becomes one parameter, however long it is.
    fn native_list(
        &mut self,
        operand: &Expression,
        list: &[Expression],
        negated: bool,
    ) -> Translated {
        let (symbol, quantifier, not) = if negated {
            ("<>", "ALL ", "NOT ")
        } else {
            ("=", "ANY ", "")
        };
        let values = list.iter().map(|element| self.constant(element));
        let values = values.collect::<Translated<Option<Vec<Value>>>>()?;
        match (list, values) {
            ([only], _) => {
                let only = self.expression(only)?;
                self.equality(operand, symbol, "", &only)
            }
            ([first, ..], Some(values))
                if !matches!(first.ty, Type::Array(_)) && !first.ty.is_vector() =>
            {
                let element = first.ty.without_modifier();
                let array = Value::Array(Arc::new(Array::one_dimensional(element.clone(), values)));
                let array = self.parameter(array, &Type::Array(Box::new(element)))?;
                self.equality(operand, symbol, quantifier, &array)
            }
            _ if operand.ty.is_record() => refuse("a comparison of whole rows"),
            _ => Ok(format!(
                "({} {not}IN ({}))",
                self.equality_key(operand)?,
                self.keys(list)?
            )),
        }
    }

    fn with_elements(
        &mut self,
        operand: &Expression,
        operator: &Function,
        quantifier: &str,
        array: &Expression,
    ) -> Translated {
        if operand.ty.is_vector() {
            return refuse("an array of vectors");
        }
        // Without a cast, a subquery that returns an array would be read as a set.
        let right = format!(
            "CAST({} AS {})",
            self.expression(array)?,
            type_name(&array.ty)
        );
        if let Some(symbol @ ("=" | "<>")) = operator.operator {
            return self.equality(operand, symbol, quantifier, &right);
        }
        let (left, symbol) = self.quantified(operand, operator, array.ty.element(), Some(array))?;
        Ok(format!("({left} {symbol} {quantifier}({right}))"))
    }

    fn with_rows(
        &mut self,
        operands: &[Expression],
        operators: &[FunctionRef],
        all: bool,
        query: &Query,
    ) -> Translated {
        let mut left = Vec::new();
        let mut symbol = String::new();
        for ((operand, column), operator) in operands.iter().zip(&query.columns).zip(operators) {
            let value = match &query.body {
                Body::Select(select) => select.projection.get(left.len()),
                _ => None,
            };
            let (sql, own) = self.quantified(operand, operator, &column.ty, value)?;
            left.push(sql);
            symbol = own;
        }
        let left = left.join(", ");
        let query = self.query(query)?;
        Ok(match (symbol.as_str(), all) {
            // The server uses a hash table for ANY, but not for ALL.
            ("<>", true) => format!("(NOT (({left}) = ANY ({query})))"),
            (_, true) => format!("(({left}) {symbol} ALL ({query}))"),
            (_, false) => format!("(({left}) {symbol} ANY ({query}))"),
        })
    }

    /// The left operand and the operator before ANY or ALL. `values` is the array, or the column of
    /// the subquery.
    fn quantified(
        &mut self,
        operand: &Expression,
        operator: &Function,
        right: &Type,
        values: Option<&Expression>,
    ) -> Translated<(String, String)> {
        let symbol = self.native_operator(operator, &[&operand.ty, right], &Type::Bool)?;
        let symbol = match symbol {
            Some(symbol) if !operand.ty.is_record() && !is_cast_for_calls(&operand.ty) => symbol,
            _ => return refuse(format_args!("ANY or ALL over type {}", operand.ty)),
        };
        let left = if is_ordering(&symbol) {
            self.extreme_arguments(std::slice::from_ref(operand))?
        } else {
            let operands: Vec<_> = std::iter::once(operand).chain(values).collect();
            let sql = self.expression(operand)?;
            match self.letters_of(operator, &operands)? {
                Some(collation) => format!("({sql} COLLATE {collation})"),
                None => sql,
            }
        };
        Ok((left, symbol))
    }
}

fn is_ordering(symbol: &str) -> bool {
    matches!(symbol, "<" | "<=" | ">" | ">=")
}

/// Recognises `a < x`, and also `a < x OR a = x AND b < y`, which the binder makes of
/// `(a, b) < (x, y)`. Only that form lets an index start at the next page.
fn as_ordering(test: &Expression) -> Option<(&'static str, Vec<Pair<'_>>)> {
    let Kind::Or(alternatives) = &test.kind else {
        let (function, left, right) = test.as_binary_call()?;
        let symbol = function.operator.filter(|operator| is_ordering(operator))?;
        return Some((symbol, vec![[left, right]]));
    };
    let [
        first,
        Expression {
            kind: Kind::And(tie),
            ..
        },
    ] = &alternatives[..]
    else {
        return None;
    };
    let [equal, rest] = &tie[..] else {
        return None;
    };
    let (strict, left, right) = first.as_binary_call()?;
    let (equal, one, other) = equal.as_binary_call()?;
    let (symbol, mut pairs) = as_ordering(rest)?;
    let is_row = strict.operator == symbol.get(..1)
        && equal.operator == Some("=")
        && is_built_in(&one.ty)
        && without_key(left) == without_key(one)
        && without_key(right) == without_key(other);
    pairs.insert(0, [left, right]);
    is_row.then_some((symbol, pairs))
}

/// The text of which an expression is the key or the cast to `text`, or else the expression.
pub(super) fn without_key(expression: &Expression) -> &Expression {
    let text = as_server_key(expression).map_or(expression, |server_key| server_key.0);
    match &text.kind {
        Kind::Cast { operand, .. } if text.ty == Type::Text && operand.ty.is_string() => operand,
        _ => text,
    }
}
