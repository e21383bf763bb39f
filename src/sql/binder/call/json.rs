//! SQL/JSON. The aggregates become `json_agg` and its relatives, and the other constructs become
//! calls of an internal function.

use pyql_base::error::{Result, SqlState};
use pyql_expression::coerce::Strength;
use pyql_expression::expression::{Aggregate, Expression, ExpressionKind};
use pyql_expression::function::resolve;
use pyql_expression::query_builder::{of_select, plain};
use pyql_expression::visit;
use pyql_parser::syntax::{
    Call, Expr, JsonBehavior, JsonClauses, JsonConstruct, JsonForm, Location, Node,
};
use pyql_types::packed::{Kind, jsonpath};
use pyql_types::{Type, Value};

use crate::names::notes::key;
use crate::names::output::start;
use crate::write::update::source;
use crate::{Binder, has_domain};

impl Binder<'_> {
    pub(crate) fn json_call(
        &mut self,
        call: &Call,
        json: &JsonClauses,
        location: Location,
    ) -> Result<Expression> {
        use JsonConstruct as K;
        let mut form = json.form;
        let returning = self.json_returning(json)?;
        let usual = match form.kind {
            K::Table => {
                let message = "JSON_TABLE is allowed only in FROM";
                return Err(self.error(SqlState::SYNTAX_ERROR, location, message));
            }
            K::ObjectAggregate | K::ArrayAggregate | K::ArrayOfQuery => {
                return self.json_aggregate(call, form, returning, location);
            }
            K::Value | K::Serialize => Type::Text,
            K::Query => Type::Jsonb,
            kind if kind.is_test() || kind == K::Exists => Type::Bool,
            _ => Type::Json,
        };
        if form.kind.has_path() {
            let ty = returning.unwrap_or(usual);
            let (mut arguments, defaults) = self.json_input(call, json)?;
            arguments.extend(self.json_defaults(form, defaults, &ty, location)?);
            return json_function(form, arguments, ty);
        }
        let values = call
            .arguments
            .iter()
            .map(|argument| self.json_argument(argument));
        let mut values = values.collect::<Result<Vec<_>>>()?;
        let usual = match (form.kind, &values[..]) {
            (K::Object | K::Array, _) => constructed_type(&values),
            (K::Scalar, _) => usual,
            (_, [value]) if !holds_json(&value.ty) => {
                let message = format!("cannot use type {} in {}", value.ty, form.kind.text());
                return Err(self.error(SqlState::DATATYPE_MISMATCH, location, message));
            }
            (K::Format, [value]) if value.ty == Type::Jsonb => return Ok(values.remove(0)),
            _ => usual,
        };
        if form.kind == K::Format {
            form.kind = K::Parse;
        }
        json_function(form, values, returning.unwrap_or(usual))
    }

    fn json_returning(&self, json: &JsonClauses) -> Result<Option<Type>> {
        let Some(name) = &json.returning else {
            return Ok(None);
        };
        let ty = self.declared_type(name)?;
        if has_domain(&ty) || matches!(ty, Type::Record | Type::Void | Type::Unknown) {
            return self.unsupported(
                &format!("SQL/JSON with the result type {ty}"),
                name.location,
            );
        }
        if !json.form.kind.has_path() && !holds_json(&ty) {
            let message = format!("cannot cast type json to {ty}");
            return Err(self.error(SqlState::CANNOT_COERCE, name.location, message));
        }
        Ok(Some(ty.base()))
    }

    fn json_argument(&mut self, argument: &Expr) -> Result<Expression> {
        let value = self.expression(argument)?;
        self.resolve_unknown(value, argument.location)
    }

    fn json_cast(&mut self, argument: &Expr, ty: &Type) -> Result<Expression> {
        let value = self.expression(argument)?;
        self.coerce(value, ty, Strength::Explicit, start(argument))
    }

    /// Binds the names in PASSING, the document, the path and the values of PASSING. Also returns
    /// the remaining arguments.
    fn json_input<'c>(
        &mut self,
        call: &'c Call,
        json: &JsonClauses,
    ) -> Result<(Vec<Expression>, &'c [Expr])> {
        let name = |name: &String| Expression::constant(Value::text(name.as_str()), Type::Text);
        let mut bound: Vec<_> = json.names.iter().map(name).collect();
        let (given, rest) = call.arguments.split_at(2 + json.names.len());
        bound.push(self.json_cast(&given[0], &Type::Jsonb)?);
        bound.push(self.json_cast(&given[1], &Type::packed(Kind::Jsonpath))?);
        for value in &given[2..] {
            bound.push(self.json_argument(value)?);
        }
        Ok((bound, rest))
    }

    /// Checks ON EMPTY and ON ERROR, and binds their values.
    fn json_defaults(
        &mut self,
        form: JsonForm,
        defaults: &[Expr],
        ty: &Type,
        location: Location,
    ) -> Result<Vec<Expression>> {
        use JsonBehavior as B;
        let allowed: &[B] = match form.kind {
            JsonConstruct::Exists => &[B::Error, B::True, B::False, B::Unknown],
            JsonConstruct::Table => &[B::Error, B::EmptyArray],
            JsonConstruct::Query => &[B::Error, B::Null, B::Default, B::EmptyArray, B::EmptyObject],
            _ => &[B::Error, B::Null, B::Default],
        };
        if !allowed.contains(&form.on_error) {
            return Err(self.error(
                SqlState::SYNTAX_ERROR,
                location,
                "invalid ON ERROR behavior",
            ));
        }
        if form.on_empty != B::Null && !allowed.contains(&form.on_empty) {
            return Err(self.error(
                SqlState::SYNTAX_ERROR,
                location,
                "invalid ON EMPTY behavior",
            ));
        }
        let mut bound = Vec::new();
        for default in defaults {
            let value = self.json_cast(default, ty)?;
            // It is evaluated even if it is not needed.
            if visit::is_volatile(&value) {
                return self.unsupported("a volatile DEFAULT in SQL/JSON", default.location);
            }
            bound.push(value);
        }
        Ok(bound)
    }

    fn json_aggregate(
        &mut self,
        call: &Call,
        form: JsonForm,
        returning: Option<Type>,
        location: Location,
    ) -> Result<Expression> {
        let part = |is_set: bool, text: &'static str| if is_set { text } else { "" };
        let name = format!(
            "json{}_agg{}{}",
            part(form.kind == JsonConstruct::ObjectAggregate, "_object"),
            part(form.has_unique_keys, "_unique"),
            part(form.omits_nulls, "_strict"),
        );
        let mut value = match &call.over {
            _ if form.kind == JsonConstruct::ArrayOfQuery => self.expression(&call.arguments[0])?,
            Some(over) => self.window_call((&name, None), call, over, location)?,
            None => self.aggregate((&name, None), call, location)?,
        };
        let usual = constructed_type(match &value.kind {
            ExpressionKind::Aggregate(aggregate) => &aggregate.arguments,
            ExpressionKind::Window(window) => &window.arguments,
            _ => std::slice::from_ref(&value),
        });
        if let ExpressionKind::Scalar(query) = &mut value.kind {
            let relation = self.relation();
            let ty = std::mem::replace(&mut value.ty, Type::Json);
            let kind = ExpressionKind::Aggregate(Box::new(Aggregate {
                function: resolve::function(&name, std::slice::from_ref(&ty))?.function,
                arguments: vec![Expression::column(relation, 0, ty)],
                direct: 0,
                distinct: false,
                filter: None,
                order_by: Vec::new(),
            }));
            let from = vec![source(relation, (**query).clone(), false)];
            let mut select = plain(
                vec![Expression {
                    kind,
                    ty: Type::Json,
                }],
                from,
                None,
            );
            select.grouped = true;
            **query = of_select(select);
        }
        match returning.unwrap_or(usual) {
            Type::Json => Ok(value),
            ty => json_function(JsonForm::of(JsonConstruct::Serialize), vec![value], ty),
        }
    }

    /// Binds a construct in FROM.
    pub(crate) fn json_rows(
        &mut self,
        expr: &Expr,
        call: &Call,
        json: &JsonClauses,
    ) -> Result<Expression> {
        if json.form.kind != JsonConstruct::Table {
            return self.expression(expr);
        }
        self.json_defaults(json.form, &[], &Type::Record, expr.location)?;
        let (mut arguments, columns) = self.json_input(call, json)?;
        let mut fields = Vec::new();
        for column in columns {
            arguments.push(self.json_column(column, &mut fields)?);
        }
        json_function(
            json.form,
            arguments,
            self.row_type(fields.into(), expr.location)?,
        )
    }

    /// Returns the record that describes a column of JSON_TABLE, and adds its names and types.
    fn json_column(
        &mut self,
        column: &Expr,
        fields: &mut Vec<(String, Type)>,
    ) -> Result<Expression> {
        let location = column.location;
        let parts = match &column.node {
            Node::Call(call) => call.json.as_deref().map(|json| (json, &call.arguments)),
            _ => None,
        };
        let Some((json, arguments)) = parts else {
            return self.unsupported("this column of JSON_TABLE", location);
        };
        let ty = self.json_returning(json)?.unwrap_or(Type::Int4);
        let mut form = json.form;
        if form.kind == JsonConstruct::Value
            && (ty.is_composite() || matches!(ty, Type::Json | Type::Jsonb | Type::Array(_)))
        {
            form.kind = JsonConstruct::Query;
        }
        let mut record = vec![number(form.packed()), number(fields.len() as i64)];
        for name in &json.names {
            pyql_base::limits::spend(fields.len())?;
            if fields.iter().any(|field| field.0 == *name) {
                let message = format!("duplicate JSON_TABLE column or path name: {name}");
                return Err(self.error(SqlState::DUPLICATE_ALIAS, location, message));
            }
            fields.push((name.clone(), ty.clone()));
        }
        if let Some((path, rest)) = arguments.split_first() {
            record.push(self.json_cast(path, &Type::packed(Kind::Jsonpath))?);
            if form.kind == JsonConstruct::Nested {
                for nested in rest {
                    record.push(self.nested(|binder| binder.json_column(nested, fields))?);
                }
            } else {
                record.extend(self.json_defaults(form, rest, &ty, location)?);
            }
        }
        if let Some(notes) = &mut self.notes {
            notes.types.insert(key(column), ty);
        }
        Ok(Expression {
            kind: ExpressionKind::Record(record),
            ty: Type::Record,
        })
    }
}

