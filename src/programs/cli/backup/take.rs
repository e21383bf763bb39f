//! Makes backups: once, or at intervals.

use std::io::{IsTerminal, Write};
use std::num::NonZeroUsize;
use std::pin::pin;
use std::time::Duration;

use pyql_backup::format::{BackupPart, Head, Header, PartKind, damaged, shown_time};
use pyql_backup::message::{JobProgress, JobRequest, NO_JOB};
use pyql_base::error::{Error, Result, SqlState};
use uuid::Uuid;

use super::meter::{Meter, say, say_lacks};
use super::node::{ATTEMPTS_MAX, BackupClient};
use super::shelf::{self, END, file_of, first_missing, folder_of};
use crate::run::{print_data, wait_for_signal};
use pyql_store::Store;
use pyql_store::invalid_argument;

/// The pause after a scheduled backup that has failed, unless the interval is shorter.
const RETRY: Duration = Duration::from_secs(60);

pub(super) struct BackupRun<'a> {
    pub(super) node: &'a BackupClient,
    pub(super) cluster: String,
    pub(super) keep: Option<NonZeroUsize>,
}

/// A backup of which the leader has a copy.
struct StartedBackup {
    id: Uuid,
    head: Head,
    is_restorable: bool,
}

impl StartedBackup {
    /// Shows the leader's warnings. It has some only if the backup cannot be restored.
    fn new(id: Uuid, head: Head, progress: &JobProgress) -> StartedBackup {
        let notes = &progress.notes;
        notes
            .iter()
            .for_each(|note| say(&format!("warning: {note}")));
        StartedBackup {
            id,
            head,
            is_restorable: notes.is_empty(),
        }
    }
}

