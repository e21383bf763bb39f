//! The data directory of a node.

use std::path::Path;

use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::{DirectoryLock, Runtime};
use pyql_catalog::group::{Format, MIGRATION_HINT, Version};
use pyql_endpoint::directory::{failed, keep, open};

/// The file with the latest format that the data may use.
const FORMAT_FILE: &str = "format";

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
    let path = data.join(FORMAT_FILE);
    let disk = runtime.disk();
    if !disk.exists(&path) {
        return Ok(None);
    }
    let text = disk
        .read(&path)
        .map_err(|error| failed("read", &path, &error))?;
    serde_json::from_slice(&text).map_err(|error| failed("read", &path, &error.into()))
}
