//! Three proxies with the same flags: their start, their servers, and copies of a proxy's directory.

use std::net::{SocketAddr, TcpListener};
use std::process::Command;
use std::sync::atomic::Ordering::SeqCst;

use futures::future::join_all;
use pyql_base::platform::testing::private_loopback;
use tokio_postgres::Client;

use super::proxy::{NAMES, Server, directly, insert, port, try_directly, with_port};
use super::{Kind, output, refused};
use crate::cluster::upgrades::previous_program;
use crate::harness::group::PASSWORD;
use crate::harness::proxied::{Proxied, proxy_command};
use crate::harness::proxy::Proxy;
use crate::harness::query::{answer, becomes, run};
use crate::harness::sampling::rotate;
use crate::harness::sandbox::has_logged;
use crate::harness::tests;
use crate::harness::wait::eventually;

const VOTERS: &str =
    "SELECT count(*) FROM pyql.members WHERE cluster = 'shop' AND state IN ('leader', 'follower')";

/// The flags of each of three proxies, which differ only because they share a machine.
/// The first proxy founds the cluster.
fn flags_of_three() -> Vec<Vec<String>> {
    let bind = |_| TcpListener::bind(private_loopback(83)).expect("a port is free");
    let listeners: Vec<_> = (0..6).map(bind).collect();
    let mut addresses: Vec<_> = listeners.iter().flat_map(TcpListener::local_addr).collect();
    addresses.sort_by_key(SocketAddr::to_string);
    let (rest, peers) = addresses.split_at(3);
    let list: Vec<_> = rest.iter().map(SocketAddr::to_string).collect();
    let flags = |(http, peer): (&SocketAddr, &SocketAddr)| {
        vec![
            format!("--proxies={}", list.join(",")),
            format!("--http={http}"),
            format!("--peer={peer}"),
        ]
    };
    rest.iter().zip(peers).map(flags).collect()
}

async fn try_start(urls: &[String], flags: &[String]) -> Result<Proxied, String> {
    let mirrors: Vec<_> = urls[1..].iter().map(String::as_str).collect();
    let flags: Vec<_> = flags.iter().map(String::as_str).collect();
    Proxied::try_start(&urls[0], &mirrors, &flags).await
}

pub(crate) struct Three(pub(crate) Vec<Proxied>);

impl Three {
    /// Starts all proxies at once. `urls` returns the source and the mirrors of each.
    pub(crate) async fn start(urls: impl Fn(usize) -> Vec<String>, more: &[String]) -> Three {
        let flags = flags_of_three()
            .into_iter()
            .map(|own| [&own[..], more].concat());
        let all: Vec<_> = (0..3).map(urls).zip(flags).collect();
        let started = join_all(all.iter().map(|(urls, flags)| try_start(urls, flags))).await;
        let three = Three(
            started
                .into_iter()
                .map(|own| own.expect("it starts"))
                .collect(),
        );
        three.await_health().await;
        three
    }

    pub(super) async fn await_health(&self) {
        for proxy in &self.0 {
            becomes(&proxy.admin().await, VOTERS, "3").await;
            proxy.await_sync().await;
        }
    }

    /// The position of the proxy that leads the database.
    pub(crate) async fn leader(&self) -> usize {
        let admin = self.0[0].admin().await;
        let sql = "SELECT address FROM pyql.nodes JOIN pyql.clusters ON leader = nodes.id WHERE clusters.name = 'shop'";
        eventually("a proxy leads", async || {
            let address = answer(&admin, sql).await;
            let is_at = |proxy: &Proxied| address.ends_with(&format!(":{}", proxy.http));
            self.0.iter().position(is_at).ok_or(address.clone())
        })
        .await
    }
}

/// Repeats a write that may have been interrupted, until it has had its effect exactly once.
pub(super) async fn complete(
    client: &Client,
    write: &str,
    outcome: String,
    (check, done): (&str, &str),
) {
    let mut outcome = outcome;
    eventually(write, async || {
        let found = answer(client, check).await;
        if found == "57P03" || outcome.is_empty() {
            assert!(
                found == "57P03" || found == done,
                "{write} was lost: {found}"
            );
        } else if found != done {
            outcome = answer(client, write).await;
        } else {
            assert_eq!(
                outcome, "08007",
                "{write} has failed, and has had an effect"
            );
        }
        if found == done { Ok(()) } else { Err(found) }
    })
    .await;
}

