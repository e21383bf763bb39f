//! Expressions that compare texts by a collation.
//!
//! The binder replaces the operands of such a comparison by their [keys](pyql_types::collation), so
//! everything after it compares bytes. The functions here build and recognise these calls.

use std::sync::Arc;

use pyql_base::error::Result;
use pyql_catalog::collation::Collation;
use pyql_catalog::schema::{Index, Schema, Table};
use pyql_types::collation::Collator;
use pyql_types::{Type, Value};

use super::binding::{Binding, StoredBinder, table_expression};
use super::context::Context;
use super::evaluate::{NoScope, evaluate};
use super::expression::{Expression, ExpressionKind};
use super::function::{CollationCall, Function, FunctionRef, Intrinsic, registry};
use super::query::Derivation;
use super::text_order::cannot_order;
use super::visit;

/// Whether COLLATE applies to a type.
pub fn is_collatable(ty: &Type) -> bool {
    let element = ty.element().base();
    element.is_string() && element != Type::InternalChar || element.is_citext()
}

/// Whether the order of a type depends on a collation.
pub fn has_texts(ty: &Type) -> bool {
    let element = ty.element();
    let fields = element.fields();
    is_collatable(ty)
        || *element == Type::Record
        || fields.is_some_and(|all| all.iter().any(|(_, ty)| has_texts(ty)))
}

/// Whether a function without an operator depends on the order of its arguments, which may be texts.
pub fn compares_in_order(function: &Function) -> bool {
    matches!(function.name, "bttextcmp" | "bpcharcmp" | "width_bucket")
}

/// How the values of an expression are compared, unless by their bytes.
#[derive(Clone)]
pub enum Comparer {
    /// All texts in a value have this collator.
    Texts(Collator),
    /// In native mode, the replicas sort all texts in a value by this deterministic collation.
    Server(Collator, Collation),
    /// The value is a row or an array of rows, and each field has its own.
    Fields(Vec<Option<Comparer>>),
}

impl Comparer {
    /// Whether only identical texts are equal.
    pub fn is_deterministic(&self) -> bool {
        !self.any(|collator| !collator.is_deterministic)
    }

    /// See [`Collator::requires_keys`].
    pub fn requires_keys(&self) -> bool {
        self.any(Collator::requires_keys)
    }

    /// See [`key()`].
    pub fn key(&self, value: Expression) -> Expression {
        match self {
            Comparer::Texts(collator) => key(value, collator),
            Comparer::Server(..) if value.ty.is_citext() => self.sort_key(lower_citext(value)),
            Comparer::Server(..) => self.sort_key(value),
            Comparer::Fields(_) => self.row_key(value, false),
        }
    }

    /// See [`sort_key()`].
    pub fn sort_key(&self, value: Expression) -> Expression {
        match self {
            Comparer::Texts(collator) => sort_key(value, collator),
            Comparer::Server(collator, collation) => {
                server_key(as_text(value), collator.locale.tag(), *collation)
            }
            Comparer::Fields(_) => self.row_key(value, true),
        }
    }

    fn any(&self, test: fn(&Collator) -> bool) -> bool {
        match self {
            Comparer::Texts(collator) | Comparer::Server(collator, _) => test(collator),
            Comparer::Fields(fields) => fields.iter().flatten().any(|field| field.any(test)),
        }
    }

    fn needs_server(&self) -> bool {
        match self {
            Comparer::Texts(_) => false,
            Comparer::Server(..) => true,
            Comparer::Fields(fields) => fields.iter().flatten().any(Comparer::needs_server),
        }
    }

    fn row_key(&self, value: Expression, keeps_texts: bool) -> Expression {
        if self.needs_server() {
            // Only a query over system views can evaluate this key.
            return server_key(value, "und", Derivation::CONFLICT.collation);
        }
        let ty = value.ty.clone();
        let rules = Expression::constant(self.rules(keeps_texts), Type::Record);
        call(function(CollationCall::RowKey), vec![value, rules], ty)
    }

