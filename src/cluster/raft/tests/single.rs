//! A single node on the real runtime.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::TryRecvError;

use pyql_types::chunk;
use pyql_types::chunk::ChunkRef;
use pyql_types::id::TableId;

use super::*;
use crate::command::{ChunkEntry, ChunkList};

/// Runs on the real runtime, in a temporary directory.
fn run<F: Future<Output = ()>>(test: impl FnOnce(std::path::PathBuf, Runtime) -> F) {
    let directory = tempfile::tempdir().expect("temporary directories can be made");
    let runtime = Runtime::real();
    let test = test(directory.path().to_owned(), runtime.clone());
    runtime.block_on(test).expect("runtimes start");
}

/// Opens the logs in a directory, and leads a data cluster there.
async fn open(path: &Path, runtime: &Runtime) -> (Arc<Logs>, Arc<Log>) {
    let logs = Logs::open(LogConfig::alone(path), runtime.clone())
        .await
        .expect("opens");
    let log = logs.lead_cluster(CLUSTER, 1).await.expect("it leads");
    (logs, log)
}

#[test]
fn a_single_node_leads_and_restores_its_state() {
    run(async |path, runtime| {
        let begun = runtime.now();
        let (logs, log) = open(&path, &runtime).await;
        assert!(log.is_leader() && logs.system.is_leader());
        let node = log.node();
        let boot = log.node.boot();
        let done = log.propose(Command::Fence { node, boot }).await;
        let done = done.expect("it leads");
        assert_eq!(done.answer, command::Answer::default());
        assert_eq!(*log.applied().borrow(), done.index);
        assert!(log.prove_leadership().await.expect("it leads") > begun);
        let second = Logs::open(LogConfig::alone(&path), runtime.clone())
            .await
            .err();
        let message = second.expect("the directory is in use").to_string();
        assert!(message.contains("in use"), "{message}");
        logs.shutdown().await;
        assert_eq!(
            log.propose(write(1)).await.map_err(|error| error.kind()),
            Err(pyql_base::error::Kind::Unavailable)
        );
        drop((logs, log));

        let begun = runtime.now();
        let (logs, log) = open(&path, &runtime).await;
        assert!(runtime.now() - begun < Duration::from_secs(3));
        assert_eq!(
            log.state().fencing_entry.map(|entry| entry.boot),
            Some(boot)
        );
        assert_ne!(log.node.boot(), boot);
        let mut other = LogConfig::alone(&path);
        other.node = NodeId(2);
        logs.shutdown().await;
        drop((logs, log));
        let wrong = Logs::open(other, runtime).await.err();
        let message = wrong.expect("the log belongs to another node").to_string();
        assert!(message.contains("belongs to node 1"), "{message}");
    });
}

#[test]
fn a_second_campaign_does_not_fail_the_start() {
    run(async |path, runtime| {
        let (logs, _) = open(&path, &runtime).await;
        let election = logs.system.election.clone();
        let (running, stop) = std::sync::mpsc::channel::<()>();
        let campaigns = std::thread::spawn(move || {
            while stop.try_recv() == Err(TryRecvError::Empty) {
                drop(election.begin_voting(None, true));
            }
        });
        for _ in 0..30 {
            logs.system.lead_alone().await.expect("it leads");
        }
        drop(running);
        campaigns.join().expect("it does not panic");
        logs.shutdown().await;
    });
}

/// It would have forgotten its votes.
#[test]
fn a_deleted_member_is_never_created_again() {
    run(async |path, runtime| {
        let (logs, log) = open(&path, &runtime).await;
        let number = log.member().number;
        logs.delete_member(number).await.expect("it can be written");
        logs.shutdown().await;
        drop((logs, log));
        let logs = Logs::open(LogConfig::alone(&path), runtime)
            .await
            .expect("opens");
        assert!(logs.was_deleted(number) && logs.stored().is_empty());
        assert!(matches!(
            logs.open_member(CLUSTER, number, &[]).await,
            Ok(None)
        ));
        let next = logs.open_member(CLUSTER, number + 1, &[]).await;
        assert!(next.is_ok_and(|opened| opened.is_some_and(|log| log.state().cluster.is_none())));
        logs.shutdown().await;
    });
}

