//! Compares optimized queries with the written ones, and counts the steps that SQLite takes for them.

use std::cell::Cell;

use pyql_binder::constant_context;
use pyql_catalog::actor::Actor;
use pyql_catalog::schema::{Schema, Table};
use pyql_expression::binding::Binding;
use pyql_expression::entry_table::EntryTable;
use pyql_optimizer::statistics::{ColumnSample, TableStatistics};
use pyql_parser::parse::parse;
use pyql_plan::statement::Statement;
use pyql_planner::plan;
use pyql_types::Value;
use pyql_types::encode::encode_key;
use pyql_types::overlay::{Overlay, OverlayRow, OverlayTable};
use rusqlite::{StatementStatus, params_from_iter};

use super::*;
use crate::layout::{create_index, create_table};
use crate::query::{collect, prepare_connection};
use crate::testing::context_of;
use crate::values;

struct Database {
    context: Arc<Context>,
    connection: Connection,
    samples: Samples,
    overlay: Option<Arc<Overlay>>,
}

impl Database {
    fn new(definitions: &str) -> Database {
        let mut database = Database {
            context: context_of(Arc::new(Schema::empty())),
            connection: Connection::open_in_memory().unwrap(),
            samples: Samples::new(),
            overlay: None,
        };
        prepare_connection(&database.connection).unwrap();
        for sql in definitions.split(';') {
            let Statement::Schema(statement) = database.bind(sql) else {
                panic!("{sql}")
            };
            database.context = context_of(Arc::new(
                database.context.schema.apply(&statement.changes).unwrap(),
            ));
        }
        let schema = &database.context.schema;
        let entry_tables = schema
            .visible_tables()
            .flat_map(|table| EntryTable::all(table, schema, &pyql_binder::Stored).unwrap());
        for table in &schema
            .visible_tables()
            .cloned()
            .chain(entry_tables.map(|entries| entries.table))
            .collect::<Vec<_>>()
        {
            let indexes = table
                .indexes
                .iter()
                .filter_map(|index| create_index(table, index));
            for sql in std::iter::once(create_table(table, schema, &table.storage_name(), None))
                .chain(indexes)
            {
                database.connection.execute_batch(&sql).unwrap();
            }
        }
        database
    }

    /// Adds the rows that SQLite computes for the numbers `g` up to `count`.
    fn fill(&self, table: &str, count: usize, columns: &str) {
        let sql = format!(
            "WITH RECURSIVE s(g) AS (SELECT 1 UNION ALL SELECT g + 1 FROM s WHERE g < {count}) INSERT INTO {table} SELECT {columns} FROM s"
        );
        self.connection.execute_batch(&sql).unwrap();
    }

    /// Adds the rows of a query, and their entries. The row with the id `marked` gets markers.
    fn insert(&self, table: &str, query: &str, marked: i64) {
        let schema = &self.context.schema;
        let table = schema
            .visible_tables()
            .find(|candidate| candidate.name == table)
            .unwrap();
        let add = |table: &Table, row: &[Value]| {
            let sql = format!(
                "INSERT INTO {} VALUES ({})",
                table.storage_name(),
                vec!["?"; row.len()].join(", ")
            );
            let mut insert = self.connection.prepare_cached(&sql).unwrap();
            insert
                .execute(params_from_iter(row.iter().map(values::encode)))
                .unwrap();
        };
        let entry_tables = EntryTable::all(table, schema, &pyql_binder::Stored).unwrap();
        for row in self.with_query(query, |long_query| {
            collect(&self.connection, long_query.written).expect(query)
        }) {
            add(table, &row);
            for entries in &entry_tables {
                if row[0] == Value::Int(marked) {
                    add(&entries.table, &entries.marker_entry(&row));
                } else {
                    let all = entries.entries(&row, &self.context).unwrap();
                    all.iter().for_each(|entry| add(&entries.table, entry));
                }
            }
        }
    }

