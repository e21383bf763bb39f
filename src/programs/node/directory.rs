//! The data directory of a node.

use std::io::ErrorKind;
use std::path::Path;

use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::{DirectoryLock, Runtime, TIMEOUT_SCALE_MAX, set_timeout_scale};
use pyql_catalog::group::{Format, MIGRATION_HINT, Version};
use pyql_endpoint::directory::{failed, keep, open};
use pyql_manager::LEASES_MAX;
use serde::de::DeserializeOwned;

use super::group_file::GroupFile;

/// The file with the latest format that the data may use.
const FORMAT_FILE: &str = "format";

/// The file with the `--timeout-scale` of the last start. Without it that was 1.
const SCALE_FILE: &str = "timeout-scale";

/// Creates or checks the data directory, and locks it against other processes.
pub(super) fn open_directory(data: &Path, runtime: &Runtime) -> Result<DirectoryLock> {
    // This comes first, so that a directory that is refused stays as it is.
    check_format(data, runtime)?;
    let lock = open(data, runtime)?;
    raise_format(data, runtime, Format::OLDEST)?;
    let disk = runtime.disk();
    let replicas = data.join("replicas");
    disk.create_directory(&replicas).map_err(|error| {
        let hint = format!(
            "{} must be a directory. Move what is there away, or restore the directory from a backup.",
            replicas.display()
        );
        failed("create the directory replicas in", data, &error).hint(hint)
    })?;
    disk.protect_files(data)
        .map_err(|error| failed("protect the files in", data, &error))?;
    Ok(lock)
}

/// Checks and converts the file of the logs, before they are opened.
pub(super) async fn prepare_log(data: &Path, runtime: &Runtime) -> Result<()> {
    let allows_downgrade = stored_format(data, runtime)? < Some(Format::V0_5);
    let (disk, log) = (runtime.disk(), data.join("log"));
    let prepare = move || pyql_raft::prepare_log_file(&disk, &log, allows_downgrade);
    runtime.blocking(prepare).await
}

/// Sets the scale of the timeouts. If it is lower than at the last start, this first waits for
/// the end of the longer leases, for which no later leader would.
pub(super) async fn adopt_timeout_scale(data: &Path, runtime: &Runtime, scale: u32) -> Result<()> {
    set_timeout_scale(scale);
    let earlier = last_timeout_scale(data, runtime)?;
    if earlier == scale {
        return Ok(());
    }
    if earlier > scale {
        let wait = LEASES_MAX.at(earlier);
        tracing::warn!(
            ?wait,
            "--timeout-scale was lowered: earlier leases must end"
        );
        runtime.sleep(wait).await;
    }
    keep(
        runtime,
        &data.join(SCALE_FILE),
        scale.to_string().as_bytes(),
    )
}

pub(super) fn last_timeout_scale(data: &Path, runtime: &Runtime) -> Result<u32> {
    let scale = stored(&data.join(SCALE_FILE), runtime)?.unwrap_or(1);
    Ok(scale.clamp(1, TIMEOUT_SCALE_MAX))
}

/// Records that the data may use a format from now on.
pub(super) fn raise_format(data: &Path, runtime: &Runtime, format: Format) -> Result<()> {
    // Two tasks of a starting node raise it, and would write the same temporary file.
    static WRITING: Mutex<()> = Mutex::new(());
    let _alone = WRITING.lock();
    if Some(format) > stored_format(data, runtime)? {
        keep(
            runtime,
            &data.join(FORMAT_FILE),
            format.to_string().as_bytes(),
        )
    } else {
        Ok(())
    }
}

/// Fails if the data are too old for this version, or so new that it would misread them.
fn check_format(data: &Path, runtime: &Runtime) -> Result<()> {
    let refused = |message| Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
    let shown = data.display();
    let own = Version::current();
    match stored_format(data, runtime)? {
        Some(stored) if stored > own.format => {
            let message = format!(
                "the data in {shown} have format {stored}, but pyql {} knows only format {}",
                own.release, own.format
            );
            let hint =
                "Start the later version again. Once all nodes are upgraded, none can go back.";
            Err(refused(message).hint(hint))
        }
        Some(stored) if stored >= Format::OLDEST => Ok(()),
        Some(stored) if stored >= Format::OLDEST_DIRECTORY => {
            // The data are readable, but another node may be unable to apply what this version logs.
            let cluster = GroupFile::read(runtime, data)?;
            if cluster.is_none_or(|it| it.nodes.iter().all(|node| node.id == it.id)) {
                return Ok(());
            }
            let message = format!(
                "the data in {shown} belong to a cluster that may still have nodes of pyql 0.3"
            );
            Err(refused(message).hint(stored.upgrade_hint()))
        }
        // This version writes the file before the log. Older ones wrote it later, or never.
        None if !runtime.disk().exists(&data.join("log")) => Ok(()),
        _ => {
            let message = format!(
                "the data in {shown} are of pyql 0.1 or 0.2, which this version cannot read"
            );
            Err(refused(message).hint(MIGRATION_HINT))
        }
    }
}

fn stored_format(data: &Path, runtime: &Runtime) -> Result<Option<Format>> {
    stored(&data.join(FORMAT_FILE), runtime)
}

/// Reads a file with a JSON value; `None` if there is no such file.
pub(super) fn stored<T: DeserializeOwned>(path: &Path, runtime: &Runtime) -> Result<Option<T>> {
    match runtime.disk().read(path) {
        Ok(text) => {
            serde_json::from_slice(&text).map_err(|error| failed("read", path, &error.into()))
        }
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(None)
        }
        Err(error) => Err(failed("read", path, &error)),
    }
}
