//! The leader of three proxies is killed, frozen or cut off while it works in a server.

use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;

use futures::future::join_all;
use tokio_postgres::Client;

use super::proxies::{Three, complete};
use super::proxy::{Server, directly, insert, port, try_directly};
use super::{Kind, SLEEPERS, refused};
use crate::cluster::faults::network;
use crate::harness::proxied::Proxied;
use crate::harness::proxy::Proxy;
use crate::harness::query::{answer, becomes};
use crate::harness::sampling::rotate;
use crate::harness::tests;
use crate::harness::wait::eventually;

/// A large transaction, a schema change and a commit, each with a query for its effect.
const WORKS: [(&str, (&str, &str)); 3] = [
    (
        "INSERT INTO items (name) SELECT 'large' FROM generate_series(1, 5000)",
        ("SELECT count(*) FROM items WHERE name = 'large'", "5000"),
    ),
    (
        "ALTER TABLE items ADD price int DEFAULT 2",
        ("SELECT sum(price) FROM items", "10002"),
    ),
    (
        "UPDATE items SET price = price + 1 WHERE id = 1",
        ("SELECT sum(price) FROM items", "10003"),
    ),
];

/// Makes the next schema change in a PostgreSQL database slow, and only that one.
const PAUSE_ONCE: &str = "CREATE SCHEMA test; CREATE SEQUENCE test.changes;
    CREATE FUNCTION test.pause() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER
    AS $$ BEGIN IF nextval('test.changes') = 1 THEN PERFORM pg_sleep(3); END IF; END $$;
    CREATE EVENT TRIGGER pause ON ddl_command_end WHEN TAG IN ('CREATE TABLE') EXECUTE FUNCTION test.pause();
    ALTER EVENT TRIGGER pause ENABLE ALWAYS";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Killed,
    Frozen,
    /// It reaches the servers and its clients, but no other proxy. Each proxy needs a host for that.
    CutOff,
}

/// Three proxies in front of a source and a mirror on one server.
struct Stage {
    three: Three,
    urls: Vec<String>,
    server: Server,
}

impl Stage {
    async fn start(kind: Kind, fault: Fault) -> Stage {
        let server = Server::start(kind).await;
        let urls = vec![server.shop().await, server.create("copy").await];
        let three = if fault == Fault::CutOff {
            on_hosts(&urls).await
        } else {
            Three::start(|_| urls.clone(), &[]).await
        };
        Stage {
            three,
            urls,
            server,
        }
    }

    fn begin(&self, fault: Fault, leader: usize) {
        match fault {
            Fault::Killed => self.three.0[leader].signal("-KILL"),
            Fault::Frozen => self.three.0[leader].signal("-STOP"),
            Fault::CutOff => network::cut(&[network::from(leader), network::to(leader)]),
        }
    }

    /// Checks that the other proxies have both databases, although the old leader may still hold its
    /// sessions open. Then ends the fault, and checks an answer everywhere.
    async fn end(
        &mut self,
        fault: Fault,
        (leader, old_session): (usize, Client),
        (check, done): (&str, &str),
    ) {
        let client = self.three.0[(leader + 1) % 3].client().await;
        becomes(&client, "UPDATE items SET name = 'a' WHERE id = 1", "").await;
        becomes(
            &client,
            "SELECT state FROM pyql.replicas",
            "in_sync in_sync",
        )
        .await;
        if fault == Fault::Frozen {
            self.three.0[leader].signal("-CONT");
        }
        let seen = answer(&old_session, check).await;
        let has_failed = ["57P01", "57P03", "connection closed"].contains(&seen.as_str());
        assert!(
            seen == done || has_failed,
            "the old leader has answered {seen}"
        );
        match fault {
            Fault::Killed => self.three.0[leader].restart().await,
            Fault::Frozen => {}
            Fault::CutOff => self.end_partition().await,
        }
        self.three.await_health().await;
        for url in &self.urls {
            assert_eq!(directly(url, check).await, done, "{check}");
        }
    }

    /// A proxy can serve before it reaches both others again. If the next fault began then, that proxy
    /// would find itself cut off, and close the connections of its clients.
    async fn end_partition(&self) {
        network::cut(&[]);
        for proxy in &self.three.0 {
            eventually("each proxy reaches the others", async || {
                proxy.metrics().await.contains("\npyql_nodes_missing 0\n")
            })
            .await;
        }
    }