    /// Makes the rows of a query those that a transaction has written. It has deleted every third.
    fn write(&mut self, table: &str, query: &str) {
        let schema = &self.context.schema;
        let table = schema
            .visible_tables()
            .find(|candidate| candidate.name == table)
            .unwrap();
        let rows = self.with_query(query, |long_query| {
            collect(&self.connection, long_query.written).expect(query)
        });
        let rows = rows.into_iter().zip(1..).map(|(row, number)| {
            let key: Vec<_> = table
                .key_positions()
                .iter()
                .map(|at| row[*at].clone())
                .collect();
            let row = (number % 3 != 0).then_some(row);
            (encode_key(&key), OverlayRow { key, row })
        });
        let written = OverlayTable::new(false, rows.collect());
        Arc::make_mut(self.overlay.get_or_insert_default())
            .tables
            .insert(table.id, Arc::new(written));
    }

    fn bind(&self, sql: &str) -> Statement {
        let context = &self.context;
        let binding = Binding {
            schema: &context.schema,
            system: &context.system,
            context,
        };
        plan(&parse(sql).expect(sql).remove(0), &binding, &[])
            .expect(sql)
            .statement
    }

    fn with_query<T>(&self, sql: &str, test: impl FnOnce(LongQuery<'_>) -> T) -> T {
        let Statement::Query(query) = self.bind(sql) else {
            panic!("{sql}")
        };
        let overlaid = plans::overlaid(&query, self.overlay.as_deref());
        let written = Arc::new(Execution {
            rendered: Arc::new(dialect::render(&query, &overlaid).expect(sql)),
            parameters: Arc::from([]),
            context: self.context.clone(),
            overlay: self.overlay.clone(),
        });
        test(LongQuery {
            query: &query,
            written: &written,
            connection: &self.connection,
            applied: Index(0),
            samples: &self.samples,
        })
    }

    /// Returns the sorted rows, and the steps of SQLite.
    fn run(&self, execution: &Arc<Execution>) -> (Vec<String>, i32) {
        let sql = &execution.rendered.sql;
        let mut rows: Vec<_> = collect(&self.connection, execution)
            .expect(sql)
            .iter()
            .map(|row| format!("{row:?}"))
            .collect();
        rows.sort();
        (
            rows,
            self.connection
                .prepare_cached(sql)
                .unwrap()
                .reset_status(StatementStatus::VmStep),
        )
    }
}

fn events() -> Database {
    let database = Database::new(
        "CREATE TABLE accounts (id int PRIMARY KEY, name varchar(20), region int);
         CREATE TABLE tags (event bigint, tag text, weight int, PRIMARY KEY (event, tag));
         CREATE TABLE events (id bigint PRIMARY KEY, account int NOT NULL, n bigint, at timestamptz, day date, email varchar(40),
             kind int, state text, urgent bool, code char(8), price numeric(9, 2));
         CREATE INDEX ON events (account); CREATE INDEX ON events (n); CREATE INDEX ON events (at); CREATE INDEX ON events (day);
         CREATE INDEX ON events (email); CREATE INDEX ON events (state); CREATE INDEX ON events (kind);
         CREATE INDEX ON events (urgent); CREATE INDEX ON events (code); CREATE INDEX ON events (price);
         CREATE TABLE mails (id int PRIMARY KEY, tenant int NOT NULL, sender int NOT NULL, receiver int, body text);
         CREATE INDEX ON mails (tenant, sender); CREATE INDEX ON mails (tenant, receiver); CREATE INDEX ON mails (tenant)",
    );
    database.fill("accounts", 200, "g, 'a' || g, g % 5");
    database.fill(
        "mails",
        4000,
        "g, g % 5, g % 700, g % 900, iif(g % 2, g, 'x')",
    );
    database.fill("tags", 4000, "g / 2, 't' || (g % 9), g");
    database.fill("events", 10_000, "g, g % 200, g % 3000, g * 3600000000, g / 24, 'u' || g, g % 3, iif(g % 500, 'done', 'open'), g % 999 = 0, 'c' || g, g || '.50'");
    database
}

#[test]
fn plans_take_few_steps() {
    check_plans(&events(), include_str!("plans.txt"));
}

#[test]
fn indexes_over_expressions_and_inverted_ones_take_few_steps() {
    let database = Database::new(
        "CREATE EXTENSION pg_trgm; CREATE EXTENSION citext; CREATE EXTENSION btree_gin;
         CREATE TABLE names (id int PRIMARY KEY, name text);
         CREATE TABLE users (id int PRIMARY KEY, tenant int, email varchar(40), gone date, doc jsonb, tags text[], bio text);
         CREATE INDEX by_email ON users (lower(email)); CREATE INDEX by_rank ON users (tenant, ((doc->>'rank')::int) DESC) WHERE gone IS NULL;
         CREATE INDEX by_doc ON users USING gin (doc); CREATE INDEX by_tags ON users USING gin (tags, tenant);
         CREATE INDEX by_words ON users USING gin (to_tsvector('simple', bio)); CREATE INDEX by_part ON users USING gist (email gist_trgm_ops);
         CREATE TABLE notes (id int, part int, body citext, PRIMARY KEY (id, part));
         CREATE INDEX by_body ON notes (upper(body)); CREATE INDEX by_third ON notes ((-id)) WHERE part IN (0, 1)",
    );
    database.fill("names", 5, "g, 'u' || g || '@x.org'");
    database.insert(
        "users",
        "SELECT g, g % 50, 'U' || g || '@x.org', CASE WHEN g % 7 = 0 THEN date '2020-01-01' END, jsonb_build_object('rank', g, 'k' || g, ARRAY[1.0]),
             ARRAY['all', 't' || g / 2], 'the w' || g FROM generate_series(1, 2000) g",
        0,
    );
    database.insert(
        "notes",
        "SELECT g, g % 3, 'n' || g FROM generate_series(1, 2000) g",
        7,
    );
    check_plans(&database, include_str!("entry_plans.txt"));
}

#[test]
fn partial_indexes_unions_and_written_tables_take_few_steps() {
    let definitions = ["jobs", "old", "own"].map(|table| {
        format!(
            "CREATE TABLE {table} (id int PRIMARY KEY, queue int, state text, rank int, name text);
             CREATE INDEX {table}_open ON {table} (id) WHERE state = 'open'; CREATE INDEX {table}_next ON {table} (queue, rank) WHERE state <> 'done';
             CREATE INDEX {table}_rank ON {table} (rank); CREATE INDEX {table}_name ON {table} (lower(name))"
        )
    });
    let mut database = Database::new(&definitions.join(";"));
    let rows = |range| {
        format!(
            "SELECT g, g % 7, CASE WHEN g > 1950 THEN 'open' ELSE 'done' END, g * 7 % 2003, 'N' || g FROM generate_series({range}) g"
        )
    };
    for table in ["jobs", "old", "own"] {
        database.insert(table, &rows("1, 2000"), 0);
    }
    database.write("own", &rows("1949, 1956"));
    check_plans(&database, include_str!("part_plans.txt"));
}

fn check_plans(database: &Database, cases: &str) {
    let mut wrong = String::new();
    for case in cases.trim_end().split("\n\n").skip(1) {
        let (sql, expected) = case.split_once('\n').unwrap();
        let (steps_max, part) = expected.split_once(' ').unwrap();
        database.with_query(sql, |long| {
            let execution = long
                .run(|execution| Ok::<_, ()>(execution.clone()))
                .unwrap();
            let (rows, steps) = database.run(&execution);
            assert_eq!(rows, database.run(long.written).0, "{sql}");
            let plan = long.explain().join("\n");
            if steps > steps_max.parse().unwrap() || !plan.contains(part) {
                wrong += &format!(
                    "{case}\n{steps} steps:\n{plan}\n{}\n\n",
                    execution.rendered.sql
                );
            }
        });
    }
    assert!(wrong.is_empty(), "{wrong}");
}

#[test]
fn a_planned_search_does_not_change_to_a_scan() {
    let sql = "SELECT id FROM accounts a WHERE id < 3 AND EXISTS (SELECT FROM tags WHERE event = a.id AND weight > 1)";
    let may_scan = |execution: &Arc<Execution>| {
        Ok::<_, ()>(execution.rendered.sql.contains("pyql_should_scan"))
    };
    let found = events().with_query(sql, |long| [may_scan(long.written), long.run(may_scan)]);
    assert_eq!(found, [Ok(true), Ok(false)]);
}

#[test]
fn statistics_follow_a_table_that_grows() {
    let database = Database::new("CREATE TABLE t (id int PRIMARY KEY, a int)");
    let plan = || {
        database.with_query("SELECT * FROM t WHERE a = 0", |long_query| {
            long_query.explain().remove(0)
        })
    };
    database.fill("t", 100, "g, g % 10");
    assert!(plan().ends_with("rows=10)"), "{}", plan());
    database.fill("t", 800, "100 + g, 0");
    assert!(plan().ends_with("rows=810)"), "{}", plan());
}

#[test]
fn a_measured_plan_has_the_rows_of_each_step() {
    let database = Database::new("CREATE TABLE t (id int PRIMARY KEY, a int, b int)");
    database.fill("t", 1000, "g, g % 10, g % 4");
    let sql = "SELECT x.id FROM t x JOIN t y ON y.id = x.id + 1 WHERE x.a = 0 AND y.b = 3";
    let lines = database.with_query(sql, |long| {
        let wanted = Arc::new(MeasuredPlan {
            query: Arc::new(long.query.clone()),
            lines: Default::default(),
        });
        let mut context = constant_context(&database.context.schema);
        context.calling.measured = Some(wanted.clone());
        let written = &Arc::new(Execution {
            context: Arc::new(context),
            ..Execution::clone(long.written)
        });
        let ran =
            LongQuery { written, ..long }.run(|execution| Ok::<_, ()>(database.run(execution).0));
        assert_eq!(ran.unwrap().len(), 50);
        wanted.lines.lock().take().unwrap().join("\n")
    });
    for counts in ["rows=100 loops=1)", "rows=1 loops=100)"] {
        assert!(lines.contains(counts), "{lines}");
    }
}

#[test]
fn estimates_do_not_tell_values_that_the_user_may_not_read() {
    let database = Database::new("CREATE TABLE t (id int PRIMARY KEY, secret int)");
    database.fill("t", 100, "g, min(g, 50)");
    let context = Arc::new(Context {
        actor: Arc::new(Actor::nobody(&Actor::system().roles, "eve")),
        ..constant_context(&database.context.schema)
    });
    let estimate = |term: &str| {
        database.with_query(&format!("SELECT * FROM t WHERE secret {term}"), |long| {
            let written = &Arc::new(Execution {
                context: context.clone(),
                ..Execution::clone(long.written)
            });
            LongQuery { written, ..long }.explain().remove(0)
        })
    };
    for [one, other] in [["< 7", "< 8"], ["= 7", "= 50"], ["IN (1, 2)", "IN (1, 50)"]] {
        assert_eq!(estimate(one), estimate(other));
    }
}

struct Dice(Cell<u64>);

impl Dice {
    fn below(&self, end: usize) -> usize {
        self.0
            .update(|state| xxhash_rust::xxh3::xxh3_64(&state.to_le_bytes()));
        self.0.get() as usize % end
    }

