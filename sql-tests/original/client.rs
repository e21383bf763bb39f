//! A REST client that sends the original's header, and fails the test at an unexpected status.

use serde_json::{Value, json};

use crate::harness::sandbox::http;
use crate::rest::basic;

pub(super) struct Api {
    base: String,
    credentials: Option<String>,
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().expect("it is a text")
}

impl Api {
    pub(super) fn anonymous(base: &str) -> Api {
        Api {
            base: base.to_owned(),
            credentials: None,
        }
    }

    pub(super) fn login(base: &str, user: &str, password: &str) -> Api {
        Api {
            base: base.to_owned(),
            credentials: Some(basic(user, password)),
        }
    }

    /// Returns a client with the token that `/auth/token/{kind}` returns in `member`.
    pub(super) async fn token(&self, kind: &str, member: &str) -> Api {
        let issued = self.get(&format!("/auth/token/{kind}")).await;
        Api {
            base: self.base.clone(),
            credentials: Some(format!("Token {}", text(&issued[member]))),
        }
    }

    /// Sends a request to a path or a whole URL. A body of null is left out.
    pub(super) async fn send(&self, method: &str, path: &str, body: Value, status: u16) -> Value {
        let base = if path.starts_with('/') {
            self.base.as_str()
        } else {
            ""
        };
        let mut request =
            http().request(method.parse().expect("a method"), format!("{base}{path}"));
        if let Some(credentials) = &self.credentials {
            request = request.header("Authentication", credentials);
        }
        if !body.is_null() {
            request = request.json(&body);
        }
        let response = request.send().await.expect("the server answers");
        let found = response.status().as_u16();
        let body: Value = response.json().await.expect("it is JSON");
        assert_eq!(found, status, "{method} {path}: {body}");
        body
    }

    pub(super) async fn get(&self, path: &str) -> Value {
        self.send("GET", path, Value::Null, 200).await
    }

    pub(super) async fn post(&self, path: &str, body: Value) -> Value {
        self.send("POST", path, body, 200).await
    }

    pub(super) async fn refused(&self, method: &str, path: &str, status: u16) -> String {
        self.send(method, path, Value::Null, status)
            .await
            .to_string()
    }

    /// Registers a user or an admin, and returns their client.
    pub(super) async fn register(&self, kind: &str, name: &str) -> Api {
        let email = format!("{name}@company.example");
        let user = json!({"username": name, "email": email, "password": "abcd1234"});
        let done = self
            .send("POST", &format!("/auth/{kind}/register"), user, 201)
            .await;
        assert_eq!(done, json!({"message": "user created successfully"}));
        Api::login(&self.base, name, "abcd1234")
    }

    /// Creates a data cluster with one empty table.
    pub(super) async fn create(&self, cluster: &str, table: &str) {
        self.send(
            "POST",
            &format!("/cluster/{cluster}/create"),
            Value::Null,
            201,
        )
        .await;
        let create = json!({"sql": format!("CREATE TABLE {table} (id int PRIMARY KEY)")});
        self.post(&format!("/cluster/{cluster}/sql"), create).await;
    }

    /// Returns the path of a table in the routes for admins.
    pub(super) async fn table_by_id(&self, cluster: &str, table: &str) -> String {
        let query = json!({"select": ["id"], "where": {"name": cluster}});
        let found = self
            .post("/cluster/pyql/table/clusters/select", query)
            .await;
        format!("/cluster/{}/table/{table}", text(&found["data"][0]["id"]))
    }

    /// Returns the URLs of such a table at its in-sync replicas.
    pub(super) async fn urls(&self, table: &str) -> Vec<String> {
        let paths = self.get(&format!("{table}/path")).await;
        let urls = paths["in_sync"].as_object().expect("a map").values();
        urls.map(|url| text(url).to_owned()).collect()
    }
}
