//! One test for each row of the original's two API tables, in their order. `rest` compares the
//! details with recorded responses.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use serde_json::{Value, json};

use super::client::{Api, text};
use crate::harness::query::{answer, run};
use crate::harness::sandbox::Sandbox;

const EMPLOYEES: &str = "/cluster/company/table/employees";
const STRONG_KEY: &str = "q7Lw0ZxV3mRt9KbN5cYh2JdF8sGa4EuP";

/// A sandbox with the tables of the original's README.
struct Demo {
    node: Sandbox,
    admin: Api,
    owner: Api,
}

impl Demo {
    fn start() -> Demo {
        let node = Sandbox::start();
        Demo {
            admin: Api::login(&node.url(), "admin", "abcd1234"),
            owner: Api::login(&node.url(), "demo", "demo1234"),
            node,
        }
    }

    async fn local_service(&self) -> Api {
        self.admin.token("local", "PYQL_LOCAL_SERVICE_TOKEN").await
    }

    /// Checks the response to a write of `employees`, and then the name of one employee.
    async fn writes(&self, method: &str, route: &str, body: Value, (id, name): (u32, &str)) {
        let path = format!("{EMPLOYEES}{route}");
        let done = self.owner.send(method, &path, body, 200).await;
        assert_eq!(done["consistency"], true);
        let endpoints = done["message"].as_object().expect("a map");
        assert!(
            !endpoints.is_empty() && endpoints.values().all(|endpoint| endpoint["status"] == 200)
        );
        let select = format!("SELECT name FROM employees WHERE id = {id}");
        assert_eq!(answer(&self.node.client().await, &select).await, name);
    }

    async fn lists_all_employees(&self, url: &str) {
        let rows = self.owner.get(url).await;
        let rows = rows["data"].as_array().expect("a list");
        assert!(rows.len() == 6 && rows.contains(&clara()), "{rows:?}");
    }

    async fn shows_quorum(&self, method: &str) {
        let local = self.local_service().await;
        let quorum = local.send(method, "/pyql/quorum", Value::Null, 200).await;
        assert_eq!(quorum["nodes"]["nodes"], json!([quorum["node"]]));
        self.owner.refused(method, "/pyql/quorum", 403).await;
    }
}

fn clara() -> Value {
    json!({"id": 1000, "name": "Clara Franklin", "position_id": 100_101})
}

fn assert_expires_in_an_hour(token: &Value) {
    let claims = text(token).split('.').nth(1).expect("a JWT");
    let claims = BASE64_URL_SAFE_NO_PAD.decode(claims).expect("it is base64");
    let claims: Value = serde_json::from_slice(&claims).expect("it is JSON");
    let now = std::time::UNIX_EPOCH.elapsed().expect("it is later");
    let left = claims["expiration"].as_f64().expect("a time") - now.as_secs_f64();
    assert!((3500.0..3601.0).contains(&left), "{left}");
}

#[tokio::test]
async fn register_user_or_admin() {
    let demo = Demo::start();
    let admin = demo.admin.register("admin", "second").await;
    let user = admin.register("user", "aNewUser").await;
    user.refused("POST", "/auth/user/register", 403).await;
}

#[tokio::test]
async fn get_user_token() {
    let demo = Demo::start();
    assert_expires_in_an_hour(&demo.owner.get("/auth/token/user").await["token"]);
    demo.owner.token("user", "token").await.get(EMPLOYEES).await;
}

#[tokio::test]
async fn get_join_token() {
    let demo = Demo::start();
    let joiner = demo.owner.token("join", "join").await;
    joiner.get("/cluster/company/join").await;
    joiner.refused("GET", EMPLOYEES, 401).await;
}

#[tokio::test]
async fn get_table() {
    Demo::start().lists_all_employees(EMPLOYEES).await;
}

#[tokio::test]
async fn post_or_put_table() {
    let demo = Demo::start();
    for (id, method) in [(1, "POST"), (2, "PUT")] {
        demo.writes(method, "", json!({"id": id, "name": "Ann"}), (id, "Ann"))
            .await;
    }
}

#[tokio::test]
async fn get_select() {
    let path = format!("{EMPLOYEES}/select");
    Demo::start().lists_all_employees(&path).await;
}

#[tokio::test]
async fn post_select() {
    let demo = Demo::start();
    let path = format!("{EMPLOYEES}/select");
    let query = json!({"select": ["*"], "where": {"name": "Clara Franklin"}});
    assert_eq!(
        demo.owner.post(&path, query).await["data"],
        json!([clara()])
    );
    let query = json!({"select": ["*"], "join": "positions", "where": {"employees.id": 1000}});
    let joined = demo.owner.post(&path, query).await;
    assert_eq!(joined["data"][0]["positions.name"], "Director");
}

