//! Queries must be the same after decoding, and no bytes may make the decoder panic.

use pyql_expression::binding::Binding;
use pyql_expression::context::RandomState;
use pyql_parser::parse::parse;
use pyql_plan::statement::Statement;
use pyql_planner::plan;

use super::*;

/// The tables and the queries with which the binder is tested.
const SETUP: &str = include_str!("../../../../sql/planner/tests/cases/setup.sql");
const QUERIES: &str = include_str!("../../../../sql/planner/tests/cases/queries.txt");

/// Queries with tables at each place, and with the forms that the binder's cases lack.
const MORE: [&str; 6] = [
    "SELECT sum(a) FILTER (WHERE a > (SELECT max(x) FROM pairs)) OVER (ORDER BY (SELECT 1 FROM \
     departments) ROWS BETWEEN 1 PRECEDING AND CURRENT ROW EXCLUDE TIES) FROM plain",
    "WITH RECURSIVE r (n) AS (SELECT a FROM plain UNION SELECT n + 1 FROM r, pairs) TABLE r",
    "SELECT ARRAY(SELECT a FROM plain), (ARRAY[x, y])[1:2], ROW(x, z), nullif(x, $1) FROM pairs",
    "SELECT * FROM plain FULL JOIN pairs ON a = x, LATERAL generate_series(1, (SELECT y FROM pairs)) g",
    "SELECT DISTINCT ON (a) b, 1.50, interval '1 day', now() FROM plain LIMIT (SELECT x FROM pairs)",
    "SELECT string_agg(b, ',' ORDER BY (SELECT z FROM pairs)) FROM plain WHERE a = ANY ('{1,2}')",
];

fn bound(sql: &str, schema: &Arc<Schema>) -> Option<Statement> {
    let context = constant_context(schema);
    let binding = Binding {
        schema,
        system: &Arc::new(Schema::empty()),
        context: &context,
    };
    let plan = plan(parse(sql).ok()?.first()?, &binding, &[]);
    Some(plan.ok()?.statement)
}

fn changed(mut schema: Arc<Schema>, script: &str) -> Arc<Schema> {
    for sql in script.lines() {
        let Some(Statement::Schema(statement)) = bound(sql, &schema) else {
            panic!("{sql}");
        };
        schema = Arc::new(schema.apply(&statement.changes).unwrap());
    }
    schema
}

fn schema() -> Arc<Schema> {
    changed(Arc::new(Schema::empty()), SETUP)
}

fn query(sql: &str, schema: &Arc<Schema>) -> Option<Query> {
    match bound(sql, schema)? {
        Statement::Query(query) => Some(*query),
        _ => None,
    }
}

fn encoded(sql: &str, schema: &Arc<Schema>) -> Result<Vec<u8>, String> {
    encode(&query(sql, schema).expect(sql), &[], schema)
}

/// Runs a test with the stack that the threads of the program have.
fn with_stack(test: fn()) {
    let thread = std::thread::Builder::new().stack_size(pyql_base::runtime::STACK_BYTES);
    thread.spawn(test).unwrap().join().unwrap();
}

#[test]
fn queries_are_the_same_after_decoding() {
    with_stack(|| {
        let schema = schema();
        let cases = QUERIES.lines().filter_map(|line| line.split(" => ").next());
        let mut count = 0;
        for sql in cases.chain(MORE) {
            let sent = query(sql, &schema)
                .and_then(|query| Some((encode(&query, &[], &schema).ok()?, query)));
            let Some((bytes, query)) = sent else {
                assert!(!MORE.contains(&sql), "{sql} is not sent");
                continue;
            };
            assert_eq!(decode(&bytes, &schema), Ok(query), "{sql}");
            count += 1;
        }
        assert!(count > 40, "only {count} queries were sent");
    });
}

#[test]
fn queries_that_need_a_node_are_not_sent() {
    let schema = changed(schema(), "CREATE DOMAIN small AS int CHECK (VALUE < 9)");
    for (list, reason) in [
        ("random()", "function random"),
        ("current_user", "function current_user"),
        ("(SELECT current_setting(b))", "function current_setting"),
        ("a::regclass::text", "type regclass"),
        ("a::small", "the constraints of a domain"),
    ] {
        let sql = format!("SELECT {list} FROM plain");
        assert_eq!(encoded(&sql, &schema), Err(reason.to_owned()), "{sql}");
    }
    assert!(encoded("SELECT 1", &schema).is_err());
    let all = query("TABLE plain", &schema).unwrap();
    assert!(encode(&all, &[], &Arc::new(Schema::empty())).is_err());
    let large = [Value::text("x".repeat(BYTES_MAX))];
    assert_eq!(encode(&all, &large, &schema), Err(TOO_LARGE.to_owned()));
}

#[test]
fn a_table_with_other_columns_is_refused() {
    let schema = schema();
    let bytes = encoded("SELECT b FROM plain", &schema).unwrap();
    let indexed = changed(schema.clone(), "CREATE INDEX ON plain (a)");
    assert!(decode(&bytes, &indexed).is_ok());
    for change in ["ALTER TABLE plain DROP a", "DROP TABLE plain"] {
        assert!(decode(&bytes, &changed(schema.clone(), change)).is_err());
    }
}

#[test]
fn damaged_bytes_cause_no_panic() {
    with_stack(|| {
        let schema = schema();
        let mut random = RandomState(1);
        for sql in MORE {
            let bytes = encoded(sql, &schema).unwrap();
            for _ in 0..300 {
                let at = random.draw() as usize % bytes.len();
                assert!(decode(&bytes[..at], &schema).is_err());
                let mut damaged = bytes.clone();
                damaged[at] = random.draw() as u8;
                let _ = decode(&damaged, &schema);
            }
        }
    });
}

#[test]
fn deep_queries_are_refused() {
    with_stack(|| {
        let schema = schema();
        let mut deep = query("SELECT 1 FROM plain LIMIT 1", &schema).unwrap();
        for _ in 0..1000 {
            deep.limit = deep.limit.take().map(|inner| Expression {
                ty: inner.ty.clone(),
                kind: ExpressionKind::Coalesce(vec![inner]),
            });
        }
        let bytes = encode(&deep, &[], &schema).unwrap();
        assert!(decode(&bytes, &schema).is_err());
    });
}
