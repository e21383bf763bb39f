//! CREATEROLE gives a user neither more quota nor the objects of other users.

use super::Checks;
use crate::backup::Tool;
use crate::harness::sandbox::Sandbox;

pub(crate) async fn quotas(sandbox: &Sandbox) -> Vec<String> {
    let mut checks = Checks::on(sandbox).await;
    checks.create_users(&["eve CREATEROLE"]).await;
    checks
        .admin("CALL pyql.set_limit('databases_per_user', 2)")
        .await;
    checks
        .admin("CALL pyql.set_limit('definition_bytes_per_user', 150000)")
        .await;
    let eve = checks.client("eve", "pyql").await;
    checks
        .expect(
            &eve,
            "CREATE USER child CREATEROLE PASSWORD 'child-one'",
            "",
        )
        .await;
    let child = checks.client("child", "pyql").await;
    checks
        .expect(&child, "CREATE USER heir PASSWORD 'heir-one'", "")
        .await;
    let heir = checks.client("heir", "pyql").await;
    for (client, sql, state) in [
        (&eve, "CREATE DATABASE one", ""),
        (&heir, "CREATE DATABASE two", ""),
        (&child, "CREATE DATABASE three", "53400"),
        (&eve, "DROP USER child", ""),
        (&heir, "CREATE DATABASE three", "53400"),
        (&eve, "CREATE DATABASE three", "53400"),
    ] {
        checks.expect(client, sql, state).await;
    }
    let comment =
        "DO $$ BEGIN EXECUTE format('COMMENT ON SCHEMA public IS %L', repeat('x', 100000)); END $$";
    let one = checks.client("eve", "one").await;
    let two = checks.client("heir", "two").await;
    checks.expect(&one, comment, "").await;
    checks.expect(&two, comment, "53400").await;
    checks
        .admin("CALL pyql.set_limit('storage_bytes_per_user', 2000000, 'eve')")
        .await;
    let large = "CREATE TABLE t AS SELECT repeat('x', 1000000) FROM generate_series(1, 3)";
    checks.expect(&two, large, "53400").await;
    // A limit by name gives a role a quota of its own.
    checks
        .admin("CALL pyql.set_limit('databases_per_user', 2, 'heir')")
        .await;
    checks.expect(&heir, "CREATE DATABASE four", "").await;
    checks.wrong
}

pub(crate) async fn names(sandbox: &Sandbox) -> Vec<String> {
    let mut checks = Checks::on(sandbox).await;
    checks
        .create_users(&["eve CREATEROLE", "ann CREATEROLE", "app"])
        .await;
    checks.admin("CREATE DATABASE shop OWNER ann").await;
    let ann = checks.client("ann", "shop").await;
    let eve = checks.client("eve", "pyql").await;
    checks
        .expect(&ann, "CREATE TABLE t (a int); GRANT SELECT ON t TO app", "")
        .await;
    let tool = Tool::new(sandbox, "ann", "ann-one");
    tool.run("backup --database shop --to here")
        .expect("it is backed up");
    checks.expect(&ann, "REVOKE SELECT ON t FROM app", "").await;
    checks.admin("DROP USER app").await;
    for (client, sql, state) in [
        (&eve, "CREATE ROLE postgres", "42939"),
        (&eve, "CREATE ROLE pyql", "42939"),
        (&eve, "CREATE ROLE app; GRANT app TO eve, ann", ""),
        (&eve, "ALTER ROLE app RENAME TO postgres", "42939"),
        (&ann, "GRANT CONNECT ON DATABASE shop TO eve", ""),
        (&ann, "GRANT CREATE ON SCHEMA public TO PUBLIC", ""),
        (&ann, "ALTER TABLE t OWNER TO postgres", ""),
        (&ann, "REVOKE ALL ON t FROM app", ""),
        (&ann, "CREATE ROLE own; GRANT SELECT ON t TO own", ""),
    ] {
        checks.expect(client, sql, state).await;
    }
    for state in ["42501", ""] {
        for sql in [
            "GRANT SELECT ON t TO app",
            "ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO app",
            "CREATE POLICY p ON t TO app USING (true)",
            "CREATE SCHEMA s AUTHORIZATION app",
            "ALTER TABLE t OWNER TO app",
        ] {
            checks.expect(&ann, sql, state).await;
        }
        match (tool.run("restore --from here --database copy"), state) {
            (Ok(_), "") => {}
            (Err(said), "42501") if said.contains("created by role \"eve\"") => {}
            other => checks.wrong.push(format!("the restore: {other:?}")),
        }
        checks
            .expect(&ann, "GRANT CONNECT ON DATABASE shop TO app", "")
            .await;
    }
    checks.admin("CREATE ROLE postgres").await;
    checks.wrong
}
