//! Tests that compare the binder with PostgreSQL 15.
//!
//! Each line of a case file is `statement => answer`. The answer has the output
//! columns and parameter types that PREPARE and Describe report, or
//! `!SQLSTATE message @position # hint`. Every query is also converted to text and
//! bound again, which must give the same text.

use std::sync::Arc;

use pyql_base::error::{Error, Result};
use pyql_binder::old_meaning;
use pyql_catalog::schema::{Index, Schema, Table};
use pyql_catalog::stored_sql::StoredSql;
use pyql_expression::binding::Binding;
use pyql_expression::context::Context;
use pyql_expression::deparse;
use pyql_parser::parse;
use pyql_plan::Plan;
use pyql_plan::statement::Statement;
use pyql_types::Type;

use super::context;
use crate::plan;

struct Setup {
    schema: Arc<Schema>,
    context: Context,
}

impl Setup {
    fn new(sql: &str) -> Setup {
        let mut setup = Setup {
            schema: Arc::new(Schema::empty()),
            context: context(),
        };
        setup.run(sql).unwrap();
        setup
    }

    /// Applies DDL statements in order.
    fn run(&mut self, sql: &str) -> Result<()> {
        for parsed in parse::parse(sql)? {
            if let Statement::Schema(schema) = self.bind(&parsed, &[])?.statement {
                self.schema = Arc::new(self.schema.apply(&schema.changes)?);
            }
        }
        Ok(())
    }

    fn bind(&self, parsed: &parse::Parsed, types: &[Option<Type>]) -> Result<Plan> {
        let system = Arc::new(Schema::empty());
        let binding = Binding {
            schema: &self.schema,
            system: &system,
            context: &self.context,
        };
        plan(parsed, &binding, types)
    }

    fn plan(&self, sql: &str) -> Result<Plan> {
        let parsed = parse::parse(sql)?;
        match parsed.as_slice() {
            [one] => self.bind(one, &[]),
            _ => Err(Error::internal("not one statement")),
        }
    }

    fn describe(&self, sql: &str) -> String {
        match self.plan(sql) {
            Ok(plan) => {
                self.round_trip(sql, &plan);
                description(&plan)
            }
            Err(error) => complaint(&error),
        }
    }

    /// Checks that the text of a query, when it is bound, gives a query with
    /// the same text.
    fn round_trip(&self, sql: &str, first: &Plan) {
        let Statement::Query(query) = &first.statement else {
            return;
        };
        let text = deparse::query(query, &self.schema);
        let types: Vec<Option<Type>> = first.parameters.iter().cloned().map(Some).collect();
        let parsed = parse::parse(&text).unwrap_or_else(|error| panic!("{sql}\n{text}\n{error:?}"));
        let again = self
            .bind(&parsed[0], &types)
            .unwrap_or_else(|error| panic!("{sql}\n{text}\n{error:?}"));
        let Statement::Query(again_query) = &again.statement else {
            panic!("{text}");
        };
        let again_text = deparse::query(again_query, &self.schema);
        assert_eq!(text, again_text, "of {sql}");
        let kinds = |plan: &Plan| -> Vec<(String, Type)> {
            let columns = plan.columns.iter();
            columns.map(|c| (c.name.clone(), c.ty.clone())).collect()
        };
        assert_eq!(kinds(first), kinds(&again), "of {sql}\n{text}");
    }
}

#[test]
fn unmarked_definitions_with_another_meaning_are_refused() {
    const TABLE: &str = "CREATE TABLE t (s text, r real, n int, j jsonb)";
    for (definition, is_refused) in [
        ("CREATE INDEX named ON t (lower(s))", false),
        (
            "CREATE INDEX named ON t (n) WHERE n IN (1) AND r IN (0.1, 0.2)",
            false,
        ),
        ("CREATE INDEX named ON t (n) WHERE j @? '$.a'", false),
        ("CREATE INDEX named ON t (lower(s COLLATE \"C\"))", true),
        (
            "CREATE INDEX named ON t (n) WHERE j @? '$.a.datetime()'",
            true,
        ),
    ] {
        let schema = Setup::new(&format!("{TABLE}; {definition}")).schema;
        old_meaning::check(&schema).unwrap();
        let mut table = Table::clone(schema.tables.values().next().unwrap());
        let checks = table.checks.iter_mut().map(|check| &mut check.expression);
        for sql in checks.chain(table.indexes.iter_mut().flat_map(Index::expressions_mut)) {
            assert!(sql.is_marked(), "{definition}");
            *sql = StoredSql::new(sql.fragments().to_vec(), Vec::new());
        }
        let mut unmarked = Schema::clone(&schema);
        unmarked.tables.insert(table.id, Arc::new(table));
        let refusal = old_meaning::check(&Arc::new(unmarked)).err();
        assert_eq!(refusal.is_some(), is_refused, "{definition}");
        assert!(
            refusal.is_none_or(|error| error.message().contains("\"named\" was created before"))
        );
    }
}

