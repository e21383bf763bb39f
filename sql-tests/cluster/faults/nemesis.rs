//! The faults. Each lasts until the nodes that it spares have served all their clients.

use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, SystemTime};

use futures::future::try_join_all;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;

use super::connection::{CLOSED, DATABASE, ask, column, connect, require, until};
use super::load::{Load, numbers};
use super::network::{LARGE, calls, cut, from, to};
use super::proxy::Proxy;
use super::stage::{self, ENDPOINT, GUEST, NODES, Stage};
use super::{power, slow_disk};

/// The time after which every node has noticed a fault and all leases have ended.
const NOTICED: Duration = Duration::from_millis(1500);

/// Locks a row that the clients do not use.
const LOCK: &str = "UPDATE register SET v = v + 1 WHERE k = 1";

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Fault {
    Kill,
    Pause,
    TwoLeadersPause,
    Partition,
    OneWay,
    Ring,
    CutLink,
    LargePackets,
    SlowLeader,
    BadLinks,
    ClockJumps,
    FullDisk,
    KillAll,
    PowerLoss,
    FlippedBits,
    HiddenEndpoint,
    RollingRestart,
    Upgrade,
}

impl Fault {
    /// The errors that clients may get.
    pub(super) fn errors(self) -> &'static [&'static str] {
        match self {
            Fault::RollingRestart | Fault::Upgrade => &["40001", "40P01", "57P01", "57P03", CLOSED],
            Fault::FullDisk => &["40001", "40P01", "57P01", "57P03", CLOSED, "08007", "53100"],
            _ => &["40001", "40P01", "57P01", "57P03", CLOSED, "08007"],
        }
    }
}

pub(super) struct Nemesis<'a> {
    fault: Fault,
    stage: &'a Stage,
    loads: &'a [Arc<Load>],
    proxy: Option<Arc<Proxy>>,
    random: StdRng,
}

fn others(node: usize) -> [usize; 2] {
    [1, 2].map(|step| (node + step) % NODES.len())
}

/// Locks the files of replicas, so that they are out of sync although their nodes have the log.
async fn take_out_replicas(nodes: [usize; 2]) -> Result<Vec<rusqlite::Connection>, String> {
    let lock = |node| {
        let file = rusqlite::Connection::open(crate::harness::replicas::file(
            &stage::disk(node).join("data"),
            0,
        ))?;
        file.execute_batch("BEGIN IMMEDIATE").map(|()| file)
    };
    let locks: Result<_, _> = nodes.into_iter().map(lock).collect();
    until("two replicas are out of sync", async || {
        let out = ask(
            nodes[0],
            DATABASE,
            "SELECT id FROM pyql.replicas WHERE state <> 'in_sync'",
        )
        .await?;
        require(out.len() >= 2, out)
    })
    .await?;
    locks.map_err(|error| error.to_string())
}

/// Damages a row in the replicas of a node, and reads it there until the damage is gone.
async fn flip_bits(node: usize) -> Result<(), String> {
    let create =
        "DROP TABLE IF EXISTS flipped; CREATE TABLE flipped AS SELECT repeat('ab', 9) AS v";
    until("a row is written", async || {
        ask(node, DATABASE, create).await
    })
    .await?;
    let files = || {
        let all = stage::disk(node)
            .join("data/replicas")
            .read_dir()
            .into_iter()
            .flatten();
        let paths = all.flatten().map(|entry| entry.path());
        paths.filter(|path| path.extension().is_some_and(|extension| extension == "db"))
    };
    let text = "ab".repeat(9);
    let inode = |path: &std::path::Path| path.metadata().map(|metadata| metadata.ino()).ok();
    let mut damaged: Vec<_> = files().map(|path| (inode(&path), path)).collect();
    damaged.retain(|file| crate::harness::replicas::flip_bits(&file.1, text.as_bytes()) > 0);
    until("the damaged replica is replaced", async || {
        let read = ask(node, DATABASE, "TABLE flipped").await?;
        assert_eq!(read.concat(), text);
        require(
            damaged.iter().all(|file| inode(&file.1) != file.0),
            &damaged,
        )
    })
    .await
}