    /// The second argument of [`pyql_types::collation::row_key`].
    fn rules(&self, keeps_texts: bool) -> Value {
        let of_field = |field: &Option<Comparer>| {
            field
                .as_ref()
                .map_or(Value::Null, |field| field.rules(keeps_texts))
        };
        Value::Record(match self {
            Comparer::Texts(collator) | Comparer::Server(collator, _) => {
                let keeps_text = Value::Bool(keeps_texts || collator.is_deterministic);
                vec![Value::text(collator.locale.tag()), keeps_text].into()
            }
            Comparer::Fields(fields) => fields.iter().map(of_field).collect(),
        })
    }
}

/// The key of a value, which has the order and the equality of the collation.
pub fn key(value: Expression, collator: &Collator) -> Expression {
    // One of MySQL ignores case itself. Its keys are then the same for citext and for a cast to text.
    let value = if value.ty.is_citext() && collator.locale.mysql_rules().is_none() {
        lower_citext(value)
    } else {
        value
    };
    if collator.is_deterministic {
        sort_key(value, collator)
    } else {
        with_locale(CollationCall::EqualityKey, as_text(value), collator)
    }
}

/// Computes the [`key`] by which a value is compared with the bounds of partitions. Fails with 0A000
/// in native mode, where the server could choose another partition.
pub fn key_of(value: &Value, ty: &Type, collator: &Collator, context: &Context) -> Result<Value> {
    if context.schema.native.is_on() {
        return Err(cannot_order(
            "a table that is partitioned by ranges of text",
        ));
    }
    let value = Expression::constant(value.clone(), ty.clone());
    evaluate(&key(value, collator), &NoScope, context)
}

/// A key in the order of the collation from which [`from_sort_key`] gets the value back.
pub fn sort_key(value: Expression, collator: &Collator) -> Expression {
    with_locale(CollationCall::SortKey, as_text(value), collator)
}

/// Like [`sort_key`], in the order of the replicas. `tag` names the nearest locale of pyql's collator.
pub fn server_key(value: Expression, tag: &str, collation: Collation) -> Expression {
    let ty = value.ty.clone();
    let tag = Expression::constant(Value::text(tag), Type::Text);
    let oid = Expression::constant(Value::Int(collation.oid().into()), Type::Oid);
    call(
        function(CollationCall::ServerKey),
        vec![value, tag, oid],
        ty,
    )
}

/// The value and the collation of a [`server_key`].
pub fn as_server_key(expression: &Expression) -> Option<(&Expression, Collation)> {
    let (CollationCall::ServerKey, value) = as_call(expression)? else {
        return None;
    };
    let ExpressionKind::Call { arguments, .. } = &expression.kind else {
        return None;
    };
    match arguments.get(2)?.kind {
        ExpressionKind::Constant(Value::Int(oid)) => {
            Some((value, Collation::with_oid(oid.try_into().ok()?)))
        }
        _ => None,
    }
}

/// Replaces each [`server_key`] by the immutable key that it is outside native mode.
pub fn remove_server_keys(expression: &mut Expression) {
    visit::each_part_mut(expression, &mut |part| {
        if as_server_key(part).is_some()
            && let ExpressionKind::Call {
                function: called,
                arguments,
            } = &mut part.kind
        {
            *called = function(CollationCall::SortKey);
            arguments.truncate(2);
        }
    });
}

/// Fails with 0A000 if the expressions of a unique index need the server's order. Agents compute
/// its entries while they apply the log, and cannot ask a server then.
pub fn check_unique_index(
    index: &Index,
    table: &Arc<Table>,
    schema: &Arc<Schema>,
    binder: &'static dyn StoredBinder,
) -> Result<()> {
    if !index.unique || !schema.native.is_on() {
        return Ok(());
    }
    let context = Context::constant(schema, binder);
    let binding = Binding {
        schema,
        system: &context.system,
        context: &context,
    };
    for sql in index.computed_expressions() {
        let (bound, _) = table_expression(sql, table, &binding)?;
        if visit::any(&bound, &mut |part| as_server_key(part).is_some()) {
            return Err(cannot_order(&format!(
                "the unique index \"{}\"",
                index.name
            )));
        }
    }
    Ok(())
}

/// An operand of LIKE under a collation of MySQL.
pub fn folded(value: Expression, collator: &Collator) -> Expression {
    with_locale(CollationCall::Fold, as_text(value), collator)
}

