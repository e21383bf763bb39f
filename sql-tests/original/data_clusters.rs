//! What the original says about the owners of data clusters, and about endpoints that join by hand.

use serde_json::{Value, json};

use super::client::{Api, text};
use crate::engines::files::value;
use crate::harness::agent::Agent;
use crate::harness::group::{Group, PASSWORD};
use crate::harness::query::becomes;
use crate::harness::sandbox::Sandbox;

const EMPLOYEES: &str = "/cluster/company/table/employees";

#[tokio::test]
async fn names_are_unique_only_for_one_user() {
    let node = Sandbox::start();
    let admin = Api::login(&node.url(), "admin", "abcd1234");
    let other = admin.register("user", "other").await;
    other.create("company", "employees").await;
    other.refused("POST", "/cluster/company/create", 400).await;
    assert_eq!(other.get(EMPLOYEES).await["data"], json!([]));
    let owner = Api::login(&node.url(), "demo", "demo1234");
    assert_ne!(owner.get(EMPLOYEES).await["data"], json!([]));
}

#[tokio::test]
async fn owner_shares_a_data_cluster() {
    let node = Sandbox::start();
    let admin = Api::login(&node.url(), "admin", "abcd1234");
    let other = admin
        .register("user", "other")
        .await
        .token("user", "token")
        .await;
    let owner = Api::login(&node.url(), "demo", "demo1234");
    other.refused("GET", EMPLOYEES, 404).await;
    for (method, status) in [("PUT", 200), ("DELETE", 404)] {
        owner
            .send(method, "/cluster/company/access/other", Value::Null, 200)
            .await;
        other.send("GET", EMPLOYEES, Value::Null, status).await;
    }
}

/// Two nodes, so that the requests and the URLs of replicas also pass through a follower.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by ./test"]
async fn standalone_endpoint_joins_by_request() {
    let group = Group::start(2).await;
    let file = group.directory.path().join("other_name.db");
    let database = rusqlite::Connection::open(&file).expect("a file can be made");
    let own = "CREATE TABLE employees (name text); INSERT INTO employees VALUES ('mine')";
    database.execute_batch(own).expect("it is valid");
    drop(database);
    let mut agent = Agent::start(
        &format!("sqlite:{}", file.display()),
        &group.directory.path().join("agent"),
        &["--user=local", "--password=abcd1234"],
    );
    agent.says("/tables").await.expect("it starts");
    let said = agent.log.text();
    let address = said
        .split("http://")
        .nth(1)
        .and_then(|rest| rest.split('/').next());
    let address = address.expect("it prints its URL");
    let endpoint = Api::login(&format!("http://{address}"), "local", "abcd1234");
    assert!(
        endpoint
            .refused("GET", "/auth/key/local", 403)
            .await
            .contains("forge")
    );
    let uuid = &endpoint.get("/pyql/node").await["uuid"];
    let token = &endpoint.get("/auth/token/local").await["PYQL_LOCAL_SERVICE_TOKEN"];
    let mut body = json!({"name": "a", "path": address, "token": token,
        "database": {"name": "other_name", "uuid": uuid}, "tables": [], "consistency": ["employees"]});

    let owner = Api::login(&group.nodes[1].url(), "demo", "demo1234");
    let joiner = owner.token("join", "join").await;
    let join = "/cluster/company/join";
    let refusal = joiner.send("POST", join, body.clone(), 400).await;
    assert!(refusal.to_string().contains("employees"), "{refusal}");
    body["replace"] = json!(true);
    let done = "join cluster company for endpoint a completed successfully";
    assert_eq!(joiner.post(join, body).await["message"], done);
    let client = group.nodes[0].client().await;
    let in_sync = "SELECT count(*) FROM pyql.replicas WHERE state = 'in_sync'";
    becomes(&client, in_sync, "3").await;
    assert_eq!(
        value(&file, "SELECT name FROM _pyql_kept_employees"),
        "mine"
    );

    let admin = Api::login(&group.nodes[1].url(), "admin", PASSWORD);
    let table = admin.table_by_id("company", "employees").await;
    let urls = admin.urls(&table).await;
    let external = urls
        .iter()
        .find(|url| url.contains(text(uuid)))
        .expect("it is listed");
    owner.post(external, json!({"id": 1, "name": "Ann"})).await;
    for url in &urls {
        assert_eq!(
            owner.get(&format!("{url}/1")).await["data"][0]["name"],
            "Ann"
        );
    }
    drop(agent);
    owner.post(external, json!({"id": 2})).await;
    assert!(
        owner
            .refused("GET", external, 400)
            .await
            .contains("not in sync")
    );
    let state = admin.get(&format!("{table}/{}", text(uuid))).await;
    assert_eq!(state["in_sync"], false);
}
