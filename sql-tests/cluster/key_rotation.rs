//! After `pyql keys rotate`, the secrets on a removed node's disk open nothing.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use pyql_auth::ticket::Ticket;
use pyql_auth::token;
use pyql_base::runtime::Runtime;
use pyql_catalog::Catalog;
use pyql_catalog::group::Format;
use pyql_raft::StoppedLogs;
use pyql_rpc::joining::tls_client;
use pyql_rpc::keys::{CallerKeys, ExpectedPeer, Key};
use pyql_rpc::{Peers, Service, says_removed};
use pyql_types::id::NodeId;
use reqwest::RequestBuilder;
use serde_json::json;

use super::administration::{as_json, fails, pyql, remove_node, succeeds};
use super::changes::{data, under_load};
use crate::harness::agent::Agent;
use crate::harness::group::{Group, join_token};
use crate::harness::proxy::Proxy;
use crate::harness::query::run;
use crate::harness::sandbox::{Sandbox, http};
use crate::harness::wait::{REACH_MAX, eventually};

/// The secrets in the data directory of a stopped node.
struct StolenDisk(Arc<Catalog>);

impl StolenDisk {
    async fn read(data: &Path) -> StolenDisk {
        let logs = StoppedLogs::open(&Runtime::real(), &data.join("log"))
            .await
            .expect("it has a log");
        let catalog = logs.load(0).await.expect("it is intact").catalog();
        logs.close().await;
        StolenDisk(catalog)
    }

    fn cluster_key(&self) -> &[u8] {
        &self.0.token_key.as_ref().expect("it has the key").0
    }

    /// Whether a node accepts a forged admin token, join token and console session, and whether it
    /// still identifies itself with the stolen key.
    async fn opens_node(&self, node: &Sandbox) -> [bool; 4] {
        let admin = self.0.user_named("admin").expect("it has the users");
        let key = token::key_of(self.cluster_key(), admin.verifier.as_ref().expect("a hash"));
        let listed = *self.0.joins.tokens.keys().next().expect("a join token");
        let join = token::join_token(&key, admin.id, 0.0, listed, 0).expect("it is signed");
        let forever = token::service_token(&key, admin.id).expect("it is signed");
        let ticket = Ticket::new(admin.id, u32::MAX.into(), 1);
        let console = http()
            .get(format!("{}/console/node/status", node.url()))
            .header(
                "cookie",
                format!("{}={}", ticket.cookie_name(), ticket.signature(&key)),
            )
            .header("pyql-ticket", &ticket.0);
        let identity = Key::of_server(self.cluster_key()).expect("a key").public();
        let pinned = tls_client(REACH_MAX, ExpectedPeer::Key(identity), None).expect("a client");
        let probe = pinned.get(format!("https://127.0.0.1:{}/pyql/node", node.http));
        [
            accepts_token(node.http, "/pyql/checkup/node", &forever).await,
            accepts_token(node.http, "/cluster/pyql/join", &join).await,
            is_accepted(console).await,
            probe.send().await.is_ok(),
        ]
    }

    /// Whether an agent accepts calls to its replica, and the token that the nodes have logged.
    async fn opens_agent(&self, mirror: &Mirror) -> [bool; 2] {
        let keys = CallerKeys::new(&mirror.token, [self.cluster_key()]).expect("a key");
        let client = tls_client(REACH_MAX, ExpectedPeer::Anybody, Some(keys)).expect("a client");
        let call = client.post(format!("https://127.0.0.1:{}/replica", mirror.proxy.port));
        [
            call.send().await.is_ok(),
            accepts_token(mirror.proxy.port, "/internal/jobs", &mirror.token).await,
        ]
    }
}

async fn is_accepted(request: RequestBuilder) -> bool {
    let response = request.send().await.expect("it answers");
    assert!(
        matches!(response.status().as_u16(), 200 | 401),
        "{response:?}"
    );
    response.status().is_success()
}

