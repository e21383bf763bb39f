//! Keeps a copy of a proxy's directory from serving beside the original.
//!
//! Each of the two would be the only voter of its own log, and could acknowledge writes that the other
//! later erases. A restart after a power cut must serve from whichever database is left, so only a
//! directory that was copied, moved or restored has to prove that it is alone.

use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use pyql_base::error::Result;
use pyql_base::platform::file_status;

use super::progress::Progress;
use super::refused;
use super::release::has_writer;
use super::setup::Setup;

/// The timeout for a database to say whether another process writes to it.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// Returns a number that a copy of the directory does not have: the time at which its log was created,
/// or the inode if the file system stores no such time.
pub(super) fn origin(data: &Path) -> Option<u64> {
    let log = data.join("log");
    match std::fs::metadata(&log).ok()?.created() {
        Ok(created) => u64::try_from(created.duration_since(UNIX_EPOCH).ok()?.as_nanos()).ok(),
        Err(_) => file_status(&log).ok().map(|status| status.inode),
    }
}

/// Whether a progress was stored in another directory, of which this is a copy.
pub(super) fn is_copied(progress: &Progress, data: &Path) -> bool {
    let origins = progress.origin.zip(origin(data));
    origins.is_some_and(|(stored, found)| stored != found)
}

/// Fails if the directory is a copy, unless all databases answer and no other proxy writes to them.
pub(super) async fn check_alone(setup: &Setup<'_>, progress: &Progress) -> Result<()> {
    let data = &setup.config.data;
    if progress.is_released || !is_copied(progress, data) {
        return Ok(());
    }
    let copy = format!("{} was copied, moved or restored", data.display());
    for database in setup.all().filter(|database| !database.is_missing()) {
        let asked = has_writer(database, setup.runtime);
        let name = &database.name;
        match setup.runtime.timeout(ANSWER_MAX, asked).await {
            Ok(Ok(false)) => {}
            Ok(Ok(true)) => {
                return Err(refused(format!("{copy}, and another proxy still writes to {name}")).hint(
                    "Stop that proxy first. To run several proxies, give each --proxies, and start the new proxies with empty directories.",
                ));
            }
            _ if setup.settings.consent.force => {}
            _ => {
                let message = format!(
                    "{copy}, and {name} cannot be asked whether the original proxy still runs"
                );
                return Err(refused(message).hint(
                    "Make sure that the original proxy has stopped, and start once with --force.",
                ));
            }
        }
    }
    Ok(())
}
