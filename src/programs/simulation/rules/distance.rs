//! The number of round trips that a write takes between distant nodes, in virtual time.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;

use super::require;
use crate::client::{session, sql};
use crate::world::World;
use crate::{Verdict, simulate};

const ROUND_TRIP: Duration = Duration::from_millis(30);

/// The mean time that the network adds to each round trip at random.
const JITTER: Duration = Duration::from_millis(4);

const WRITES: u32 = 30;

/// The mean time of the writes of one client of the leader.
async fn write(world: Arc<World>, pause_ms_max: u64) -> Duration {
    let mut session = session(&world.services(1).unwrap());
    let mut took = Duration::ZERO;
    for _ in 0..WRITES {
        world.sleep(world.below(pause_ms_max)).await;
        let began = world.runtime.now();
        let insert = format!("INSERT INTO far VALUES ({})", world.below(1 << 60));
        sql(&mut session, &insert).await.unwrap();
        took += world.runtime.now().since(began);
    }
    took / WRITES
}

async fn measure(world: Arc<World>) -> Verdict {
    world.found(3).await?;
    let leader = world.process(1);
    let services = world.services(1).unwrap();
    let create = "CREATE TABLE far (id bigint PRIMARY KEY)";
    let created = leader.run(async move { sql(&mut session(&services), create).await });
    created.await.unwrap().unwrap();
    world.network.lock().latency = ROUND_TRIP / 2;
    let mut trips = Vec::new();
    for (clients, pause_ms_max) in [(1, 1), (1, 10), (1, 200), (8, 3)] {
        let all = (0..clients).map(|_| leader.run(write(world.clone(), pause_ms_max)));
        let sum: Duration = join_all(all).await.into_iter().flatten().sum();
        trips.push((sum / clients).div_duration_f64(ROUND_TRIP + JITTER));
    }
    println!("{trips:.2?}");
    require(
        trips.iter().all(|round_trips| *round_trips < 2.5),
        "too many round trips",
    )
}

#[test]
fn a_write_takes_one_round_trip_for_the_log_and_one_for_the_replicas() {
    assert_eq!(simulate(0, None, measure).verdict, Ok(()));
}
