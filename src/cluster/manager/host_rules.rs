//! The file of [host rules](pyql_auth::host_rules) that a node applies to its own clients.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use pyql_auth::host_rules::{Client, HostRules};
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::text_file::TextFile;
use pyql_catalog::{Catalog, SYSTEM_CLUSTER};
use pyql_types::id::ClusterId;

/// The rules that a file had when it was last read without an error.
#[derive(Debug)]
pub struct HostRulesFile {
    path: PathBuf,
    rules: Mutex<Arc<HostRules>>,
}

impl HostRulesFile {
    /// Reads a file. Fails with F0000 if it cannot be read, or has a wrong rule.
    pub fn open(path: PathBuf) -> Result<HostRulesFile> {
        let rules = Mutex::new(read(&path)?);
        Ok(HostRulesFile { path, rules })
    }

    /// Reads the file again, for later logins and requests. After an error the old rules stay.
    pub fn reload(&self) -> Result<()> {
        let rules = read(&self.path)?;
        *self.rules.lock() = rules;
        Ok(())
    }

    /// Fails with 28000 unless a client may connect to the database that it calls `name`. Rules apply
    /// to that name, and to the own name of `database`, so that no alias avoids them.
    pub fn check(
        &self,
        catalog: &Catalog,
        client: Client<'_>,
        name: &str,
        database: Option<ClusterId>,
    ) -> Result<()> {
        let own = database.map(|id| catalog.cluster(id).map_or(SYSTEM_CLUSTER, |own| &own.name));
        let rules = self.rules.lock().clone();
        rules.check(catalog, client, &[name, own.unwrap_or(name)])
    }
}

fn read(path: &Path) -> Result<Arc<HostRules>> {
    let wrong = |reason: &str| {
        let message = format!("cannot use the host rules in {}: {reason}", path.display());
        Error::new(SqlState::CONFIG_FILE_ERROR, message)
    };
    let file = TextFile::read(path)
        .map_err(|error| Error::new(SqlState::CONFIG_FILE_ERROR, error.to_string()))?;
    let rules = HostRules::parse(file.lossy_text()).map_err(|error| wrong(error.message()))?;
    Ok(Arc::new(rules))
}