async fn accepts_token(port: u16, path: &str, token: &str) -> bool {
    let request = http().get(format!("http://127.0.0.1:{port}{path}"));
    is_accepted(request.header("Authentication", format!("Token {token}"))).await
}

/// Creates an API key of the user `demo`. Returns its text, or else the refusal.
pub(super) async fn create_api_key(node: &Sandbox, name: &str) -> Result<String, String> {
    let request = http().post(format!("{}/auth/api-keys", node.url()));
    let request = request.basic_auth("demo", Some("demo1234"));
    let response = request.json(&json!({ "name": name })).send().await;
    let body: serde_json::Value = response.expect("it answers").json().await.expect("JSON");
    let key = body["key"].as_str().map(str::to_owned);
    key.ok_or_else(|| body.to_string())
}

pub(super) async fn accepts_api_key(node: &Sandbox, key: &str) -> bool {
    let request = http().get(format!("{}/cluster/company/tables", node.url()));
    let response = request.bearer_auth(key).send().await;
    response.expect("it answers").status().is_success()
}

/// An external replica, whose address stays the same when its agent restarts.
struct Mirror {
    name: &'static str,
    agent: Option<Agent>,
    proxy: Arc<Proxy>,
    /// The token with which it has last joined.
    token: String,
}

impl Mirror {
    async fn start(group: &Group, name: &'static str) -> Mirror {
        let mut mirror = Mirror {
            name,
            agent: None,
            proxy: Proxy::to(1).await,
            token: String::new(),
        };
        mirror.restart(group).await;
        mirror.join(group).await;
        mirror
    }

    async fn restart(&mut self, group: &Group) {
        self.agent = None;
        let data = data(group, self.name);
        let login = ["--local-user=demo", "--local-password=demo1234"];
        let mut agent = Agent::start(&format!("sqlite:{}.db", data.display()), &data, &login);
        agent.says("is ready").await.expect("it starts");
        let said = agent.log.text();
        let port = said
            .split_once("://127.0.0.1:")
            .and_then(|(_, rest)| rest.split('/').next()?.parse().ok());
        self.proxy
            .diverted
            .store(port.expect("it prints its port"), SeqCst);
        self.agent = Some(agent);
    }