impl<'a> Nemesis<'a> {
    /// Starts the group as the fault needs it.
    pub(super) async fn prepare(
        fault: Fault,
        stage: &'a Stage,
        loads: &'a [Arc<Load>],
    ) -> Result<Nemesis<'a>, String> {
        let proxy = if fault == Fault::BadLinks {
            Some(Proxy::start().await)
        } else {
            None
        };
        if fault == Fault::ClockJumps {
            NODES.into_iter().for_each(|node| stage::set_clock(node, 0));
        }
        if fault == Fault::Upgrade {
            stage.release.set(stage::Release::Previous);
        }
        if fault == Fault::SlowLeader {
            slow_disk::install();
        }
        stage.found().await?;
        if fault == Fault::CutLink {
            // The first node keeps leading the system group.
            ask(0, DATABASE, "CALL pyql.move_leader(2)").await?;
            stage::leader_among(&[1]).await?;
        }
        if stage.is_sharded {
            super::shards::found(stage).await?;
        }
        if fault == Fault::Upgrade {
            stage.release.set(stage::Release::Next);
        }
        if fault == Fault::HiddenEndpoint {
            stage.move_to_endpoint().await?;
        }
        Ok(Nemesis {
            fault,
            stage,
            loads,
            proxy,
            random: StdRng::seed_from_u64(crate::seed()),
        })
    }

    /// The node among [`NODES`] at which a fault of the leader aims. If databases move, the further
    /// nodes may lead all of them, and then it is the first node.
    async fn leader(&self) -> Result<usize, String> {
        if !self.stage.is_sharded {
            return stage::leader().await;
        }
        let leader = stage::leader_among(&stage::ALL_NODES).await?;
        Ok(if NODES.contains(&leader) {
            leader
        } else {
            NODES[0]
        })
    }

    /// Causes the fault, ends it, and waits until the group has healed.
    pub(super) async fn strike(&mut self, round: usize) -> Result<(), String> {
        self.wait_up_to(NOTICED / 2).await;
        let leader = self.leader().await?;
        let what = format!(
            "round {round} at {:.2?}, in which host {leader} leads",
            self.loads[0].now()
        );
        self.stage.note(&what);
        let struck = async {
            let caused = self.cause(round % 3, leader).await;
            cut(&[]);
            self.stage
                .note(&format!("the fault ends at {:.2?}", self.loads[0].now()));
            caused?;
            self.stage.is_whole().await?;
            self.are_served_by(&NODES).await
        };
        struck.await.map_err(|error| format!("{what}: {error}"))
    }

    async fn cause(&mut self, variant: usize, leader: usize) -> Result<(), String> {
        let stage = self.stage;
        let [next, last] = others(leader);
        let victim = if variant == 1 { next } else { leader };
        match (self.fault, variant) {
            (Fault::Kill, _) => {
                let locks = if variant == 2 {
                    take_out_replicas([next, last]).await?
                } else {
                    Vec::new()
                };
                let served = self
                    .without(victim, || {
                        stage.kill(&[victim]);
                        drop(locks);
                    })
                    .await;
                stage.start(victim, &[]);
                served
            }
            (Fault::Pause, _) => self.pause(victim).await,
            (Fault::TwoLeadersPause, _) => self.pause_in_turn(leader).await,
            (Fault::Partition, _) => self.isolate(victim, &[from(victim), to(victim)]).await,
            (Fault::OneWay, 0) => self.isolate(leader, &[to(leader)]).await,
            // The others can still call the leader.
            (Fault::OneWay, 1) => self.isolate(leader, &[from(leader) + &calls()]).await,
            (Fault::OneWay, _) => self.endure(&[to(next) + &calls()], &[leader, last]).await,
            // Each node can call only one of its neighbours.
            (Fault::Ring, 1) => {
                self.endure(
                    &NODES.map(|node| from(node) + &to(others(node)[0]) + &calls()),
                    &[leader],
                )
                .await
            }
            // Each node reaches a majority, but another one.
            (Fault::Ring, _) => {
                let links = [(leader, next), (next, leader), (last, GUEST), (GUEST, last)];
                self.endure(&links.map(|(one, other)| from(one) + &to(other)), &[last])
                    .await
            }
            (Fault::CutLink, _) => self.cut_link(variant, leader).await,
            (Fault::LargePackets, _) => self.lose_large_packets(variant, leader).await,
            (Fault::SlowLeader, _) => self.slow_down(variant, leader).await,
            (Fault::BadLinks, _) => self.spoil_links(variant).await,
            (Fault::ClockJumps, _) => self.jump(leader, if variant == 1 { 1 } else { -1 }).await,
            (Fault::FullDisk, 2) => self.fill_most([next, last]).await,
            (Fault::FullDisk, _) => self.fill(victim).await,
            (Fault::KillAll, _) => {
                stage.kill(&stage::ALL_NODES);
                self.start_in_any_order().await
            }
            (Fault::PowerLoss, _) => self.lose_power().await,
            (Fault::FlippedBits, _) => flip_bits(victim).await,
            (Fault::HiddenEndpoint, _) => {
                let blind = [leader, GUEST, if variant == 1 { next } else { last }];
                self.endure(&blind.map(|host| from(host) + &to(ENDPOINT)), &NODES)
                    .await
            }
            (Fault::RollingRestart | Fault::Upgrade, _) => self.restart([next, leader, last]).await,
        }
    }

    /// Waits until these nodes have served the clients of every data cluster.
    pub(super) async fn are_served_by(&self, nodes: &[usize]) -> Result<(), String> {
        try_join_all(self.loads.iter().map(|load| load.is_served_by(nodes)))
            .await
            .map(drop)
    }

    async fn wait_up_to(&mut self, time: Duration) {
        sleep(time.mul_f64(self.random.random())).await;
    }

    /// Loses a node while its client has locked a row. The others must get that row.
    async fn without(&self, victim: usize, lose: impl FnOnce()) -> Result<(), String> {
        let _holder = until("a row is locked", async || {
            let client = connect(victim, DATABASE).await?;
            column(&client, &format!("BEGIN; {LOCK}")).await?;
            Ok(client)
        })
        .await?;
        lose();
        until("the lost node's lock is released", async || {
            ask(others(victim)[0], DATABASE, LOCK).await
        })
        .await?;
        self.are_served_by(&others(victim)).await
    }

    async fn isolate(&self, victim: usize, packets: &[String]) -> Result<(), String> {
        self.without(victim, || cut(packets)).await?;
        until("the minority refuses", async || {
            require(
                stage::get(victim, "/cluster/pyql/ready").await.is_err(),
                "it is ready",
            )?;
            let row = format!("/cluster/{DATABASE}/table/register/0");
            let answers = [
                stage::get(victim, &row).await.err(),
                ask(victim, DATABASE, LOCK).await.err(),
            ];
            require(
                answers.iter().all(|answer| {
                    answer
                        .as_ref()
                        .is_some_and(|error| error.starts_with("57P03"))
                }),
                answers,
            )
        })
        .await
    }

    async fn endure(&self, packets: &[String], serving: &[usize]) -> Result<(), String> {
        cut(packets);
        sleep(NOTICED).await;
        if self.stage.is_sharded && self.fault == Fault::Ring {
            // No node need reach the leaders of all data clusters.
            sleep(NOTICED * 3).await;
            return Ok(());
        }
        self.are_served_by(serving).await
    }

    /// Cuts a leader off from the node that has founded the system group, or lets calls to it fail.
    async fn cut_link(&self, variant: usize, leader: usize) -> Result<(), String> {
        let other = usize::from(leader == 0);
        let (packets, serving) = match variant {
            0 => (
                vec![from(leader) + &to(other), from(other) + &to(leader)],
                &NODES[..],
            ),
            1 => (vec![from(other) + &to(leader) + &calls()], &NODES[..]),
            _ => (vec![to(leader) + &calls()], &others(leader)[..]),
        };
        cut(&packets);
        // Catalog leases outlast the leases of replicas.
        sleep(NOTICED * 3).await;
        self.are_served_by(serving).await
    }

    async fn lose_large_packets(&self, variant: usize, leader: usize) -> Result<(), String> {
        let [next, _] = others(leader);
        let links = [from(leader), to(leader), from(leader) + &to(next)];
        cut(&[links[variant].clone() + LARGE]);
        self.is_replaced(leader).await?;
        let create = format!(
            "DROP TABLE IF EXISTS wide; CREATE TABLE wide AS SELECT '{}' AS v",
            "x".repeat(50_000)
        );
        until("a large row is written", async || {
            ask(next, DATABASE, &create).await
        })
        .await
        .map(drop)
    }

    async fn slow_down(&self, variant: usize, leader: usize) -> Result<(), String> {
        slow_disk::set_delay(leader, Duration::from_secs([3, 3600, 1][variant]));
        let replaced = self.is_replaced(leader).await;
        slow_disk::set_delay(leader, Duration::ZERO);
        replaced
    }

    /// Waits until a node that still runs leads nothing, and the other nodes serve.
    async fn is_replaced(&self, node: usize) -> Result<(), String> {
        until("the impaired node leads nothing", async || {
            let metrics = stage::get(node, "/metrics").await?;
            let mut lacking = vec!["pyql_impaired 1", "pyql_leader 0", "pyql_clusters_led 0"];
            lacking.retain(|metric| !metrics.lines().any(|line| line == *metric));
            require(lacking.is_empty(), lacking)
        })
        .await?;
        self.are_served_by(&others(node)).await
    }

    /// One long pause, and then pauses of the leader that end before, in or after an election.
    async fn pause(&mut self, victim: usize) -> Result<(), String> {
        let served = self
            .without(victim, || self.stage.signal(victim, "-STOP"))
            .await;
        self.stage.signal(victim, "-CONT");
        for _ in 0..4 {
            self.wait_up_to(NOTICED / 2).await;
            let leader = self.leader().await?;
            self.stage.signal(leader, "-STOP");
            self.wait_up_to(NOTICED).await;
            self.stage.signal(leader, "-CONT");
        }
        served
    }

    /// The first leader resumes when its successor pauses, which later wakes up deposed.
    async fn pause_in_turn(&self, first: usize) -> Result<(), String> {
        let mut nodes = others(first).to_vec();
        if self.stage.is_sharded {
            nodes.extend(stage::FURTHER_NODES);
        }
        self.stage.signal(first, "-STOP");
        let second = stage::leader_among(&nodes).await;
        sleep(Duration::from_millis(700)).await;
        second
            .iter()
            .for_each(|host| self.stage.signal(*host, "-STOP"));
        self.stage.signal(first, "-CONT");
        sleep(Duration::from_millis(1300)).await;
        self.stage.signal(second?, "-CONT");
        Ok(())
    }

    async fn spoil_links(&self, variant: usize) -> Result<(), String> {
        let proxy = self.proxy.as_ref().expect("it was prepared");
        let (delay, rate) = [(10, 10), (40, 3), (0, 30)][variant];
        proxy.delay.store(delay, SeqCst);
        proxy.rate.store(rate, SeqCst);
        sleep(NOTICED * 2).await;
        let served = self.are_served_by(&NODES).await;
        let reset = until("a connection is reset", async || {
            require(proxy.resets.swap(0, SeqCst) > 0, "none was")
        })
        .await;
        proxy.delay.store(0, SeqCst);
        proxy.rate.store(0, SeqCst);
        served.and(reset)
    }

    /// Moves all clocks by hours to years. The leader's goes back again when it is cut off, which
    /// would prolong a lease that depends on it.
    async fn jump(&mut self, leader: usize, direction: i64) -> Result<(), String> {
        let signs = NODES.map(|node| {
            if node == leader {
                direction
            } else {
                -direction
            }
        });
        let offsets = signs.map(|sign| sign * (3600 << self.random.random_range(0..15)));
        NODES
            .into_iter()
            .for_each(|node| stage::set_clock(node, offsets[node]));
        until("a clock has jumped", async || {
            let told = numbers(
                &ask(leader, DATABASE, "SELECT extract(epoch FROM now())::bigint")
                    .await?
                    .concat(),
            )[0];
            let offset = told
                - SystemTime::UNIX_EPOCH
                    .elapsed()
                    .unwrap_or_default()
                    .as_secs() as i64;
            require(
                offsets
                    .iter()
                    .any(|expected| (expected - offset).abs() < 60),
                offset,
            )
        })
        .await?;
        self.are_served_by(&NODES).await?;
        stage::set_clock(leader, offsets[leader] - 3600);
        self.isolate(leader, &[from(leader), to(leader)]).await
    }

    async fn fill(&self, victim: usize) -> Result<(), String> {
        let filler = stage::disk(victim).join("filler");
        crate::cluster::storage::full_disk::fill(&filler);
        let served = self.endure(&[], &others(victim)).await;
        std::fs::remove_file(filler).expect("it exists");
        // A node ends when it has used up the reserve for its log.
        if self.stage.exit(victim).is_some() {
            self.stage.start(victim, &[]);
        }
        served
    }

    /// With most disks full, writes are refused and reads go on.
    async fn fill_most(&self, victims: [usize; 2]) -> Result<(), String> {
        let fillers = victims.map(|node| stage::disk(node).join("filler"));
        fillers
            .iter()
            .for_each(|filler| crate::cluster::storage::full_disk::fill(filler));
        let refused = until("writes are refused", async || {
            ask(victims[0], DATABASE, "TABLE register").await?;
            let answer = ask(victims[0], DATABASE, LOCK).await;
            require(
                answer
                    .as_ref()
                    .is_err_and(|error| error.starts_with("53100")),
                answer,
            )
        })
        .await;
        fillers
            .iter()
            .for_each(|filler| std::fs::remove_file(filler).expect("it exists"));
        refused
    }

    async fn lose_power(&mut self) -> Result<(), String> {
        let failed = |error: std::io::Error| error.to_string();
        NODES
            .into_iter()
            .for_each(|node| self.stage.signal(node, "-STOP"));
        NODES.into_iter().try_for_each(power::cut).map_err(failed)?;
        self.stage.kill(&stage::ALL_NODES);
        let lost: Result<Vec<_>, _> = NODES.into_iter().map(power::restore).collect();
        require(
            lost.map_err(failed)?.contains(&true),
            "the disks have kept what was not synced",
        )?;
        self.start_in_any_order().await
    }

    async fn start_in_any_order(&mut self) -> Result<(), String> {
        let mut order = NODES;
        order.shuffle(&mut self.random);
        self.stage.start(order[0], &[]);
        self.wait_up_to(NOTICED).await;
        self.stage.start(order[1], &[]);
        let served = self.are_served_by(&order[..2]).await;
        self.stage.start(order[2], &[]);
        served
    }

    /// Goes on to the next node as soon as one is ready, as Kubernetes does.
    async fn restart(&self, order: [usize; 3]) -> Result<(), String> {
        for node in order {
            self.stage.signal(node, "-TERM");
            let exit = until("the node has ended", async || {
                self.stage.exit(node).ok_or("it runs".to_owned())
            })
            .await?;
            require(exit.success(), exit)?;
            self.stage.start(node, &[]);
            stage::is_ready(node).await?;
            if self.fault == Fault::Upgrade {
                self.endure(&[], &NODES).await?;
            }
        }
        Ok(())
    }
}
