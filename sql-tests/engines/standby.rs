//! A PostgreSQL mirror has the user's own definitions, and keeps pending what it must not or cannot have.

use tokio_postgres::Client;

use crate::harness::query::{answer, becomes, check, run};
use crate::harness::testbed::Testbed;

const SCHEMA: &str = "
    CREATE TYPE state AS ENUM ('new', 'paid');
    CREATE DOMAIN price AS numeric(6, 2) CHECK (VALUE >= 0);
    CREATE TABLE people (id serial PRIMARY KEY, mail text NOT NULL, is_active bool DEFAULT true);
    CREATE UNIQUE INDEX active_mail ON people (mail) WHERE is_active;
    CREATE TABLE orders (id int GENERATED ALWAYS AS IDENTITY, person int REFERENCES people, state state,
        net price, gross numeric GENERATED ALWAYS AS (net * 2) STORED) PARTITION BY LIST (state);
    CREATE TABLE new_orders PARTITION OF orders FOR VALUES IN ('new');
    CREATE TABLE old_orders PARTITION OF orders DEFAULT;
    CREATE INDEX ON orders (person);
    CREATE VIEW totals AS SELECT mail, sum(gross) AS total FROM people JOIN orders ON person = people.id GROUP BY 1;
    CREATE MATERIALIZED VIEW counted AS SELECT count(*) AS n FROM people;
    INSERT INTO people (mail, is_active) VALUES ('ann', false), ('ann', true), ('bob', true);
    INSERT INTO orders (person, state, net) VALUES (2, 'new', 1), (2, 'paid', 2), (3, 'paid', 4);
    REFRESH MATERIALIZED VIEW counted";

/// Migrations and writes that can be repeated.
const MIGRATION: &str = "
    ALTER TABLE orders ADD note text DEFAULT 'none'; ALTER TABLE orders RENAME note TO remark;
    ALTER TABLE orders ALTER remark TYPE int USING length(remark) + floor(random()), ALTER remark DROP DEFAULT;
    UPDATE orders SET net = net + remark; ALTER TABLE orders ALTER remark TYPE text USING gen_random_uuid();
    ALTER TABLE orders DROP remark;
    ALTER TYPE state RENAME TO status; ALTER TYPE status RENAME TO state;
    DROP INDEX orders_person_idx; CREATE INDEX ON orders (person)";

/// What a report gets, and how the server describes the tables.
const REPORTS: [&str; 6] = [
    "SELECT * FROM totals ORDER BY 1",
    "SELECT * FROM orders WHERE state > 'new' ORDER BY id",
    "SELECT * FROM counted",
    "SELECT attname, format_type(atttypid, atttypmod), attnotnull, attidentity, attgenerated, atthasdef FROM pg_attribute
        WHERE attrelid IN ('people'::regclass, 'orders'::regclass) AND attnum > 0 AND NOT attisdropped ORDER BY 1, 2, 4",
    "SELECT indexdef FROM pg_indexes WHERE schemaname = 'public' ORDER BY indexname",
    "SELECT conrelid::regclass::text, pg_get_constraintdef(oid) FROM pg_constraint WHERE contype = 'f' ORDER BY 1",
];

/// The pending parts, apart from collations.
const PENDING: &str = "SELECT string_agg(object, ', ' ORDER BY object COLLATE \"C\") FROM pyql.pending WHERE object !~ '^collation'";

async fn assert_in_sync(bed: &Testbed, cluster: &str) {
    bed.is_in_sync(cluster).await.expect("it is in sync");
}

async fn failures(bed: &Testbed) -> u64 {
    let metric = "pyql_replica_failures_total{replica=\"2\"}";
    bed.node.metric(metric).await.unwrap_or(0)
}