/// This version stores a list of one value as `=`, so the test writes the old text itself.
#[test]
fn unmarked_list_with_another_meaning_is_refused() {
    let schema = Setup::new("CREATE TABLE t (r real CHECK (r > 0))").schema;
    let mut table = Table::clone(schema.tables.values().next().unwrap());
    table.checks[0].expression = StoredSql::verbatim("r IN (0.1)");
    let mut old = Schema::clone(&schema);
    old.tables.insert(table.id, Arc::new(table));
    assert!(old_meaning::check(&Arc::new(old)).is_err());
}

fn description(plan: &Plan) -> String {
    let columns: Vec<String> = plan
        .columns
        .iter()
        .map(|column| format!("{} {}", column.name, shown(&column.ty)))
        .collect();
    let parameters: Vec<String> = plan.parameters.iter().map(shown).collect();
    if parameters.is_empty() {
        columns.join(", ")
    } else {
        format!("{} ({})", columns.join(", "), parameters.join(", "))
    }
}

/// Formats a type like `format_type` without a modifier.
fn shown(ty: &Type) -> String {
    match ty.without_modifier() {
        Type::Char(_) => "character".to_owned(),
        ty => ty.to_string(),
    }
}

fn complaint(error: &Error) -> String {
    let report = error.report();
    let mut text = format!("!{} {}", report.state, report.message);
    if let Some(position) = report.position {
        text.push_str(&format!(" @{position}"));
    }
    if let Some(hint) = &report.hint {
        text.push_str(&format!(" # {hint}"));
    }
    text
}

/// Compares the answer for each line. All differences are reported together.
fn check(cases: &str, mut answer: impl FnMut(&str) -> String) {
    let mut wrong = Vec::new();
    for line in cases
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with("--"))
    {
        let (sql, expected) = line.split_once(" => ").unwrap_or((line, ""));
        let sql = sql.trim_end_matches(" =>");
        let found = answer(sql);
        if found.trim() != expected.trim() {
            wrong.push(format!("{sql}\n  expected {expected}\n  found    {found}"));
        }
    }
    assert!(
        wrong.is_empty(),
        "{} differ:\n{}",
        wrong.len(),
        wrong.join("\n")
    );
}

#[test]
fn queries_are_described_as_by_postgresql() {
    let setup = Setup::new(include_str!("cases/setup.sql"));
    check(include_str!("cases/queries.txt"), |sql| setup.describe(sql));
}

#[test]
fn writes_are_described_as_by_postgresql() {
    let setup = Setup::new(include_str!("cases/setup.sql"));
    check(include_str!("cases/writes.txt"), |sql| setup.describe(sql));
}

#[test]
fn calls_are_checked_as_by_postgresql() {
    let setup = Setup::new("");
    check(include_str!("cases/calls.txt"), |sql| setup.describe(sql));
}

#[test]
fn definitions_are_accepted_as_by_postgresql() {
    let setup = Setup::new(include_str!("cases/setup.sql"));
    check(include_str!("cases/definitions.txt"), |sql| {
        match setup.plan(sql) {
            Ok(plan) => {
                if let Statement::Schema(schema) = &plan.statement {
                    setup.schema.apply(&schema.changes).unwrap();
                }
                "ok".to_owned()
            }
            Err(error) => complaint(&error),
        }
    });
}

