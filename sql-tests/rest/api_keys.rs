//! API keys: what they may do, and what ends them.

use serde_json::{Value, json};

use super::application::{Api, proxied_shop};
use crate::harness::group::{Group, PASSWORD};
use crate::harness::query::{answer, run};
use crate::harness::sampling::rotate;
use crate::harness::sandbox::{Sandbox, has_logged, logs};
use crate::harness::tests;
use crate::harness::wait::eventually;
use crate::transparency::case_file::Engine;
use crate::transparency::case_servers::Servers;

const KEYS: &str = "../../auth/api-keys";

/// `run` and `commit_and_run` execute any statement, and the second does so in a new transaction.
const OBJECTS: &str = "
    CREATE TABLE notes (id serial PRIMARY KEY, body text);
    INSERT INTO notes (body) VALUES ('first');
    CREATE MATERIALIZED VIEW counted AS SELECT count(*) FROM notes;
    CREATE FUNCTION run(VARIADIC statements text[]) RETURNS int LANGUAGE plpgsql AS $$
        DECLARE statement text;
        BEGIN FOREACH statement IN ARRAY statements LOOP EXECUTE statement; END LOOP; RETURN 1; END $$;
    CREATE FUNCTION as_owner() RETURNS int LANGUAGE sql SECURITY DEFINER
        SET default_transaction_read_only = off AS 'DELETE FROM notes RETURNING id';
    CREATE FUNCTION open_cursor(statement text) RETURNS int LANGUAGE plpgsql AS $$
        DECLARE rows refcursor; BEGIN OPEN rows FOR EXECUTE statement; RETURN 1; END $$;
    CREATE PROCEDURE commit_and_run(before text, after text) LANGUAGE plpgsql AS $$
        BEGIN EXECUTE before; COMMIT; EXECUTE after; DELETE FROM notes; END $$";

const READING: &str = r#"
GET table/notes | | 200 | {"data": [{"id": 1, "body": "first"}]}
GET ../../db/company/table/notes/1 | | 200 | first
GET ../demo%2Fcompany/table/notes/config | | 200 | primary_key
GET tables | | 200 | notes
POST table/notes/select | {"count": true} | 200 | {"data": [{"count": 1}]}
POST batch | {"requests": [{"table": "notes", "action": "select", "body": {"count": true}}]} | 200 | {"results": [{"data": [{"count": 1}]}]}
POST sql | {"sql": "SELECT run('SELECT 1')"} | 200 | {"data": [{"run": 1}]}
GET ../blog/tables | | 403 | another database
GET ../nope/tables | | 403 | another database
GET ../blog/openapi.json | | 403 | another database
POST ../blog/sql | {"sql": "SELECT 1"} | 403 | another database
POST ../blog/batch | {"requests": []} | 403 | another database
GET ../../db/blog/table/posts | | 403 | another database
"#;