fn number(value: i64) -> Expression {
    Expression::constant(Value::Int(value), Type::Int8)
}

fn holds_json(ty: &Type) -> bool {
    ty.is_string() || matches!(ty, Type::Json | Type::Jsonb | Type::Bytea)
}

/// The result type of a constructor without RETURNING.
fn constructed_type(values: &[Expression]) -> Type {
    if values.iter().any(|value| value.ty == Type::Jsonb) {
        Type::Jsonb
    } else {
        Type::Json
    }
}

/// Whether no setting affects the text of a type.
fn has_fixed_text(ty: &Type) -> bool {
    let ty = ty.element();
    ty.is_string()
        || ty.is_integer()
        || matches!(
            ty,
            Type::Bool | Type::Numeric(_) | Type::Uuid | Type::Json | Type::Jsonb
        )
}

fn json_function(form: JsonForm, mut arguments: Vec<Expression>, ty: Type) -> Result<Expression> {
    for argument in &arguments {
        argument.ty.refuse_opaque("a conversion to JSON")?;
    }
    let is_fixed = |argument: &Expression| match &argument.kind {
        ExpressionKind::Constant(path) if argument.ty.kind() == Some(Kind::Jsonpath) => {
            path.is_null() || !jsonpath::text(path).contains(".datetime(")
        }
        _ => has_fixed_text(&argument.ty),
    };
    let is_read_alike = has_fixed_text(&ty) || matches!(ty, Type::Float4 | Type::Float8);
    let name = match form.kind {
        JsonConstruct::Table => "pyql_json_table",
        _ if is_read_alike && arguments.iter().all(is_fixed) => "pyql_json",
        _ => "pyql_stable_json",
    };
    let function = resolve::function(name, &[Type::Int8])?.function;
    arguments.insert(0, number(form.packed()));
    Ok(Expression {
        kind: ExpressionKind::Call {
            function,
            arguments,
        },
        ty,
    })
}