#[test]
fn compaction_deletes_entries_up_to_the_truncation_index() {
    run(async |path, runtime| {
        let (logs, log) = open(&path, &runtime).await;
        for number in 0..40 {
            log.propose(write(number)).await.expect("it leads");
        }
        let applied = log.state().applied;
        let truncation_index = Index(applied.0 - 10);
        log.compact(truncation_index).await.expect("it leads");
        assert_eq!(log.state().truncation_index, truncation_index);
        assert_eq!(log.first_index(), Index(truncation_index.0 + 1));
        assert_eq!(numbers(&log).await, (30..40).collect::<Vec<_>>());
        let early = log
            .entries(truncation_index, 0)
            .await
            .map(|entries| entries.len());
        assert_eq!(
            early.map_err(|error| error.state()),
            Err(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE)
        );
        logs.shutdown().await;
        drop((logs, log));
        let (logs, log) = open(&path, &runtime).await;
        assert_eq!(numbers(&log).await, (30..40).collect::<Vec<_>>());
        let repeat = log.propose(write(3)).await.expect("it leads");
        assert_eq!(
            repeat.answer.repeated.len(),
            1,
            "deleted transactions are still recognised"
        );
        log.propose(write(40)).await.expect("it leads");
        assert_eq!(numbers(&log).await, (30..41).collect::<Vec<_>>());
        logs.shutdown().await;
    });
}

#[test]
fn the_size_of_an_entry_is_limited() {
    run(async |path, runtime| {
        let (logs, log) = open(&path, &runtime).await;
        let insert = |bytes| {
            let mut batch = batch(bytes as u64);
            batch.transactions[0].writes = vec![Write::Insert {
                table: pyql_types::id::TableId(1),
                rows: vec![vec![pyql_types::Value::Text("x".repeat(bytes).into())]],
            }];
            log.propose(Command::Batch(Arc::new(batch)))
        };
        let large = insert(MAX_COMMAND_BYTES)
            .await
            .map_err(|error| error.state());
        assert_eq!(large, Err(SqlState::PROGRAM_LIMIT_EXCEEDED));
        let done = insert(MAX_COMMAND_BYTES / 2).await.expect("it leads");
        let read = log.entries(done.index, 0).await.expect("it is there");
        assert_eq!(read[0].command.is_some(), done.answer.refused.is_none());
        logs.shutdown().await;
    });
}

#[test]
fn a_log_that_cannot_write_stops_and_reports_it() {
    run(async |path, runtime| {
        let (logs, log) = open(&path, &runtime).await;
        crate::store::tests::break_writes(&path);
        let kind = |result: Result<Proposed>| result.map(|_| ()).map_err(|error| error.kind());
        let unknown = kind(log.propose(write(1)).await);
        assert_eq!(unknown, Err(pyql_base::error::Kind::OutcomeUnknown));
        let failed = runtime
            .timeout(Duration::from_secs(5), log.node.failed())
            .await;
        let message = failed.expect("it fails in time").to_string();
        assert!(message.contains("cannot be written"), "{message}");
        let refused = kind(log.propose(write(2)).await);
        assert_eq!(refused, Err(pyql_base::error::Kind::Unavailable));
        // The leadership changes a little later.
        let mut leadership = log.watch_leadership();
        let changed = leadership.wait_for(|leadership| !leadership.leads);
        // The result locks the channel, so it must not outlive this statement.
        let has_changed = runtime
            .timeout(Duration::from_secs(5), changed)
            .await
            .is_ok();
        assert!(has_changed, "it still leads");
        logs.shutdown().await;
    });
}

#[test]
fn only_the_changes_that_apply_are_read_from_chunks() {
    run(async |path, runtime| {
        let (logs, log) = open(&path, &runtime).await;
        let mut last = batch(1);
        let of = last.transactions[0].id;
        let truncate = |table| Write::Truncate {
            tables: vec![TableId(table)],
        };
        let mut chunks = Vec::new();
        for number in 0..3 {
            let writes = [truncate(2 * number), truncate(2 * number + 1)];
            let command = Command::Chunk(Arc::new(ChunkEntry {
                cluster: last.cluster,
                of,
                bytes: chunk::pack(&writes).expect("it can be packed"),
            }));
            let index = log.propose(command).await.expect("it leads").index;
            chunks.push(ChunkRef { index, changes: 2 });
        }
        chunks[1].changes = 1;
        chunks.remove(2);
        last.chunks = Some(ChunkList { of, chunks });
        let command = Command::Batch(Arc::new(last.clone()));
        let done = log.propose(command).await.expect("it leads");
        done.answer.check().expect("all chunks are there");
        let chunks = log.chunks(last.chunks.as_ref()).expect("it has some");
        let read =
            (0..chunks.count()).flat_map(|position| chunks.read(position).expect("it is there"));
        assert_eq!(read.collect::<Vec<_>>(), [0, 1, 2].map(truncate));
        logs.shutdown().await;
    });
}

