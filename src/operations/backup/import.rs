//! The steps of a restore: receiving the parts, replaying the log if a time was given, and loading
//! the rows.

use std::sync::Arc;

use parking_lot::Mutex;
use pyql_base::error::Result;
use pyql_manager::restoring::restores_in;
use pyql_manager::retention::LogHold;

use super::check::checked;
use super::format::{BackupPart, Definitions, Head, PartKind};
use super::history::{self, History, check_reach};
use super::job::{Calls, Job, JobCall, no_job, wrong_call};
use super::load::{StagedRestore, load};
use super::message::{JobFailure, Restore};
use super::point_in_time::PointInTime;
use super::privileges::{RestoreTarget, check_new_owner, with_own_roles};
use super::reader::BackupReader;
use super::refusals::wait_for_refusals;
use super::row_source::RowSource;
use super::sequences::ReplayedSequences;
use super::stage::Stage;

type SharedStage = Arc<Mutex<Stage>>;

/// Answers the calls of a restore until it is done. If loading fails, it can be tried again.
pub(super) async fn run(job: &Job, restore: &Restore, calls: &mut Calls) -> Result<()> {
    let target = RestoreTarget::find(&job.services.catalog(), &*job.user()?, restore)?;
    if let RestoreTarget::New { name, .. } = &target {
        job.services.group.parts.check_not_proxied(name, None)?;
    }
    let (stage, mut hold) = receive(job, restore, calls).await?;
    let mut staged = None;
    loop {
        let (call, reply) = job.next_call(calls).await.ok_or_else(no_job)?;
        let approval = match call {
            JobCall::Finish(approval) => Some(approval),
            JobCall::Check => None,
            // The last part may come twice.
            JobCall::Write(_) | JobCall::Read(_) => {
                let is_repeated = matches!(call, JobCall::Write(_));
                let _ = reply.send(is_repeated.then(Vec::new).ok_or_else(wrong_call));
                continue;
            }
        };
        job.begin("checking", "");
        let _ = reply.send(Ok(Vec::new()));
        let ready = match staged.take() {
            Some(ready) => ready,
            None => complete(job, restore, &stage).await?,
        };
        drop(hold.take());
        match load(job, restore, staged.insert(ready), approval.as_ref()).await {
            Ok(()) if approval.is_none() => {}
            Ok(()) => return Ok(()),
            Err(error) => job.update(|progress| progress.failure = Some(JobFailure::from(&error))),
        }
    }
}

/// Receives all parts, and keeps the log that is to be applied to them.
async fn receive(
    job: &Job,
    restore: &Restore,
    calls: &mut Calls,
) -> Result<(SharedStage, Option<LogHold>)> {
    let mut begun: Option<(SharedStage, Option<LogHold>)> = None;
    loop {
        let (call, reply) = job.next_call(calls).await.ok_or_else(no_job)?;
        let JobCall::Write(bytes) = call else {
            let _ = reply.send(Err(wrong_call()));
            continue;
        };
        let added = match begun.take() {
            None => begin(job, restore, bytes).await,
            Some(begun) => add(job, restore, &begun.0, bytes).await.map(|()| begun),
        };
        let last = added.as_ref().map(|import| import.0.lock().reader.last);
        if let Ok(last) = last {
            job.update(|progress| progress.parts = last.number + 1);
        }
        let _ = reply.send(last.map(|_| Vec::new()).map_err(Clone::clone));
        if last.is_ok_and(|header| header.kind == PartKind::End) {
            return added;
        } else {
            begun = Some(added?);
        }
    }
}

