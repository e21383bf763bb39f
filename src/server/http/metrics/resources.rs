//! The metrics by which an operator sees trouble coming: room, versions and the archive.

use pyql_base::limits::memory;
use pyql_base::platform::{machine_bytes, resident_bytes};
use pyql_catalog::group::Version;
use pyql_manager::GroupServices;

use super::page::{Labels, MetricsPage, label};
use crate::vitals::ArchiveVitals;

/// Adds a gauge without labels, which has no value if that is not known.
fn optional(page: &mut MetricsPage, name: &str, help: &str, value: Option<f64>) {
    page.gauges(name, help, value.map(|value| (Labels::new(), value)));
}

pub(super) fn machine(page: &mut MetricsPage, services: &GroupServices) {
    let disk = services.group.log.node.disk_bytes();
    for (name, help, bytes) in [
        (
            "disk_free_bytes",
            "Free space on the disk of the data directory",
            disk.map(|disk| disk[0]),
        ),
        (
            "disk_size_bytes",
            "Size of the disk of the data directory",
            disk.map(|disk| disk[1]),
        ),
        (
            "memory_resident_bytes",
            "The memory of the process, without mapped files",
            resident_bytes(),
        ),
        (
            "memory_allocated_bytes",
            "The memory that the process has allocated and not freed",
            Some(memory::of_process() as u64),
        ),
        (
            "memory_log_tail_bytes",
            "The estimated part of the allocated memory that holds recent log entries",
            Some(services.group.log.node.tail_bytes() as u64),
        ),
        (
            "memory_limit_bytes",
            "The memory of the node's container or machine",
            Some(machine_bytes()),
        ),
    ] {
        page.gauges(name, help, bytes.map(|bytes| (Labels::new(), bytes)));
    }
    let Version { release, format } = Version::current();
    let labels = [label("version", release), label("format", format)].concat();
    page.gauges(
        "build_info",
        "Always 1, by version and storage format of the binary",
        [(labels, 1)],
    );
}

/// The sizes of the data clusters that this node leads, or has led until they were closed.
pub(super) fn sizes(page: &mut MetricsPage, services: &GroupServices) {
    let catalog = services.catalog();
    let own = catalog
        .clusters
        .values()
        .filter(|cluster| cluster.group.report.leader == Some(services.node()));
    let sizes = own.map(|entry| {
        let led = services.group.parts.led(entry.id);
        let measured = led.filter(|cluster| cluster.sequencer.storage.is_measured());
        let bytes = measured.map(|cluster| cluster.sequencer.storage.measured().file_bytes);
        (
            label("cluster_id", entry.id),
            bytes.unwrap_or(entry.group.report.storage_bytes),
        )
    });
    page.gauges(
        "cluster_size_bytes",
        "Size of one replica of a database, by cluster_id (leader only)",
        sizes,
    );
}

pub(super) fn archive(page: &mut MetricsPage, services: &GroupServices) {
    let mut flag =
        |name, help, is_set: bool| optional(page, name, help, Some(u8::from(is_set).into()));
    flag(
        "archive_mismatch",
        "Whether the cluster is archived, but this node has no store or another store",
        services.group.parts.archive_mismatch().is_some(),
    );
    flag(
        "archive_other_cluster",
        "Whether this cluster was created although its store has the archive of another cluster",
        services.catalog().archive.other_cluster.is_some(),
    );
    let vitals = ArchiveVitals::of(services);
    let mut gauge = |name, help, value: fn(&ArchiveVitals) -> f64| {
        optional(page, name, help, vitals.as_ref().map(value));
    };
    gauge(
        "archive_lag_seconds",
        "How long changes have been waiting to be archived (leader only)",
        |archive| archive.lag_seconds,
    );
    gauge(
        "backup_age_seconds",
        "Longest time since a backup, among databases that have changed (leader only)",
        |archive| archive.backup_age_seconds,
    );
    gauge(
        "backup_overdue_seconds",
        "How long a scheduled backup has been overdue (leader only)",
        |archive| archive.backup_overdue_seconds,
    );
    gauge(
        "archive_failing",
        "Whether the last attempt to use the archive has failed",
        |archive| u8::from(archive.failure.is_some()).into(),
    );
}
