//! The data directory of a node.

use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::{DirectoryLock, Runtime};
use pyql_catalog::Catalog;
use pyql_catalog::group::{FORMAT_UNICODE, Version};
use pyql_catalog::schema::Table;
use pyql_endpoint::directory::{failed, keep, open};
use pyql_types::id::NodeId;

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
    // Two tasks of a starting node raise it, and would write the same temporary file.
    static WRITING: Mutex<()> = Mutex::new(());
    let _alone = WRITING.lock();
    if format > kept_format(data, runtime)? {
        keep(
            runtime,
            &data.join(FORMAT_FILE),
            format.to_string().as_bytes(),
        )
    } else {
        Ok(())
    }
}

/// Fails if this program might misread the data: it would skip the fields that it does not know.
fn check_format(data: &Path, runtime: &Runtime) -> Result<()> {
    let needed = kept_format(data, runtime)?;
    let own = Version::current();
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

/// Fails if an earlier version has written replicas with citext columns. Their keys and indexes
/// fold only ASCII, so they would admit duplicates and miss rows.
pub(super) fn check_citext(catalog: &Catalog, node: NodeId) -> Result<()> {
    let own = catalog.nodes.get(&node);
    if own.is_none_or(|own| Version::knows(own.version.as_ref(), FORMAT_UNICODE)) {
        return Ok(());
    }
    let has_citext = |table: &Arc<Table>| table.columns.iter().any(|column| column.ty.is_citext());
    let mut clusters = catalog.clusters.values();
    let Some(cluster) = clusters.find(|cluster| cluster.schema.tables.values().any(has_citext))
    else {
        return Ok(());
    };
    let message = format!(
        "the data cluster \"{}\" has citext columns of an earlier version, which are sorted differently",
        cluster.name
    );
    Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).hint(
        "Start the earlier version again, back that data cluster up and drop it. Then upgrade, and restore it.",
    ))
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