/// A leader that loses its way to a server lets another proxy keep that server in sync.
async fn cut_off_from_a_server() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    let mirror = server.create("copy").await;
    // The URLs name the same server, which each proxy reaches over a link of its own.
    let mut links = vec![Proxy::at(private_loopback(84), port(&mirror)).await];
    for host in [85, 86] {
        let address = SocketAddr::new(private_loopback(host).ip(), links[0].port);
        links.push(Proxy::at(address, port(&mirror)).await);
    }
    let linked = with_port(&mirror, links[0].port);
    let urls = |number| {
        vec![
            source.clone(),
            format!("{linked}?hostaddr=127.0.0.{}", 84 + number),
        ]
    };
    let three = Three::start(urls, &[]).await;
    for name in ["b", "c"] {
        let leader = three.leader().await;
        let client = three.0[(leader + 1) % 3].client().await;
        links[leader].is_cut.store(true, SeqCst);
        let outcome = answer(&client, &insert(name)).await;
        let check = format!("SELECT count(*) FROM items WHERE name = '{name}'");
        complete(&client, &insert(name), outcome, (&check, "1")).await;
        three.0[leader].await_sync().await;
        assert_ne!(three.leader().await, leader);
        assert_eq!(directly(&mirror, &check).await, "1");
        let http = three.0[leader].http;
        let url = format!("--url={}:{http}", private_loopback(83).ip());
        let finding = format!(":{http}) cannot connect to");
        eventually("doctor names the proxy that is cut off", async || {
            let arguments = ["doctor", &url, "--user=admin", "--password", PASSWORD];
            match output(Command::new(crate::program()).args(arguments)) {
                Err(report) if report.contains(&finding) => Ok(()),
                Ok(report) | Err(report) => Err(report),
            }
        })
        .await;
        links[leader].is_cut.store(false, SeqCst);
    }
}

async fn growth() {
    let server = Server::start(Kind::Postgres).await;
    let urls = [server.shop().await, server.create("copy").await];
    let mut first = try_start(&urls, &[]).await.expect("it starts");
    let file = "SELECT pg_relation_filenode('items')";
    let before = directly(&urls[1], file).await;
    let flags = flags_of_three();
    first.flags.extend(flags[2].clone());
    first.restart().await;
    run(&first.client().await, &insert("b")).await;

    refused(
        try_start(&urls[..1], &flags[0]).await.map(|own| own.url()),
        "have other databases",
    );
    let file_url = ["sqlite:shop.db".to_owned()];
    refused(
        try_start(&file_url, &flags[0]).await.map(|own| own.url()),
        "belongs to one machine",
    );
    let mut three = Three(vec![first]);
    for flags in &flags[..2] {
        three
            .0
            .push(try_start(&urls, flags).await.expect("it joins"));
    }
    three.await_health().await;
    assert_eq!(
        answer(&three.0[1].client().await, "CREATE DATABASE other").await,
        "0A000"
    );

    let is_list = |flag: &String| flag.starts_with("--proxies");
    let with_list = three.0[2].flags.clone();
    three.0[2].flags.retain(|flag| !is_list(flag));
    let restarted = three.0[2].try_restart().await;
    refused(restarted.map(|()| String::new()), "--proxies is missing");
    three.0[2].flags = with_list;
    three.0[2].restart().await;
    three.await_health().await;

    // A proxy that has lost its directory joins again, and founds no second cluster.
    three.0[0].kill();
    let client = three.0[1].client().await;
    becomes(&client, NAMES, "a b").await;
    std::fs::remove_dir_all(three.0[0].data()).expect("it is removed");
    three.0[0].restart().await;
    becomes(&three.0[0].client().await, &insert("c"), "").await;
    assert_eq!(answer(&client, NAMES).await, "a b c");
    three.0[0].await_sync().await;
    assert_eq!(directly(&urls[1], file).await, before);
}

