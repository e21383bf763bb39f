//! Tests of translations, and of how a server runs them.

mod edges;

use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt;
use pyql_base::error::SqlState;
use pyql_base::runtime::Runtime;
use pyql_binder::constant_context;
use pyql_conformance::{ReplicaPair, row};
use pyql_db_server::connection::{QueryConnection, Server as _};
use pyql_db_server::query::{PushdownQuery, QueryCall, QueryFailure, Started, Untranslatable};
use pyql_expression::binding::Binding;
use pyql_parser::parse::parse;
use pyql_plan::statement::Statement;
use pyql_planner::plan;
use pyql_types::settings::Settings;
use pyql_types::write::Write;
use pyql_types::{Row, Type, Value};

use super::translate;
use crate::testing::Server;

type Pair = ReplicaPair<Server>;

const TABLES: &str = "
    CREATE TYPE mood AS ENUM ('sad', 'happy');
    CREATE TABLE t (id int PRIMARY KEY, name varchar(20), at timestamptz, data jsonb);
    CREATE TABLE u (id int PRIMARY KEY, m mood, address inet);
    CREATE INDEX by_name ON t (name); CREATE INDEX by_time ON t (at)";

/// Translates a query for a server's version and a client's time zone.
fn translated_for(
    pair: &Pair,
    sql: &str,
    version: i32,
    zone: &str,
) -> Result<PushdownQuery, Untranslatable> {
    let schema = pair.embedded.schema();
    let mut context = constant_context(schema);
    context.settings = Arc::new(Settings {
        time_zone: zone.to_owned(),
        ..Settings::default()
    });
    let binding = Binding {
        schema,
        system: &context.system,
        context: &context,
    };
    let bound = plan(&parse(sql).unwrap()[0], &binding, &[]);
    let bound = bound.unwrap_or_else(|error| panic!("{sql}: {error}"));
    let Statement::Query(query) = bound.statement else {
        panic!("no query: {sql}");
    };
    let call = QueryCall {
        pending: &[],
        query: &query,
        parameters: &[],
        schema,
        context: &context,
    };
    let server = super::Server {
        profile: &pyql_catalog::native::ServerProfile {
            version,
            ..Default::default()
        },
        layouts: &crate::layout::of_mirror(schema),
    };
    translate(call, server).map(|translation| translation.0)
}

fn translated(pair: &Pair, sql: &str) -> PushdownQuery {
    translated_for(pair, sql, 15, "UTC").unwrap_or_else(|reason| panic!("{sql}: {reason:?}"))
}

/// A query in the server's own SQL that returns texts.
fn verbatim(sql: &str) -> PushdownQuery {
    PushdownQuery {
        text: sql.to_owned(),
        parameters: Vec::new(),
        columns: vec![Type::Text],
    }
}

async fn reader(pair: &Pair) -> Box<dyn QueryConnection> {
    let mut reader = pair.config.reading(&Runtime::real()).await.unwrap();
    reader.open_snapshot().await.unwrap();
    reader.load_schema().await.unwrap();
    reader
}

async fn rows(
    reader: &mut dyn QueryConnection,
    query: &PushdownQuery,
) -> Result<Vec<Row>, QueryFailure> {
    reader.pushdown().run(query).await?.try_concat().await
}