    /// Chooses one of the texts between the bars.
    fn pick<'a>(&self, choices: &'a str) -> &'a str {
        choices
            .split('|')
            .nth(self.below(choices.split('|').count()))
            .unwrap()
            .trim()
    }

    /// A condition on the items up to `last`.
    fn condition(&self, last: usize, depth: usize) -> String {
        if depth > 0 && self.below(2) == 0 {
            let [left, right] = [(); 2].map(|()| self.condition(last, depth - 1));
            return format!("({left} {} {right})", self.pick("AND|AND|OR"));
        }
        let form = self.pick(
            "@ = # | @ = # | @ = # | # = # | @ = # + 1 | # ~ # | # ~ ? | # = ? | ?.5 ~ # | # ~ ?::float8 | # IN (?.0, ?.5, ?) | # IS NULL |
             # + 1 ~ ? | @ + 1 = # | coalesce(#, 1) ~ ? | ARRAY[?] { ARRAY[r0.a, r0.b] | ARRAY[r0.a, r0.b] { ARRAY[?, ?] |
             # IS NOT NULL | coalesce(#, ?) = # | NOT # ~ ? | # IS NOT DISTINCT FROM # | # = ANY (ARRAY[?, ?]) | (#, #) ~ (?, ?) |
             (r0.a = r0.b AND # = ? OR r0.b = r0.a AND # ~ ?) | # IN (SELECT a FROM t1 WHERE b ~ ?) | # NOT IN (SELECT id FROM t2 WHERE a = #) |
             EXISTS (SELECT FROM t0 WHERE a = # AND b ~ #) | NOT EXISTS (SELECT FROM t2 WHERE b = #) | # ~ (SELECT max(a) FROM t1 WHERE id ~ #) | NOT EXISTS (SELECT FROM t1 WHERE # = b AND # ~ a) | EXISTS (SELECT FROM t0 JOIN t2 USING (b) WHERE t0.a = # AND t2.a + 1 = #)
            |
             # ~ ANY (SELECT a FROM t2 WHERE b ~ ?) | # ~ (SELECT sum(t0.b) FROM t0 JOIN t1 ON t1.a = t0.b) | # IN (SELECT t2.a FROM t2 JOIN t1 USING (b) GROUP BY 1 HAVING count(*) ~ ?) |
             # ~ (SELECT count(*) FROM t2 WHERE b = # AND a ~ ?) | # = (SELECT t1.b FROM t0, t1 WHERE t0.a = # AND t1.id = t0.b ORDER BY 1 LIMIT 1)",
        );
        self.complete(form, last)
    }

    fn complete(&self, form: &str, last: usize) -> String {
        let part = |letter| match letter {
            '@' => format!("r{last}.{}", self.pick("id|a|b")),
            '#' => format!("r{}.{}", self.below(last + 1), self.pick("id|a|b")),
            '~' => self.pick("=|<|<=|>|>=|<>").to_owned(),
            '{' => self.pick("@>|<@|&&").to_owned(),
            '?' => self.below(5).to_string(),
            other => other.to_string(),
        };
        form.chars().map(part).collect()
    }

    fn query(&self, depth: usize) -> String {
        let item = |number| {
            match self.below(4) {
            0 if depth > 0 => format!("({}) r{number}", self.query(depth - 1)),
            _ => format!(
                "{} r{number}",
                self.pick("t0|t1|t2|t0|t1|t2|c|(TABLE t0 UNION ALL TABLE t2)|(SELECT id, 1 a, b + 1 b FROM t1 UNION ALL TABLE t0)")
            ),
        }
        };
        let last = self.below(2 + 2 * depth);
        let mut from = item(0);
        for number in 1..=last {
            let on = format!(
                "{} {}",
                self.complete(self.pick("@ = # AND|@ = r0.a AND|"), number),
                self.condition(number, 1)
            );
            from += &format!(
                " {} JOIN {} ON {on}",
                self.pick("INNER|INNER|INNER|LEFT|LEFT|RIGHT|FULL"),
                item(number)
            );
        }
        let filter = if self.below(3) > 0 {
            self.condition(last, 2)
        } else {
            "true".to_owned()
        };
        let form = self.pick(
            "# id, # a, # b $ | # id, # a, # b $ | # + 1 id, coalesce(#, ?) a, ? b $ | DISTINCT # id, # a, # b $ | # id, count(*)::int a, max(#) b $ GROUP BY 1 |
             min(#) id, sum(#)::int a, count(#)::int b $ | max(#) id, ? a, ? b $ | min(#) id, ? a, ? b $ | min(#) id, max(#) a, ? b $ | # id, # a, # b $ ORDER BY 1 DESC, 2, 3 LIMIT ? | # + 1 id, # a, # b $ ORDER BY 1, 2, 3 LIMIT ? | # id, # a, # b $ UNION ALL TABLE t1 | # id, # a, # b $ EXCEPT TABLE t1",
        );
        format!(
            "SELECT {}",
            self.complete(form, last)
                .replace('$', &format!("FROM {from} WHERE {filter}"))
        )
    }
}

/// Statistics with random sizes of the tables.
struct Exaggerated<'a>(&'a dyn Statistics, &'a Dice);

impl Statistics for Exaggerated<'_> {
    fn table(&self, table: &Arc<Table>) -> Option<Arc<TableStatistics>> {
        let real = self.0.table(table)?;
        let rows = (1 << self.1.below(22)) as f64;
        Some(Arc::new(TableStatistics {
            source: real.source,
            rows,
            bytes: 50.0 * rows,
            primary: real.primary.clone(),
            secondary: real.secondary.clone(),
        }))
    }

    fn column(&self, table: &Table, position: usize) -> Option<Arc<ColumnSample>> {
        let sample = self.0.column(table, position)?;
        (self.1.below(4) > 0).then_some(sample)
    }

    fn entry_tables(&self, table: &Arc<Table>) -> Vec<Arc<EntryTable>> {
        self.0.entry_tables(table)
    }

    fn count(&self, entries: &Table, bounds: [&Value; 2], limit: usize) -> Option<usize> {
        // Only a count of none decides an answer.
        let real = self.0.count(entries, bounds, limit)?;
        Some(real * (1 + self.1.below(200)))
    }

    fn written_rows(&self, table: &Table) -> Option<usize> {
        self.0.written_rows(table)
    }
}

fn compare_random_queries(seed: u64) {
    let dice = Dice(seed.into());
    let tables = (0..3).map(|number| {
        let [key, index] = ["id|id, b|b, id", "a|b|a, b|b DESC, a"].map(|choices| dice.pick(choices));
        let computed = dice.pick("(a)|(b DESC, id)|((a + 1))|(b, (id + 1) DESC)|(coalesce(a, 1), b)|((b + 1), a)| USING gin ((ARRAY[a, b]))| USING gin ((ARRAY[a, b]), id)");
        let predicate = dice.complete(dice.pick("||WHERE a ~ ?|WHERE b IS NOT NULL|WHERE a = ? OR b ~ ?"), 0);
        format!(
            "CREATE TABLE t{number} (id int, a int, b int, PRIMARY KEY ({key})); CREATE INDEX ON t{number} ({index}); CREATE INDEX ON t{number} {computed} {predicate}"
        )
    });
    let mut database = Database::new(&format!(
        "CREATE EXTENSION btree_gin; {}",
        tables.into_iter().collect::<Vec<_>>().join(";")
    ));
    for table in ["t0", "t1", "t2"] {
        let rows = "SELECT g - 1, nullif(g * (? + 1) % 5, ?), (g * g + ?) % 4 FROM generate_series(1, 3 + ?) g";
        database.insert(table, &dice.complete(rows, 0), dice.below(20) as i64);
        if dice.below(3) == 0 {
            database.write(table, &dice.complete(&rows.replace("g - 1", "g + ?"), 0));
        }
    }
    for _ in 0..20 {
        let sql = format!(
            "WITH c AS (SELECT * FROM t1 WHERE b <> 1) {}",
            dice.query(1)
        );
        database.with_query(&sql, |long| {
            let real = database.samples.on(
                &database.connection,
                Index(0),
                &database.context.schema,
                database.overlay.as_deref(),
            );
            let (_, execution) = long.optimize_with(&Exaggerated(&real, &dice)).expect(&sql);
            let expected = database.run(long.written).0;
            let execution = Arc::new(execution);
            for form in execution
                .rendered
                .sorting
                .iter()
                .chain([&execution.rendered])
            {
                assert_eq!(
                    database.run(&execution.of_form(form)).0,
                    expected,
                    "seed {seed}: {sql}\n{}\n{}",
                    form.sql,
                    long.written.rendered.sql
                );
            }
        });
    }
}

#[test]
fn random_indexes_and_statistics_change_no_answer() {
    // The last seed has divided the scan of a written table.
    (0..50).chain([169]).for_each(compare_random_queries);
}

#[test]
#[ignore = "run by ./test all"]
fn many_more_plans_change_no_answer_nightly() {
    (50..1000).for_each(compare_random_queries);
}
