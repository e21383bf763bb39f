//! The data directory of a node.

use std::path::Path;

use crate::catalog::group::Version;
use crate::endpoint::directory::{failed, keep, open};
use crate::error::{Error, Result, SqlState};
use crate::runtime::{DirectoryLock, Runtime};

/// The file with the latest format that the data may use.
const FORMAT_FILE: &str = "format";

/// Creates or checks the data directory, and locks it against other processes.
pub(super) fn open_directory(data: &Path, runtime: &Runtime) -> Result<DirectoryLock> {
    let lock = open(data, runtime)?;
    check_format(data, runtime)?;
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

/// Notes that the data may use a format from now on.
pub(super) fn raise_format(data: &Path, runtime: &Runtime, format: u32) -> Result<()> {
    match format > kept_format(data, runtime)? {
        true => keep(
            runtime,
            &data.join(FORMAT_FILE),
            format.to_string().as_bytes(),
        ),
        false => Ok(()),
    }
}

/// Fails if this program might misread the data: it would skip the fields that it does not know.
fn check_format(data: &Path, runtime: &Runtime) -> Result<()> {
    let (needed, own) = (kept_format(data, runtime)?, Version::current());
    if own.format >= needed {
        return Ok(());
    }
    let message = format!(
        "the data in {} have format {needed}, but pyql {} knows only format {}",
        data.display(),
        own.release,
        own.format
    );
    let error = Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
    Err(error.hint("Start the later version again. Once all nodes are upgraded, none can go back."))
}

fn kept_format(data: &Path, runtime: &Runtime) -> Result<u32> {
    let path = data.join(FORMAT_FILE);
    match runtime.disk().read(&path) {
        Ok(text) => {
            serde_json::from_slice(&text).map_err(|error| failed("read", &path, &error.into()))
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(0),
        Err(error) => Err(failed("read", &path, &error)),
    }
}