    async fn join(&mut self, group: &Group) {
        let address = format!("127.0.0.1:{}", self.proxy.port);
        let request = http().get(format!("http://{address}/auth/token/local"));
        let response = request.basic_auth("demo", Some("demo1234")).send().await;
        let body: serde_json::Value = response.expect("it answers").json().await.expect("JSON");
        self.token = body["PYQL_LOCAL_SERVICE_TOKEN"]
            .as_str()
            .expect("a token")
            .into();
        let call = format!("CALL pyql.join('{address}', '{}')", self.token);
        run(&group.nodes[1].client().await, &call).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by ./test"]
async fn rotation_locks_out_the_disk_of_a_removed_node() {
    let mut group = Group::start(4).await;
    let mut running = Mirror::start(&group, "running").await;
    let mut absent = Mirror::start(&group, "absent").await;
    let old_token = join_token(&group.nodes[0]).await;
    let api_key = create_api_key(&group.nodes[3], "app").await.expect("a key");
    let mut removed = group.nodes.remove(3);
    remove_node(&group.nodes[0], 4).await;
    removed.kill();
    group.replicas = 5;
    group.is_whole().await;
    let disk = StolenDisk::read(removed.data()).await;
    assert_eq!(disk.opens_node(&group.nodes[0]).await, [true; 4]);
    assert_eq!(disk.opens_agent(&running).await, [true; 2]);
    let peers = Peers::open(removed.data(), &Runtime::real()).expect("it has its certificate");
    peers.learn(&disk.0.reachable());
    eventually("the certificate is refused", async || {
        let called = peers.call(NodeId(1), Service::Catalog, Vec::new()).await;
        called.is_err_and(|error| says_removed(&error))
    })
    .await;

    // One node and one agent miss two rotations.
    absent.agent = None;
    assert!(group.nodes[2].terminate());
    under_load(group.nodes[1].client().await, async {
        fails(
            &group.nodes[1],
            "keys rotate --yes --user demo --password demo1234",
            "needs an admin",
        );
        for node in &group.nodes[..2] {
            fails(node, "keys rotate --yes", "1 of 2 agents");
        }
    })
    .await;
    assert_eq!(disk.opens_agent(&running).await, [false; 2]);

    // They return, and another leader hands the key over.
    group.nodes[2].restart();
    group.replicas = 4;
    group.is_whole().await;
    group.nodes[0].kill();
    eventually("the API key has survived", async || {
        accepts_api_key(&group.nodes[2], &api_key).await
    })
    .await;
    absent.restart(&group).await;
    running.restart(&group).await;
    eventually("all agents have switched", async || {
        pyql(&group.nodes[2], "keys status").0 == Some(0)
    })
    .await;
    group.nodes[0].restart();
    group.replicas = 5;
    group.is_whole().await;
    assert_eq!(as_json(&group.nodes[0], "keys status")["rotations"], 2);
    let fresh = succeeds(&group.nodes[0], "tokens login");
    for node in &group.nodes {
        assert_eq!(disk.opens_node(node).await, [false; 4]);
        assert!(accepts_token(node.http, "/pyql/checkup/node", fresh.trim()).await);
    }
    assert_eq!(disk.opens_agent(&running).await, [false; 2]);
    assert_eq!(disk.opens_agent(&absent).await, [false; 2]);

    // An agent's new token works for applications, and for joining again.
    running.join(&group).await;
    assert_eq!(disk.opens_agent(&running).await, [false, true]);
    run(&group.nodes[0].client().await, "DELETE FROM numbers").await;
    group.is_whole().await;
    old_join_token_is_not_used(&group, &mut absent, &old_token).await;
    older_key_is_ignored(&mut group, &mut running, &disk).await;
}

async fn old_join_token_is_not_used(group: &Group, mirror: &mut Mirror, old: &str) {
    let data = data(group, mirror.name);
    let url = group.nodes[0].url();
    let new = join_token(&group.nodes[0]).await;
    for (token, said) in [
        (old, "from before a key rotation"),
        (new.as_str(), "It joined"),
    ] {
        mirror.agent = None;
        let flags = [
            "--database=company",
            "--cluster-svc",
            &url,
            "--join-token",
            token,
        ];
        let agent = Agent::start(&format!("sqlite:{}.db", data.display()), &data, &flags);
        mirror
            .agent
            .insert(agent)
            .says(said)
            .await
            .expect("it starts");
    }
}

/// Calls an agent as a node does that has applied only the first step of a rotation.
async fn older_key_is_ignored(group: &mut Group, mirror: &mut Mirror, old: &StolenDisk) {
    mirror.restart(group).await;
    assert!(group.nodes[1].terminate());
    let current = StolenDisk::read(group.nodes[1].data()).await;
    let secrets = [old.cluster_key(), current.cluster_key()];
    let keys = CallerKeys::new(&mirror.token, secrets).expect("two keys");
    let older = keys.pairing_key().expect("the first key").to_owned();
    let client = tls_client(REACH_MAX, ExpectedPeer::Anybody, Some(keys)).expect("a client");
    let call = client
        .post(format!("https://127.0.0.1:{}/replica", mirror.proxy.port))
        .header("pyql-format", Format::own().0)
        .header("pyql-pairing-key", older)
        .header("pyql-key-rotations", "1");
    // The call is empty. A change of the key would result in 421.
    assert_eq!(
        call.send().await.expect("it answers").status().as_u16(),
        400
    );
    assert_eq!(old.opens_agent(mirror).await, [false, true]);
}
