//! The data directory of a process: private, and used by one process at a time.

use std::path::Path;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::{DirectoryLock, Runtime, Unprotected};

/// Creates or checks a directory for secrets, and locks it against other
/// processes.
pub fn open(data: &Path, runtime: &Runtime) -> Result<DirectoryLock> {
    let disk = runtime.disk();
    let shown = data.display();
    let refused = |message| Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
    disk.private_directory(data).map_err(|error| match error {
        Unprotected::Failed(error) => failed("make", data, &error),
        Unprotected::Owner => refused(format!("data directory \"{shown}\" has wrong ownership"))
            .hint("The server must be started by the user that owns the data directory."),
        Unprotected::Permissions => {
            refused(format!("data directory \"{shown}\" has invalid permissions"))
                .detail("Permissions should be u=rwx (0700) or u=rwx,g=rx (0750).")
                .hint(format!(
                    "Other users can read what it holds, passwords' verifiers and the key that signs tokens included. Run: chmod 700 {shown}"
                ))
        }
    })?;
    disk.lock(data).map_err(|error| failed("use", data, &error))
}

/// Writes a small file of the data directory, unless it has this content.
pub fn keep(runtime: &Runtime, path: &Path, content: &[u8]) -> Result<()> {
    let disk = runtime.disk();
    if disk.read(path).is_ok_and(|stored| stored == content) {
        return Ok(());
    }
    let written = disk.write(path, content);
    written.map_err(|error| failed("write", path, &error))
}

/// The error of an operation on a file or directory.
pub fn failed(what: &str, path: &Path, error: &std::io::Error) -> Error {
    let message = format!("cannot {what} {}: {error}", path.display());
    Error::new(SqlState::IO_ERROR, message)
}