const NOT_WRITING: &str = r#"
POST sql | {"sql": "SHOW transaction_read_only"} | 200 | "on"
POST table/notes | {"body": "x"} | 403 | read-only API key
PATCH table/notes/1 | {"body": "x"} | 403 | read-only API key
DELETE table/notes/1 | | 403 | read-only API key
POST batch | {"requests": [{"table": "notes", "action": "insert", "body": {}}]} | 403 | read-only API key
POST sql | {"sql": "UPDATE notes SET body = 'x' WHERE id = 1"} | 400 | 25006
POST sql | {"sql": "WITH gone AS (DELETE FROM notes RETURNING id) TABLE gone"} | 400 | 25006
POST sql | {"sql": "EXPLAIN ANALYZE DELETE FROM notes"} | 400 | 25006
POST sql | {"sql": "TRUNCATE notes"} | 400 | 25006
POST sql | {"sql": "REFRESH MATERIALIZED VIEW counted"} | 400 | 25006
POST sql | {"sql": "SELECT id FROM notes FOR UPDATE"} | 400 | 25006
POST sql | {"sql": "SELECT nextval('notes_id_seq')"} | 400 | 25006
POST sql | {"sql": "SELECT setval('notes_id_seq', 7)"} | 400 | 25006
POST sql | {"sql": "SELECT as_owner()"} | 400 | 25006
POST sql | {"sql": "SELECT run('RESET ALL', 'SET default_transaction_read_only = off', 'DELETE FROM notes')"} | 400 | 25006
POST sql | {"sql": "SELECT set_config('transaction_read_only', 'off', true), run('DELETE FROM notes')"} | 400 | "code":"25
POST sql | {"sql": "CALL commit_and_run('SET default_transaction_read_only = off', 'SET transaction_isolation = serializable')"} | 400 | 25006
POST sql | {"sql": "CALL commit_and_run('SELECT 1', 'SET transaction_read_only = off')"} | 400 | with a read-only API key
POST sql | {"sql": "SELECT pg_notify('jobs', 'x')"} | 403 | notifications
POST sql | {"sql": "SELECT run('NOTIFY jobs')"} | 403 | notifications
POST sql | {"sql": "VACUUM notes"} | 403 | maintenance
"#;

const WRITING: &str = r#"
POST table/notes?returning=id | {"body": "x"} | 200 | {"count": 1, "data": [{"id": 2}]}
POST sql | {"sql": "REFRESH MATERIALIZED VIEW counted"} | 200 | REFRESH
POST sql | {"sql": "SELECT run('CREATE TEMP TABLE work (id int)', 'NOTIFY jobs', 'DELETE FROM notes WHERE id = 2')"} | 200 | {"data": [{"run": 1}]}
GET ../blog/tables | | 200 | {}
"#;

/// What no key may do, not even an admin's.
const NOT_ADMINISTERING: &str = r#"
GET ../../auth/token/user | | 403 | an API key can only
GET ../../auth/token/join | | 403 | an API key can only
GET ../../auth/token/local | | 403 | an API key can only
GET ../../auth/api-keys | | 403 | an API key can only
POST ../../auth/api-keys | {"name": "wider"} | 403 | an API key can only
GET ../../pyql/status | | 403 | an API key can only
GET ../../pyql/status/node | | 403 | an API key can only
GET ../pyql/table/auth | | 403 | an API key can only
GET ../../db/cluster/table/auth | | 403 | an API key can only
POST ../%70yql/sql | {"sql": "SELECT 1"} | 403 | an API key can only
POST ../jobqueue/sql | | 403 | un-authorized
POST ../more/create | | 403 | an API key can only
POST join | {} | 403 | an API key can only
PUT access/admin | | 403 | an API key can only
GET table/notes/endpoints | | 403 | un-authorized
POST table/create | {"more": {"columns": [{"name": "a", "type": "int"}], "primary_key": "a"}} | 403 | change the schema
POST sql | {"sql": "ALTER USER current_user PASSWORD 'taken over'"} | 403 | manage roles
POST sql | {"sql": "SELECT run('ALTER USER current_user SET search_path = x')"} | 403 | manage roles
POST sql | {"sql": "DROP DATABASE blog"} | 403 | manage roles
POST sql | {"sql": "CALL pyql.set_embedded(false)"} | 403 | manage roles
POST sql | {"sql": "GRANT SELECT ON notes TO PUBLIC"} | 403 | change the schema
POST sql | {"sql": "SELECT run('CREATE SCHEMA more CREATE TABLE more (a int)')"} | 403 | change the schema
POST sql | {"sql": "SELECT open_cursor('EXPLAIN ANALYZE CREATE TABLE more AS SELECT 1')"} | 400 | 0A000
POST sql | {"sql": "SELECT pg_terminate_backend(1)"} | 403 | interrupt
POST sql | {"sql": "SELECT pg_stat_reset()"} | 403 | statistics
"#;

fn text(created: &Value) -> &str {
    created["key"].as_str().expect("it has a key")
}