async fn growth_after_an_upgrade() {
    let server = Server::start(Kind::Postgres).await;
    let urls = [server.shop().await];
    let first = Proxied::try_start_program(&previous_program(), &urls[0], &[], &[]).await;
    let mut first = first.expect("the previous release starts");
    run(&first.client().await, &insert("b")).await;
    let flags = flags_of_three();
    first.flags.extend(flags[2].clone());
    first.restart().await;
    let mut three = Three(vec![first]);
    for flags in &flags[..2] {
        three
            .0
            .push(try_start(&urls, flags).await.expect("it joins"));
    }
    three.await_health().await;
    three.0[0].kill();
    let client = three.0[1].client().await;
    becomes(&client, NAMES, "a b").await;
    run(&client, "ALTER TABLE items ADD price int").await;
    run(&client, &insert("c")).await;
    assert_eq!(directly(&urls[0], NAMES).await, "a b c");
}

/// The proxies get a mirror one after the other, and a later leader repairs it.
async fn new_mirror() {
    let server = Server::start(Kind::Postgres).await;
    let source = server.shop().await;
    let mirror = server.create("copy").await;
    let mut three = Three::start(|_| vec![source.clone()], &[]).await;
    let first = (three.leader().await + 1) % 3;
    for number in [first, first + 1, first + 2] {
        let proxy = &mut three.0[number % 3];
        proxy.databases.push(format!("--mirror={mirror}"));
        proxy.terminate();
        proxy.restart().await;
        proxy.await_sync().await;
    }
    three.await_health().await;
    assert_eq!(directly(&mirror, NAMES).await, "a");

    let leader = three.leader().await;
    three.0[leader].kill();
    directly(&mirror, "DROP TABLE items").await;
    let client = three.0[(leader + 1) % 3].client().await;
    becomes(&client, &insert("b"), "").await;
    eventually("the mirror is repaired", async || {
        try_directly(&mirror, NAMES).await.as_deref() == Ok("a b")
    })
    .await;
    let clone = answer(&client, "CREATE DATABASE other TEMPLATE shop").await;
    assert_eq!(clone, "0A000");
}

/// A proxy that has only just started, and has never led, refills the source.
async fn emptied_source() {
    let server = Server::start(Kind::Postgres).await;
    let urls = vec![server.shop().await, server.create("copy").await];
    let mut three = Three::start(|_| urls.clone(), &[]).await;
    let leader = three.leader().await;
    three.0[leader].kill();
    let empty = "DROP SCHEMA pyql CASCADE; DROP TABLE items";
    eventually(empty, async || try_directly(&urls[0], empty).await).await;
    let proxy = &three.0[(leader + 1) % 3];
    let client = proxy.client().await;
    let state = "SELECT state FROM pyql.replicas WHERE role = 'source'";
    becomes(&client, state, "quarantined").await;
    becomes(&client, "CALL pyql.repair_source()", "").await;
    proxy.await_sync().await;
    assert_eq!(directly(&urls[0], NAMES).await, "a");
}

/// The proxy that refills the source has never seen the source's tables, nor its endpoint id.
async fn new_proxy_refills(kind: Kind) -> Vec<String> {
    let server = Server::start(kind).await;
    let urls = [server.shop().await, server.create("copy").await];
    let mut flags = flags_of_three();
    let started = join_all(flags[..2].iter().map(|flags| try_start(&urls, flags))).await;
    let mut proxies: Vec<_> = started.into_iter().flatten().collect();
    let [first, second] = &proxies[..] else {
        panic!("two proxies start");
    };
    let client = first.client().await;
    run(&client, "ALTER TABLE items ADD price int DEFAULT 7").await;
    let empty = match kind {
        Kind::Postgres => "DROP SCHEMA pyql CASCADE; DROP TABLE items",
        _ => "DROP DATABASE shop; CREATE DATABASE shop",
    };
    eventually(empty, async || try_directly(&urls[0], empty).await).await;
    let state = "SELECT state FROM pyql.replicas WHERE role = 'source'";
    becomes(&client, state, "quarantined").await;

    let unforced = try_start(&urls, &flags[2]).await;
    refused(unforced.map(|own| own.url()), "add --force");
    flags[2].push("--force".to_owned());
    let third = Proxied::try_launch(crate::program(), &urls[0], &[&urls[1]], &flags[2]).await;
    let third = third.expect("it joins");
    let admin = second.admin().await;
    becomes(&admin, VOTERS, "3").await;
    let of_third = format!(
        "SELECT id FROM pyql.nodes WHERE address LIKE '%:{}'",
        third.http
    );
    let node = answer(&admin, &of_third).await;
    becomes(
        &admin,
        &format!("CALL pyql.move_leader({node}, 'shop')"),
        "",
    )
    .await;
    proxies.push(third);
    let three = Three(proxies);
    eventually("the new proxy leads", async || three.leader().await == 2).await;
    becomes(&client, "CALL pyql.repair_source()", "").await;
    three.await_health().await;
    assert_eq!(directly(&urls[0], "SELECT price FROM items").await, "7");
    assert_eq!(
        answer(&client, "SELECT count(*) FROM pyql.replicas").await,
        "2"
    );
    Vec::new()
}