#[test]
fn statements_by_key_are_recognised() {
    let setup = Setup::new(include_str!("cases/setup.sql"));
    let writes = [
        ("INSERT INTO pairs VALUES (1, $1, 'z')", true),
        (
            "INSERT INTO employees (name) VALUES ('x') RETURNING id",
            true,
        ),
        ("INSERT INTO pairs SELECT 1, 2, 'z'", false),
        ("INSERT INTO pairs VALUES ((SELECT 1), 2, 'z')", false),
        ("UPDATE pairs SET z = $1 WHERE x = 1 AND y = $2", true),
        ("UPDATE pairs SET z = z || 'x' WHERE y = 1 AND 2 = x", true),
        ("UPDATE pairs SET x = 2 WHERE x = 1 AND y = 2", false),
        ("UPDATE pairs SET z = 'x' WHERE x = 1", false),
        (
            "UPDATE pairs SET z = 'x' WHERE x = 1 AND y = 2 AND z = 'y'",
            false,
        ),
        ("UPDATE pairs SET z = 'x' WHERE x = 1 AND y = x", false),
        ("UPDATE pairs SET z = 'x' WHERE x = 1 OR y = 2", false),
        ("DELETE FROM departments WHERE id = 1 + $1", true),
        ("DELETE FROM departments WHERE id = 1.5", false),
        ("DELETE FROM departments WHERE id > 1", false),
        ("DELETE FROM plain WHERE a = 1", false),
    ];
    for (sql, expected) in writes {
        let plan = setup.plan(sql).unwrap();
        let point = pyql_plan::point::write(&plan.statement);
        assert_eq!(point.is_some(), expected, "{sql}");
    }
    let reads = [
        ("SELECT name FROM departments WHERE id = $1", true),
        ("SELECT z FROM pairs WHERE y = 1 AND x = 2", true),
        ("SELECT z FROM pairs WHERE x = 2", false),
        ("SELECT count(*) FROM departments WHERE id = 1", false),
        (
            "SELECT name FROM departments WHERE id = 1 FOR UPDATE",
            false,
        ),
    ];
    for (sql, expected) in reads {
        let plan = setup.plan(sql).unwrap();
        let Statement::Query(query) = &plan.statement else {
            panic!("{sql}");
        };
        assert_eq!(pyql_plan::point::read(query).is_some(), expected, "{sql}");
    }
}

#[test]
fn stored_texts_are_canonical() {
    let mut setup = Setup::new(include_str!("cases/setup.sql"));
    setup
        .run(
            "CREATE TABLE t (a int DEFAULT 1 + 2 CHECK (a > 0 AND a IN (1, 2)), \
             b varchar(3) DEFAULT 'x', c bigint DEFAULT 5, d serial, \
             e text CHECK (e LIKE 'x%' OR e IS NULL), f numeric(5,2) DEFAULT -1.5); \
             CREATE INDEX ON t (lower(e)) WHERE a <> 3; \
             ALTER TABLE t RENAME COLUMN e TO \"E\"",
        )
        .unwrap();
    let table = setup
        .schema
        .table_named(pyql_catalog::schema::Namespace::Public, "t")
        .unwrap();
    let sequence = setup
        .schema
        .sequences_of(table.id)
        .find(|sequence| !sequence.hidden)
        .unwrap();
    let text = |sql| pyql_expression::stored::text(sql, Some(table), &setup.schema);
    let defaults: Vec<_> = table
        .columns
        .iter()
        .map(|column| column.default.as_ref().map(text))
        .collect();
    assert_eq!(
        defaults.iter().map(Option::as_deref).collect::<Vec<_>>(),
        [
            Some("(1 + 2)"),
            Some("'x'::character varying"),
            Some("5"),
            Some(&*format!("nextval('{}'::regclass)", sequence.id)),
            None,
            Some("'-1.5'::numeric"),
            None,
        ]
    );
    let checks: Vec<_> = table
        .checks
        .iter()
        .map(|check| text(&check.expression))
        .collect();
    assert_eq!(
        checks,
        [
            "((a > 0) AND (a = ANY (ARRAY[1, 2])))",
            "((\"E\" ~~ 'x%'::text) OR (\"E\" IS NULL))"
        ]
    );
    let names: Vec<&str> = table.checks.iter().map(|c| c.name.as_str()).collect();
    assert_eq!(names, ["t_a_check", "t_e_check"]);
    assert_eq!(table.indexes[0].name, "t_lower_idx");
    assert_eq!(
        table.indexes[0].predicate.as_ref().map(text).as_deref(),
        Some("(a <> 3)")
    );
}

/// Everything that the parser accepts can be bound and printed on the stack of
/// a worker thread.
#[test]
fn the_deepest_statements_fit_the_stack() {
    let deep = |open: &str, middle: &str, close: &str, count: usize| {
        format!(
            "SELECT {}{middle}{}",
            open.repeat(count),
            close.repeat(count)
        )
    };
    let texts = [
        deep("(", "1", ")", 900),
        deep("", "1", " + 1", 900),
        deep("CASE WHEN true THEN ", "1", " END", 900),
        deep("(SELECT ", "1", ")", 300),
        deep("coalesce(", "1", ")", 900),
        deep("", "1", " UNION ALL SELECT 1", 900),
    ];
    let run = move || {
        let setup = Setup::new(include_str!("cases/setup.sql"));
        for text in &texts {
            match setup.plan(text) {
                Ok(plan) => {
                    let Statement::Query(query) = &plan.statement else {
                        panic!("{text}");
                    };
                    let text = deparse::query(query, &setup.schema);
                    // Stored text must be parsable again.
                    if let Some(stored) = text.strip_suffix(" AS \"?column?\"") {
                        parse::parse_expression(&stored["SELECT ".len()..]).unwrap();
                    }
                }
                Err(error) => panic!("{text}: {error:?}"),
            }
        }
    };
    let thread = std::thread::Builder::new().stack_size(pyql_base::runtime::STACK_BYTES);
    thread.spawn(run).unwrap().join().unwrap();
}