/// The statuses with which the nodes answer a read with a key.
async fn statuses(group: &Group, created: &Value) -> Vec<u16> {
    let mut statuses = Vec::new();
    for node in &group.nodes {
        let api = Api::with_key(&node.url(), "company", text(created));
        statuses.push(api.send("GET table/stocks/1", "", &[]).await.0);
    }
    statuses
}

/// The names of the keys that a user manages.
async fn names(user: &Api) -> String {
    let (_, listed) = user.send(&format!("GET {KEYS}"), "", &[]).await;
    let keys = listed["keys"].as_array().expect("it has keys").iter();
    let names: Vec<_> = keys.filter_map(|key| key["name"].as_str()).collect();
    names.join(" ")
}

async fn revoke(user: &Api, created: &Value) -> u16 {
    let id = created["id"].as_str().expect("it has an id");
    user.send(&format!("DELETE {KEYS}/{id}"), "", &[]).await.0
}

async fn limits() -> Vec<String> {
    let group = Group::start(2).await;
    let client = group.nodes[0].client().await;
    run(&client, OBJECTS).await;
    run(&client, "CREATE DATABASE blog").await;
    run(&client, "GRANT SHARE ON DATABASE company TO admin").await;
    let url = group.nodes[1].url();
    let demo = Api::new(&url, "company", "demo", "demo1234");
    let wanted = json!({"name": "reports", "database": "company", "read_only": true});
    let reader = demo.create_key(wanted).await;
    let writer = demo.create_key(json!({"name": "app"})).await;
    let admin = Api::new(&url, "company", "admin", PASSWORD);
    let of_admin = admin.create_key(json!({"name": "all"})).await;

    let mut wrong = Vec::new();
    for node in &group.nodes {
        let api = |created| Api::with_key(&node.url(), "company", text(created));
        wrong.extend(api(&reader).check(NOT_WRITING).await);
        wrong.extend(api(&reader).check(READING).await);
        for created in [&reader, &writer, &of_admin] {
            wrong.extend(api(created).check(NOT_ADMINISTERING).await);
        }
    }
    let api = |created| Api::with_key(&url, "company", text(created));
    wrong.extend(api(&writer).check(WRITING).await);
    assert_eq!(answer(&client, "SELECT body FROM notes").await, "first");

    let (_, document) = api(&reader).send("GET openapi.json", "", &[]).await;
    let document = document.to_string();
    assert!(document.contains("list_notes") && !document.contains("insert_notes"));
    wrong
}

async fn listing_and_revocation() {
    let mut group = Group::start(3).await;
    let ann = format!("CREATE USER ann PASSWORD '{PASSWORD}'");
    run(&group.admin(0).await, &ann).await;
    let url = group.nodes[1].url();
    let demo = Api::new(&url, "company", "demo", "demo1234");
    let ann = Api::new(&url, "company", "ann", PASSWORD);
    let admin = Api::new(&url, "company", "admin", PASSWORD);
    let wanted = json!({"name": "app", "database": "company", "seconds": 3600});
    let first = demo.create_key(wanted).await;
    let second = demo.create_key(json!({"name": "reports"})).await;
    ann.create_key(json!({"name": "own"})).await;
    assert_eq!(names(&demo).await, "app reports");
    assert_eq!(names(&admin).await, "app reports own");

    // Each node has accepted the key before, and refuses it at once.
    assert_eq!(revoke(&ann, &second).await, 404);
    assert_eq!(statuses(&group, &second).await, [200; 3]);
    assert_eq!(revoke(&admin, &second).await, 200);
    assert_eq!(statuses(&group, &second).await, [401; 3]);
    assert_eq!(revoke(&demo, &second).await, 404);

    let brief = demo.create_key(json!({"name": "brief", "seconds": 1}));
    let brief = brief.await;
    let has_expired = async || statuses(&group, &brief).await == [401; 3];
    eventually("the key expires", has_expired).await;

    // The log has the key's id, and neither it nor the list has its text.
    let (public, secret) = text(&first).rsplit_once('_').expect("it has a secret");
    assert!(has_logged(first["id"].as_str().expect("it has an id")));
    assert!(!logs().contains(secret));
    for wrong in ["", &"0".repeat(secret.len()), &secret[1..]] {
        let guessed = json!({"key": format!("{public}_{wrong}")});
        assert_eq!(statuses(&group, &guessed).await, [401; 3]);
    }
    let mut shown = first.clone();
    shown.as_object_mut().expect("it has members").remove("key");
    let listed = demo.send(&format!("GET {KEYS}"), "", &[]).await;
    assert_eq!(listed, (200, json!({"keys": [shown]})));
    let limits = json!([first["user"], first["database"], first["read_only"]]);
    assert_eq!(limits, json!(["demo", "company", false]));

    group.nodes[0].kill();
    group.nodes[0].restart();
    group.is_whole().await;
    assert_eq!(statuses(&group, &first).await, [200; 3]);
    assert_eq!(statuses(&group, &second).await, [401; 3]);
}

