//! Crashes, full disks and damaged files in a node's data directory.

mod checksums;
mod compaction;
mod conversion;
mod crash;
mod damage;
pub(crate) mod full_disk;
pub(crate) mod heal;
mod verify;

use crate::harness::{directory, seed, tests};

tests! {
    #![ignore = "run by ./test"]
    sigkill_loses_no_write: crash::kills_lose_nothing(directory().path(), seed()).await,
    sigterm_loses_no_write: crash::a_signal_loses_nothing(directory().path(), seed()).await,
    silent_damage_is_repaired: verify::silent_damage_is_repaired(directory().path()).await,
    full_disk_stops_only_writes: full_disk::a_full_disk_stops_only_writes(directory().path()).await,
    last_replica_is_not_removed:
        heal::the_last_replica_is_not_removed(directory().path()).await,
    replica_ahead_of_the_log_is_kept:
        damage::a_replica_ahead_of_the_log_is_kept(directory().path()).await,
    node_name_is_stored_in_log: damage::the_nodes_name_is_in_the_log(directory().path()).await,
    node_survives_truncated_wal_index: damage::truncated_indexes_end_nothing(directory().path()).await,
    node_survives_file_size_limit:
        damage::a_limit_of_file_sizes_ends_nothing(directory().path()).await,
    sandbox_survives_kill_during_first_start:
        damage::a_kill_at_the_first_start_leaves_a_sandbox(directory().path()).await,
}

tests! {
    #![ignore = "run by ./test all"]
    lost_tie_keeps_the_differing_rows_nightly:
        verify::a_lost_tie_keeps_the_differing_rows(directory().path()).await,
    log_is_compacted_nightly: compaction::the_log_is_compacted(directory().path()).await,
    error_for_lost_replicas_explains_recovery_nightly: damage::lost_replicas_name_a_way_out(directory().path()).await,
    deleted_files_are_restored_nightly: damage::deleted_files_are_put_back(directory().path()).await,
    damage_does_not_spread_by_copies_nightly:
        verify::damage_does_not_spread_by_copies(directory().path()).await,
    two_damaged_replicas_are_told_apart_nightly:
        verify::two_damaged_replicas_are_told_apart(directory().path()).await,
}
