//! The command `pyql restore`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use parking_lot::Mutex;
use pyql_backup::export::Export;
use pyql_backup::format::{BackupPart, Head, Header, PartKind, shown_time};
use pyql_backup::message;
use pyql_backup::message::{ExistingDatabase, JobProgress, JobRequest, JobStatus, NO_JOB};
use pyql_backup::point_in_time::Occurrence;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::msgpack;
use pyql_base::runtime::Runtime;
use pyql_base::terminal::printable;
use pyql_store::invalid_argument;
use pyql_types::id::ClusterId;
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_128;

use super::in_place::{InPlaceFlags, Permission};
use super::meter::{Meter, say, say_lacks};
use super::node::{ATTEMPTS_MAX, BackupClient, NodeFlags, is_unanswered};
use super::parts::{PartSource, scratch_directory};
use super::shelf::{self, STANDARD};
use crate::s3::S3Flags;

use crate::quantities::{moment, occurrence};

pub(crate) const DRY_RUN: &str = "this is a dry run; nothing was changed";

const EXAMPLES: &str = "\
Examples:
  pyql restore --from backups --database copy
  pyql restore --from backups --database company --replace
  pyql restore --from backups --database demo/before --at 2026-03-01T14:29:58Z --user admin";

#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Restore {
    /// A directory, s3://BUCKET/PREFIX, a replica's file, or - for standard input
    #[arg(long, value_name = "STORE")]
    from: String,
    /// The name of the backup [default: the latest complete backup]
    #[arg(long, value_name = "NAME")]
    backup: Option<String>,
    /// The database to restore into. Admins can name another owner with OWNER/NAME
    #[arg(long = "database", value_name = "NAME")]
    cluster: String,
    /// Overwrites the database if it exists
    #[arg(long)]
    replace: bool,
    /// Makes the database's owner the owner of all objects, and skips the privileges of missing
    /// roles
    #[arg(long)]
    no_owner: bool,
    /// Restores to a point in time after the backup (UTC unless you give a time zone). Requires an
    /// admin, and nodes that run with --keep-log
    #[arg(long, value_name = "TIME", value_parser = moment)]
    at: Option<i64>,
    /// Selects the first or last occurrence of --at, if a clock jump has made the time ambiguous
    #[arg(long, value_name = "WHICH", value_parser = occurrence, requires = "at")]
    occurrence: Option<Occurrence>,
    /// Shows what would be restored and overwritten, and changes nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    in_place: InPlaceFlags,
    #[command(flatten)]
    node: NodeFlags,
    #[command(flatten)]
    s3: S3Flags,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Mode {
    /// Shows what is overwritten, and stops.
    DryRun,
    /// Shows what is overwritten, and restores.
    Announced,
    /// Restores what the caller has shown already.
    Planned,
    /// Checks what the caller has shown already, and stops.
    PlannedDryRun,
}

/// A restore as the user has asked for it.
#[derive(Clone, Copy)]
pub(crate) struct Order<'a> {
    pub(crate) request: &'a message::Restore,
    pub(crate) mode: Mode,
    pub(crate) permission: Permission<'a>,
}

impl Mode {
    fn is_dry_run(self) -> bool {
        matches!(self, Mode::DryRun | Mode::PlannedDryRun)
    }
}

impl Restore {
    pub(crate) async fn run(self, runtime: Runtime) -> Result<()> {
        let node = self.node.connect(&runtime)?;
        let request = message::Restore {
            cluster: self.cluster,
            replace: self.replace,
            no_owner: self.no_owner,
            at: self.at,
            occurrence: self.occurrence,
            source: None,
        };
        let mode = if self.dry_run {
            Mode::DryRun
        } else {
            Mode::Announced
        };
        let order = Order {
            request: &request,
            mode,
            permission: Permission {
                flags: &self.in_place,
                s3: &self.s3,
                is_archived: false,
                is_authentic: false,
            },
        };
        let restored = async {
            if self.from == STANDARD {
                return restore(&node, PartSource::of_input(), order).await;
            }
            if Path::new(&self.from).is_file() && self.backup.is_none() && self.at.is_none() {
                return restore_replica(&node, PathBuf::from(&self.from), order).await;
            }
            let store = shelf::open_existing(&self.from, &self.s3, &runtime)?;
            let all = shelf::list(&store).await?;
            let chosen = shelf::choose(all, self.backup.as_deref(), &request)?;
            restore_persistently(&node, || PartSource::of(&store, &chosen.folder), order).await
        };
        let time = restored.await.map_err(|error| error.map_texts(printable))?;
        if self.dry_run {
            say(DRY_RUN);
        } else {
            say_restored(&request.cluster, time);
        }
        Ok(())
    }
}

