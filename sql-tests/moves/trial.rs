//! `pyql proxy --check` predicts what the proxy does with a schema and its statements.

use std::process::Command;

use serde_json::Value;

use super::Kind;
use super::proxy::{Server, directly, insert, superuser, traces};
use crate::harness::proxied::Proxied;
use crate::harness::query::answer;
use crate::harness::tests;

/// Returns the exit status and the standard output.
fn check(flags: &[&str]) -> (Option<i32>, String) {
    let output = Command::new(crate::program())
        .args(["proxy", "--check"])
        .args(flags)
        .output();
    let output = output.expect("it starts");
    (
        output.status.code(),
        String::from_utf8_lossy(&output.stdout).into_owned(),
    )
}

/// The statements of an outcome in a report as JSON, each after its calls.
fn listed(report: &str, outcome: &str) -> Vec<String> {
    let report: Value = serde_json::from_str(report).unwrap_or_else(|_| panic!("{report}"));
    let all = report["statements"][outcome]["statements"]
        .as_array()
        .cloned();
    let describe = |own: Value| {
        format!(
            "{} {}",
            own["calls"],
            own["text"].as_str().unwrap_or_default()
        )
    };
    all.unwrap_or_default().into_iter().map(describe).collect()
}

async fn statements_of_a_file(kind: Kind) {
    let server = Server::start(kind).await;
    let source = server.shop().await;
    let pushed = [
        "SELECT count(*) FROM items WHERE id > 3",
        "DELETE FROM items WHERE id > 3",
    ];
    let fetched = "SELECT pg_size_pretty(id::int8), pg_column_size(name), has_table_privilege(name, 'select') FROM items";
    let directory = crate::directory();
    let file = directory.path().join("statements.sql");
    let flags = [
        format!("--db={source}"),
        format!("--statements={}", file.display()),
        "--json".to_owned(),
    ];
    let flags = flags.each_ref().map(String::as_str);
    let good = format!(
        "BEGIN; {0}; {0}; {1}; {fetched}; {2}; COMMIT;",
        pushed[0],
        pushed[1],
        insert("a;b")
    );
    for (more, status) in [("", 0), ("LOAD 'auto_explain'", 1)] {
        std::fs::write(&file, format!("{good}{more}")).expect("it can be written");
        let (found, report) = check(&flags);
        assert_eq!(found, Some(status), "{report}");
        assert_eq!(
            listed(&report, "pushed_down"),
            [format!("2 {}", pushed[0]), format!("1 {}", pushed[1])]
        );
        assert_eq!(listed(&report, "fetches_rows"), [format!("1 {fetched}")]);
        assert_eq!(listed(&report, "needs_no_query").len(), 3);
        assert_eq!(listed(&report, "fails").len(), status as usize);
    }
    assert_eq!(traces(kind, &source).await, "0");

    let proxy = Proxied::start(&source, &[]).await;
    let client = proxy.client().await;
    for sql in [pushed[0], pushed[1], fetched] {
        let plan = answer(&client, &format!("EXPLAIN {sql}")).await;
        assert_eq!(plan.contains("Sent: whole"), sql != fetched, "{plan}");
    }
}

async fn recorded_statements() {
    let mut server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    let admin = superuser(server.postgres()).replace("/postgres", "/shop");
    directly(
        &admin,
        "ALTER SYSTEM SET shared_preload_libraries = pg_stat_statements",
    )
    .await;
    server.postgres().stop("-INT").await;
    server.postgres().wait();
    let setup = "CREATE EXTENSION pg_stat_statements; CREATE ROLE auditor LOGIN IN ROLE pg_read_all_data, pg_read_all_stats;
        ALTER ROLE auditor SET default_transaction_read_only = on; CREATE TABLE tags (item int REFERENCES items);
        ALTER TABLE tags OWNER TO app";
    directly(&admin, setup).await;
    for id in 0..5 {
        directly(&source, &format!("SELECT name FROM items WHERE id > {id}")).await;
    }
    directly(&source, "CREATE TEMPORARY TABLE own (id int); TABLE own").await;
    let auditor = format!("--db={}", admin.replace("test@", "auditor@"));
    // The second check finds the queries of the first.
    for _ in 0..2 {
        let (status, report) = check(&[&auditor, "--json"]);
        assert_eq!(status, Some(0), "{report}");
        assert!(
            listed(&report, "pushed_down")
                .contains(&"5 SELECT name FROM items WHERE id > $1".to_owned()),
            "{report}"
        );
        assert!(
            listed(&report, "not_checked").contains(&"1 TABLE own".to_owned()),
            "{report}"
        );
    }
    directly(&source, "SELECT cmin FROM items").await;
    let (status, report) = check(&[&auditor]);
    assert_eq!(status, Some(1), "{report}");
    assert!(
        report.contains("Fail:\n  1 calls: SELECT cmin FROM items\n")
            && report.contains("GRANT app TO auditor"),
        "{report}"
    );
    assert_eq!(traces(Kind::Postgres, &source).await, "0");
}

