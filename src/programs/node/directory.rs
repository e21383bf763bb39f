//! The data directory of a node.

use std::io::ErrorKind;
use std::path::Path;

use futures::future::join_all;
use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::{DirectoryLock, Runtime, TIMEOUT_SCALE_MAX, set_timeout_scale};
use pyql_catalog::Catalog;
use pyql_catalog::group::{DUMP_HINT, Format, UPGRADE_HINT, Version};
use pyql_endpoint::directory::{failed, keep, open};
use pyql_manager::LEASES_MAX;
use pyql_rpc::{CERTIFICATE_FILE, Peers};
use serde::de::DeserializeOwned;

use super::config::refused_certificate;
use super::group_file::GroupFile;

/// The file with the latest format that the data may use.
const FORMAT_FILE: &str = "format";

/// The format that 0.5.0 writes into a new directory, and raises once it has received the catalog.
/// A directory of the release before it has this format too.
const INITIAL_FORMAT_OF_0_5: Format = Format(15);

/// The file with the `--timeout-scale` of the last start. Without it that was 1.
const SCALE_FILE: &str = "timeout-scale";

/// Creates or checks the data directory, and locks it against other processes.
pub(super) fn open_directory(data: &Path, runtime: &Runtime) -> Result<DirectoryLock> {
    // This comes first, so that a directory that is refused stays as it is.
    check_format(data, runtime)?;
    let lock = open(data, runtime)?;
    if stored_format(data, runtime)?.is_none() {
        raise_format(data, runtime, Format::OLDEST)?;
    }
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

/// Checks the file of the logs, before they are opened.
pub(super) async fn prepare_log(data: &Path, runtime: &Runtime) -> Result<()> {
    let disk = runtime.disk();
    let log = data.join("log");
    let prepare = move || pyql_raft::prepare_log_file(&disk, &log);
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
pub fn check_format(data: &Path, runtime: &Runtime) -> Result<()> {
    let shown = data.display();
    let own = Version::current();
    let log = data.join("log");
    match stored_format(data, runtime)? {
        Some(stored) if stored > own.format => {
            let message = format!(
                "the data in {shown} have format {stored}, but pyql {} knows only format {}",
                own.release, own.format
            );
            let hint =
                "Start the later version again. Once all nodes are upgraded, none can go back.";
            Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).hint(hint))
        }
        Some(stored) if stored >= Format::OLDEST_STORED => Ok(()),
        Some(INITIAL_FORMAT_OF_0_5) if !pyql_raft::log_file_is_outdated(&log) => Ok(()),
        // The file is written before the log.
        None if !runtime.disk().exists(&log) => Ok(()),
        _ => Err(too_old(data)),
    }
}

/// Whether 0.5.0 has written the directory, and can still open it.
pub fn is_of_0_5(data: &Path, runtime: &Runtime) -> Result<bool> {
    Ok(stored_format(data, runtime)?.is_some_and(|format| format < Format::OLDEST))
}

/// Whether 0.6.0 or 0.5.0 has written the directory, and 0.6.0 can still open it.
pub fn is_before_0_7(data: &Path, runtime: &Runtime) -> Result<bool> {
    Ok(stored_format(data, runtime)?.is_some_and(|format| format < Format::V0_7))
}

/// Whether the directory's cluster may still have nodes of 0.5.0. A directory gets a later format than
/// [`Format::OLDEST`] only once all nodes know that format.
pub(super) fn may_have_old_nodes(data: &Path, runtime: &Runtime) -> Result<bool> {
    Ok(stored_format(data, runtime)? <= Some(Format::OLDEST))
}

/// Fails if the directory is of 0.5.0, and another node still runs that version. It changes nothing,
/// so that the node can go back.
pub async fn refuse_old_nodes(data: &Path, runtime: &Runtime) -> Result<()> {
    if !is_of_0_5(data, runtime)? || !runtime.disk().exists(&data.join(CERTIFICATE_FILE)) {
        return Ok(());
    }
    let Some(group_file) = GroupFile::read(runtime, data)? else {
        return Ok(());
    };
    let peers = Peers::open(data, runtime).map_err(refused_certificate)?;
    peers.learn(&group_file.nodes);
    let ids = group_file.nodes.iter().map(|node| node.id);
    let others = ids.filter(|id| *id != group_file.id && !group_file.removed.contains(id));
    let others: Vec<_> = others.collect();
    let answers = join_all(others.iter().map(|id| peers.is_too_old(*id))).await;
    let mut answers = others.iter().zip(answers);
    let Some((node, _)) = answers.find(|(_, is_too_old)| matches!(is_too_old, Ok(true))) else {
        return Ok(());
    };
    let message = format!("node {node} runs a pyql older than 0.6.0, so this node does not start");
    Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).hint(UPGRADE_HINT))
}

/// Fails if the directory belongs to a cluster that was still being upgraded to 0.5.0. Only the
/// catalog tells such a directory from one that 0.5.0 has just created. Otherwise locks 0.5.0 out.
pub(super) fn adopt_directory(data: &Path, runtime: &Runtime, catalog: &Catalog) -> Result<()> {
    if stored_format(data, runtime)? == Some(INITIAL_FORMAT_OF_0_5)
        && catalog
            .oldest_published_format()
            .is_some_and(|format| format < Format::OLDEST_STORED)
    {
        return Err(too_old(data));
    }
    raise_format(data, runtime, Format::OLDEST)
}

fn too_old(data: &Path) -> Error {
    let message = format!(
        "the data in {} are of a pyql older than 0.5.0, which this version cannot read",
        data.display()
    );
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).hint(DUMP_HINT)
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a directory with this format, and a log whose pages reserve this many bytes.
    fn check(format: Option<u32>, reserved_bytes: Option<u8>) -> Result<()> {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path();
        if let Some(format) = format {
            std::fs::write(data.join(FORMAT_FILE), format.to_string()).unwrap();
        }
        if let Some(reserved_bytes) = reserved_bytes {
            let mut page = [0; 4096];
            page[16..18].copy_from_slice(&4096_u16.to_be_bytes());
            page[20] = reserved_bytes;
            std::fs::create_dir(data.join("log")).unwrap();
            std::fs::write(data.join("log/log.db"), page).unwrap();
        }
        check_format(data, &Runtime::real())
    }

    #[tokio::test]
    async fn directories_of_0_5_are_accepted_before_their_format_is_raised() {
        check(None, None).unwrap();
        check(Some(15), None).unwrap();
        check(Some(15), Some(8)).unwrap();
        check(Some(16), Some(8)).unwrap();
    }

    #[tokio::test]
    async fn older_directories_are_refused() {
        for format in [None, Some(7), Some(12), Some(15)] {
            let error = check(format, Some(0)).unwrap_err();
            assert!(error.message().contains("older than 0.5.0"), "{error}");
        }
    }
}
