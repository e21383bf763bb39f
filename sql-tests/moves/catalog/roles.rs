//! Roles, owners and grants are carried, and give nobody a privilege outside the data cluster.

use tokio_postgres::Client;

use super::missing;
use crate::harness::proxied::Proxied;
use crate::harness::query::{answer, check, run};
use crate::moves::{FOLLOW, Kind, Move};

const PASSWORD: &str = "in-pyql-1";
const NOTES: &str = "TABLE pyql.source_notes";

/// A source with the objects of `roles.sql`, and a node that has its own user `eve`.
async fn start() -> Move {
    let moved = Move::new(Kind::Postgres, "shop", "").await;
    run(&moved.bed.database("shop").await, include_str!("roles.sql")).await;
    let eve = format!("CREATE USER eve PASSWORD '{PASSWORD}'");
    run(&moved.bed.client("pyql").await, &eve).await;
    moved
}

pub(super) async fn roles() -> Vec<String> {
    let mut moved = start().await;
    moved.join(FOLLOW).await;
    let admin = moved.client().await;
    let node = &moved.bed.node;
    let named = [
        "is named eve_shop",
        "clerk is limited: an import does not give it BYPASSRLS",
        "clerk is limited: an import does not give it CREATEDB CREATEROLE",
        "in role pg_read_all_data",
        "policy narrow",
        "run it both in pyql and in the source",
    ];
    let mut wrong = missing(&answer(&admin, NOTES).await, &named);
    assert!(
        node.client_as("clerk", "of-the-source", "shop")
            .await
            .is_err()
    );
    assert!(node.client_as("eve", PASSWORD, "shop").await.is_err());
    let expected = [
        (
            "SELECT tableowner FROM pg_tables WHERE tablename = 'notes'",
            "app",
        ),
        (
            "SELECT rolsuper OR rolbypassrls OR rolcreatedb OR rolcreaterole FROM pg_roles WHERE rolname = 'clerk'",
            "f",
        ),
        (
            "SELECT roles FROM pg_policies WHERE policyname = 'everything'",
            "{eve_shop}",
        ),
        ("SELECT has_table_privilege('eve', 'notes', 'SELECT')", "f"),
        (
            "SELECT has_table_privilege('eve_shop', 'notes', 'SELECT WITH GRANT OPTION')",
            "t",
        ),
    ];
    check(&admin, &expected, &mut wrong).await;
    run(&admin, &format!("ALTER ROLE clerk PASSWORD '{PASSWORD}'")).await;
    let clerk = node
        .client_as("clerk", PASSWORD, "shop")
        .await
        .expect("it has a password");
    let expected = [
        (
            "SELECT author, who(), date '2024-03-01' FROM notes",
            "clerk auditor 01.03.2024",
        ),
        ("SELECT secret FROM notes", "42501"),
        ("SELECT closed(1, NULL)", "42501"),
        ("TABLE guarded", "42501"),
        ("TABLE prices", ""),
    ];
    check(&clerk, &expected, &mut wrong).await;
    wrong.extend(later_changes(&moved, &clerk).await);
    wrong
}

/// Changes in the source arrive, but undo no change in pyql and spread no privilege from pyql.
async fn later_changes(moved: &Move, clerk: &Client) -> Vec<String> {
    let admin = moved.client().await;
    let mut wrong = Vec::new();
    let server = moved.bed.database("shop").await;
    let changes = [
        ("GRANT SELECT (secret) ON notes TO readers", "a"),
        ("REVOKE readers FROM clerk", "42501"),
        ("GRANT readers TO clerk", "a"),
    ];
    for (change, seen) in changes {
        run(&server, change).await;
        run(&admin, "CALL pyql.catch_up()").await;
        check(clerk, &[("SELECT secret FROM notes", seen)], &mut wrong).await;
    }
    run(&admin, "CALL pyql.cutover(accept => '{source-rules}')").await;
    run(
        &admin,
        "CREATE TABLE later (n int); REVOKE ALL ON prices FROM readers",
    )
    .await;
    check(clerk, &[("TABLE later", "")], &mut wrong).await;
    run(&admin, "CALL pyql.cutback()").await;
    run(&admin, "ALTER ROLE auditor CREATEROLE").await;
    run(&server, "GRANT auditor TO clerk").await;
    run(&admin, "CALL pyql.catch_up()").await;
    check(
        clerk,
        &[("TABLE prices", "42501"), ("SET ROLE auditor", "42501")],
        &mut wrong,
    )
    .await;
    wrong
}