/// Statements, and the tables whose rows they read.
const READING: &[(&str, &str)] = &[
    ("INSERT INTO w VALUES (1, 2)", ""),
    ("INSERT INTO w VALUES (1, nextval('q'))", ""),
    ("INSERT INTO w VALUES (1, (SELECT count(*) FROM r))", "r"),
    ("INSERT INTO w SELECT 1, 2 LIMIT (SELECT n FROM r)", "r"),
    ("INSERT INTO w SELECT 1, 2 OFFSET (SELECT n FROM r)", "r"),
    (
        "INSERT INTO w SELECT * FROM r ORDER BY (SELECT n FROM s)",
        "r s",
    ),
    (
        "INSERT INTO w VALUES (1, 2) RETURNING (SELECT n FROM r)",
        "r",
    ),
    ("INSERT INTO w VALUES (1, 2) ON CONFLICT DO NOTHING", ""),
    (
        "INSERT INTO w VALUES (1, 2) ON CONFLICT (id) DO UPDATE SET n = (SELECT n FROM r) \
             WHERE EXISTS (SELECT FROM s)",
        "r s",
    ),
    (
        "WITH c AS (SELECT n FROM r) INSERT INTO w SELECT 1, n FROM c",
        "r",
    ),
    ("UPDATE w SET n = 1", "w"),
    (
        "UPDATE w SET n = (SELECT n FROM r) FROM s WHERE s.id = w.id",
        "r s w",
    ),
    ("UPDATE w SET (id, n) = (SELECT id, n FROM r)", "r w"),
    (
        "DELETE FROM w USING r WHERE r.id = w.id RETURNING (SELECT n FROM s)",
        "r s w",
    ),
    (
        "WITH c AS (INSERT INTO w VALUES (1, 2) RETURNING id) SELECT (SELECT n FROM r) FROM c",
        "r",
    ),
    (
        "WITH c AS (DELETE FROM r RETURNING *) INSERT INTO w SELECT * FROM c",
        "r",
    ),
    (
        "SELECT sum(n) FILTER (WHERE id IN (SELECT id FROM r)) FROM w",
        "r w",
    ),
    (
        "SELECT sum(n) OVER (ORDER BY (SELECT n FROM r)) FROM w",
        "r w",
    ),
    (
        "SELECT * FROM w JOIN r ON r.id = (SELECT id FROM s)",
        "r s w",
    ),
    ("SELECT * FROM generate_series(1, (SELECT n FROM r))", "r"),
    ("SELECT n FROM w UNION SELECT n FROM r", "r w"),
    (
        "SELECT ARRAY(SELECT n FROM r), 1 = ANY (SELECT n FROM s)",
        "r s",
    ),
    ("CREATE TABLE made AS SELECT n FROM r", "r"),
    ("COPY (SELECT n FROM r) TO STDOUT", "r"),
    ("COPY w FROM STDIN", ""),
    ("EXPLAIN SELECT n FROM r", ""),
    ("EXPLAIN ANALYZE SELECT n FROM r", "r"),
    ("TRUNCATE w", ""),
];

/// Tests every part of a statement that can contain a query.
#[test]
fn tables_read_are_found_in_every_part() {
    let setup = Setup::new(
        "CREATE TABLE w (id int PRIMARY KEY, n bigint); CREATE TABLE r (id int PRIMARY KEY, n bigint); \
         CREATE TABLE s (id int PRIMARY KEY, n bigint); CREATE SEQUENCE q",
    );
    for (sql, expected) in READING {
        let plan = setup
            .plan(sql)
            .unwrap_or_else(|error| panic!("{sql}: {error:?}"));
        let tables: std::collections::BTreeSet<_> =
            plan.scans().iter().map(|scan| &scan.table.id).collect();
        let tables = tables.into_iter();
        let stored = tables.filter_map(|table| setup.schema.table(*table));
        let mut names: Vec<&str> = stored.map(|table| table.name.as_str()).collect();
        names.sort_unstable();
        assert_eq!(names.join(" "), *expected, "of {sql}");
    }
}
