//! Who can read rows through an agent's own REST API.

use serde_json::json;

use crate::backup::Tool;
use crate::engines::files::{address, ask};
use crate::harness::agent::Agent;
use crate::harness::group::PASSWORD;
use crate::harness::query::run;
use crate::harness::sandbox::http;
use crate::harness::testbed::Testbed;

const ADMIN: (&str, &str) = ("admin", PASSWORD);
const LOCAL: (&str, &str) = ("operator", "operator-one");

const TABLES: &str = "CREATE TABLE secrets (id INTEGER PRIMARY KEY);
    CREATE TABLE items (id INTEGER PRIMARY KEY);
    INSERT INTO secrets VALUES (1); INSERT INTO items VALUES (1)";

/// An agent beside a SQLite file.
pub(super) struct Served {
    agent: Agent,
    name: &'static str,
}

impl Served {
    pub(super) async fn start(bed: &Testbed, name: &'static str, flags: &[&str]) -> Served {
        let url = format!("sqlite:{}", bed.file(name).display());
        let mut agent = bed.serve(&url, name, flags);
        let joins = flags.contains(&"--cluster-svc");
        let said = if joins { "It joined" } else { "is ready" };
        agent.says(said).await.expect("it starts");
        Served { agent, name }
    }

    fn url(&self, table: &str) -> String {
        format!(
            "http://{}/db/{}/table/{table}",
            address(&self.agent),
            self.name
        )
    }

    async fn token(&self, login: (&str, &str)) -> String {
        let url = format!("http://{}/auth/token/local", address(&self.agent));
        let (_, answer) = ask("GET", &url, login, None).await;
        let token = answer["PYQL_LOCAL_SERVICE_TOKEN"].as_str();
        token.expect("the login is valid").to_owned()
    }

    pub(super) async fn join_statement(&self, login: (&str, &str)) -> String {
        let token = self.token(login).await;
        format!("CALL pyql.join('{}', '{token}')", address(&self.agent))
    }

    async fn status(&self, table: &str, login: (&str, &str)) -> u16 {
        ask("GET", &self.url(table), login, None).await.0
    }

    async fn status_with_token(&self, token: &str) -> u16 {
        let request = http().get(self.url("items"));
        let request = request.header("Authorization", format!("Token {token}"));
        request.send().await.expect("it answers").status().as_u16()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn joined_agent_has_only_the_login_that_was_asked_for() {
    let bed = Testbed::start().await;
    drop(bed.create_file("shop", TABLES));
    let login = ["--user", ADMIN.0, "--password", ADMIN.1];
    let node = bed.node.url();
    let joins = ["--cluster-svc", &node, "--database=shop", "--tables=items"];
    let joins = [&joins[..], &login].concat();
    let stored = bed.directory.path().join("shop/user");

    // This stores the login as version 0.5.0 did at a join.
    let served = Served::start(&bed, "shop", &login).await;
    assert_eq!(served.status("secrets", ADMIN).await, 200);
    let old_token = served.token(ADMIN).await;
    let old_file = std::fs::read(&stored).unwrap();
    drop(served);
    let served = Served::start(&bed, "shop", &joins).await;
    assert_eq!(served.status("items", ADMIN).await, 401);
    assert_eq!(served.status_with_token(&old_token).await, 401);
    assert!(!stored.exists());
    drop(served);
    std::fs::write(&stored, old_file).unwrap();
    let served = Served::start(&bed, "shop", &[]).await;
    assert_eq!(served.status("items", ADMIN).await, 401);
    drop(served);

    // A local user reads only the listed tables, also if the flag is missing at a later start.
    let local = ["--local-user", LOCAL.0, "--local-password", LOCAL.1];
    let mut token = String::new();
    for flags in [local.to_vec(), [&joins[..], &local].concat()] {
        let served = Served::start(&bed, "shop", &flags).await;
        assert_eq!(served.status("items", LOCAL).await, 200);
        assert_eq!(served.status("items", ADMIN).await, 401);
        assert_eq!(served.status_with_token(&old_token).await, 401);
        assert_eq!(served.status("secrets", LOCAL).await, 404);
        let select = json!({"select": ["*"], "join": {"secrets": {"items.id": "secrets.id"}}});
        let joined = ask("POST", &served.url("items/select"), LOCAL, Some(select)).await;
        assert!(
            joined.1.to_string().contains("secrets was not found"),
            "{joined:?}"
        );
        token = served.token(LOCAL).await;
        assert_eq!(served.status_with_token(&token).await, 200);
    }

    // A token ends with the password that has fetched it, and the login with its flag.
    let changed = ["--local-user", LOCAL.0, "--local-password=operator-two"];
    let served = Served::start(&bed, "shop", &[&joins[..], &changed].concat()).await;
    assert_eq!(served.status_with_token(&token).await, 401);
    drop(served);
    let served = Served::start(&bed, "shop", &joins).await;
    assert_eq!(served.status("items", (LOCAL.0, "operator-two")).await, 401);
    let tool = Tool::new(&bed.node, ADMIN.0, ADMIN.1);
    tool.run("keys rotate --yes").unwrap();
    bed.is_in_sync("shop").await.unwrap();

    // The login of a standalone agent ends when SQL lets it join.
    drop(bed.create_file("called", ""));
    let served = Served::start(&bed, "called", &login).await;
    let token = served.token(ADMIN).await;
    run(
        &bed.client("shop").await,
        &served.join_statement(ADMIN).await,
    )
    .await;
    bed.is_in_sync("shop").await.unwrap();
    assert_eq!(served.status("items", ADMIN).await, 401);
    assert_eq!(served.status_with_token(&token).await, 401);

    // A release does not bring that login back.
    tool.run("release --database shop").unwrap();
    assert_eq!(served.status("items", ADMIN).await, 401);
}

/// The nodes of a data cluster can read all tables of its agents.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn token_of_an_agent_with_listed_tables_cannot_join_it() {
    let bed = Testbed::start().await;
    drop(bed.create_file("listed", TABLES));
    let flags = [
        "--local-user",
        LOCAL.0,
        "--local-password",
        LOCAL.1,
        "--tables=items",
    ];
    let served = Served::start(&bed, "listed", &flags).await;
    let token = served.token(LOCAL).await;
    assert_eq!(served.status_with_token(&token).await, 200);
    run(&bed.client("pyql").await, "CREATE DATABASE shop").await;
    let join = served.join_statement(LOCAL).await;
    let refused = bed.client("shop").await.batch_execute(&join).await;
    assert!(refused.is_err(), "the agent has joined");
    assert_eq!(served.status("secrets", LOCAL).await, 404);
}