/// Copies the files of a log in the state after a crash.
fn crash_copy(from: &Path, to: &Path) {
    for name in ["log.db", "log.db-wal"] {
        std::fs::copy(from.join(name), to.join(name)).expect("it can be copied");
    }
}

#[test]
fn acknowledged_entries_survive_a_crash() {
    run(async |path, runtime| {
        let (logs, log) = open(&path, &runtime).await;
        let acknowledged = Arc::new(AtomicU64::new(0));
        let writer = log.clone();
        let counter = acknowledged.clone();
        let writing = runtime.spawn("writer", async move {
            for number in 1..=400 {
                writer.propose(write(number)).await.expect("it leads");
                counter.store(number, Ordering::SeqCst);
            }
        });
        for _ in 0..5 {
            runtime.sleep(Duration::from_millis(20)).await;
            let copy = tempfile::tempdir().expect("temporary directories can be made");
            let before = acknowledged.load(Ordering::SeqCst);
            crash_copy(&path, copy.path());
            let (all, again) = open(copy.path(), &runtime).await;
            let found = numbers(&again).await;
            let expected: Vec<_> = (1..=found.len() as u64).collect();
            assert_eq!(found, expected, "in order, each once");
            assert!(found.len() as u64 >= before);
            all.shutdown().await;
        }
        writing.await.expect("the writer ends");
        logs.shutdown().await;
    });
}

#[test]
fn a_simulated_node_is_deterministic() {
    let events_of = |seed| {
        let directory = tempfile::tempdir().expect("temporary directories can be made");
        let path = directory.path().to_owned();
        let runtime = Runtime::simulated(seed);
        let inner = runtime.clone();
        let events = runtime.block_on(async move {
            let (logs, log) = open(&path, &inner).await;
            let mut events = Vec::new();
            for _ in 0..20 {
                let wait = Duration::from_micros(inner.random_u64() % 10_000);
                inner.sleep(wait).await;
                let done = log.propose(write(inner.random_u64() % 10)).await;
                events.push((inner.now(), done.expect("it leads")));
            }
            let end = (log.node.group(), log.node.boot(), log.state());
            logs.shutdown().await;
            (events, end)
        });
        events.expect("simulations start")
    };
    assert_eq!(events_of(5), events_of(5));
    assert_ne!(events_of(5), events_of(6));
}

#[test]
fn the_wal_is_copied_and_its_size_stays_limited() {
    run(async |path, runtime| {
        let (logs, log) = open(&path, &runtime).await;
        let value = pyql_types::Value::Text("x".repeat(1 << 20).into());
        let mut longest = 0;
        for number in 0..120 {
            let mut batch = batch(number);
            batch.transactions[0].writes = vec![Write::Insert {
                table: pyql_types::id::TableId(1),
                rows: vec![vec![value.clone()]],
            }];
            let done = log.propose(Command::Batch(Arc::new(batch))).await;
            done.expect("it leads");
            let wal = std::fs::metadata(path.join("log.db-wal")).expect("it is there");
            longest = wal.len().max(longest);
        }
        // The size is checked against its limit of 64 MiB after every 4 MiB.
        assert!(longest < 72 << 20, "{longest}");
        assert_eq!(numbers(&log).await, (0..120).collect::<Vec<_>>());
        logs.shutdown().await;
    });
}

#[test]
fn violated_invariant_stops_only_that_member() {
    run(async |path, runtime| {
        let (logs, log) = open(&path, &runtime).await;
        // The state machine forgets its last entry, so the next entry leaves a gap.
        let earlier = log.machine.contents();
        log.propose(write(1)).await.unwrap();
        log.machine.replace(earlier);
        assert!(log.propose(write(2)).await.is_err());
        let damage = logs
            .node
            .damaged
            .wait_for(|damage| damage.cluster == CLUSTER)
            .await;
        assert!(damage.reason.contains("is applied after"), "{damage:?}");
        assert!(pyql_base::invariant::violations().is_some());
        let user = crate::testing::create_user(2, "ann", None);
        logs.system.propose(user.into()).await.unwrap();
        assert!(logs.node.condition.failure.borrow().is_none());
        logs.shutdown().await;
    });
}
