//! A cluster of several nodes on this machine.

use pyql_node::sandbox::{ROWS, TABLES};

use super::sandbox::{Sandbox, http};
use super::wait::eventually;

/// The password of the user `admin`.
pub(crate) const PASSWORD: &str = "secret1234";

/// A group of nodes with the user, the data cluster and the sample data of a
/// sandbox. The data cluster is on every node, and the first one leads it at the beginning.
pub(crate) struct Group {
    pub(crate) nodes: Vec<Sandbox>,
    /// The number of replicas that the data cluster should have.
    pub(crate) replicas: usize,
    pub(crate) directory: tempfile::TempDir,
}

impl Group {
    pub(crate) async fn start(count: usize) -> Group {
        Group::start_with(count, &[]).await
    }

    /// Starts a group whose nodes have further flags.
    pub(crate) async fn start_with(count: usize, flags: &[String]) -> Group {
        let directory = tempfile::tempdir().expect("temporary directories can be made");
        let data = |number: usize| directory.path().join(number.to_string());
        let peer = [&["--peer".to_owned(), "127.0.0.1:0".to_owned()], flags].concat();
        let founds = ["--init".to_owned(), format!("--admin-password={PASSWORD}")];
        let first = Sandbox::node(&data(0), &[&peer[..], &founds].concat());
        let token = join_token(&first).await;
        let file = directory.path().join("password");
        std::fs::write(&file, format!("{PASSWORD}\n")).expect("it can be written");
        let url = first.url();
        let with_token = ["--join", &url, "--join-token", &token].map(str::to_owned);
        let file = format!("--admin-password-file={}", file.display());
        let with_password = ["--join".to_owned(), url, file];
        let mut nodes = vec![first];
        for number in 1..count {
            let joins = match number {
                1 => &with_password[..],
                _ => &with_token,
            };
            nodes.push(Sandbox::node(&data(number), &[&peer[..], joins].concat()));
        }
        let group = Group {
            nodes,
            replicas: count,
            directory,
        };
        let admin = group.admin(0).await;
        let users = "CREATE USER demo PASSWORD 'demo1234'";
        admin.batch_execute(users).await.expect("the user is new");
        let database = "CREATE DATABASE company OWNER demo";
        admin.batch_execute(database).await.expect("it is new");
        let everywhere = "CALL pyql.set_placement(5, -1, database => 'company')";
        admin.batch_execute(everywhere).await.expect("it is valid");
        let demo = group.nodes[0].client().await;
        let sample = format!("BEGIN; {TABLES} {ROWS} COMMIT");
        demo.batch_execute(&sample).await.expect("it is new");
        group.is_whole().await;
        group
    }

    pub(crate) async fn admin(&self, node: usize) -> tokio_postgres::Client {
        let login = self.nodes[node].client_as("admin", PASSWORD, "pyql");
        login.await.expect("the admin can log in")
    }

    /// Waits until all replicas are in sync.
    pub(crate) async fn is_whole(&self) {
        let states = "SELECT state FROM pyql.replicas WHERE state = 'in_sync'";
        eventually("all replicas are in sync", async || {
            for node in &self.nodes {
                let login = node.client_as("demo", "demo1234", "company").await;
                let client = login.map_err(|error| format!("{error:?}"))?;
                let rows = client.query(states, &[]).await;
                let count = rows.map_err(|error| format!("{error:?}"))?.len();
                if count != self.replicas {
                    return Err(format!("{count} of {}", self.replicas));
                }
            }
            Ok(())
        })
        .await;
    }
}

/// Asks for a token with which nodes and databases join on behalf of `admin`.
pub(crate) async fn join_token(node: &Sandbox) -> String {
    let url = format!("{}/auth/token/join", node.url());
    let request = http().get(url);
    let answer = request.basic_auth("admin", Some(PASSWORD)).send().await;
    let answer = answer.expect("the node answers").json().await;
    let answer: serde_json::Value = answer.expect("it is JSON");
    answer["join"].as_str().expect("a token").to_owned()
}

/// The flags with which a node joins the group at a URL as the admin.
pub(crate) fn join_flags(url: &str) -> Vec<String> {
    let flags = [
        "--peer=127.0.0.1:0",
        "--join",
        url,
        "--admin-password",
        PASSWORD,
    ];
    flags.map(str::to_owned).to_vec()
}