#[tokio::test]
async fn get_row() {
    let demo = Demo::start();
    let found = demo.owner.get(&format!("{EMPLOYEES}/1000")).await;
    assert_eq!(found, json!({"data": [clara()]}));
}

#[tokio::test]
async fn post_row() {
    let change = json!({"name": "Ann"});
    Demo::start()
        .writes("POST", "/1000", change, (1000, "Ann"))
        .await;
}

#[tokio::test]
async fn delete_row() {
    Demo::start()
        .writes("DELETE", "/1000", Value::Null, (1000, ""))
        .await;
}

#[tokio::test]
async fn post_insert() {
    let row = json!({"id": 1, "name": "Ann"});
    Demo::start()
        .writes("POST", "/insert", row, (1, "Ann"))
        .await;
}

#[tokio::test]
async fn post_update() {
    let change = json!({"set": {"name": "Ann"}, "where": {"id": 1001}});
    Demo::start()
        .writes("POST", "/update", change, (1001, "Ann"))
        .await;
}

#[tokio::test]
async fn post_delete() {
    let change = json!({"where": {"id": 1003}});
    Demo::start()
        .writes("POST", "/delete", change, (1003, ""))
        .await;
}

#[tokio::test]
async fn get_config() {
    let demo = Demo::start();
    let config = &demo.owner.get(&format!("{EMPLOYEES}/config")).await["employees"];
    let id = json!({"mods": "NOT NULL", "name": "id", "type": "int"});
    assert_eq!(config["columns"][0], id);
    assert_eq!(config["foreign_keys"]["position_id"]["table"], "positions");
}

#[tokio::test]
async fn get_tables() {
    let demo = Demo::start();
    let tables = demo.owner.get("/cluster/company/tables").await;
    assert_eq!(tables["departments"]["primary_key"], "id");
    assert_eq!(tables["stocks"]["primary_key"], "order_num");
}

#[tokio::test]
async fn post_key() {
    let demo = Demo::start();
    for (kind, guarded) in [("local", "/pyql/quorum"), ("cluster", "/pyql/keys")] {
        let path = format!("/auth/key/{kind}");
        let upper = kind.to_uppercase();
        let member = format!("PYQL_{upper}_TOKEN_KEY");
        let token = format!("PYQL_{upper}_SERVICE_TOKEN");
        let strong = json!({&member: STRONG_KEY});
        let first = demo.admin.token(kind, &token).await;
        demo.owner.send("POST", &path, strong.clone(), 403).await;
        for body in [
            json!({&member: "q7Lw0ZxV3mRt"}),
            json!({&member: "q7Lw0ZxV".repeat(8)}),
            json!({STRONG_KEY: STRONG_KEY}),
            json!(STRONG_KEY),
        ] {
            let refusal = demo.admin.send("POST", &path, body, 400).await;
            assert!(!refusal.to_string().contains("q7Lw"), "{refusal}");
        }
        first.get(guarded).await;
        // Even the same key ends the earlier tokens.
        for body in [strong.clone(), strong, Value::Null] {
            let earlier = demo.admin.token(kind, &token).await;
            earlier.get(guarded).await;
            let done = demo.admin.post(&path, body).await;
            assert_eq!(done["message"], format!("{member} updated successfully"));
            earlier.refused("GET", guarded, 401).await;
        }
    }
    assert!(!demo.node.log.text().contains("q7Lw"));
}

#[tokio::test]
async fn omitted_routes_say_why() {
    let demo = Demo::start();
    for (path, hint) in [
        ("/auth/setup/cluster", "--join"),
        ("/cluster/pyql/ready", "quorum"),
        ("/cluster/x/table/t/pause/start", "REVOKE"),
        ("/cluster/x/table/t/sync", "automatically"),
        ("/cluster/x/tablelogs/t/e/commit", "compacted"),
        ("/cluster/jobs/add", "job queue"),
        ("/cluster/job/cron/x/finished", "job queue"),
        ("/db/cluster/cache/t/txn/commit", "through the log"),
    ] {
        let reason = demo.admin.refused("POST", path, 410).await;
        assert!(reason.contains(hint), "{path}: {reason}");
    }
    demo.admin.refused("POST", "/auth/setup/other", 404).await;
}