/// A node without URLs may win an election, since it can have the longest log. It does not stay the leader.
async fn node_without_urls() {
    let server = Server::start(Kind::Postgres).await;
    let urls = [server.shop().await, server.create("copy").await];
    let flags = flags_of_three();
    let started = join_all(flags[..2].iter().map(|flags| try_start(&urls, flags))).await;
    let proxies = Three(started.into_iter().flatten().collect());
    let directory = crate::directory();
    let _node = proxies.0[0].add_node(directory.path());
    proxies.await_health().await;
    let admin = proxies.0[0].admin().await;
    becomes(&admin, "CALL pyql.move_leader(3, 'shop')", "").await;
    eventually("the node passes the leadership on", async || {
        has_logged("another proxy reaches a database server")
    })
    .await;
    run(&proxies.0[1].client().await, &insert("b")).await;
    assert_eq!(directly(&urls[1], NAMES).await, "a b");
    assert!(!has_logged("out of sync"));
}

async fn copied_directory() {
    let mut servers = [
        Server::start(Kind::Postgres).await,
        Server::start(Kind::Postgres).await,
    ];
    let urls = [servers[0].shop().await, servers[1].create("copy").await];
    let mut proxy = try_start(&urls, &[]).await.expect("it starts");
    proxy.terminate();
    let directory = crate::directory();
    let copy = directory.path().join("copy");
    output(Command::new("cp").arg("-a").arg(proxy.data()).arg(&copy)).expect("it is copied");
    proxy.restart().await;
    becomes(&proxy.client().await, NAMES, "a").await;

    let data = format!("--data={}", copy.display());
    let start_copy = |more: &[&str]| {
        let fixed = [
            "--db",
            &urls[0],
            "--mirror",
            &urls[1],
            &data,
            "--admin-password",
            PASSWORD,
        ];
        proxy_command(&[&fixed[..], more].concat())
    };
    refused(start_copy(&["--force"]), "another proxy still writes");
    // The copy cannot tell a server that is down from a partition, in which the original has that server.
    proxy.kill();
    servers[0].postgres().stop("-INT").await;
    refused(start_copy(&[]), "cannot be asked whether the original");

    // A directory that was only moved to another disk serves once it has seen all databases.
    servers[0].postgres().wait();
    std::fs::remove_dir_all(proxy.data()).expect("it is removed");
    output(Command::new("cp").arg("-a").arg(&copy).arg(proxy.data())).expect("it is copied");
    proxy.restart().await;
    servers[1].postgres().stop("-INT").await;
    proxy.restart().await;
}

tests! {
    #![ignore = "run by ./test"]
    leader_that_is_cut_off_from_a_server_transfers_the_leadership: cut_off_from_a_server().await,
    three_proxies_add_and_repair_a_mirror: new_mirror().await,
    proxy_that_has_never_led_refills_an_emptied_source: emptied_source().await,
    new_proxy_refills_an_emptied_source_from_the_log: rotate(Kind::SERVERS, new_proxy_refills),
    node_without_urls_passes_the_leadership_to_a_proxy: node_without_urls().await,
    one_proxy_grows_to_three_proxies_without_a_copy: growth().await,
    copy_of_a_proxys_directory_does_not_serve_beside_the_original: copied_directory().await,
}

tests! {
    #![ignore = "run by ./test all"]
    upgraded_proxy_grows_to_three_proxies_nightly: growth_after_an_upgrade().await,
}