/// Restores the file of an embedded replica like a backup.
async fn restore_replica(node: &BackupClient, file: PathBuf, order: Order<'_>) -> Result<i64> {
    // Otherwise an admin could unknowingly become the owner of a user's functions.
    let Some((owner, name)) = order.request.cluster.split_once('/') else {
        return Err(invalid_argument("a file is taken for a replica, which does not name its owner".to_owned())
            .hint("Name the owner with --database OWNER/NAME. To restore a backup file, use --from - and standard input."));
    };
    let scratch = scratch_directory(&std::env::temp_dir())?;
    let runtime = &node.runtime;
    let directory = scratch.path().to_owned();
    let id = runtime.random_uuid();
    let owner = owner.to_owned();
    let name = name.to_owned();
    let open = move || Export::of_replica(id, &file, &directory, (owner.as_str(), name.as_str()));
    let export = Arc::new(Mutex::new(runtime.blocking(open).await?));
    say(
        "warning: sequences continue after the values in their integer columns, or else start again. Check them.",
    );
    restore_persistently(node, || PartSource::Snapshot(&export, runtime), order).await
}

pub(crate) fn say_restored(cluster: &str, time: i64) {
    say(&format!("{cluster} has the state of {}", shown_time(time)));
}

/// Describes a database that is to be overwritten with a copy of the database `source`.
pub(crate) fn overwritten(existing: &ExistingDatabase, source: ClusterId) -> String {
    let size = existing.bytes.div_ceil(1 << 20).max(1);
    let origin = if existing.id == source {
        ""
    } else {
        ", not the database that was backed up"
    };
    format!("{} (about {size} MiB{origin})", existing.name)
}

/// Shows what a restore overwrites, and with what.
fn announce(progress: &JobProgress, head: &Head, restore: &message::Restore) {
    let action = match &progress.overwrites {
        Some(existing) => format!("overwrite {}", overwritten(existing, head.cluster)),
        None => format!("create {}", restore.cluster),
    };
    let log = restore
        .at
        .map(|time| format!(", and the log up to {}", shown_time(time)));
    say(&format!(
        "will {action} with the {} rows that {}/{} had at {}{}",
        head.rows,
        head.owner,
        head.name,
        shown_time(head.time),
        log.unwrap_or_default()
    ));
}

/// Restores a backup, and begins again if the leader changes. Returns the time of the restored state.
pub(crate) async fn restore_persistently<'a>(
    node: &BackupClient,
    parts: impl Fn() -> PartSource<'a>,
    order: Order<'_>,
) -> Result<i64> {
    let mut attempts = 1;
    loop {
        match restore(node, parts(), order).await {
            Err(error) if error.state() == NO_JOB && attempts < ATTEMPTS_MAX => {
                say("the leader has changed; the restore begins again");
                attempts += 1;
            }
            restored => return restored,
        }
    }
}

async fn restore(node: &BackupClient, mut parts: PartSource<'_>, order: Order<'_>) -> Result<i64> {
    let Order {
        request: restore,
        mode,
        ..
    } = order;
    let (header, first) = parts.read(0).await?;
    let head = BackupPart::open(&first)?.head()?;
    let mut meter = Meter::new(&node.runtime);
    say(&format!(
        "restoring {}/{} as of {}",
        head.owner,
        head.name,
        shown_time(head.time)
    ));
    say_lacks(&head);
    let job = if mode.is_dry_run() {
        // It must not end a restore that waits to be resumed.
        node.runtime.random_uuid()
    } else {
        // The same command finds the same job again.
        job_id(header.backup, restore)?
    };
    let request = message::Restore {
        source: restore.at.map(|_| head.cluster),
        ..restore.clone()
    };
    node.begin(job, &JobRequest::Restore(request)).await?;
    let mut progress = node.follow(job, &mut meter).await.map_err(unless_unknown)?;
    if progress.is_waiting() && matches!(mode, Mode::DryRun | Mode::Announced) {
        announce(&progress, &head, restore);
    }
    let with_source = progress
        .overwrites
        .clone()
        .filter(|existing| existing.has_source);
    // Only the contents show what a restore would do to a source.
    if progress.is_waiting() && (with_source.is_some() || !mode.is_dry_run()) {
        if progress.parts > 0 {
            say(&format!("resuming after part {}", progress.parts - 1));
        }
        // The last part is sent again, since it may be the end.
        let next = match progress.parts.saturating_sub(1) {
            0 => (header, first),
            last => parts.read(last).await?,
        };
        send(node, job, (&mut parts, next), (&head, &mut meter)).await?;
        progress = match &with_source {
            Some(existing) => finish_in_place(node, job, existing, order, &mut meter).await?,
            None => {
                let finished = async {
                    node.finish(job).await?;
                    node.follow(job, &mut meter).await
                };
                finished.await.map_err(unless_unknown)?
            }
        };
    }
    if mode.is_dry_run() {
        node.end(job).await;
    }
    drop(meter);
    report(node, job, progress).await?;
    Ok(restore.at.unwrap_or(head.time))
}

