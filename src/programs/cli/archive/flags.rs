//! The flags that name an archive and its key.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use pyql_archive::{Archive, ArchiveConfig, ArchiveKey, ArchiveStore};
use pyql_base::error::Result;
use pyql_base::runtime::Runtime;
use pyql_store::invalid_argument;
use uuid::Uuid;

use crate::quantities::duration;
use crate::s3::S3Flags;
use crate::secret::secret;

/// The flags of a node.
#[derive(Args)]
pub(crate) struct ArchiveFlags {
    /// Continuously archives all databases and users to s3://BUCKET/PREFIX, or to a directory that
    /// all nodes share. Use the same value on all nodes
    #[arg(
        long,
        env = "PYQL_ARCHIVE",
        value_name = "STORE",
        help_heading = "Archive"
    )]
    archive: Option<String>,
    /// A file with the archive's encryption key: at least 32 random characters. Keep a copy
    /// elsewhere, because you cannot restore without the key
    #[arg(
        long,
        env = "PYQL_ARCHIVE_KEY_FILE",
        value_name = "FILE",
        requires = "archive",
        help_heading = "Archive"
    )]
    archive_key_file: Option<PathBuf>,
    /// How often to take a full backup of each database that has changed
    #[arg(long, env = "PYQL_BACKUP_EVERY", value_name = "DURATION", value_parser = duration,
        default_value = "1d", help_heading = "Archive")]
    backup_every: Duration,
    /// How often to archive new writes. If you lose all nodes, you lose the writes of about this
    /// interval
    #[arg(long, env = "PYQL_ARCHIVE_LOG_EVERY", value_name = "DURATION", value_parser = duration,
        default_value = "5s", help_heading = "Archive")]
    archive_log_every: Duration,
    /// How far back point-in-time recovery can go
    #[arg(long, env = "PYQL_ARCHIVE_KEEP", value_name = "DURATION", value_parser = duration,
        default_value = "7d", help_heading = "Archive")]
    archive_keep: Duration,
    #[command(flatten)]
    s3: S3Flags,
}

impl ArchiveFlags {
    pub(crate) fn config(self) -> Result<Option<ArchiveConfig>> {
        let Some(address) = &self.archive else {
            return Ok(None);
        };
        let key = secret(None, self.archive_key_file.as_deref())?;
        let key = key.ok_or_else(|| invalid_argument("--archive needs --archive-key-file"))?;
        Ok(Some(ArchiveConfig {
            location: self.s3.location(address),
            key: ArchiveKey::new(&key)?,
            backup_every: self.backup_every,
            log_every: self.archive_log_every,
            keep: self.archive_keep,
        }))
    }
}

/// The flags of the commands that read an archive.
#[derive(Args)]
pub(super) struct SourceFlags {
    /// The location of the archive, as given to the nodes with --archive
    #[arg(long, env = "PYQL_ARCHIVE", value_name = "STORE")]
    from: String,
    /// A file with the archive's encryption key
    #[arg(long, env = "PYQL_ARCHIVE_KEY_FILE", value_name = "FILE")]
    key_file: PathBuf,
    /// Selects an archive by its ID, if several clusters have archived to this location
    #[arg(long = "archive-id", value_name = "UUID")]
    group: Option<Uuid>,
    #[command(flatten)]
    pub(super) s3: S3Flags,
}

impl SourceFlags {
    /// Returns the archives that are meant. Fails if there are none.
    pub(super) async fn archives(&self, runtime: &Runtime) -> Result<Vec<Archive>> {
        let key = secret(None, Some(&self.key_file))?.unwrap_or_default();
        let location = self.s3.location(&self.from);
        let mut all = ArchiveStore::open(&location, &ArchiveKey::new(&key)?, runtime)?
            .archives()
            .await?;
        all.retain(|archive| self.group.is_none_or(|group| group == archive.group));
        if all.is_empty() {
            return Err(invalid_argument(format!(
                "there is no such archive in {}",
                self.from
            )));
        }
        Ok(all)
    }
}
