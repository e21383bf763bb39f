//! Every route that acts outside one database, against everything that Eve has of the admin's
//! database `shop`; and the routes that run her stored code for the admin. Restores are refused
//! only once they have begun, which `backup.rs` tests.

use reqwest::RequestBuilder;
use reqwest::header::{COOKIE, HeaderMap, SET_COOKIE};
use serde_json::{Value as Json, json};

use super::Checks;

/// One request per line. `{id}` is a uuid. Eve may connect to `sales`, and nothing more.
const OUTWARD: &str = r#"
POST /auth/user/register {"username": "mallory", "email": "m@m.example", "password": "x1234567"}
POST /auth/admin/register {"username": "mallory", "email": "m@m.example", "password": "x1234567"}
GET /auth/token/local
GET /auth/token/cluster
POST /auth/key/cluster
POST /auth/key/local
GET /cluster/{id}/table/t/{id}
GET /db/cluster/table/auth
POST /cluster/pyql/table/clusters/update {"set": {"access": {"allow": []}}, "where": {"name": "shop"}}
GET /cluster/pyql/table/auth
DELETE /cluster/pyql/node/1
POST /cluster/pyql/join {"name": "a", "path": "127.0.0.1:1", "token": "x", "database": {"name": "a", "uuid": "{id}"}}
POST /cluster/sales/join {"name": "a", "path": "127.0.0.1:1", "token": "x", "database": {"name": "a", "uuid": "{id}"}}
POST /cluster/sales/embedded {"embedded": false}
DELETE /cluster/sales/endpoint/{id}
POST /cluster/sales/endpoint/{id}/weight {"weight": 0}
POST /cluster/{id}/table/t/state/{id} {"in_sync": false}
GET /cluster/{id}/tablelogs/t/{id}/getAll
POST /cluster/jobqueue/job
POST /pyql/quorum/check
POST /pyql/placement {"voters": 1}
GET /internal/jobs
GET /pyql/checkup
GET /pyql/checkup/findings
GET /pyql/checkup/findings/node
"#;

/// What the owner of `shop` may do, but no user with whom it is shared.
const OF_THE_OWNER: &str = r#"
POST /cluster/shop/join {"name": "a", "path": "127.0.0.1:1", "token": "x", "database": {"name": "a", "uuid": "{id}"}}
POST /cluster/shop/embedded {"embedded": false}
DELETE /cluster/shop/endpoint/{id}
POST /cluster/shop/endpoint/{id}/weight {"weight": 0}
"#;

/// What a user may do, but no token for joining.
const OF_USERS: &str = r#"
GET /auth/token/user
GET /auth/token/join
POST /cluster/another/create
GET /cluster/shop/table/triggered
PUT /pyql/backups/{id} {"backup": {"cluster": "shop"}}
"#;

/// The requests of the admin that fall into Eve's traps.
const WAYS: &str = r#"
POST /cluster/shop/table/triggered/insert {"a": 1}
POST /cluster/shop/table/deferred/insert {"a": 1}
POST /cluster/shop/table/checked/insert {"a": 1}
POST /console/leader/query {"database": "shop", "text": "SELECT act()", "rows": 1}
"#;

impl Checks<'_> {
    fn request(&self, line: &str) -> RequestBuilder {
        let line = line.replace("{id}", &uuid::Uuid::new_v4().to_string());
        let (method, rest) = line.split_once(' ').expect("a method");
        let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));
        let url = format!("{}{path}", self.sandbox.url());
        let request = self.http.request(method.parse().expect("a method"), url);
        request.body(body.to_owned())
    }

    async fn expect_refused(&mut self, who: &str, line: &str, request: RequestBuilder) {
        let answer = request.send().await.expect("it answers");
        let status = answer.status().as_u16();
        let text = answer.text().await.unwrap_or_default();
        // The original answers 404 for a data cluster to which the user has no access.
        if ![401, 403].contains(&status) && !text.contains("no cluster was found") {
            self.wrong.push(format!("{who}: {line}: {status} {text}"));
        }
    }

    /// Signs in to the console. Returns the headers of the session.
    pub(super) async fn console(&self, user: &str, password: &str) -> HeaderMap {
        let body = json!({"user": user, "password": password, "seconds": 600});
        let answer = self.request(&format!("POST /console/node/session {body}"));
        let answer = answer.send().await.expect("it answers");
        let cookie = answer.headers()[SET_COOKIE].to_str().expect("it is ASCII");
        let cookie = cookie.split(';').next().unwrap_or_default().to_owned();
        let body: Json = answer.json().await.expect("JSON");
        let ticket = body["ticket"].as_str().expect("a ticket");
        let mut headers = HeaderMap::new();
        headers.insert(COOKIE, cookie.parse().expect("it was a header"));
        headers.insert("pyql-ticket", ticket.parse().expect("it is ASCII"));
        headers
    }

    pub(super) async fn routes_act_for_their_caller(&mut self) {
        let issue = self.request(r#"POST /auth/token/join {"cluster": "shop"}"#);
        let issued = issue.basic_auth("admin", Some("abcd1234")).send().await;
        let issued: Json = issued.expect("it answers").json().await.expect("JSON");
        let token = format!("Token {}", issued["join"].as_str().expect("a token"));
        let console = self.console("eve", "eve-one").await;
        for line in [OUTWARD, OF_THE_OWNER]
            .iter()
            .flat_map(|all| all.lines().skip(1))
        {
            let request = self.request(line).basic_auth("eve", Some("eve-one"));
            self.expect_refused("password", line, request).await;
            let request = self.request(line).headers(console.clone());
            self.expect_refused("console", line, request).await;
        }
        for line in [OUTWARD, OF_USERS]
            .iter()
            .flat_map(|all| all.lines().skip(1))
        {
            let request = self.request(line).header("Authentication", &token);
            self.expect_refused("join token", line, request).await;
        }
    }

    /// Expects that each request which runs Eve's function `act` for the admin fails with `state`.
    pub(super) async fn routes_run_no_act(&mut self, console: &HeaderMap, act: &str, state: &str) {
        for line in WAYS.lines().skip(1) {
            let request = if line.contains("/console/") {
                self.request(line).headers(console.clone())
            } else {
                self.request(line).basic_auth("admin", Some("abcd1234"))
            };
            let answer = request.send().await;
            let text = answer.expect("it answers").text().await.unwrap_or_default();
            if !text.contains(state) {
                self.wrong.push(format!("{line} /* {act} */: {text}"));
            }
        }
    }
}