/// An expression that recovers the value of type `ty` from its sort key.
pub fn from_sort_key(key: Expression, ty: &Type) -> Expression {
    let own = key.ty.clone();
    cast(
        call(function(CollationCall::FromSortKey), vec![key], own),
        ty,
    )
}

/// A call whose second argument is the locale, and whose result has the type of the first.
pub fn with_locale(kind: CollationCall, value: Expression, collator: &Collator) -> Expression {
    let ty = value.ty.clone();
    let locale = Expression::constant(Value::text(collator.locale.tag()), Type::Text);
    call(function(kind), vec![value, locale], ty)
}

/// A call that maps the texts in a value under the collation "C".
pub fn in_ascii(kind: CollationCall, value: Expression) -> Expression {
    let ty = value.ty.clone();
    call(function(kind), vec![value], ty)
}

/// `value COLLATE collation`, which has no effect on the value.
pub fn clause(value: Expression, collation: Collation) -> Expression {
    marked(CollationCall::Clause, value, collation)
}

/// An operand of ILIKE, a regular expression or the like in native mode, with the collation of that
/// operation. Clauses are not sent to the replicas, so they could not derive it. The call has no
/// effect on the value or on its collation.
pub fn server_letters(value: Expression, collation: Collation) -> Expression {
    marked(CollationCall::ServerLetters, value, collation)
}

fn marked(kind: CollationCall, value: Expression, collation: Collation) -> Expression {
    let ty = value.ty.clone();
    let oid = Expression::constant(Value::Int(collation.oid().into()), Type::Oid);
    call(function(kind), vec![value, oid], ty)
}

/// The kind and the first argument, if this is one of the calls of this module.
pub fn as_call(expression: &Expression) -> Option<(CollationCall, &Expression)> {
    match &expression.kind {
        ExpressionKind::Call {
            function,
            arguments,
        } => match function.intrinsic? {
            Intrinsic::Collation(kind) => Some((kind, arguments.first()?)),
            _ => None,
        },
        _ => None,
    }
}

/// The value of which this is a key.
pub fn as_key(expression: &Expression) -> Option<&Expression> {
    let (kind, value) = as_call(expression)?;
    matches!(
        kind,
        CollationCall::SortKey | CollationCall::EqualityKey | CollationCall::RowKey
    )
    .then_some(value)
}

/// A test whether a text equals one of some others under a nondeterministic collation.
pub struct Equality<'a> {
    /// The text, without a cast from `citext`.
    pub text: &'a Expression,
    /// The others. Each is a text, or an array of texts after ANY.
    pub others: Vec<&'a Expression>,
    /// The locale of the collation.
    pub tag: &'a str,
    /// Whether the test is `<>` or NOT IN.
    pub is_negated: bool,
}

/// Recognises `=`, `<>`, IN and `= ANY` over keys. Of two operands, a column counts as the text.
pub fn as_equality(test: &Expression) -> Option<Equality<'_>> {
    let (operand, list, is_negated) = match &test.kind {
        ExpressionKind::InList {
            operand,
            list,
            equal,
            negated,
        } if equal.operator == Some("=") => (&**operand, &list[..], *negated),
        ExpressionKind::AnyArray {
            operand,
            array,
            operator,
            all: false,
        } if operator.operator == Some("=") => (&**operand, std::slice::from_ref(&**array), false),
        _ => {
            let (function, left, right) = test.as_binary_call()?;
            let symbol = function
                .operator
                .filter(|symbol| matches!(*symbol, "=" | "<>"))?;
            match as_equality_key(left)?.0.kind {
                ExpressionKind::Column { .. } => {
                    (left, std::slice::from_ref(right), symbol == "<>")
                }
                _ => (right, std::slice::from_ref(left), symbol == "<>"),
            }
        }
    };
    let (text, tag) = as_equality_key(operand)?;
    let others = list.iter().map(|other| {
        let (other, own) = as_equality_key(other)?;
        (own == tag).then_some(other)
    });
    Some(Equality {
        text,
        others: others.collect::<Option<_>>()?,
        tag,
        is_negated,
    })
}

