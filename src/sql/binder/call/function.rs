//! Calls of functions, aggregates and window functions.

use pyql_base::error::{Result, SqlState};
use pyql_expression::coerce::{self, Strength};
use pyql_expression::collated;
use pyql_expression::expression::{Aggregate, Expression, ExpressionKind};
use pyql_expression::function::resolve::{self, Resolved};
use pyql_expression::function::{Visibility, information_schema, registry};
use pyql_expression::procedure::Procedure;
use pyql_expression::visit;
use pyql_parser::syntax::{Call, Location, Node, SortItem, TypeName};
use pyql_types::{Type, Value};

use super::server::ServerCall;
use crate::Binder;
use crate::names::scope::Clause;

/// A sort key of an aggregate or window: the expression, whether it is
/// descending, whether nulls come first.
pub(crate) type Sorted = (Expression, bool, bool);

/// The name in a call, and the function if it is already resolved.
pub(crate) type CallName<'a> = (&'a str, Option<Resolved>);

impl Binder<'_> {
    pub(crate) fn function_call(&mut self, call: &Call, location: Location) -> Result<Expression> {
        if let Some(json) = &call.json {
            return self.json_call(call, json, location);
        }
        if let Some(called) = self.routine_call(call, location)? {
            if called.is_set_call() {
                self.note_set_call(location)?;
            }
            return Ok(called);
        }
        let called_type = self.called_type(call, location);
        // A literal is cast, even if a function has the name of the type.
        let is_literal =
            matches!(&call.arguments[..], [only] if matches!(only.node, Node::String(_)));
        let mut arguments = None;
        if called_type.is_none() || !is_literal {
            match self.server_call(call, location)? {
                ServerCall::Bound(called) if called.is_set_call() => {
                    return self.note_set_call(location).map(|()| called);
                }
                ServerCall::Bound(called) => return Ok(called),
                ServerCall::Other(bound) => arguments = bound,
            }
        }
        if let Some(ty) = called_type {
            self.only_plain(call, &ty.path.join("."), location)?;
            let declared = self.declared_type(&ty)?;
            if let Some(notes) = &mut self.notes {
                notes.called_types.insert(location, declared);
            }
            return self.cast(&call.arguments[0], &ty, location);
        }
        let name = self.function_name(call, location)?;
        if name == "merge_action" && call.arguments.is_empty() {
            return self.merge_action_call(location);
        }
        if !call.names.is_empty() {
            let call = self.in_order(&name, call, location)?;
            return self.function_call(&call, location);
        }
        if !call.within.is_empty() {
            return self.ordered_set(&name, call, location);
        }
        if let Some(over) = &call.over {
            return self.window_call((&name, None), call, over, location);
        }
        // The arguments of an aggregate are bound differently.
        let aggregate = registry::named(&name).any(|f| f.is_aggregate());
        if aggregate {
            return self.aggregate((&name, None), call, location);
        }
        let arguments = arguments.map_or_else(|| self.expressions(&call.arguments), Ok)?;
        self.scalar_call(name, call, arguments, location)
    }

    /// Binds a call of a built-in function that is no aggregate.
    fn scalar_call(
        &mut self,
        name: String,
        call: &Call,
        arguments: Vec<Expression>,
        location: Location,
    ) -> Result<Expression> {
        let arguments = self.for_json(&name, arguments)?;
        // PostgreSQL takes `text($1)` for a cast, which gives the parameter its type.
        if let ("text", [only]) = (name.as_str(), &arguments[..])
            && only.ty == Type::Unknown
        {
            self.only_plain(call, &name, location)?;
            return self.coerce(only.clone(), &Type::Text, Strength::Explicit, location);
        }
        if call.variadic
            && let Some(function) = resolve::variadic_function(&name, arguments.len())
        {
            return self.spread_call(function, call, arguments, location);
        }
        let resolved = self.resolve(&name, call, &arguments, location)?;
        self.concerns_followers |= pyql_expression::monitor::concerns_followers(&name);
        self.shows_server_figures |=
            pyql_expression::monitor::shows_server_figures(&name, &resolved.result);
        if resolved.function.is_window() {
            return Err(self.error(
                SqlState::WRONG_OBJECT_TYPE,
                location,
                format!("window function {name} requires an OVER clause"),
            ));
        }
        if resolved.function.is_ordered_set() {
            let message = format!("WITHIN GROUP is required for ordered-set aggregate {name}");
            return Err(self.error(SqlState::WRONG_OBJECT_TYPE, location, message));
        }
        if resolved.function.is_set() {
            self.note_set_call(location)?;
        }
        self.only_plain(call, &name, location)?;
        if name == "pg_collation_for" {
            return self.collation_name(&arguments[0]);
        }
        if name == "pg_typeof" {
            let oid = match &call.arguments[0].node {
                Node::String(_) | Node::Null => Some(Type::Unknown.oid()),
                _ => self.declared_oid(&arguments[0]),
            };
            if let Some(oid) = oid {
                return Ok(Expression::constant(Value::Int(oid.into()), Type::Regtype));
            }
        }
        let called = self.call_at(resolved, arguments, &argument_locations(call))?;
        self.with_populated_domains(called)
    }

    /// Builds a call of a built-in function by name.
    pub(crate) fn builtin(
        &mut self,
        name: &str,
        arguments: Vec<Expression>,
        location: Location,
    ) -> Result<Expression> {
        let types: Vec<Type> = arguments.iter().map(|a| a.ty.clone()).collect();
        let resolved = resolve::function(name, &types)
            .map_err(|e| e.with_position(self.position(location)))?;
        self.call(resolved, arguments, location)
    }

    /// Builds a function call, with the arguments converted to the types that
    /// the function takes.
    pub(crate) fn call(
        &mut self,
        resolved: Resolved,
        arguments: Vec<Expression>,
        location: Location,
    ) -> Result<Expression> {
        let locations = vec![location; arguments.len()];
        self.call_at(resolved, arguments, &locations)
    }

    /// Like [`Binder::call`], but with a location for each argument, which errors
    /// refer to.
    pub(crate) fn call_at(
        &mut self,
        resolved: Resolved,
        arguments: Vec<Expression>,
        locations: &[Location],
    ) -> Result<Expression> {
        self.check_outward(&resolved.function)?;
        // A comparison passes no argument on, and needs plain constants to use an index.
        let inferred = match resolved.result {
            Type::Bool => Vec::new(),
            _ => self.inferred_types(&resolved.function.arguments, &arguments),
        };
        let mut arguments = self.call_arguments(&resolved.arguments, arguments, locations)?;
        self.guard_inferred(&mut arguments, &inferred)?;
        let arguments = self.padded_for(&resolved.result, arguments);
        self.comparable_rows(resolved.function, &arguments, locations)?;
        let ty = self.with_fields(resolved.function, &arguments, resolved.result);
        self.collated(Expression {
            kind: ExpressionKind::Call {
                function: resolved.function,
                arguments,
            },
            ty,
        })
    }

    /// Pads the arguments of a call whose result is bpchar or an array of it, and so has no length
    /// from which the trailing blanks could be restored.
    pub(crate) fn padded_for(&self, result: &Type, arguments: Vec<Expression>) -> Vec<Expression> {
        if *result.element() != Type::Char(None) {
            return arguments;
        }
        // `min(c)` and the like are padded afterwards, so that they can use an index.
        let keeps_length =
            matches!(unpadded(result, &arguments), Type::Char(Some(_))) && arguments.len() == 1;
        if keeps_length {
            return arguments;
        }
        arguments.into_iter().map(coerce::padded).collect()
    }

    /// Pads one of several alternatives, if their common type has no length.
    pub(crate) fn padded_to(&self, common: &Type, value: Expression) -> Expression {
        match common.element() {
            Type::Char(None) => coerce::padded(value),
            _ => value,
        }
    }

    pub(crate) fn call_arguments(
        &mut self,
        types: &[Type],
        arguments: Vec<Expression>,
        locations: &[Location],
    ) -> Result<Vec<Expression>> {
        let pairs = arguments.into_iter().zip(types).zip(locations);
        pairs
            .map(|((argument, ty), location)| {
                self.coerce(argument, ty, Strength::Implicit, *location)
            })
            .collect()
    }

    /// The defined type to which a call such as `mood('ok')` is a cast.
    fn called_type(&self, call: &Call, location: Location) -> Option<TypeName> {
        let is_plain = call.names.is_empty() && call.within.is_empty() && call.over.is_none();
        let ([argument], true) = (&call.arguments[..], is_plain) else {
            return None;
        };
        // A function with the name of the type comes first, except for a literal: `hstore('')`.
        let is_literal = matches!(argument.node, Node::String(_));
        if !is_literal && registry::named(&call.name.last()?.text).next().is_some() {
            return None;
        }
        let path: Vec<String> = call.name.iter().map(|name| name.text.clone()).collect();
        self.defined_type(&path, location)
            .ok()?
            .filter(|ty| !ty.is_composite())
            .filter(|ty| {
                ty.is_of_extension() || registry::named(&ty.catalog_name()).next().is_none()
            })?;
        Some(TypeName {
            location,
            path,
            modifiers: Vec::new(),
            words: Vec::new(),
            dimensions: 0,
            fields: None,
        })
    }

    /// Returns the name of the function without its schema, which must be
    /// one that has functions.
    pub(crate) fn function_name(&self, call: &Call, location: Location) -> Result<String> {
        match call.name.as_slice() {
            [name] => Ok(name.text.clone()),
            [schema, name] if schema.text == "pg_catalog" => Ok(name.text.clone()),
            [schema, name]
                if schema.text == "information_schema"
                    && information_schema::is_helper(&name.text) =>
            {
                Ok(name.text.clone())
            }
            [schema, name] if schema.text == "pyql" && Procedure::named(&name.text).is_some() => {
                let message = format!("pyql.{} is a procedure", name.text);
                let error = self.error(SqlState::WRONG_OBJECT_TYPE, location, message);
                Err(error.hint("To call a procedure, use CALL."))
            }
            [schema, _]
                if self
                    .binding
                    .schema
                    .extensions
                    .values()
                    .any(|extension| extension.namespace.name() == schema.text) =>
            {
                Ok(call.registered_name().to_owned())
            }
            path => Err(self
                .error(
                    SqlState::UNDEFINED_FUNCTION,
                    location,
                    format!("function {} does not exist", crate::dotted(&path.to_vec())),
                )
                .missing(crate::unqualified(path))),
        }
    }

    pub(crate) fn resolve(
        &mut self,
        name: &str,
        call: &Call,
        arguments: &[Expression],
        location: Location,
    ) -> Result<Resolved> {
        let types: Vec<Type> = arguments
            .iter()
            .map(|argument| argument.ty.clone())
            .collect();
        let resolved = if call.variadic {
            resolve::function(name, &types)
        } else {
            let qualifiers = call.name.split_last().map_or(&[][..], |(_, rest)| rest);
            resolve::function_among(
                name,
                &types,
                &|function| self.finds_function(qualifiers, function),
                &|from, to| self.fits_built_in(from, to),
            )
        };
        let resolved = resolved.map_err(|error| error.with_position(self.position(location)))?;
        if resolved.function.visibility == Visibility::Internal {
            return self.unsupported(&format!("a call of {name}"), location);
        }
        Ok(resolved)
    }

    /// Fails if a call has DISTINCT, ORDER BY, FILTER or `*`, which only
    /// aggregates allow.
    pub(crate) fn only_plain(&self, call: &Call, name: &str, location: Location) -> Result<()> {
        let what = if call.distinct {
            "DISTINCT"
        } else if !call.order_by.is_empty() {
            "ORDER BY"
        } else if call.filter.is_some() {
            "FILTER"
        } else if call.star {
            let message = format!("{name}(*) specified, but {name} is not an aggregate function");
            return Err(self.error(SqlState::WRONG_OBJECT_TYPE, location, message));
        } else {
            return Ok(());
        };
        let message = format!("{what} specified, but {name} is not an aggregate function");
        Err(self.error(SqlState::WRONG_OBJECT_TYPE, location, message))
    }

    pub(crate) fn aggregate(
        &mut self,
        callee: CallName<'_>,
        call: &Call,
        location: Location,
    ) -> Result<Expression> {
        self.enter_aggregate(location)?;
        let bound = self.aggregate_parts(callee, call, location);
        self.leave_aggregate(bound, location)
    }

    /// Starts binding the arguments of an aggregate. They must not contain
    /// another aggregate of the same query.
    pub(crate) fn enter_aggregate(&mut self, location: Location) -> Result<()> {
        let Some(scope) = self.scopes.last_mut() else {
            return self.unsupported("an aggregate here", location);
        };
        if scope.in_aggregate {
            return Err(self.error(
                SqlState::GROUPING_ERROR,
                location,
                "aggregate function calls cannot be nested",
            ));
        }
        scope.in_aggregate = true;
        Ok(())
    }

    /// Ends binding an aggregate and assigns it to the query that it belongs
    /// to.
    pub(crate) fn leave_aggregate(
        &mut self,
        bound: Result<(Aggregate, Type)>,
        location: Location,
    ) -> Result<Expression> {
        if let Some(scope) = self.scopes.last_mut() {
            scope.in_aggregate = false;
        }
        let (aggregate, result) = bound?;
        let level = self.aggregate_level(&aggregate);
        let Some(scope) = self.scopes.get_mut(level) else {
            return self.unsupported("an aggregate here", location);
        };
        let what = scope.clause.forbids_aggregates();
        let nested = scope.in_aggregate;
        scope.aggregates = true;
        let from = scope.clause == Clause::From && level + 1 < self.scopes.len();
        let message = match what {
            _ if nested => "aggregate function calls cannot be nested".to_owned(),
            Some(_) if from => {
                "aggregate functions are not allowed in FROM clause of their own query level"
                    .to_owned()
            }
            Some(what) => format!("aggregate functions are not allowed in {what}"),
            None => {
                let ty = unpadded(&result, &aggregate.arguments);
                let kind = ExpressionKind::Aggregate(Box::new(aggregate));
                return self.collated(Expression { kind, ty }).map(coerce::padded);
            }
        };
        Err(self.error(SqlState::GROUPING_ERROR, location, message))
    }

    fn aggregate_parts(
        &mut self,
        (name, known): CallName<'_>,
        call: &Call,
        location: Location,
    ) -> Result<(Aggregate, Type)> {
        let arguments = self.expressions(&call.arguments)?;
        let arguments = self.for_json(name, arguments)?;
        if arguments.is_empty() && !call.star {
            // Only `count()` has its own error message for missing arguments.
            if name != "count" && known.is_none() {
                self.resolve(name, call, &[], location)?;
            }
            return Err(self.error(
                SqlState::WRONG_OBJECT_TYPE,
                location,
                format!("{name}(*) must be used to call a parameterless aggregate function"),
            ));
        }
        let resolved = known.map_or_else(|| self.resolve(name, call, &arguments, location), Ok)?;
        let locations = argument_locations(call);
        let arguments = self.call_arguments(&resolved.arguments, arguments, &locations)?;
        let arguments = arguments
            .into_iter()
            .map(|argument| self.resolve_unknown(argument, location))
            .collect::<Result<Vec<_>>>()?;
        let mut order_by = self.sort_keys(&call.order_by)?;
        if call.distinct {
            if arguments.is_empty() {
                return Err(self.error(
                    SqlState::SYNTAX_ERROR,
                    location,
                    "DISTINCT specified without arguments",
                ));
            }
            for argument in &arguments {
                if argument.ty.opaque_part().is_some() {
                    self.groupable(&argument.ty, location)?;
                }
            }
            let mut extra = false;
            for ((key, ..), item) in order_by.iter_mut().zip(&call.order_by) {
                // The clause that stands for USING is no part of the argument.
                let under_using = item.using.as_ref().and_then(|_| collated::as_clause(key));
                match argument_sorted_by(&arguments, under_using.map_or(&*key, |clause| clause.0)) {
                    Some(argument) => *key = self.sorted_as(argument.clone(), item),
                    None => extra = true,
                }
            }
            if extra {
                return Err(self.error(
                    SqlState::INVALID_COLUMN_REFERENCE,
                    location,
                    "in an aggregate with DISTINCT, ORDER BY expressions must appear in argument list",
                ));
            }
        }
        let filter = match &call.filter {
            Some(filter) => Some(self.condition(filter, "FILTER")?),
            None => None,
        };
        let arguments = self.padded_for(&resolved.result, arguments);
        let result = self.with_fields(resolved.function, &arguments, resolved.result);
        let aggregate = Aggregate {
            function: resolved.function,
            arguments,
            direct: 0,
            distinct: call.distinct,
            filter,
            order_by,
        };
        Ok((aggregate, result))
    }

    /// Returns the scope that an aggregate belongs to: the innermost one whose
    /// columns it refers to, or the current one if it refers to no column.
    fn aggregate_level(&self, aggregate: &Aggregate) -> usize {
        let sorted = aggregate.order_by.iter().map(|(key, ..)| key);
        let parts = aggregate.arguments.iter().chain(&aggregate.filter);
        let level = self.innermost_level(parts.chain(sorted));
        level.unwrap_or(self.scopes.len().saturating_sub(1))
    }

    /// The innermost scope to whose columns the expressions refer.
    pub(crate) fn innermost_level<'e>(
        &self,
        parts: impl Iterator<Item = &'e Expression>,
    ) -> Option<usize> {
        let mut level = None;
        for part in parts {
            visit::columns(part, &mut |relation, _| {
                let mut scopes = self.scopes.iter();
                let found = scopes.rposition(|scope| scope.relations.contains(&relation));
                level = level.max(found);
            });
        }
        level
    }

    /// Binds ORDER BY in a call. Its keys are expressions, never names of
    /// output columns.
    pub(crate) fn sort_keys(&mut self, items: &[SortItem]) -> Result<Vec<Sorted>> {
        let mut keys = Vec::with_capacity(items.len());
        for item in items {
            let by = self.expression(&item.by)?;
            let by = self.resolve_unknown(by, item.by.location)?;
            self.sortable_by(&by, item)?;
            let nulls_first = item.nulls_first.unwrap_or(item.descending);
            keys.push((self.sorted_as(by, item), item.descending, nulls_first));
        }
        Ok(keys)
    }

    /// Fails if a key cannot be sorted as the item asks.
    pub(crate) fn sortable_by(&self, key: &Expression, item: &SortItem) -> Result<()> {
        let location = item.by.location;
        if let Some(symbol) = &item.using {
            resolve::operator(symbol, &[key.ty.clone(), key.ty.clone()])
                .map_err(|error| error.with_position(self.position(location)))?;
            if !matches!(symbol.as_str(), "~<~" | "~>~") {
                let message = format!("operator {symbol} is not a valid ordering operator");
                return Err(self.error(SqlState::WRONG_OBJECT_TYPE, location, message));
            }
        }
        self.sortable(key, location)
    }

    /// Whether values of a type can be sorted and grouped, which only a server can do with opaque ones.
    /// Fails if pyql does not know that. `action` is what the statement does with them.
    fn has_order(&self, ty: &Type, action: &str) -> Result<bool> {
        match self.binding.schema.provider_of_type(ty.element()) {
            Some((_, opaque)) => Ok(opaque.has_order),
            None => ty.refuse_opaque(action).map(|()| !ty.lacks_order()),
        }
    }

    /// Fails if the type of an expression has no order.
    pub(crate) fn sortable(&self, expression: &Expression, location: Location) -> Result<()> {
        if !self.has_order(&expression.ty, "sorting")? {
            return Err(self
                .error(
                    SqlState::UNDEFINED_FUNCTION,
                    location,
                    format!(
                        "could not identify an ordering operator for type {}",
                        expression.ty
                    ),
                )
                .hint("Use an explicit ordering operator or modify the query."));
        }
        Ok(())
    }

    /// Fails if a type has no equality, which DISTINCT, GROUP BY and UNION
    /// need.
    pub(crate) fn groupable(&self, ty: &Type, location: Location) -> Result<()> {
        if !self.has_order(ty, "comparing values")? {
            return Err(self.error(
                SqlState::UNDEFINED_FUNCTION,
                location,
                format!("could not identify an equality operator for type {ty}"),
            ));
        }
        Ok(())
    }

    /// Binds an expression as int8, as LIMIT and window frames require.
    pub(crate) fn whole_number(
        &mut self,
        expr: &pyql_parser::syntax::Expr,
        what: &str,
    ) -> Result<Expression> {
        let value = self.expression(expr)?;
        let value = self.infer_parameter_type(value, &Type::Int8, expr.location)?;
        if !pyql_expression::coerce::can_coerce(&value.ty, &Type::Int8, Strength::Assignment)
            || value.ty.is_string()
        {
            let message = format!(
                "argument of {what} must be type bigint, not type {}",
                value.ty.without_modifier()
            );
            return Err(self.error(SqlState::DATATYPE_MISMATCH, expr.location, message));
        }
        self.coerce(value, &Type::Int8, Strength::Assignment, expr.location)
    }
}

/// Finds the argument that is equal to a key of ORDER BY, ignoring implicit
/// casts.
fn argument_sorted_by<'a>(arguments: &'a [Expression], key: &Expression) -> Option<&'a Expression> {
    let mut arguments = arguments.iter();
    arguments.find(|argument| *argument == key || without_implicit_casts(argument) == key)
}

fn without_implicit_casts(expression: &Expression) -> &Expression {
    match &expression.kind {
        ExpressionKind::Cast {
            operand,
            explicit: false,
        } => without_implicit_casts(operand),
        _ => expression,
    }
}

/// Returns the type of an aggregate or window result before trailing blanks are
/// restored: the `char(n)` of the argument where the function returns plain
/// bpchar.
pub(crate) fn unpadded(result: &Type, arguments: &[Expression]) -> Type {
    match (result, arguments.first().map(|argument| &argument.ty)) {
        (Type::Char(None), Some(Type::Char(length))) => Type::Char(*length),
        _ => result.clone(),
    }
}

pub(crate) fn argument_locations(call: &Call) -> Vec<Location> {
    call.arguments
        .iter()
        .map(crate::names::output::start)
        .collect()
}