pub(super) async fn ordinary_importer() -> Vec<String> {
    let mut moved = start().await;
    let login = [
        "--url",
        &moved.bed.node.url(),
        "--user",
        "eve",
        "--password",
        PASSWORD,
    ]
    .map(str::to_owned);
    let created = std::process::Command::new(crate::program())
        .args(["tokens", "create", "--database", "shop"])
        .args(login)
        .output()
        .expect("pyql starts");
    assert!(created.status.success(), "{created:?}");
    let view = "CREATE VIEW peek AS TABLE notes; GRANT SELECT ON peek TO PUBLIC; ALTER VIEW peek OWNER TO auditor";
    run(&moved.bed.database("shop").await, view).await;
    moved.bed.token = String::from_utf8_lossy(&created.stdout).trim().to_owned();
    moved.join(FOLLOW).await;
    let admin = moved.bed.client("pyql").await;
    let node = &moved.bed.node;
    let eve = node
        .client_as("eve", PASSWORD, "shop")
        .await
        .expect("she owns it");
    let mut wrong = missing(
        &answer(&eve, NOTES).await,
        &[
            "role clerk is not carried: user eve needs CREATEROLE",
            "function who is SECURITY DEFINER",
        ],
    );
    let roles = "SELECT count(*) FROM pg_roles WHERE rolname IN ('app', 'clerk', 'readers')";
    check(&admin, &[(roles, "0")], &mut wrong).await;
    let open = "SELECT has_table_privilege('public', 'peek', 'SELECT'), has_function_privilege('public', 'who()', 'EXECUTE')";
    check(&eve, &[(open, "f f")], &mut wrong).await;
    let rows = ("SELECT count(*) FROM notes", "2");
    check(&eve, &[rows, ("CREATE ROLE more", "42501")], &mut wrong).await;

    run(&admin, "ALTER ROLE eve CREATEROLE").await;
    run(
        &moved.bed.database("shop").await,
        "GRANT pg_write_all_data, test TO app",
    )
    .await;
    run(&eve, "CALL pyql.catch_up()").await;
    let groups = "SELECT count(*) FROM pg_auth_members WHERE pg_get_userbyid(roleid) !~ '^(app|readers|auditor)$'";
    check(&admin, &[(roles, "3"), (groups, "0")], &mut wrong).await;
    check(
        &eve,
        &[rows, ("ALTER ROLE clerk PASSWORD 'chosen-1'", "")],
        &mut wrong,
    )
    .await;
    wrong
}

pub(super) async fn behind_the_proxy() -> Vec<String> {
    let moved = start().await;
    let more =
        "GRANT readers TO app; ALTER ROLE app SET timezone = 'Asia/Tokyo'; DROP TABLE guarded";
    run(&moved.bed.database("shop").await, more).await;
    // These fit better than the built-in functions, so an unqualified call would run them.
    let traps = ["unnest(int[])", "unnest(text[])", "unnest(regtype[])", "pg_typeof(int)", "format(text, name, name)"]
        .map(|part| format!("CREATE FUNCTION {part} RETURNS int LANGUAGE plpgsql AS 'BEGIN RAISE division_by_zero; END';"));
    let traps = format!(
        "GRANT CREATE ON SCHEMA public TO eve; SET ROLE eve; {}",
        traps.concat()
    );
    run(&moved.bed.database("shop").await, &traps).await;
    let proxy = Proxied::start(&moved.url(), &[]).await;
    let expected = [
        ("INSERT INTO notes (author) VALUES ('new')", ""),
        ("DELETE FROM notes WHERE author = 'new'", ""),
        (
            "SELECT current_user, who(), closed(1, NULL), count(*) FROM notes",
            "app auditor 1 2",
        ),
        ("SHOW timezone", "Asia/Tokyo"),
        (
            "ALTER TABLE notes ADD later int; CREATE TABLE more (n int)",
            "",
        ),
        ("SET ROLE clerk", "42501"),
        ("ALTER ROLE clerk PASSWORD 'chosen-1'", "42501"),
        ("SET ROLE readers; SELECT count(id) FROM notes", "0"),
    ];
    let mut wrong = missing(
        &proxy.log.text(),
        &["can run code as the URL's user, such as eve"],
    );
    check(&proxy.client().await, &expected, &mut wrong).await;
    wrong
}