async fn invalid_requests() -> Vec<String> {
    let sandbox = Sandbox::start();
    let demo = Api::new(&sandbox.url(), "company", "demo", "demo1234");
    for _ in 0..100 {
        demo.create_key(json!({"name": "more"})).await;
    }
    demo.check(
        r#"
POST ../../auth/api-keys | {"name": "x"} | 400 | at most 100
POST ../../auth/api-keys | {"name": "x", "database": "pyql"} | 404 | 3D000
POST ../../auth/api-keys | {"name": "x", "readonly": true} | 400 | unknown field
POST ../../auth/api-keys | {"name": "x", "seconds": 0} | 400 | at least 1
POST ../../auth/api-keys | {"name": ""} | 400 | 1 to 63 bytes
DELETE ../../auth/api-keys/x | | 404 | no API key
"#,
    )
    .await
}

async fn changes_of_the_user() {
    let group = Group::start(2).await;
    let admin = group.admin(0).await;
    let owner = group.nodes[0].client().await;
    let grant = "GRANT CONNECT ON DATABASE company TO ann; GRANT SELECT ON stocks TO ann";
    let create = format!("CREATE USER ann PASSWORD '{PASSWORD}'");
    run(&admin, &create).await;
    run(&owner, grant).await;
    let ann = Api::new(&group.nodes[1].url(), "company", "ann", PASSWORD);
    let key = ann.create_key(json!({"name": "app"})).await;
    let same_password = format!("ALTER USER ann PASSWORD '{PASSWORD}'");
    for (client, sql, status) in [
        (&owner, "REVOKE SELECT ON stocks FROM ann", 403),
        (&owner, "REVOKE CONNECT ON DATABASE company FROM ann", 404),
        (&owner, grant, 200),
        (&admin, "ALTER USER ann NOLOGIN", 401),
        (&admin, "ALTER USER ann LOGIN", 200),
        (&admin, "ALTER USER ann VALID UNTIL '2001-01-01'", 401),
        (&admin, "ALTER USER ann VALID UNTIL 'infinity'", 200),
        (&admin, "ALTER USER ann RENAME TO anna", 200),
        (&admin, "ALTER USER anna RENAME TO ann", 200),
        (&admin, &same_password, 401),
    ] {
        run(client, sql).await;
        assert_eq!(statuses(&group, &key).await, [status; 2], "{sql}");
    }
    assert_eq!(names(&ann).await, "");

    // A new user of the same name inherits no key.
    let key = ann.create_key(json!({"name": "app"})).await;
    run(&owner, "REVOKE SELECT ON stocks FROM ann").await;
    run(&owner, "REVOKE CONNECT ON DATABASE company FROM ann").await;
    run(&admin, "DROP USER ann").await;
    run(&admin, &create).await;
    run(&owner, grant).await;
    assert_eq!(statuses(&group, &key).await, [401; 2]);

    let key = ann.create_key(json!({"name": "again"})).await;
    let admin = Api::new(&group.nodes[0].url(), "company", "admin", PASSWORD);
    assert_eq!(names(&admin).await, "again");
    let (status, body) = admin.send("POST ../../pyql/keys/rotate", "", &[]).await;
    assert_eq!(
        (status, &body["ended_api_keys"]),
        (200, &json!([])),
        "{body}"
    );
    assert_eq!(statuses(&group, &key).await, [200; 2]);
    assert_eq!(names(&admin).await, "again");
    assert_eq!(revoke(&admin, &key).await, 200);
    assert_eq!(statuses(&group, &key).await, [401; 2]);
}