async fn begin(
    job: &Job,
    restore: &Restore,
    bytes: Vec<u8>,
) -> Result<(SharedStage, Option<LogHold>)> {
    let services = job.services.clone();
    let limits = job.limits.clone();
    let stage = job.work(move || {
        let reader = BackupReader::new(
            &BackupPart::open(&bytes)?,
            services.system().schema().clone(),
        )?;
        // An older node would give newer definitions another meaning.
        services.catalog().require_format(reader.head.format)?;
        Stage::new(
            reader,
            &restores_in(&services.group.parts.space.directory),
            services.runtime(),
            &limits,
        )
    });
    let mut stage = stage.await?;
    let head = &mut stage.reader.head;
    let now = job.services.group.log.node.clock.now();
    let mut hold = None;
    if let Some(at) = restore.at {
        let leading = job.services.node_services.leading(Some(head.cluster));
        hold = leading
            .and_then(|leading| Some(leading.manager().ok()?.compactor.hold_log(head.index)));
        let log = history::source_log(&job.services.group.parts.logs, head).await?;
        head.index = check_reach(&log, head, at, now)?;
    }
    Ok((Arc::new(Mutex::new(stage)), hold))
}

/// Adds a part, unless it was received before.
async fn add(job: &Job, restore: &Restore, stage: &SharedStage, bytes: Vec<u8>) -> Result<()> {
    let own = stage.clone();
    let added = job.work(move || {
        let part = BackupPart::open(&bytes)?;
        let mut stage = own.lock();
        let last = stage.reader.last;
        if part.header.backup != last.backup || part.header.number > last.number {
            stage.add(&part)?;
        }
        Ok(part.header.kind)
    });
    // Refuse now what would be refused after all rows have come.
    if added.await? == PartKind::Definitions {
        let catalog = job.services.catalog();
        let user = job.user()?;
        let owner = RestoreTarget::find(&catalog, &user, restore)?.owner();
        let stage = stage.lock();
        let definitions = stage.definitions()?;
        if restore.at.is_none() {
            with_own_roles(definitions, &catalog, (&user, owner), restore)?;
        }
        check_new_owner((&stage.reader.head, definitions), &catalog, owner, restore)?;
    }
    Ok(())
}

/// Checks the rows, and replays the log up to the requested time.
async fn complete(job: &Job, restore: &Restore, stage: &SharedStage) -> Result<StagedRestore> {
    let own = stage.clone();
    job.work(move || own.lock().complete()).await?;
    let (head, definitions) = {
        let stage = stage.lock();
        (stage.reader.head.clone(), stage.definitions()?.clone())
    };
    let mut sequences = ReplayedSequences::new(definitions.sequence_values.clone());
    if restore.at.is_some() {
        let at = PointInTime::new(restore.at, restore.occurrence);
        replay(job, stage, (&head, at), &mut sequences).await?;
    }
    let stage = stage.clone();
    let system = job.services.system().schema().clone();
    job.work(move || {
        let source = stage.lock().open()?;
        history::check_not_hidden(&source.schema)?;
        let schema = if source.schema.version == definitions.schema.version {
            definitions.schema.clone()
        } else {
            checked(&source.schema.without_imports(), &system)?
        };
        StagedRestore::new(
            RowSource::of_file(source, None),
            Definitions {
                sequence_values: sequences.finish(&schema),
                schema,
                ..definitions
            },
            false,
        )
    })
    .await
}

async fn replay(
    job: &Job,
    stage: &SharedStage,
    (head, at): (&Head, PointInTime),
    sequences: &mut ReplayedSequences,
) -> Result<()> {
    let told = job.begin("applying the log", "entries");
    let log = &history::source_log(&job.services.group.parts.logs, head).await?;
    wait_for_refusals(&job.services, log, head.cluster).await?;
    let history = History::find(log, head, at).await?;
    let had_source = log.with_cluster(|cluster| cluster.schema.source.is_some()) == Some(true);
    let mut after = head.index;
    while let mut entries = history::page(log, after, history.end).await?
        && let Some(last) = entries.last().map(|entry| entry.index)
    {
        for entry in &mut entries {
            history.mark_skipped(entry);
            let moved = history::sequence_values(entry, head.cluster).unwrap_or_default();
            sequences.advance(moved, history::has_refusal(entry));
        }
        let deliveries = entries
            .into_iter()
            .filter_map(|entry| history.delivery(log, entry));
        let deliveries: Vec<_> = deliveries.into_iter().collect();
        let stage = stage.clone();
        job.work(move || stage.lock().apply(&deliveries, last, had_source))
            .await?;
        after = last;
        told.set(after.0 - head.index.0, history.end.0 - head.index.0);
    }
    Ok(())
}
