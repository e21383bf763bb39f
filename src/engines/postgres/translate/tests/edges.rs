//! Evaluates each function and cast that is sent, on edge values, in pyql and on a server.

use std::collections::BTreeSet;

use pyql_conformance::value;
use pyql_expression::coerce::{Strength, can_coerce};
use pyql_expression::evaluate::{RowScope, evaluate};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::{FunctionRef, Parameter, Returns, registry};
use pyql_expression::query::{Body, From, OutputColumn, Query, RelationId};
use pyql_expression::query_builder::{of_select, plain};
use pyql_types::settings::Io;
use pyql_types::text::to_text;

use super::*;
use crate::translate::functions::{FIELDS, LISTED, PATTERNS, Rule, rule};

/// The values of each type, separated by `|`.
const EDGES: [(Type, &str); 17] = [
    (Type::Bool, "f|t"),
    (Type::Int2, "-32768|-1|0|32767"),
    (Type::Int4, "-2147483648|-1|0|2|2147483647"),
    (Type::Int8, "-9223372036854775808|-1|0|9223372036854775807"),
    (Type::Float4, "-1.5|0|0.1|3e38|Infinity|NaN"),
    (Type::Float8, "-2.5|0|0.1|1e300|-Infinity|NaN"),
    (Type::NUMERIC, "-2.50|0|1e-20|7|1e30|Infinity|NaN"),
    (Type::Text, "|a|ab a |%A_|İßÉǆ😀| -12|t"),
    (Type::Char(Some(3)), "|a|É a"),
    (Type::Bytea, "\\x|\\x00|\\xff01"),
    (
        Type::Date,
        "-infinity|0044-03-15 BC|2020-02-29|2021-01-03|5874897-12-31",
    ),
    (Type::TIME, "00:00|11:59:59.999999|24:00"),
    (
        Type::TIMESTAMP,
        "0044-03-15 BC|2020-02-29|2021-01-31 23:59:59.5|infinity",
    ),
    (
        Type::TIMESTAMPTZ,
        "-infinity|1969-12-31 23:59:59.25+00|2020-02-29 01:00+01",
    ),
    (Type::INTERVAL, "0|1 mon|30 days|-1 year 2 days -03:04:05.5"),
    (
        Type::Uuid,
        "00000000-0000-0000-0000-000000000001|80000000-0000-0000-0000-000000000000",
    ),
    (
        Type::Jsonb,
        r#"null|"a"|1.0|[1, "a", null]|{"a": {"a": [1.50]}, "t": "é\n"}"#,
    ),
];

const ARRAYS: &str = "{}|{a}|{a,NULL}|{a,a,0}|{{a},{t}}";

/// More targets of casts.
const MODIFIED: [Type; 5] = [
    Type::Numeric(Some((3, 1))),
    Type::Varchar(Some(2)),
    Type::Char(None),
    Type::Timestamp(Some(0)),
    Type::Time(Some(0)),
];

const RELATION: RelationId = RelationId(1);

fn constants(ty: &Type, texts: &str) -> Vec<Expression> {
    let values = texts.split('|').map(|text| value(text, ty));
    let values = values.chain([Value::Null]);
    values
        .map(|value| Expression::constant(value, ty.clone()))
        .collect()
}

fn edges(ty: &Type) -> Vec<Expression> {
    match EDGES.iter().find(|entry| entry.0.same_base(ty)) {
        Some((ty, texts)) => constants(ty, texts),
        None if *ty == Type::Array(Box::new(Type::Text)) => constants(ty, ARRAYS),
        None => Vec::new(),
    }
}

/// For each argument of a function its values, and whether it must be a constant.
fn arguments(function: FunctionRef, rule: Rule) -> Vec<(Vec<Expression>, bool)> {
    let of_parameter = |parameter: &Parameter| match parameter {
        Parameter::Of(ty) => edges(ty),
        Parameter::AnyArray => edges(&Type::Array(Box::new(Type::Text))),
        Parameter::Any | Parameter::AnyElement | Parameter::AnyNonArray => {
            EDGES.iter().flat_map(|entry| edges(&entry.0)).collect()
        }
        _ => Vec::new(),
    };
    let all = function.arguments.iter();
    let mut all: Vec<_> = all
        .map(|parameter| (of_parameter(parameter), false))
        .collect();
    match rule {
        Rule::Field => all[0] = (constants(&Type::Text, &FIELDS.join("|")), true),
        Rule::Utc => all[0] = (constants(&Type::Text, "UTC|Etc/UTC|gmt"), true),
        Rule::SmallCount => all[1] = (constants(&Type::Int4, "-1000|-1|0|1|1000"), true),
        Rule::ShortTexts | Rule::IgnoresCase(_) => {
            all[1..].iter_mut().for_each(|argument| argument.1 = true)
        }
        Rule::Template => all[1] = (constants(&Type::Text, &PATTERNS.join("-")), true),
        Rule::Object => all.insert(0, (constants(&Type::Text, "é\""), true)),
        _ => {}
    }
    all
}

/// A query that evaluates an expression over one row of constants.
fn over_row(expression: &Expression, row: &[Expression]) -> Query {
    let output = |expression: &Expression| OutputColumn {
        name: String::new(),
        ty: expression.ty.clone(),
        collation: Default::default(),
        origin: None,
        domain: None,
    };
    let values = Query {
        body: Body::Values(vec![row.to_vec()]),
        columns: row.iter().map(output).collect(),
        ..Query::nothing()
    };
    let from = From::Subquery {
        relation: RELATION,
        query: Box::new(values),
        alias: String::new(),
        lateral: false,
    };
    Query {
        columns: vec![output(expression)],
        ..of_select(plain(vec![expression.clone()], vec![from], None))
    }
}