/// Sends the part `next`, and all after it.
async fn send(
    node: &BackupClient,
    job: Uuid,
    (parts, mut next): (&mut PartSource<'_>, (Header, Vec<u8>)),
    (head, meter): (&Head, &mut Meter),
) -> Result<()> {
    loop {
        let (header, part) = next;
        if let Err(error) = node.write_part(job, part).await {
            // A part that the node refuses ends the job.
            if !is_unanswered(&error) {
                node.end(job).await;
            }
            return Err(error);
        }
        meter.show("sending", (header.rows, head.rows), "rows");
        if header.kind == PartKind::End {
            return Ok(());
        }
        next = parts.read(header.number + 1).await?;
    }
}

/// Checks a restore into a source, and carries it out if the owner agrees.
async fn finish_in_place(
    node: &BackupClient,
    job: Uuid,
    existing: &ExistingDatabase,
    order: Order<'_>,
    meter: &mut Meter,
) -> Result<JobProgress> {
    let permission = order.permission;
    let finished = async {
        let checked = permission.check(node, job, existing, meter).await?;
        if order.mode.is_dry_run() {
            permission.say_missing(&checked.findings);
            return Ok(checked);
        }
        let approval = permission.obtain(node, existing, &checked.findings).await?;
        let confirmed = async {
            node.confirm(job, &approval).await?;
            node.follow(job, meter).await
        };
        let progress = confirmed.await.map_err(unless_unknown)?;
        if let (Some(time), true) = (progress.replaced_at, permission.is_archived) {
            say(&format!(
                "note: for the state from before this command, restore again with --at '{}'",
                shown_time(time)
            ));
        }
        Ok(progress)
    };
    let finished = finished.await;
    // The next attempt must be checked against the database as it is then.
    node.end(job).await;
    finished
}

/// The id of the job that restores a backup in a certain way.
fn job_id(backup: Uuid, restore: &message::Restore) -> Result<Uuid> {
    let mut bytes = backup.as_bytes().to_vec();
    msgpack::append(restore, &mut bytes).map_err(|error| Error::internal(error.to_string()))?;
    Ok(Uuid::from_u128(xxh3_128(&bytes)))
}

async fn report(node: &BackupClient, job: Uuid, progress: JobProgress) -> Result<()> {
    if progress.state == JobStatus::Ended {
        node.end(job).await;
    }
    progress
        .notes
        .iter()
        .for_each(|note| say(&format!("note: {note}")));
    progress
        .failure
        .map_or(Ok(()), |failure| Err(failure.into()))
}

/// Marks an error as having an unknown outcome if the leader was lost while finishing, since it
/// may have logged the last entry.
fn unless_unknown(error: Error) -> Error {
    if error.state() != NO_JOB && !is_unanswered(&error) {
        return error;
    }
    let message = "the leader was lost, and may have completed the restore";
    Error::new(SqlState::OUTCOME_UNKNOWN, message)
        .hint("A restore takes effect completely or not at all. It can be run again.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn job_id_is_stable() {
        let restore = message::Restore {
            cluster: "shop".to_owned(),
            replace: true,
            no_owner: false,
            at: None,
            occurrence: None,
            source: None,
        };
        let job = job_id(Uuid::nil(), &restore).unwrap();
        assert_eq!(job.as_u128(), 0xce4f_18fe_33cb_6160_e64d_6d6e_61c1_e60f);
    }
}