/// Each branch type-checks only for its own table.
async fn shared_trigger_functions() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.create("shop").await;
    let schema = "CREATE TABLE words (id int PRIMARY KEY, value text); CREATE TABLE numbers (id uuid PRIMARY KEY, value int);
        CREATE FUNCTION by_name() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            IF TG_TABLE_NAME = 'words' THEN NEW.value := lower(NEW.value); ELSE NEW.value := abs(NEW.value); END IF; RETURN NEW; END $$;
        CREATE FUNCTION by_type() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            IF pg_typeof(NEW.id) = 'int'::regtype THEN NEW.id := NEW.id + 1; END IF; RETURN NEW; END $$";
    directly(&source, schema).await;
    for table in ["words", "numbers"] {
        for function in ["by_name", "by_type"] {
            let sql = format!(
                "CREATE TRIGGER {function} BEFORE INSERT ON {table} FOR EACH ROW EXECUTE FUNCTION {function}()"
            );
            directly(&source, &sql).await;
        }
    }
    let proxy = Proxied::start(&source, &[]).await;
    let writes = "INSERT INTO words VALUES (1, 'A') RETURNING *; INSERT INTO numbers VALUES (gen_random_uuid(), -3) RETURNING value;
        PREPARE echo AS SELECT text($1); EXECUTE echo('x')";
    assert_eq!(answer(&proxy.client().await, writes).await, "2 a 3 x");
}

/// The functions of these triggers are in an extension, in a library, and in the server itself.
const COMPILED_TRIGGERS: &str = "CREATE EXTENSION tcn;
    CREATE FUNCTION in_c() RETURNS trigger LANGUAGE c AS '$libdir/tcn', 'triggered_change_notification';
    CREATE FUNCTION built_in() RETURNS trigger LANGUAGE internal AS 'suppress_redundant_updates_trigger';
    CREATE TRIGGER of_extension AFTER INSERT ON items FOR EACH ROW EXECUTE FUNCTION triggered_change_notification();
    CREATE TRIGGER of_library AFTER INSERT ON items FOR EACH ROW EXECUTE FUNCTION in_c();
    CREATE TRIGGER of_server BEFORE UPDATE ON items FOR EACH ROW EXECUTE FUNCTION built_in()";

async fn triggers_in_other_languages() {
    let mut server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    let admin = superuser(server.postgres()).replace("/postgres", "/shop");
    directly(&admin, COMPILED_TRIGGERS).await;
    let (status, printed) = check(&[&format!("--db={source}"), "--json"]);
    assert_eq!(status, Some(1), "{printed}");
    let report: Value = serde_json::from_str(&printed).unwrap_or_else(|_| panic!("{printed}"));
    let findings = report["needs_consent"].as_array().expect("it is a list");
    for trigger in ["of_extension", "of_library", "of_server"] {
        let start = format!("trigger {trigger} of table items is not carried");
        let is_named = findings.iter().any(|finding| {
            let text = finding["text"].as_str().unwrap_or_default();
            finding["name"] == "source-rules" && text.starts_with(&start)
        });
        assert!(is_named, "{trigger}: {printed}");
    }
}

tests! {
    #![ignore = "run by ./test"]
    check_names_each_trigger_in_another_language: triggers_in_other_languages().await,
    trigger_with_branches_for_other_tables_is_carried: shared_trigger_functions().await,
    check_predicts_the_plans_for_postgresql: statements_of_a_file(Kind::Postgres).await,
    check_predicts_the_plans_for_mysql: statements_of_a_file(Kind::Mysql).await,
    check_predicts_the_plans_for_sqlite: statements_of_a_file(Kind::File).await,
    check_weighs_recorded_statements_with_read_access_only: recorded_statements().await,
}
