//! Disks that lose unsynced writes, or flip bits.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use pyql_endpoint::replica_files;
use pyql_vfs::{checksum, power};

use super::client::{KEYS, WriteMethod};
use super::world::World;
use super::{Verdict, chosen_seeds, simulate};

impl World {
    /// Crashes a machine, and drops some or all of its unsynced writes. Returns their number.
    pub(super) fn lose_power(&self, machine: u64) -> usize {
        let process = self.process(machine);
        if process.crashed.is_cancelled() {
            return 0;
        }
        self.crash(machine);
        let copy = self.next_directory(machine).1;
        let percent = self.any(&[100, 100, 30]);
        power::lose(&process.directory, &copy, || self.chance(percent)).unwrap()
    }

    /// Flips a bit in each stored copy of a text in a node's replica. Returns a check of its mark.
    fn flip_bits(&self, node: u64, text: &str) -> impl Fn() -> bool + use<> {
        let directory = self.process(node).directory.join("replicas");
        let (cluster, id) = replica_files::replicas(&directory)[0];
        let replica = replica_files::path(&directory, cluster, id);
        for path in [replica.clone(), replica.with_extension("db-wal")] {
            let bytes = std::fs::read(&path).unwrap();
            let file = File::options().write(true).open(path).unwrap();
            let modified = file.metadata().unwrap().modified().unwrap();
            for at in (0..bytes.len()).filter(|at| bytes[*at..].starts_with(text.as_bytes())) {
                file.write_all_at(&[bytes[at] ^ 1], at as u64).unwrap();
            }
            file.set_modified(modified).unwrap();
        }
        move || checksum::is_damaged(&replica)
    }

    async fn append_to_each(self: &Arc<Self>) {
        for key in 0..KEYS {
            let method = self.any(&[WriteMethod::Point, WriteMethod::Evaluated]);
            self.clone().append(self.leader().await, method, key).await;
        }
    }
}

async fn failing_disks(world: Arc<World>) -> Verdict {
    world.found(3).await?;
    // Nothing else in a file looks like these items.
    world
        .items
        .store(7_654_000, std::sync::atomic::Ordering::Relaxed);
    let mut lost = 0;
    for node in world.nodes() {
        world.append_to_each().await;
        let is_marked = world.flip_bits(node, "7654");
        let reader = world.clone();
        world.spawn(async move { drop(reader.read(node).await) });
        world
            .until("the flipped bit to be noticed", &is_marked)
            .await?;
        world.append_to_each().await;
        world.until("a repair", || !is_marked()).await?;
        world.judge().await?;
        world.append_to_each().await;
        lost += world
            .nodes()
            .into_iter()
            .map(|node| world.lose_power(node))
            .sum::<usize>();
        world.judge().await?;
    }
    if lost > 0 {
        Ok(())
    } else {
        Err("no write was unsynced".to_owned())
    }
}

#[test]
fn flipped_bits_and_power_loss_break_no_promise() {
    for seed in chosen_seeds().unwrap_or(0..1) {
        assert_eq!(
            simulate(seed, None, failing_disks).verdict,
            Ok(()),
            "seed {seed}"
        );
    }
}