/// Tables of which `t` has this number of rows.
async fn filled(count: usize) -> Pair {
    let mut pair = Pair::new(TABLES).await;
    let table = pair.table("t");
    let rows = (0..count).map(|id| {
        let name = format!("name {id}");
        let at = format!("{}-01-01", 1000 + id);
        row(&table, &[&id.to_string(), &name, &at, "{}"])
    });
    let insert = Write::Insert {
        table: table.id,
        rows: rows.collect(),
    };
    let transaction = pair.transaction(vec![insert]);
    pair.apply(&[transaction]).await;
    pair
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn values_are_parameters() {
    let pair = Pair::new(TABLES).await;
    let sql = "SELECT name || 'secret' FROM t WHERE id IN (771, 772) AND at < now() GROUP BY 1";
    let query = translated(&pair, sql);
    for hidden in ["secret", "771", "now"] {
        assert!(!query.text.contains(hidden), "{}", query.text);
    }
    let types: Vec<String> = query
        .parameters
        .iter()
        .map(|parameter| parameter.0.to_string())
        .collect();
    assert_eq!(types, ["text", "integer[]", "timestamp with time zone"]);
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn differences_are_refused() {
    let pair = Pair::new(TABLES).await;
    let reason = |sql: &str, version, zone| {
        let translated = translated_for(&pair, &format!("SELECT {sql}"), version, zone);
        translated
            .err()
            .map(|refusal| refusal.0)
            .unwrap_or_default()
    };
    for (sql, expected) in [
        ("md5(name) FROM t", "function md5"),
        ("random() FROM t", "function random"),
        ("current_user FROM t", "function current_user"),
        ("id FROM t WHERE name ~ 'a'", "operator ~"),
        ("id FROM t ORDER BY data", "the order of type jsonb"),
        ("max(m) FROM u", "the order of type mood"),
        ("DISTINCT address FROM u", "the equality of type inet"),
        ("name::text::date FROM t", "a cast from text to date"),
        (
            "date_trunc(name, at) FROM t",
            "an argument of function date_trunc",
        ),
        (
            "CASE WHEN id < 0 THEN 1 / 0 END FROM t",
            "a constant expression that fails",
        ),
        ("* FROM generate_series(1, 3)", "function generate_series"),
        ("address FROM u WHERE m = 'sad'", ""),
    ] {
        assert_eq!(reason(sql, 15, "UTC"), expected, "{sql}");
    }
    let zone = "a time zone other than UTC";
    assert_eq!(reason("at::date FROM t", 15, "Europe/Berlin"), zone);
    assert_eq!(reason("at + '1 day' FROM t", 15, "Europe/Berlin"), zone);
    let recent = "id FROM t WHERE at > now() - interval '1 day'";
    assert_eq!(reason(recent, 15, "Europe/Berlin"), "");
    let old = "function extract in PostgreSQL 13";
    assert_eq!(reason("extract(year FROM at) FROM t", 13, "UTC"), old);
    let new = "a cast from text to integer";
    assert_eq!(reason("(data ->> 'n')::int FROM t", 16, "UTC"), new);
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn the_optimizer_has_indexes_and_statistics() {
    let pair = filled(5000).await;
    let mut reader = reader(&pair).await;
    for (sql, expected) in [
        ("SELECT * FROM t ORDER BY at DESC LIMIT 10", "by_time"),
        ("SELECT * FROM t WHERE at < '1010-01-01'", "by_time"),
        ("SELECT * FROM t WHERE name IN ('a', 'b')", "by_name"),
        ("SELECT * FROM t WHERE name LIKE 'name 499%'", "by_name"),
        ("SELECT max(name) FROM t", "by_name"),
        ("SELECT count(*) FROM t a JOIN t b USING (id)", "Hash Join"),
        (
            "SELECT 1 FROM t WHERE id NOT IN (SELECT id FROM t)",
            "hashed",
        ),
    ] {
        let query = translated(&pair, sql);
        let explain = PushdownQuery {
            parameters: query.parameters,
            ..verbatim(&format!("EXPLAIN {}", query.text))
        };
        let plan = format!("{:?}", rows(&mut *reader, &explain).await.unwrap());
        assert!(plan.contains(expected), "{sql}: {plan}");
    }
    let analyzed = verbatim("SELECT attname::text FROM pg_stats WHERE tablename = 't'");
    assert_eq!(rows(&mut *reader, &analyzed).await.unwrap().len(), 4);
    let all = translated(&pair, "SELECT * FROM t");
    let batches = reader.pushdown().run(&all).await.unwrap();
    let batches: Vec<Vec<Row>> = batches.try_collect().await.unwrap();
    assert!(batches.len() > 1);
    assert_eq!(batches.concat().len(), 5000);
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn failures_are_told_apart() {
    let pair = filled(3).await;
    let failure = async |query: PushdownQuery| {
        let failed = rows(&mut *reader(&pair).await, &query).await;
        failed.unwrap_err()
    };
    for (sql, state) in [
        ("SELECT 1 / id FROM t", SqlState::DIVISION_BY_ZERO),
        ("SELECT (SELECT id FROM t)", SqlState::CARDINALITY_VIOLATION),
    ] {
        let found = failure(translated(&pair, sql)).await;
        assert!(matches!(&found, QueryFailure::Statement(error) if error.state() == state));
    }
    for sql in ["SELECT missing()", "SELECT 1"] {
        let found = failure(verbatim(sql)).await;
        assert!(matches!(found, QueryFailure::Untranslatable(_)), "{sql}");
    }
    let write = verbatim("DELETE FROM pyql.source_outcomes RETURNING ''::text");
    assert!(matches!(failure(write).await, QueryFailure::Database(_)));
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn running_queries_are_ended() {
    let mut pair = filled(3).await;
    let endless = verbatim("SELECT pg_sleep(3600)::text FROM public.t");
    let pause = || tokio::time::sleep(Duration::from_millis(50));
    let mut cancelled = reader(&pair).await;
    let cancellation = cancelled.pushdown().cancellation();
    let cancelling = async {
        loop {
            pause().await;
            cancellation.cancel().await;
        }
    };
    let ended: Result<Vec<Vec<Value>>, _> = tokio::select! {
        ended = rows(&mut *cancelled, &endless) => ended,
        never = cancelling => never,
    };
    assert!(matches!(ended, Err(QueryFailure::Database(_))));
    let mut in_the_way = reader(&pair).await;
    let (ended, ()) = tokio::join!(rows(&mut *in_the_way, &endless), async {
        pause().await;
        pair.define("ALTER TABLE t ADD more int").await;
    });
    assert!(matches!(ended, Err(QueryFailure::Database(_))));
}

/// Runs a query with a small result outside of a snapshot.
async fn checked_rows(reader: &mut dyn QueryConnection, query: &PushdownQuery) -> Vec<Row> {
    let pipelined = reader.pushdown().pipelined().unwrap();
    match pipelined.run_checked(query).await.unwrap() {
        Started::Complete(rows, _) => rows.unwrap(),
        Started::Unchecked(_) => panic!("a large result"),
    }
}

#[tokio::test]
#[ignore = "run by ./test"]
async fn readers_are_read_only_and_have_the_planner_settings_of_the_server() {
    let pair = filled(3).await;
    let mut reader = reader(&pair).await;
    reader.close_snapshot().await.unwrap();
    let settings = verbatim(
        "SELECT string_agg(setting, ' ' ORDER BY name) FROM pg_settings WHERE name IN \
         ('enable_hashjoin', 'enable_seqscan', 'plan_cache_mode', 'row_security', 'transaction_read_only')",
    );
    let found = checked_rows(&mut *reader, &settings).await;
    assert_eq!(found, [[Value::text("on on auto off on")]]);
}
