//! Tests of the statements that queries become. They need no server.

use std::sync::Arc;

use pyql_binder::constant_context;
use pyql_catalog::schema::Schema;
use pyql_db_server::query::{QueryCall, Untranslatable};
use pyql_expression::binding::Binding;
use pyql_expression::context::Context;
use pyql_parser::parse::parse;
use pyql_plan::statement::Statement;
use pyql_planner::plan;
use pyql_types::Value;

use super::result::Translated;
use super::translator::Translator;
use crate::layout::{Layout, Layouts};

const TABLES: &str = "
    CREATE TABLE orders (id int PRIMARY KEY, customer int NOT NULL, at timestamptz,
        placed date NOT NULL, price numeric(8,2), weight float8, amount numeric, note text);
    CREATE INDEX ON orders (at);
    CREATE TABLE customers (id int PRIMARY KEY, name varchar(40));
    CREATE TABLE tags (name text PRIMARY KEY)";

/// Binds a statement with the schema of a context.
pub(super) fn bind(sql: &str, context: &Context) -> Statement {
    let binding = Binding {
        schema: &context.schema,
        system: &context.system,
        context,
    };
    let parsed = parse(sql).unwrap_or_else(|error| panic!("{sql}: {error}"));
    let bound = plan(&parsed[0], &binding, &[]);
    bound
        .unwrap_or_else(|error| panic!("{sql}: {error}"))
        .statement
}

fn schema() -> Arc<Schema> {
    let empty = Arc::new(Schema::empty());
    TABLES.split(';').fold(empty, |schema, sql| {
        let Statement::Schema(statement) = bind(sql, &constant_context(&schema)) else {
            panic!("no DDL: {sql}");
        };
        Arc::new(schema.apply(&statement.changes).unwrap())
    })
}

fn translate(sql: &str, parameters: &[Value]) -> Result<Translated, Untranslatable> {
    let schema = schema();
    let context = constant_context(&schema);
    let Statement::Query(query) = bind(sql, &context) else {
        panic!("no query: {sql}");
    };
    let call = QueryCall {
        pending: &[],
        query: &query,
        parameters,
        schema: &schema,
        context: &context,
    };
    Translator::new(call, &mut Layouts::default(), true, "bin").statement()
}

/// The statement without quotes and the numbers of relations.
fn text(sql: &str) -> String {
    let text = translate(sql, &[]).unwrap().query.text.replace('`', "");
    (0..9).fold(text, |text, number| {
        text.replace(&format!(" AS r{number}"), "")
            .replace(&format!("r{number}."), "")
    })
}

#[test]
fn values_are_parameters() {
    let sql = "SELECT id FROM orders WHERE note = 'secret' AND customer = $1 LIMIT 5";
    let query = translate(sql, &[Value::Int(7)]).unwrap().query;
    assert!(!query.text.contains("secret"), "{}", query.text);
    let values: Vec<Value> = query
        .parameters
        .into_iter()
        .map(|parameter| parameter.1)
        .collect();
    assert_eq!(
        values,
        [Value::text("secret"), Value::Int(7), Value::Int(5)]
    );
}

#[test]
fn orders_can_use_indexes() {
    assert_eq!(
        text("SELECT id FROM orders ORDER BY placed DESC LIMIT 10"),
        "SELECT id AS c0 FROM orders ORDER BY placed DESC LIMIT ?"
    );
    assert_eq!(
        text("SELECT id FROM orders WHERE at > now() ORDER BY at"),
        "SELECT id AS c0 FROM orders WHERE (at > CAST(? AS DATETIME(6))) ORDER BY at"
    );
    assert_eq!(
        text("SELECT id FROM orders ORDER BY at DESC LIMIT 10"),
        "(SELECT id AS c0, at AS c1 FROM orders WHERE at IS NULL LIMIT ?) UNION ALL \
         (SELECT id AS c0, at AS c1 FROM orders WHERE at IS NOT NULL ORDER BY at DESC LIMIT ?) \
         ORDER BY c1 IS NULL DESC, c1 DESC LIMIT ?"
    );
    assert_eq!(
        text("SELECT name FROM tags ORDER BY name LIMIT 10"),
        "SELECT name AS c0 FROM tags ORDER BY _pyql_order LIMIT ?"
    );
}

#[test]
fn the_select_list_is_evaluated_by_the_agent() {
    assert_eq!(
        text("SELECT md5(note), upper(note), amount / 3 FROM orders"),
        "SELECT note AS c0, amount AS c1 FROM orders"
    );
    assert_eq!(
        text("SELECT round(avg(price), 1), sum(price) FROM orders GROUP BY customer"),
        "SELECT SUM(price) AS c0, CAST(COUNT(price) AS DECIMAL(19, 0)) AS c1 FROM orders \
         GROUP BY customer"
    );
}

#[test]
fn only_used_columns_need_the_check_for_inexact_values() {
    let checked = |sql| translate(sql, &[]).unwrap().reception.checks.len();
    assert_eq!(checked("SELECT id, note, amount FROM orders"), 0);
    assert_eq!(checked("SELECT id FROM orders WHERE weight > 1"), 1);
    for table in schema().tables.values() {
        let has_index = Layout::of(table).definition().contains("INDEX _pyql_exact");
        assert_eq!(has_index, table.name == "orders");
    }
}

#[test]
fn results_are_held_back_only_if_a_later_row_may_fail() {
    let can_fail = |sql| translate(sql, &[]).unwrap().reception.can_fail;
    assert!(can_fail("SELECT id FROM orders WHERE id + customer > 0"));
    assert!(!can_fail("SELECT id + customer FROM orders ORDER BY note"));
}

#[test]
fn reasons_name_the_construct() {
    for (rest, reason) in [
        ("WHERE md5(note) = 'secret'", "function md5"),
        ("WHERE price % 3 > 1", "operator % for numeric"),
        ("WHERE amount > 1", "operator > for numeric"),
        ("WHERE at < 'infinity'", "a value that the server's types"),
        ("WHERE id = 1 / $1", "an expression that fails"),
        ("HAVING sum(weight) > 1", "aggregate sum(double precision)"),
        (
            "WHERE id IN (SELECT row_number() OVER () FROM (SELECT id FROM orders ORDER BY placed LIMIT 9) s)",
            "groups or a window",
        ),
        ("o FULL JOIN customers c ON c.id = o.customer", "FULL JOIN"),
        ("o JOIN customers c ON c.name = o.note", "a join without"),
        (
            "o RIGHT JOIN customers c ON c.id = o.customer",
            "a join without",
        ),
    ] {
        let sql = format!("SELECT count(*) FROM orders {rest}");
        let found = translate(&sql, &[Value::Int(0)]).err().expect(rest).0;
        assert!(found.starts_with(reason), "{rest}: {found}");
    }
}