impl BackupRun<'_> {
    /// Writes a backup to standard output. It cannot begin again once a part is written.
    pub(super) async fn write_output(&self) -> Result<()> {
        if std::io::stdout().is_terminal() {
            return Err(invalid_argument("a backup is not written to a terminal"));
        }
        let StartedBackup {
            id,
            head,
            is_restorable,
        } = under_one_leader(|| self.begin()).await?;
        let write = async |_: &Header, part: Vec<u8>| {
            let mut output = std::io::stdout().lock();
            let written = output.write_all(&part).and_then(|()| output.flush());
            written.map_err(|error| {
                Error::new(SqlState::IO_ERROR, format!("standard output: {error}"))
            })
        };
        let written = self.transfer((id, &head), 0, write).await;
        self.node.end(id).await;
        written?;
        summarize(&head);
        expect_restorable(is_restorable)
    }

    /// Writes a backup to a store, prints its name, and returns its head.
    pub(super) async fn write_to(&self, store: &Store) -> Result<Head> {
        let (head, is_restorable) = self.write_and_prune(store).await?;
        expect_restorable(is_restorable).map(|()| head)
    }

    /// Writes a backup and deletes older ones. Also returns whether the backup can be restored. If not,
    /// it replaces no other.
    async fn write_and_prune(&self, store: &Store) -> Result<(Head, bool)> {
        let (folder, head, is_restorable) = under_one_leader(|| self.attempt(store)).await?;
        summarize(&head);
        print_data(&format!("{folder}\n"));
        if is_restorable && let Some(keep) = self.keep {
            shelf::prune(store, &head, keep).await?;
        }
        Ok((head, is_restorable))
    }

    /// Writes backups until a signal comes. The first is due an interval after the last one
    /// in the store.
    pub(super) async fn repeat(&self, store: &Store, interval: Duration) -> Result<()> {
        let runtime = &self.node.runtime;
        let all = shelf::list(store).await?;
        // A wrong password is to be noticed now, and not when the first backup is due.
        if let Err(error) = self.node.progress(runtime.random_uuid()).await
            && error.state() == SqlState::INVALID_AUTHORIZATION_SPECIFICATION
        {
            return Err(error);
        }
        let last = all
            .iter()
            .rfind(|backup| backup.is_complete && backup.is_of(&self.cluster));
        let age = last.and_then(|backup| runtime.unix_micros().checked_sub(backup.head()?.time));
        let age = age
            .and_then(|age| u64::try_from(age).ok())
            .map_or(interval, Duration::from_micros);
        let mut pause = interval.saturating_sub(age);
        let mut signal = pin!(wait_for_signal());
        loop {
            let round = async {
                runtime.sleep(pause).await;
                let began = runtime.now();
                self.write_and_prune(store)
                    .await
                    .map(|_| runtime.now().since(began))
            };
            let written = tokio::select! {
                biased;
                stopped = &mut signal => return stopped,
                written = round => written,
            };
            pause = match written {
                Ok(took) => interval.saturating_sub(took),
                Err(error) => {
                    tracing::warn!(%error, "the backup has failed, and is tried again");
                    interval.min(RETRY)
                }
            };
        }
    }

    async fn attempt(&self, store: &Store) -> Result<(String, Head, bool)> {
        let (
            StartedBackup {
                id,
                head,
                is_restorable,
            },
            folder,
        ) = match self.resumable(store).await? {
            Some(found) => found,
            None => {
                let begun = self.begin().await?;
                let folder = folder_of(begun.id, &begun.head);
                (begun, folder)
            }
        };
        let first = first_missing(store, &folder).await?;
        if first > 0 {
            say(&format!("resuming {folder} at part {first}"));
        }
        let write = async |header: &Header, part: Vec<u8>| {
            let file = file_of(header);
            if file == END && first_missing(store, &folder).await? != header.number {
                return Err(damaged("another program has deleted some of its parts"));
            }
            store.write(&folder, &file, part).await
        };
        if let Err(error) = self.transfer((id, &head), first, write).await {
            // Without a part nothing can be resumed, and the leader need not keep its copy.
            if first == 0
                && !first_missing(store, &folder)
                    .await
                    .is_ok_and(|number| number > 0)
            {
                self.node.end(id).await;
                return Err(error);
            }
            return Err(match error.report().hint {
                None => error.hint("Within an hour, the same command resumes the backup."),
                Some(_) => error,
            });
        }
        self.node.end(id).await;
        Ok((folder, head, is_restorable))
    }

    /// The last backup of the data cluster in a store, if it is unfinished and the leader
    /// still has its copy.
    async fn resumable(&self, store: &Store) -> Result<Option<(StartedBackup, String)>> {
        let last = shelf::list(store)
            .await?
            .into_iter()
            .rfind(|backup| backup.is_of(&self.cluster));
        let Some((Ok((id, head)), folder)) = last
            .filter(|backup| !backup.is_complete)
            .map(|backup| (backup.head, backup.folder))
        else {
            return Ok(None);
        };
        match self.node.progress(id).await {
            Ok(progress) if progress.is_waiting() && progress.request == self.request() => {
                Ok(Some((StartedBackup::new(id, head, &progress), folder)))
            }
            Err(error) if error.state() != NO_JOB => Err(error),
            _ => {
                say(&format!(
                    "{folder} cannot be resumed, since the leader no longer has its copy"
                ));
                Ok(None)
            }
        }
    }

    fn request(&self) -> JobRequest {
        JobRequest::Backup {
            cluster: self.cluster.clone(),
        }
    }

    /// Lets the leader copy the data cluster.
    async fn begin(&self) -> Result<StartedBackup> {
        let node = self.node;
        let id = self.node.runtime.random_uuid();
        node.begin(id, &self.request()).await?;
        let progress = node.follow(id, &mut Meter::new(&node.runtime)).await?;
        if let Some(failure) = progress.failure {
            node.end(id).await;
            return Err(failure.into());
        }
        let head = BackupPart::open(&node.read_part(id, 0).await?)?.head()?;
        Ok(StartedBackup::new(id, head, &progress))
    }

    /// Passes on the parts from a number on. The leader reads each while the last is written.
    async fn transfer(
        &self,
        (id, head): (Uuid, &Head),
        mut number: u32,
        write: impl AsyncFn(&Header, Vec<u8>) -> Result<()>,
    ) -> Result<()> {
        let mut meter = Meter::new(&self.node.runtime);
        let mut part = self.node.read_part(id, number).await?;
        loop {
            let header = BackupPart::open(&part)?.header;
            if (header.backup, header.number) != (id, number) {
                return Err(damaged("the node has sent another part"));
            }
            if header.kind == PartKind::End {
                return write(&header, part).await;
            }
            number += 1;
            let (next, written) =
                futures::join!(self.node.read_part(id, number), write(&header, part));
            part = written.and(next)?;
            meter.show("writing", (header.rows, head.rows), "rows");
        }
    }
}

/// Repeats an attempt that has failed because the leader has changed, at most [`ATTEMPTS_MAX`] times.
async fn under_one_leader<T, F: Future<Output = Result<T>>>(attempt: impl Fn() -> F) -> Result<T> {
    for _ in 1..ATTEMPTS_MAX {
        match attempt().await {
            Err(error) if error.state() == NO_JOB => {
                say("the leader has changed; the backup begins again");
            }
            result => return result,
        }
    }
    attempt().await
}

fn expect_restorable(is_restorable: bool) -> Result<()> {
    if !is_restorable {
        let message = "the backup was written, but this version cannot restore it";
        return Err(invalid_argument(message));
    }
    Ok(())
}

fn summarize(head: &Head) {
    let rows = head.rows;
    let index = head.index;
    let time = shown_time(head.time);
    say(&format!(
        "backed up {}: {rows} rows as of {time}, log index {index}",
        head.name
    ));
    say_lacks(head);
}
