//! The file with a node's id and its list of peers. Also sets the data aside when that id can no
//! longer be used.

use std::collections::BTreeSet;
use std::path::Path;

use pyql_base::error::{Error, Result};
use pyql_base::runtime::Runtime;
use pyql_catalog::KnownNode;
use pyql_endpoint::directory::{failed, keep};
use pyql_raft::Logs;
use pyql_rpc::CERTIFICATE_FILE;
use pyql_types::id::NodeId;
use serde::{Deserialize, Serialize};

use super::directory::stored;

const FILE: &str = "group.json";

/// The directory with the data that the node had under its last id.
pub(super) const FORMER: &str = "former";

/// The marker file beside the log that records that the log has lost entries.
pub(super) const SHORTENED: &str = "log/shortened";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct GroupFile {
    pub(super) id: NodeId,
    pub(super) group: uuid::Uuid,
    pub(super) nodes: Vec<KnownNode>,
    pub(super) removed: BTreeSet<NodeId>,
}

impl GroupFile {
    pub(super) fn read(runtime: &Runtime, data: &Path) -> Result<Option<GroupFile>> {
        stored(&data.join(FILE), runtime)
    }

    pub(super) fn write(&self, runtime: &Runtime, data: &Path) -> Result<()> {
        let text =
            serde_json::to_vec_pretty(self).map_err(|error| Error::internal(error.to_string()))?;
        keep(runtime, &data.join(FILE), &text)
    }

    pub(super) fn is_removed(&self) -> bool {
        self.removed.contains(&self.id)
    }

    /// Why the id can no longer be used. Without its log, a node could vote twice in a term, or
    /// for a leader that lacks acknowledged writes.
    pub(super) fn obstacle(&self, runtime: &Runtime, data: &Path) -> Option<String> {
        let id = self.id;
        let log = data.join("log");
        if self.is_removed() {
            return Some(format!("node {id} was removed from its cluster"));
        }
        if runtime.disk().exists(&data.join(SHORTENED)) {
            return Some(format!(
                "node {id} has lost the end of its log in {}",
                log.display()
            ));
        }
        (!Logs::exist(runtime, &log))
            .then(|| format!("node {id} has lost its log in {}", log.display()))
    }

    /// Moves the node's files to [`FORMER`]. The file with the id is moved last, so that the move
    /// is repeated after a crash.
    pub(super) fn set_aside(&self, runtime: &Runtime, data: &Path) -> Result<()> {
        let disk = runtime.disk();
        let former = data.join(FORMER);
        let target = former.join(self.id.to_string());
        let moving = || {
            if !disk.exists(&target) {
                disk.remove_directory(&former)?;
                disk.create_directory(&target)?;
            }
            for name in ["log", "replicas", CERTIFICATE_FILE, FILE] {
                let from = data.join(name);
                let to = target.join(name);
                if disk.exists(&from) && !disk.exists(&to) {
                    disk.rename(&from, &to)?;
                    disk.sync_parent(&from)?;
                }
            }
            disk.create_directory(&data.join("replicas"))
        };
        moving().map_err(|error| failed("move the old files to", &target, &error))
    }
}

/// Removes the certificate of a node that has neither an id nor a log. The group would know it by
/// that, and let it vote under its old id without the entries that it has acknowledged.
pub(super) fn forget_certificate(runtime: &Runtime, data: &Path) -> Result<()> {
    let path = data.join(CERTIFICATE_FILE);
    runtime
        .disk()
        .remove(&path)
        .map_err(|error| failed("remove", &path, &error))
}