/// The text and the locale of the key of a nondeterministic collation.
fn as_equality_key(key: &Expression) -> Option<(&Expression, &str)> {
    let (function, mut text, locale) = key.as_binary_call()?;
    let ExpressionKind::Constant(Value::Text(tag)) = &locale.kind else {
        return None;
    };
    let keeps_text = |ty: &Type| matches!(ty, Type::Text | Type::Varchar(None)) || ty.is_citext();
    while let ExpressionKind::Cast { operand, .. } = &text.kind
        && keeps_text(&text.ty)
        && (keeps_text(&operand.ty) || matches!(operand.ty, Type::Varchar(_)))
    {
        text = &**operand;
    }
    let is_key = function.is(Intrinsic::Collation(CollationCall::EqualityKey));
    is_key.then_some((text, &**tag))
}

/// The texts in the value of one of [`Equality::others`], with their NULLs.
pub fn texts_in(value: Value) -> Vec<Value> {
    match value {
        Value::Array(array) => array.values.iter().cloned().flat_map(texts_in).collect(),
        Value::Citext(text) | Value::AsciiCitext(text) => vec![Value::Text(text)],
        other => vec![other],
    }
}

/// The value of which this is a key that differs for different values.
pub fn as_sort_key(expression: &Expression) -> Option<&Expression> {
    let (kind, value) = as_call(expression)?;
    matches!(kind, CollationCall::SortKey | CollationCall::ServerKey).then_some(value)
}

/// The operand and the collation of a COLLATE clause.
pub fn as_clause(expression: &Expression) -> Option<(&Expression, Collation)> {
    as_marked(CollationCall::Clause, expression)
}

/// The operand and the collation of [`server_letters`].
pub fn as_server_letters(expression: &Expression) -> Option<(&Expression, Collation)> {
    as_marked(CollationCall::ServerLetters, expression)
}

fn as_marked(kind: CollationCall, expression: &Expression) -> Option<(&Expression, Collation)> {
    let (function, operand, oid) = expression.as_binary_call()?;
    match oid.kind {
        ExpressionKind::Constant(Value::Int(oid)) if function.is(Intrinsic::Collation(kind)) => {
            Some((operand, Collation::with_oid(oid.try_into().ok()?)))
        }
        _ => None,
    }
}

/// Whether the result of an expression over a table may depend on a collation. Its text then does
/// not give the same result, since it has lost its COLLATE clauses.
pub fn may_apply(expression: &Expression, table: &Table, schema: &Schema) -> bool {
    let has_collations = schema
        .locale
        .as_ref()
        .is_some_and(|locale| locale.collator.is_some())
        || table
            .columns
            .iter()
            .any(|column| column.collation.is_some());
    visit::any(expression, &mut |part| {
        as_call(part).is_some() || has_collations && has_texts(&part.ty)
    })
}

/// Replaces the COLLATE clauses in an expression by their operands, without entering subqueries.
pub fn remove_clauses(expression: &mut Expression) {
    visit::each_part_mut(expression, &mut |part| {
        while let Some((operand, _)) = as_clause(part) {
            *part = operand.clone();
        }
    });
}

/// Converts any kind of string to text, which no length limits and no blanks pad.
fn as_text(value: Expression) -> Expression {
    match value.ty {
        _ if !is_collatable(&value.ty) => value,
        Type::Array(_) => cast(value, &Type::Array(Box::new(Type::Text))),
        _ => cast(value, &Type::Text),
    }
}

fn cast(value: Expression, ty: &Type) -> Expression {
    if value.ty == *ty {
        return value;
    }
    let operand = Box::new(value);
    let explicit = false;
    Expression {
        kind: ExpressionKind::Cast { operand, explicit },
        ty: ty.clone(),
    }
}

fn call(function: FunctionRef, arguments: Vec<Expression>, ty: Type) -> Expression {
    Expression {
        kind: ExpressionKind::Call {
            function,
            arguments,
        },
        ty,
    }
}

fn function(kind: CollationCall) -> FunctionRef {
    let found = registry::named(kind.name()).next();
    found.expect("each kind has a definition")
}

/// The text by which a `citext` is compared.
fn lower_citext(value: Expression) -> Expression {
    if value.ty.is_ascii_citext() {
        return in_ascii(CollationCall::AsciiLower, as_text(value));
    }
    let lower = registry::by_sql_id("lower_text").expect("it has a definition");
    call(lower, vec![as_text(value)], Type::Text)
}