async fn remove_mirror(client: &Client, mirror: &Client) {
    let endpoint = "SELECT endpoint FROM pyql.replicas WHERE engine = 'postgres'";
    let endpoint = answer(client, endpoint).await;
    run(client, &format!("CALL pyql.remove('{endpoint}')")).await;
    becomes(mirror, "SELECT to_regclass('pyql.source')", "NULL").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn reports_run_directly_on_a_mirror() {
    let bed = Testbed::start().await;
    let mut wrong = Vec::new();
    // One mirror is filled by a copy, and the other follows the log.
    for (name, before, after) in [("copied", SCHEMA, ""), ("followed", "", SCHEMA)] {
        let _agent = bed.fill(name, before).await;
        let client = bed.client(name).await;
        let mirror = bed.database(name).await;
        for sql in [after, MIGRATION, MIGRATION] {
            run(&client, sql).await;
            for report in REPORTS {
                let expected = answer(&client, report).await;
                let found = answer(&mirror, report).await.replace(" COLLATE \"C\"", "");
                wrong.extend(
                    (found != expected)
                        .then(|| format!("{name}: {report}: {found}, not {expected}")),
                );
            }
        }
        // The server has no side table, so the leader must find the duplicate.
        let duplicate = "INSERT INTO people VALUES (9, 'bob', true)";
        check(&client, &[(duplicate, "23505")], &mut wrong).await;
        check(
            &mirror,
            &[(PENDING, "NULL"), (duplicate, "25006")],
            &mut wrong,
        )
        .await;
        wrong.extend(bed.differences(name, &["people", "orders"]).await);
        assert_in_sync(&bed, name).await;
    }
    assert_eq!(failures(&bed).await, 0);
    crate::report(&wrong);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn mirror_runs_only_the_functions_that_its_operator_trusts() {
    const CODE: &str = "
        CREATE FUNCTION own(n int) RETURNS int IMMUTABLE RETURN n + 1;
        CREATE FUNCTION other(n int) RETURNS int IMMUTABLE RETURN n + 2; ALTER FUNCTION other OWNER TO eve;
        CREATE TABLE t (id int PRIMARY KEY, a int GENERATED ALWAYS AS (own(id)) STORED,
            CONSTRAINT by_own CHECK (own(id) > 0), CONSTRAINT by_other CHECK (other(id) > 0),
            CONSTRAINT by_time CHECK (now() > '2000-01-01'));
        CREATE VIEW secrets AS SELECT * FROM pg_catalog.PG_AUTHID;
        CREATE TABLE keyless (n int); INSERT INTO keyless VALUES (1), (1);
        ALTER TABLE keyless ADD a int GENERATED ALWAYS AS (other(n)) STORED;
        INSERT INTO t VALUES (1)";
    const CHECKS: &str = "SELECT string_agg(conname, ' ' ORDER BY conname) FROM pg_constraint WHERE conrelid = 't'::regclass AND contype = 'c'";
    let never = "check by_other of table public.t, ";
    let keyless = "expression of column a of table public.keyless";
    let view = "view public.secrets";
    let cases: [(_, &[&str], _, _); 2] = [
        (
            "careful",
            &[],
            "NULL",
            format!(
                "{never}check by_own of table public.t, check by_time of table public.t, \
                {keyless}, expression of column a of table public.t, function public.other, function public.own, {view}"
            ),
        ),
        (
            "trusting",
            &["--trust-functions"],
            "by_own",
            format!(
                "{never}check by_time of table public.t, {keyless}, function public.other, {view}"
            ),
        ),
    ];
    let bed = Testbed::start().await;
    run(&bed.client("pyql").await, "CREATE USER eve").await;
    let mut wrong = Vec::new();
    for (name, flags, checks, pending) in cases {
        bed.create_cluster(name, "").await;
        let mirror = bed.create(name, "").await;
        let _agent = bed.join(name, flags).await.expect("it joins");
        assert_in_sync(&bed, name).await;
        let client = bed.client(name).await;
        run(&client, CODE).await;
        let running = [
            (CHECKS, checks),
            (PENDING, &pending),
            ("TABLE t", "1 2"),
            ("SELECT sum(a) FROM keyless", "6"),
        ];
        check(&mirror, &running, &mut wrong).await;

        remove_mirror(&client, &mirror).await;
        let released = [
            (CHECKS, "by_other by_own by_time"),
            ("INSERT INTO t VALUES (5) RETURNING a", "6"),
        ];
        check(&mirror, &released, &mut wrong).await;
    }
    crate::report(&wrong);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn mirror_stays_in_sync_when_its_server_refuses_a_row() {
    // The mirror's texts have the collation "C", under which `lower` knows only ASCII.
    const TABLES: &str = "
        CREATE TABLE t (id int PRIMARY KEY, name text CONSTRAINT has_case CHECK (lower(name) <> upper(name)),
            n int CONSTRAINT positive CHECK (n > 0));
        CREATE TABLE g (id int PRIMARY KEY, name text COLLATE \"en-x-icu\", lowered text GENERATED ALWAYS AS (lower(name)) STORED);
        CREATE TABLE old (n int); INSERT INTO old VALUES (-1); ALTER TABLE old ADD CONSTRAINT later CHECK (n > 0) NOT VALID";
    let bed = Testbed::start().await;
    let _agent = bed.fill("shop", TABLES).await;
    let client = bed.client("shop").await;
    let mirror = bed.database("shop").await;
    let mut wrong = Vec::new();
    check(&mirror, &[(PENDING, "NULL")], &mut wrong).await;
    for id in [1, 2] {
        run(&client, &format!("INSERT INTO t VALUES ({id}, 'Ö', 1)")).await;
        run(&client, &format!("INSERT INTO g VALUES ({id}, 'Ö')")).await;
    }
    // This updates the row that violates the check.
    run(&client, "ALTER TABLE old ADD drawn float8 DEFAULT random()").await;
    let pending =
        "check has_case of table public.t, expression of column lowered of table public.g";
    let checks = "SELECT string_agg(conname, ' ' ORDER BY conname) FROM pg_constraint WHERE connamespace = 'public'::regnamespace AND contype = 'c'";
    let expected = [
        (PENDING, pending),
        (checks, "later positive"),
        ("SELECT lowered FROM g", "ö ö"),
    ];
    check(&mirror, &expected, &mut wrong).await;
    assert_in_sync(&bed, "shop").await;
    assert_eq!(failures(&bed).await, 0);
    crate::report(&wrong);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn mirror_leaves_its_owners_objects_alone() {
    const OWN: &str = "
        CREATE SEQUENCE t_id_seq START 70; CREATE TYPE mood AS ENUM ('mine'); CREATE VIEW v AS SELECT 'mine' AS it;
        CREATE FUNCTION f() RETURNS text RETURN 'mine'";
    const KEPT: &str =
        "SELECT (SELECT last_value FROM t_id_seq), enum_range(NULL::mood), (TABLE v), f()";
    let bed = Testbed::start().await;
    bed.create_cluster("shop", "").await;
    let mirror = bed.create("shop", OWN).await;
    let flags = ["--trust-functions", "--tables="];
    let _agent = bed.join("shop", &flags).await.expect("it joins");
    assert_in_sync(&bed, "shop").await;
    let client = bed.client("shop").await;
    let mut wrong = Vec::new();
    for round in 0..2 {
        let create = "CREATE TYPE mood AS ENUM ('sad'); CREATE TABLE t (id serial PRIMARY KEY, m mood, n int);
            CREATE VIEW v AS SELECT id FROM t; CREATE FUNCTION f() RETURNS text RETURN 'other';
            CREATE VIEW w AS SELECT id FROM t; INSERT INTO t (m, n) VALUES ('sad', 1)";
        run(&client, create).await;
        run(
            &mirror,
            &format!("CREATE VIEW report_{round} AS SELECT n, w.id FROM t, w"),
        )
        .await;
        for sql in [
            "ALTER TYPE mood RENAME VALUE 'sad' TO 'glad'",
            "ALTER TABLE t ALTER n TYPE text USING n + 1",
            "CREATE OR REPLACE FUNCTION f() RETURNS text RETURN 'again'",
        ] {
            run(&client, sql).await;
        }
        check(
            &mirror,
            &[("TABLE t", "1 glad 2"), ("TABLE w", "1")],
            &mut wrong,
        )
        .await;
        run(
            &client,
            "DROP TABLE t CASCADE; DROP TYPE mood; DROP FUNCTION f",
        )
        .await;
        let report = format!("TABLE report_{round}");
        check(
            &mirror,
            &[
                (KEPT, "70 {mine} mine mine"),
                (&report, "1 1"),
                (PENDING, "NULL"),
            ],
            &mut wrong,
        )
        .await;
    }
    assert_in_sync(&bed, "shop").await;
    assert_eq!(failures(&bed).await, 0);
    crate::report(&wrong);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn comparison_covers_all_rows_of_a_source_with_text_keys() {
    const TABLE: &str = "CREATE TABLE t (name text PRIMARY KEY, n int);
        INSERT INTO t SELECT 'row ' || n, 0 FROM generate_series(1001, 6000) AS n";
    let bed = Testbed::start().await;
    let source = bed.create("shop", TABLE).await;
    let _agent = bed
        .join("shop", &["--action=init"])
        .await
        .expect("it joins");
    assert_in_sync(&bed, "shop").await;
    let edit = "SET pyql.writer = on; UPDATE t SET n = 1 WHERE name = 'row 6000'";
    run(&source, edit).await;
    let found = "SELECT count(*) > 0 FROM pyql.differences";
    becomes(&bed.client("shop").await, found, "t").await;
}
