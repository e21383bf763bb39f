//! Faults of three or five real nodes under load, each in a network namespace of its own.
//!
//! A run starts the nodes (`stage`, `network`) and their clients (`load`, `clients`), causes
//! one kind of fault several times (`nemesis`), and then checks what the clients saw
//! (`register`, `lists`) and that all replicas are equal. See `docs/development/fault-tests.md`.

mod clients;
mod connection;
mod history;
mod indirect_route;
mod lists;
mod load;
mod nemesis;
pub(crate) mod network;
mod power;
mod proxy;
mod register;
mod rest_reads;
mod shards;
mod slow_disk;
mod stage;

use std::cell::Cell;
use std::io::Write;

use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use tokio::task::JoinSet;

use connection::require;
use load::Load;
use nemesis::{Fault, Nemesis};
use stage::Stage;

/// The number of faults for which CI has time.
const SELECTED: usize = 1;

/// A fault is repeated while the members change, but no more often than this.
const ROUNDS_MAX: usize = 6;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Members {
    Stay,
    /// A fourth node joins and is removed during the fault.
    Change,
    /// The nodes stay, and a joined database is the only replica.
    Joined,
    /// There are five nodes and several data clusters, which move all the time.
    Move,
}

macro_rules! faults {
    ($($name:ident: $fault:ident,)*) => {
        const FAULTS: &[Fault] = &[$(Fault::$fault),*];
        $(mod $name {
            use super::{Fault, Members, run};

            #[test]
            #[ignore = "run by ./test all"]
            fn alone_nightly() {
                run(Fault::$fault, Members::Stay, 3);
            }

            #[test]
            #[ignore = "run by ./test all"]
            fn while_members_change_nightly() {
                run(Fault::$fault, Members::Change, 1);
            }

            #[test]
            #[ignore = "run by ./test all"]
            fn while_databases_move_nightly() {
                run(Fault::$fault, Members::Move, 2);
            }
        })*
    };
}

faults! {
    kill: Kill,
    pause: Pause,
    two_leaders_pause: TwoLeadersPause,
    partition: Partition,
    one_way: OneWay,
    ring: Ring,
    cut_link: CutLink,
    large_packets: LargePackets,
    slow_leader: SlowLeader,
    bad_links: BadLinks,
    clock_jumps: ClockJumps,
    full_disk: FullDisk,
    kill_all: KillAll,
    power_loss: PowerLoss,
    flipped_bits: FlippedBits,
    hidden_endpoint: HiddenEndpoint,
    rolling_restart: RollingRestart,
}

#[test]
#[ignore = "run by ./test"]
fn all_nodes_serve_while_the_link_between_two_leaders_is_cut() {
    run(Fault::CutLink, Members::Stay, 1);
}

#[test]
#[ignore = "run by ./test"]
fn cluster_survives_random_fault() {
    for fault in FAULTS.sample(&mut StdRng::seed_from_u64(crate::seed()), SELECTED) {
        run(*fault, Members::Stay, 1);
    }
}

#[test]
#[ignore = "run by ./test all"]
fn rolling_upgrade_nightly() {
    run(Fault::Upgrade, Members::Stay, 1);
}

#[test]
#[ignore = "run by ./test all"]
fn external_replica_survives_pauses_and_partitions_nightly() {
    for fault in [Fault::Pause, Fault::TwoLeadersPause, Fault::Partition] {
        run(fault, Members::Joined, 2);
    }
}

/// Prints a line even if the test passes.
fn say(line: &str) {
    writeln!(std::io::stderr(), "faults: {line}").expect("the output is open");
}

fn run(fault: Fault, members: Members, rounds: usize) {
    pyql_fixtures::require("faketime");
    let scenario = async move || crate::report(&under_load(fault, members, rounds).await);
    assert!(
        network::run(format!("{fault:?}"), scenario),
        "{fault:?} with PYQL_TEST_SEED={}",
        crate::seed()
    );
}

async fn under_load(fault: Fault, members: Members, rounds: usize) -> Vec<String> {
    let stage = Stage::new(members == Members::Move);
    if fault == Fault::PowerLoss
        && let Err(error) = stage::NODES.into_iter().try_for_each(power::format)
    {
        crate::left_out(&format!(
            "{fault:?}, because no ext4 can be mounted: {error}"
        ));
        return Vec::new();
    }
    let count = if stage.is_sharded {
        shards::DATABASES.len()
    } else {
        1
    };
    let loads: Vec<_> = shards::DATABASES[..count]
        .iter()
        .map(|database| Load::new(database, count as u32))
        .collect();
    let mut nemesis = Nemesis::prepare(fault, &stage, &loads)
        .await
        .expect("the group starts");
    if members == Members::Joined {
        stage.move_to_endpoint().await.expect("the database joins");
    }
    let mut clients = JoinSet::new();
    for load in &loads {
        clients::start(load, &mut clients);
        rest_reads::start(load, &mut clients);
    }
    let mut wrong: Vec<_> = strike(&mut nemesis, &stage, members, rounds)
        .await
        .err()
        .into_iter()
        .collect();
    loads.iter().for_each(|load| load.stop());
    clients.join_all().await;
    for load in &loads {
        say(&format!(
            "{fault:?}, members {members:?}: {}",
            load.summary()
        ));
        wrong.extend(load.errors_other_than(fault.errors()));
        wrong.extend(load.anomalies().await.unwrap_or_else(|error| vec![error]));
    }
    wrong.extend(stage.has_no_differences().await.err());
    wrong.extend(stage.replicas_are_equal().await.err());
    wrong.extend(
        crate::harness::sandbox::has_logged("panicked")
            .then(|| "a process has panicked".to_owned()),
    );
    wrong.extend(
        crate::harness::sandbox::has_logged("of a database is damaged")
            .then(|| "a log counts as damaged".to_owned()),
    );
    wrong
}

/// Causes the fault at least `rounds` times, and meanwhile changes the members.
async fn strike(
    nemesis: &mut Nemesis<'_>,
    stage: &Stage,
    members: Members,
    rounds: usize,
) -> Result<(), String> {
    nemesis.are_served_by(&stage::NODES).await?;
    let is_changing = Cell::new(members == Members::Change);
    let is_over = Cell::new(false);
    let faults = async {
        for round in (0..ROUNDS_MAX).take_while(|round| *round < rounds || is_changing.get()) {
            nemesis.strike(round).await?;
        }
        is_over.set(true);
        Ok(())
    };
    let change = async {
        if is_changing.get() {
            stage.add_and_remove_a_node().await?;
            is_changing.set(false);
        }
        if members == Members::Move {
            let (moves, revoked) = tokio::try_join!(
                shards::keep_moving(stage, &is_over),
                shards::keep_revoking(&is_over)
            )?;
            say(&format!(
                "{moves} moves, {revoked} sessions lost their access"
            ));
            require(moves > 0 && revoked > 0, "no move or no revocation")?;
            shards::come_to_rest().await?;
        }
        Ok(())
    };
    tokio::try_join!(faults, change).map(drop)
}
