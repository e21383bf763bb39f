//! Translates calls in native mode. Every function is sent that needs neither a session nor a catalog.

use crate::translate::column::prefix;
use pyql_catalog::collation::Collation;
use pyql_expression::collated::{as_call, as_server_key, as_server_letters, compares_in_order};
use pyql_expression::evaluate::walk;
use pyql_expression::expression::{Aggregate, Expression, ExpressionKind as Kind};
use pyql_expression::function::resolve::passes_values;
use pyql_expression::function::{CollationCall, Function, Intrinsic, Volatility};
use pyql_types::name::quote;
use pyql_types::{Type, Value};

use super::cast::prints_as_stored;
use super::comparison::without_key;
use crate::collations::DEFAULT;
use crate::stored::is_converted;
use crate::translate::Translator;
use crate::translate::call::refuse_function;
use crate::translate::types::{
    Translated, has_equality, is_built_in, is_cast_for_calls, is_collatable, refuse, type_name,
};

/// The functions with these prefixes read the catalog or the session, which are not the client's.
const CATALOG_PREFIXES: [&str; 5] = ["pg_", "_pg_", "enum_", "ts_debug", "ts_lexize"];

/// The functions with these prefixes use only the text or the JSON of their arguments.
const PRINTING_PREFIXES: [&str; 10] = [
    "json",
    "to_json",
    "row_to_json",
    "array_to_json",
    "array_to_string",
    "concat",
    "format",
    "quote_",
    "textanycat",
    "anytextcat",
];

/// Whether the server has this very type, also in the fields of a row.
fn has_real_type(ty: &Type) -> bool {
    match ty.element() {
        Type::Row(fields) => fields.iter().all(|field| has_real_type(&field.1)),
        element => !is_converted(element),
    }
}