struct Comparison {
    pair: Pair,
    reader: Box<dyn QueryConnection>,
    differences: Vec<String>,
}

impl Comparison {
    async fn new() -> Comparison {
        let pair = Pair::new("CREATE TABLE t (id int PRIMARY KEY)").await;
        let mut reader = reader(&pair).await;
        // This prepares the statements that end a snapshot, which a failed one could not.
        reader.close_snapshot().await.unwrap();
        reader.open_snapshot().await.unwrap();
        Comparison {
            reader,
            pair,
            differences: Vec::new(),
        }
    }

    /// Evaluates an expression over a row of constants both ways. Returns whether it was sent.
    async fn compare(&mut self, expression: &Expression, row: &[Expression]) -> bool {
        let schema = self.pair.embedded.schema();
        let context = constant_context(schema);
        let call = QueryCall {
            pending: &[],
            query: &over_row(expression, row),
            parameters: &[],
            schema,
            context: &context,
        };
        let Ok(query) = self.reader.pushdown().translate(call).await else {
            return false;
        };
        let no_values: &[Value] = &[];
        let values = row
            .iter()
            .map(|expression| evaluate(expression, no_values, &context));
        let values: Row = values.map(Result::unwrap).collect();
        let scope = RowScope {
            relation: RELATION,
            row: &values,
            parameters: &[],
        };
        let shown = |value: &Value| {
            (!value.is_null()).then(|| to_text(value, &expression.ty, Io::stored()))
        };
        let expected = evaluate(expression, &scope, &context);
        let expected = expected
            .map(|value| shown(&value))
            .map_err(|error| error.state());
        let found = rows(&mut *self.reader, &query).await;
        let is_same = match &found {
            Ok(rows) => expected == Ok(shown(&rows[0][0])),
            Err(QueryFailure::Statement(error)) => expected == Err(error.state()),
            // The query would run again on fetched rows, and fail there.
            Err(QueryFailure::Untranslatable(_)) => expected.is_err(),
            Err(QueryFailure::Database(error)) => panic!("{}: {error}", query.text),
        };
        if found.is_err() {
            self.reader.close_snapshot().await.unwrap();
            self.reader.open_snapshot().await.unwrap();
        }
        if !is_same {
            let text = &query.text;
            let difference = format!("{text} with {values:?}: {found:?}, not {expected:?}");
            self.differences.push(difference);
        }
        true
    }

    /// Compares a function for all combinations of arguments. Returns whether any was sent.
    async fn compare_function(&mut self, function: FunctionRef, rule: Rule, ty: &Type) -> bool {
        let all = arguments(function, rule);
        let mut rows = vec![Vec::new()];
        for (values, _) in &all {
            let longer = |row: &Vec<Expression>| {
                let each = values
                    .iter()
                    .map(|value| [&row[..], std::slice::from_ref(value)].concat());
                each.collect::<Vec<_>>()
            };
            rows = rows.iter().flat_map(longer).collect();
        }
        let mut was_sent = false;
        for row in &rows {
            let arguments = row.iter().enumerate().map(|(at, value)| match all[at] {
                (_, true) => value.clone(),
                _ => Expression::column(RELATION, at, value.ty.clone()),
            });
            let call = Expression {
                kind: ExpressionKind::Call {
                    function,
                    arguments: arguments.collect(),
                },
                ty: ty.clone(),
            };
            if is_resolved_to(function, row) {
                was_sent |= self.compare(&call, row).await;
            }
        }
        was_sent
    }
}

/// Whether the binder chooses this operator for such operands, and not one for their exact types.
fn is_resolved_to(function: FunctionRef, operands: &[Expression]) -> bool {
    let types: Vec<Type> = operands.iter().map(|operand| operand.ty.clone()).collect();
    function.operator.is_none_or(|symbol| {
        pyql_expression::function::resolve::operator(symbol, &types)
            .is_ok_and(|resolved| resolved.function == function)
    })
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn functions_have_the_same_results() {
    let mut comparison = Comparison::new().await;
    let mut sent = BTreeSet::new();
    for function in registry::all().filter(|function| function.is_scalar()) {
        if let (Some(rule), Returns::Of(ty)) = (rule(&function), &function.result)
            && comparison.compare_function(function, rule, ty).await
        {
            sent.insert(function.0.sql_id.as_str());
        }
    }
    for id in LISTED.iter().flat_map(|entry| entry.1.split_whitespace()) {
        // The end-to-end tests compare aggregates and set-returning functions.
        if registry::by_sql_id(id).is_none_or(|function| function.is_scalar() && !sent.contains(id))
        {
            comparison.differences.push(format!("{id} was not sent"));
        }
    }
    assert!(sent.contains("int4pl_int4_int4") && sent.contains("text_lt_text_text"));
    assert_eq!(comparison.differences.join("\n"), "");
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn casts_have_the_same_results() {
    let mut comparison = Comparison::new().await;
    let targets = EDGES.map(|entry| entry.0);
    let mut sent = 0;
    for value in targets.iter().flat_map(edges) {
        for to in targets.iter().chain(&MODIFIED) {
            let cast = Expression {
                kind: ExpressionKind::Cast {
                    operand: Box::new(Expression::column(RELATION, 0, value.ty.clone())),
                    explicit: true,
                },
                ty: to.clone(),
            };
            if can_coerce(&value.ty, to, Strength::Explicit) {
                let was_sent = comparison
                    .compare(&cast, std::slice::from_ref(&value))
                    .await;
                sent += usize::from(was_sent);
            }
        }
    }
    assert!(sent > 500, "{sent} casts were sent");
    assert_eq!(comparison.differences.join("\n"), "");
}