#[tokio::test]
async fn get_service_token() {
    let demo = Demo::start();
    let path = "/auth/token/cluster";
    let member = "PYQL_CLUSTER_SERVICE_TOKEN";
    assert_expires_in_an_hour(&demo.admin.get(path).await[member]);
    let service = demo.admin.token("cluster", member).await;
    service.get("/cluster/pyql/table/jobs/select").await;
    service.refused("GET", EMPLOYEES, 404).await;
    demo.owner.refused("GET", path, 403).await;
    demo.local_service().await.refused("GET", path, 401).await;
}

#[tokio::test]
async fn get_key_is_refused() {
    let demo = Demo::start();
    for path in ["/auth/key/cluster", "/auth/key/local"] {
        assert!(demo.admin.refused("GET", path, 403).await.contains("forge"));
    }
}

#[tokio::test]
async fn get_node() {
    let node = Sandbox::start();
    let found = Api::anonymous(&node.url()).get("/pyql/node").await;
    assert!(uuid::Uuid::parse_str(text(&found["uuid"])).is_ok());
}

#[tokio::test]
async fn get_ready() {
    let node = Sandbox::start();
    let found = Api::anonymous(&node.url()).get("/cluster/pyql/ready").await;
    let state = json!([found["health"], found["inQuorum"], found["ready"]]);
    assert_eq!(state, json!(["healthy", true, true]));
}

#[tokio::test]
async fn post_quorum_check() {
    let demo = Demo::start();
    let node = demo.admin.get("/pyql/node").await;
    let checked = demo.admin.post("/pyql/quorum/check", Value::Null).await;
    let result = &checked["results"][text(&node["uuid"])];
    assert_eq!(result["content"]["quorum"]["inQuorum"], true);
}

#[tokio::test]
async fn get_quorum() {
    Demo::start().shows_quorum("GET").await;
}

#[tokio::test]
async fn post_quorum() {
    Demo::start().shows_quorum("POST").await;
}

#[tokio::test]
async fn get_paths() {
    let demo = Demo::start();
    let table = demo.admin.table_by_id("company", "employees").await;
    // The URLs must not lead this user to their own data cluster of the same name.
    let other = demo.admin.register("user", "other").await;
    other.create("company", "employees").await;
    let urls = demo.admin.urls(&table).await;
    for url in &urls {
        demo.lists_all_employees(url).await;
    }
    let url = &urls[0];
    Api::anonymous("").refused("GET", url, 401).await;
    other.refused("GET", url, 404).await;
    demo.admin.refused("GET", url, 403).await;
    let client = demo.node.client().await;
    let grant = "GRANT CONNECT ON DATABASE company TO other; GRANT SELECT ON employees TO other";
    for statement in grant.split(';') {
        run(&client, statement).await;
    }
    other.get(&format!("{url}?limit=1")).await;
    other.refused("DELETE", &format!("{url}/1000"), 403).await;

    demo.owner.post(url, json!({"id": 1, "name": "Ann"})).await;
    for url in &urls {
        let found = demo.owner.get(&format!("{url}/1")).await;
        assert_eq!(found["data"][0]["name"], "Ann");
    }
    let system = demo.admin.table_by_id("pyql", "state").await;
    let url = &demo.admin.urls(&system).await[0];
    assert_eq!(demo.admin.get(url).await["data"][0]["state"], "loaded");
    demo.owner.refused("GET", url, 404).await;
}

#[tokio::test]
async fn get_endpoints() {
    let demo = Demo::start();
    let path = demo.admin.table_by_id("company", "employees").await + "/endpoints";
    let all = demo.admin.get(&path).await;
    assert_eq!(all["clusterName"], "company");
    let in_sync = all["in_sync"].as_object().expect("a map");
    assert!(!in_sync.is_empty() && in_sync.values().all(|endpoint| endpoint["token"].is_null()));
    demo.owner.refused("GET", &path, 403).await;
}

#[tokio::test]
async fn get_one_endpoint() {
    let demo = Demo::start();
    for (cluster, table) in [("company", "employees"), ("pyql", "state")] {
        let table = demo.admin.table_by_id(cluster, table).await;
        let all = demo.admin.get(&format!("{table}/endpoints")).await;
        let first = all["in_sync"]
            .as_object()
            .and_then(|endpoints| endpoints.iter().next());
        let (uuid, expected) = first.expect("an endpoint is in sync");
        let path = format!("{table}/{uuid}");
        assert_eq!(demo.admin.get(&path).await, *expected);
        demo.owner.refused("GET", &path, 403).await;
        demo.admin
            .refused("GET", &format!("{table}/1000"), 404)
            .await;
    }
}