    async fn interrupt_write(&mut self, fault: Fault, write: &str, effect: (&str, &str)) {
        let is_writing = match self.server {
            Server::Postgres(_) => {
                "SELECT count(*) FROM pg_stat_activity WHERE backend_xid IS NOT NULL"
            }
            _ => {
                "SELECT count(*) FROM information_schema.processlist WHERE info RLIKE '^(INSERT|ALTER|UPDATE)'"
            }
        };
        let leader = self.three.leader().await;
        let old_session = self.three.0[leader].client().await;
        let client = self.three.0[(leader + 1) % 3].client().await;
        let mut writing = std::pin::pin!(answer(&client, write));
        let begun = async { while directly(&self.urls[0], is_writing).await == "0" {} };
        let early = tokio::select! {
            outcome = &mut writing => Some(outcome),
            () = begun => None,
        };
        self.begin(fault, leader);
        let outcome = match early {
            Some(outcome) => outcome,
            None => writing.await,
        };
        complete(&client, write, outcome, effect).await;
        self.end(fault, (leader, old_session), effect).await;
    }

    /// The mirror loses its table, and the leader fails while it creates that table again.
    async fn interrupt_copy(&mut self, fault: Fault) {
        let admin = format!(
            "postgres://test@127.0.0.1:{}/copy",
            self.server.postgres().port
        );
        let leader = self.three.leader().await;
        let old_session = self.three.0[leader].client().await;
        directly(&admin, &format!("{PAUSE_ONCE}; DROP TABLE items")).await;
        becomes(&old_session, "UPDATE items SET price = 4 WHERE id = 1", "").await;
        eventually("the copy has begun", async || {
            directly(&admin, SLEEPERS).await == "1"
        })
        .await;
        self.begin(fault, leader);
        let effect = ("SELECT count(*), sum(price) FROM items", "5001 10004");
        eventually("the mirror is copied", async || {
            try_directly(&self.urls[1], effect.0).await.as_deref() == Ok(effect.1)
        })
        .await;
        self.end(fault, (leader, old_session), effect).await;
    }

    /// The last proxy has no majority, and so no writer that the release could notice.
    async fn release(mut self) {
        let proxies = &mut self.three.0;
        proxies[0].kill();
        let data = format!("--data={}", proxies[1].data().display());
        refused(proxies[1].release(&[&data]), "Other proxies still run");
        proxies[2].kill();
        proxies[1].release(&[&data]).expect("it is released");
        directly(&self.urls[0], &insert("direct")).await;
    }
}

/// Starts each proxy on the host with its number. They reach the server through the router.
async fn on_hosts(urls: &[String]) -> Three {
    // A failure on the previous engine may have left a partition.
    network::cut(&[]);
    let router = SocketAddr::from(([10, 7, 0, 1], port(&urls[0])));
    Proxy::at(router, router.port()).await;
    let [source, mirror] = [0, 1].map(|at| urls[at].replace("127.0.0.1", "10.7.0.1"));
    let http = |host: usize| format!("{}:808{host}", network::address(host));
    let scripts = crate::directory();
    let start = async |host: usize| {
        let program = scripts.path().join(host.to_string());
        let script = format!(
            "#!/bin/sh\nexec nsenter --net=/run/netns/host{host} {} \"$@\"",
            crate::program()
        );
        std::fs::write(&program, script).expect("it is written");
        std::fs::set_permissions(&program, PermissionsExt::from_mode(0o755)).expect("it exists");
        let flags = [
            format!("--proxies={}", [0, 1, 2].map(http).join(",")),
            format!("--http={}", http(host)),
            format!("--peer={}:7433", network::address(host)),
            format!("--pg={}:5433", network::address(host)),
        ];
        let flags = flags.each_ref().map(String::as_str);
        let program = program.to_string_lossy();
        let started = Proxied::try_start_program(&program, &source, &[&mirror], &flags).await;
        started.expect("it starts")
    };
    let three = Three(join_all([0, 1, 2].map(&start)).await);
    three.await_health().await;
    three
}

async fn leader_fails(kind: Kind, fault: Fault) {
    let mut stage = Stage::start(kind, fault).await;
    for (write, effect) in WORKS {
        stage.interrupt_write(fault, write, effect).await;
    }
    if kind == Kind::Postgres {
        stage.interrupt_copy(fault).await;
    }
    stage.release().await;
}

tests! {
    #![ignore = "run by ./test"]
    three_proxies_survive_a_killed_leader: rotate(Kind::SERVERS, async |kind| leader_fails(kind, Fault::Killed).await),
    three_proxies_survive_a_frozen_leader: rotate(Kind::SERVERS, async |kind| leader_fails(kind, Fault::Frozen).await),
}

#[test]
#[ignore = "run by ./test"]
fn three_proxies_survive_a_leader_that_is_cut_off() {
    let scenario = async || {
        let cut_off = async |kind| leader_fails(kind, Fault::CutOff).await;
        crate::report(&rotate(Kind::SERVERS, cut_off));
    };
    assert!(network::run(
        "a partition of three proxies".to_owned(),
        scenario
    ));
}
