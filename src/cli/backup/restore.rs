//! The command `pyql restore`.

use clap::Args;
use pyql_backup::format::{BackupPart, PartKind, shown_time};
use pyql_backup::message;
use pyql_backup::message::{JobProgress, JobRequest, JobStatus, NO_JOB};
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_128;

use super::meter::{Meter, plain, say};
use super::node::{ATTEMPTS_MAX, BackupClient, NodeFlags, is_unanswered};
use super::parts::PartSource;
use super::shelf::{self, STANDARD};
use crate::s3::S3Flags;

use crate::quantities::moment;

const EXAMPLES: &str = "\
Examples:
  pyql restore --from backups --cluster copy
  pyql restore --from backups --cluster company --replace
  pyql restore --from backups --cluster demo/before --at 2026-03-01T14:29:58Z --user admin";

#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Restore {
    /// A directory, s3://BUCKET/PREFIX, or - for standard input
    #[arg(long, value_name = "STORE")]
    from: String,
    /// The name of the backup; without it the last complete one
    #[arg(long, value_name = "NAME")]
    backup: Option<String>,
    /// The data cluster that gets the contents. Admins can name another owner: OWNER/NAME
    #[arg(long, value_name = "NAME")]
    cluster: String,
    /// Replaces the contents of that data cluster if it exists
    #[arg(long)]
    replace: bool,
    /// Gives all objects to the owner of the data cluster, and leaves out the privileges of
    /// roles that do not exist
    #[arg(long)]
    no_owner: bool,
    /// Restores the state of a moment after the backup, from the log that the nodes have kept
    /// (see --keep-log). In UTC unless it has a time zone. Only for admins
    #[arg(long, value_name = "TIME", value_parser = moment)]
    at: Option<i64>,
    #[command(flatten)]
    node: NodeFlags,
    #[command(flatten)]
    s3: S3Flags,
}

impl Restore {
    pub(crate) async fn run(self, runtime: Runtime) -> Result<()> {
        let node = self.node.connect(&runtime)?;
        let request = message::Restore {
            cluster: self.cluster,
            replace: self.replace,
            no_owner: self.no_owner,
            at: self.at,
            source: None,
        };
        let restored = async {
            if self.from == STANDARD {
                return restore(&node, PartSource::of_input(), &request).await;
            }
            let store = shelf::open_existing(&self.from, &self.s3, &runtime)?;
            let all = shelf::list(&store).await?;
            let chosen = shelf::choose(all, self.backup.as_deref(), &request.cluster, request.at)?;
            restore_persistently(&node, || PartSource::of(&store, &chosen.folder), &request).await
        };
        let time = restored.await.map_err(|error| error.map_texts(plain))?;
        say_restored(&request.cluster, time);
        Ok(())
    }
}

pub(crate) fn say_restored(cluster: &str, time: i64) {
    say(&format!("{cluster} has the state of {}", shown_time(time)));
}

/// Restores a backup, and begins again if the leader changes. Returns the time of the restored state.
pub(crate) async fn restore_persistently<'a>(
    node: &BackupClient,
    parts: impl Fn() -> PartSource<'a>,
    request: &message::Restore,
) -> Result<i64> {
    let mut attempts = 1;
    loop {
        match restore(node, parts(), request).await {
            Err(error) if error.state() == NO_JOB && attempts < ATTEMPTS_MAX => {
                say("the leader has changed; the restore begins again");
                attempts += 1;
            }
            restored => return restored,
        }
    }
}

async fn restore(
    node: &BackupClient,
    mut parts: PartSource<'_>,
    restore: &message::Restore,
) -> Result<i64> {
    let (header, first) = parts.read(0).await?;
    let head = BackupPart::open(&first)?.head()?;
    let mut meter = Meter::new(&node.runtime);
    say(&format!(
        "restoring {}/{} as of {}",
        head.owner,
        head.name,
        shown_time(head.time)
    ));
    // The same command finds the same job again.
    let job = Uuid::from_u128(xxh3_128(
        format!("{} {restore:?}", header.backup).as_bytes(),
    ));
    let request = message::Restore {
        source: restore.at.map(|_| head.cluster),
        ..restore.clone()
    };
    node.begin(job, &JobRequest::Restore(request)).await?;
    let mut progress = node.follow(job, &mut meter).await.map_err(unless_unknown)?;
    if progress.is_waiting() {
        let mut next = match progress.parts {
            0 => (header, first),
            parts_there => {
                say(&format!("resuming after part {}", parts_there - 1));
                // The last part is sent again, since it may be the end.
                match parts_there - 1 {
                    0 => (header, first),
                    last => parts.read(last).await?,
                }
            }
        };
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
                break;
            }
            next = parts.read(header.number + 1).await?;
        }
        let finished = async {
            node.finish(job).await?;
            node.follow(job, &mut meter).await
        };
        progress = finished.await.map_err(unless_unknown)?;
    }
    drop(meter);
    report(node, job, progress).await?;
    Ok(restore.at.unwrap_or(head.time))
}

async fn report(node: &BackupClient, job: Uuid, progress: JobProgress) -> Result<()> {
    if progress.state == JobStatus::Ended {
        node.end(job).await;
    }
    progress
        .notes
        .iter()
        .for_each(|it| say(&format!("note: {it}")));
    progress.failure.map_or(Ok(()), |it| Err(it.into()))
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