async fn changes_of_the_database() {
    let group = Group::start(1).await;
    let client = group.nodes[0].client().await;
    run(&client, "CREATE DATABASE blog").await;
    let url = group.nodes[0].url();
    let demo = Api::new(&url, "company", "demo", "demo1234");
    let wanted = json!({"name": "app", "database": "blog"});
    let key = demo.create_key(wanted).await;
    let status = async |database| {
        let api = Api::with_key(&url, database, text(&key));
        api.send("GET tables", "", &[]).await.0
    };
    run(&client, "ALTER DATABASE blog RENAME TO diary").await;
    run(&client, "CREATE DATABASE blog").await;
    assert_eq!([status("diary").await, status("blog").await], [200, 403]);
    run(&client, "DROP DATABASE diary").await;
    run(&client, "CREATE DATABASE diary").await;
    assert_eq!(status("diary").await, 401);
    assert_eq!(names(&demo).await, "");
}

async fn host_rules() {
    let directory = crate::directory();
    let file = directory.path().join("pg_hba.conf");
    let rules = "host blog all all reject\nhost all all all scram-sha-256";
    std::fs::write(&file, rules).expect("it can be written");
    let group = Group::start_with(1, &[format!("--hba-file={}", file.display())]).await;
    run(&group.nodes[0].client().await, "CREATE DATABASE blog").await;
    let url = group.nodes[0].url();
    let demo = Api::new(&url, "company", "demo", "demo1234");
    let key = demo.create_key(json!({"name": "app"})).await;
    for (database, status) in [("company", 200), ("blog", 403)] {
        let api = Api::with_key(&url, database, text(&key));
        assert_eq!(api.send("GET tables", "", &[]).await.0, status);
    }
}

async fn read_only_through_the_proxy(engine: Engine) -> Vec<String> {
    let servers = Servers::default();
    let (mut proxy, owner) = proxied_shop(&servers, engine).await;
    let wanted = json!({"name": "reports", "read_only": true});
    let key = owner.create_key(wanted).await;
    proxy.terminate();
    proxy.restart().await;
    let database = owner.url.rsplit('/').next().expect("it names a database");
    Api::with_key(&proxy.rest, database, text(&key))
        .check(
            r#"
POST sql | {"sql": "INSERT INTO products (id, sku) VALUES (1, 'pen')"} | 400 | 25006
POST sql | {"sql": "SELECT nextval(pg_get_serial_sequence('products', 'id'))"} | 400 | 25006
GET table/products | | 200 | {"data": []}
"#,
        )
        .await
}

tests! {
    #![ignore = "run by ./test"]
    key_cannot_exceed_its_limits: limits().await,
    keys_are_listed_expire_and_are_revoked_on_every_node: listing_and_revocation().await,
    invalid_and_surplus_keys_are_refused: invalid_requests().await,
    key_has_only_the_current_access_of_its_user: changes_of_the_user().await,
    key_follows_its_database_and_not_the_name: changes_of_the_database().await,
    key_obeys_the_hba_file: host_rules().await,
    read_only_key_survives_a_restart_of_the_proxy:
        rotate(&[Engine::Postgres, Engine::MariaDb, Engine::Sqlite], read_only_through_the_proxy),
}