impl Translator<'_> {
    /// Fails unless the server can call a function with arguments of these types.
    pub(in crate::translate) fn allow_native(
        &mut self,
        function: &Function,
        types: &[&Type],
        result: &Type,
    ) -> Translated<()> {
        use Intrinsic::{ArraySearch, LocalTime, Now};
        let is_stable = function.volatility == Volatility::Stable;
        if function.volatility == Volatility::Volatile
            || !function.is_listed()
            || function.is_recent
            || function.is_keyword
            || matches!(function.intrinsic, Some(Now | LocalTime))
            || is_stable && function.is_scalar() && types.is_empty() && !function.variadic
            || CATALOG_PREFIXES
                .iter()
                .any(|prefix| function.name.starts_with(prefix))
        {
            return refuse_function(function);
        }
        let passes = function.is_window() || passes_values(function.name);
        let prints = PRINTING_PREFIXES
            .iter()
            .any(|prefix| function.name.starts_with(prefix));
        let compares = function.is(ArraySearch)
            || matches!(
                function.name,
                "array_position" | "array_positions" | "array_remove" | "array_replace"
            )
            || function.operator.is_some() && *result == Type::Bool;
        let all = [types, &[result]].concat();
        for ty in &all {
            let is_allowed = match function.extension {
                _ if matches!(ty, Type::Array(of) if of.is_vector()) => false,
                None if self.target.has_real_type(ty) => true,
                Some("citext") => false,
                Some(_) if function.is_aggregate() => false,
                Some(_) => is_built_in(ty) || is_cast_for_calls(ty),
                None if compares => has_equality(ty),
                // Any other function may compare the texts that stand in for the values.
                None => passes || has_real_type(ty) || prints && prints_as_stored(ty),
            };
            if !is_allowed {
                return refuse(format_args!("function {} of type {ty}", function.name));
            }
        }
        self.add_settings_of(function, &all)
    }

    pub(in crate::translate) fn native_call(
        &mut self,
        function: &Function,
        arguments: &[Expression],
        ty: &Type,
    ) -> Translated {
        let is_cast = function.is(Intrinsic::Conversion) || function.name.starts_with("pyql_as_");
        if let (true, [operand]) = (is_cast, arguments) {
            return self.native_cast(operand, ty, true);
        }
        let call = self.typed_call(function, arguments, ty)?;
        let is_distance = function.extension == Some("vector")
            && function.operator.is_some()
            && *ty == Type::Float8;
        Ok(if function.extension.is_some() && is_cast_for_calls(ty) {
            format!("CAST({call} AS {})", type_name(ty))
        } else if is_distance && !self.allows_approximation() {
            // An index serves only the bare operator.
            format!("({call} * 1)")
        } else {
            call
        })
    }

    /// Translates a call. The result of an extension's function has its real type.
    fn typed_call(
        &mut self,
        function: &Function,
        arguments: &[Expression],
        ty: &Type,
    ) -> Translated {
        let types: Vec<_> = arguments.iter().map(|argument| &argument.ty).collect();
        let symbol = self.native_operator(function, &types, ty)?;
        if compares_in_order(function) && types.iter().all(|ty| is_collatable(ty)) {
            let sql = self.extreme_arguments(arguments)?;
            return Ok(format!("pg_catalog.{}({sql})", function.name));
        }
        let letters = self.letters_of(function, &arguments.iter().collect::<Vec<_>>())?;
        let mut sql = Vec::with_capacity(arguments.len());
        for argument in arguments {
            let has_letters = is_collatable(&argument.ty) && walk::names_outside(argument);
            sql.push(match (function.extension, &letters) {
                (Some(_), _) if is_cast_for_calls(&argument.ty) => self.argument(argument)?,
                (_, Some(collation)) if has_letters => {
                    format!("({} COLLATE {collation})", self.expression(argument)?)
                }
                _ => self.expression(argument)?,
            });
        }
        Ok(match (symbol, &sql[..]) {
            (Some(symbol), [left, right]) => format!("({left} {symbol} {right})"),
            (Some(symbol), [operand]) => format!("({symbol} {operand})"),
            _ => {
                let schema = self.schema_of(function.extension)?;
                format!("{schema}.{}({})", function.name, sql.join(", "))
            }
        })
    }

    /// Translates the calls of functions in FROM.
    pub(in crate::translate) fn rows_from(
        &mut self,
        first: &Expression,
        more: &[Expression],
    ) -> Translated {
        let mut all = Vec::new();
        for call in std::iter::once(first).chain(more) {
            all.push(match &call.kind {
                _ if call.is_spread() || is_cast_for_calls(&call.ty) => {
                    return refuse(format_args!("a function of type {} in FROM", call.ty));
                }
                Kind::Call {
                    function,
                    arguments,
                } if function.is_set() => self.native_call(function, arguments, &call.ty)?,
                _ => format!("COALESCE({})", self.expression(call)?),
            });
        }
        Ok(format!("ROWS FROM ({})", all.join(", ")))
    }

    /// Like [`Translator::allow_native`], and returns the function's operator if it has one.
    pub(super) fn native_operator(
        &mut self,
        function: &Function,
        types: &[&Type],
        result: &Type,
    ) -> Translated<Option<String>> {
        if let (Some("citext"), Some(symbol @ ("~~" | "!~~" | "~" | "!~"))) =
            (function.extension, function.operator)
        {
            return Ok(Some(format!("{symbol}*")));
        }
        self.allow_native(function, types, result)?;
        Ok(match (function.operator, function.extension) {
            (Some(symbol), Some(_)) => Some(format!(
                "OPERATOR({}.{symbol})",
                self.schema_of(function.extension)?
            )),
            (symbol, _) => symbol.map(str::to_owned),
        })
    }

    /// The quoted schema of the objects of an extension, or else `pg_catalog`.
    pub(in crate::translate) fn schema_of(&self, extension: Option<&str>) -> Translated {
        match (extension, self.call.schema.namespace_of(extension)) {
            (None, _) => Ok("pg_catalog".to_owned()),
            (_, Some(namespace)) => Ok(quote(namespace.name())),
            (_, None) => refuse("an extension that was not created"),
        }
    }

    /// Like [`Translator::expression`], but a value that [`is_cast_for_calls`] gets its real type.
    pub(in crate::translate) fn argument(&mut self, value: &Expression) -> Translated {
        if !is_cast_for_calls(&value.ty) {
            return self.expression(value);
        }
        // Without conversions in between, the expression matches the indexes of a source.
        let sql = match (self.stored(value), &value.kind) {
            (Some((relation, stored)), _) => prefix(relation) + &stored.name,
            (
                _,
                Kind::Call {
                    function,
                    arguments,
                },
            ) if function.extension.is_some() => self.typed_call(function, arguments, &value.ty)?,
            (_, Kind::Cast { operand, .. }) if walk::names_outside(operand) => {
                self.argument(operand)?
            }
            _ => self.expression(value)?,
        };
        self.with_real_type(&sql, &value.ty)
    }

    /// Casts to the type of an extension, or to an array of it.
    pub(super) fn with_real_type(&self, sql: &str, ty: &Type) -> Translated {
        let schema = self.schema_of(ty.element().extension())?;
        Ok(format!("CAST({sql} AS {schema}.{ty})"))
    }

    /// The collation to give to the operands of a function that asks about their letters. The server
    /// cannot derive it, since it gets no COLLATE clauses, and a column may have "C" in an older
    /// mirror. Where the default is not meant, the binder has chosen other functions or has marked
    /// the operands.
    pub(super) fn letters_of(
        &self,
        function: &Function,
        operands: &[&Expression],
    ) -> Translated<Option<String>> {
        let Some(text) = operands.first().filter(|text| is_collatable(&text.ty)) else {
            return Ok(None);
        };
        let marked = operands.iter().find_map(|operand| match as_call(operand)? {
            (CollationCall::AsciiPattern, _) => Some(self.ascii_collation(text)),
            _ => Some(as_server_letters(operand)?.1),
        });
        if let Some(collation) = marked {
            return self.collation(collation).map(Some);
        }
        let knows_letters = function.takes_regex
            || function.extension == Some("citext")
            || function.sql_id == "substring_text_text"
            || matches!(function.name, "lower" | "upper" | "initcap")
            || matches!(
                function.operator,
                Some("~~*" | "!~~*" | "~" | "!~" | "~*" | "!~*")
            );
        // The binder does not mark a `citext`, which therefore keeps the collation of its column.
        let keeps_collation = text.ty.is_citext()
            && self.has_column_in(text, |collation| {
                collation.is_some_and(|name| name != DEFAULT)
            });
        Ok((knows_letters && !keeps_collation).then(|| DEFAULT.to_owned()))
    }

    /// Translates the calls that the binder adds for collations. `None` for any other expression.
    pub(super) fn collation_call(&mut self, call: &Expression) -> Translated<Option<String>> {
        if let Some((text, collation)) = as_server_key(call) {
            if text.ty == Type::Jsonb {
                return self.expression(text).map(Some);
            }
            if !is_collatable(&text.ty) || !is_built_in(&text.ty) {
                return refuse(format_args!("the order of type {}", text.ty));
            }
            let sql = self.expression(text)?;
            let name = self.collation(collation)?;
            return Ok(Some(format!("({sql} COLLATE {name})")));
        }
        let Some((kind, text)) = as_call(call) else {
            return Ok(None);
        };
        let ascii = self.ascii_collation(text);
        let (name, collation) = match kind {
            CollationCall::FromSortKey
            | CollationCall::Clause
            | CollationCall::AsciiPattern
            | CollationCall::ServerLetters => {
                return self.expression(text).map(Some);
            }
            _ if matches!(text.ty, Type::Array(_)) => {
                return refuse("the case of letters in an array");
            }
            CollationCall::Lower => ("lower", self.collation_for_case(call)?),
            CollationCall::Upper => ("upper", self.collation_for_case(call)?),
            CollationCall::AsciiLower => ("lower", ascii),
            CollationCall::AsciiUpper => ("upper", ascii),
            CollationCall::AsciiInitcap => ("initcap", ascii),
            _ => return refuse("a nondeterministic collation"),
        };
        let sql = self.expression(text)?;
        let collation = self.collation(collation)?;
        Ok(Some(format!(
            "pg_catalog.{name}({sql} COLLATE {collation})"
        )))
    }

    /// A collation in which only ASCII has letters. An index serves only its own collation, even if
    /// another collation has the same letters.
    fn ascii_collation(&self, text: &Expression) -> Collation {
        if self.server.profile.knows_only_ascii()
            && !self.has_column_in(text, |collation| collation != Some(DEFAULT))
        {
            Collation::Default
        } else {
            Collation::C
        }
    }

    /// A collation that maps case by the locale which a call has as its second argument.
    fn collation_for_case(&self, call: &Expression) -> Translated<Collation> {
        let Some(Kind::Constant(Value::Text(tag))) =
            call.as_binary_call().map(|binary_call| &binary_call.2.kind)
        else {
            return refuse("a computed locale");
        };
        let default = self
            .call
            .schema
            .locale
            .as_ref()
            .and_then(|locale| locale.collator.as_ref());
        if default.is_some_and(|collator| collator.maps_case && collator.locale.tag() == &**tag) {
            return Ok(Collation::Default);
        }
        let language = tag.split("-u-").next().unwrap_or_default();
        let found = Collation::built_in_named(&format!("{language}-x-icu"));
        found.map_or_else(|| refuse("the case of letters in a rare language"), Ok)
    }

    /// Translates an aggregate with WITHIN GROUP, or with DISTINCT. `None` for any other.
    pub(in crate::translate) fn sorting_aggregate(
        &mut self,
        aggregate: &Aggregate,
        ty: &Type,
    ) -> Translated<Option<String>> {
        let function = &*aggregate.function;
        let is_extreme = matches!(function.intrinsic, Some(Intrinsic::Min | Intrinsic::Max));
        if is_extreme || !aggregate.distinct && !function.is_ordered_set() {
            return Ok(None);
        }
        let order = self.sorted(&aggregate.order_by)?;
        let mut sql = Vec::new();
        for argument in &aggregate.arguments {
            // The server wants each sort key among the arguments.
            let mut keys = aggregate.order_by.iter().map(|key| &key.0);
            let key = keys.find(|key| without_key(key) == without_key(argument));
            sql.push(if function.is(Intrinsic::Count) {
                self.equality_key(argument)?
            } else {
                self.extreme_arguments(std::slice::from_ref(key.unwrap_or(argument)))?
            });
            if key.is_some() && matches!(argument.ty, Type::Char(_)) {
                return refuse("sorted values of type character");
            }
        }
        let inside = if aggregate.distinct {
            format!("DISTINCT {}{order}", sql.join(", "))
        } else {
            sql.truncate(aggregate.direct);
            format!("{}) WITHIN GROUP ({}", sql.join(", "), order.trim_start())
        };
        let filter = self.filter(aggregate.filter.as_ref())?;
        let name = function.name;
        let ty = type_name(ty);
        Ok(Some(format!(
            "CAST(pg_catalog.{name}({inside}){filter} AS {ty})"
        )))
    }
}
