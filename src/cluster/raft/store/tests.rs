//! openraft's test suite, deletion in steps, and the detection of damage.

use std::path::Path;
use std::time::Duration;

use openraft::testing::log::{StoreBuilder, Suite};
use pyql_base::runtime::Runtime;
use rusqlite::Connection;

use super::file::FILE;
use super::*;
use crate::raft::{Group, log_id};
use crate::state_machine::StateMachine;

const IDENTITY: Identity = Identity {
    group: uuid::Uuid::nil(),
    node: 1,
};

/// Accepts any stored identity.
fn any(stored: Option<Identity>) -> Result<Identity, String> {
    Ok(stored.unwrap_or(IDENTITY))
}

struct Builder;

impl StoreBuilder<Group, Store, StateMachine, tempfile::TempDir> for Builder {
    async fn build(
        &self,
    ) -> Result<(tempfile::TempDir, Store, StateMachine), openraft::StorageError<Group>> {
        let directory = tempfile::tempdir().expect("temporary directories can be made");
        let runtime = Runtime::real();
        let store = open(&runtime, directory.path())
            .await
            .expect("a new log opens");
        let machine = StateMachine::load(&runtime, &store)
            .await
            .expect("an empty state loads");
        machine.set_running();
        Ok((directory, store, machine))
    }
}

#[test]
fn store_passes_the_openraft_test_suite() {
    if let Err(error) = Runtime::real().block_on(Suite::test_all(Builder)).unwrap() {
        panic!("{error}");
    }
}

fn blank_ent(term: u64, leader: u64, index: u64) -> Entry {
    openraft::testing::blank_ent::<Group>(term, leader, index)
}

fn rows(path: &Path) -> i64 {
    let connection = Connection::open(path).expect("the file is a database");
    connection
        .query_row("SELECT count(*) FROM entries", [], |row| row.get(0))
        .expect("the table is there")
}

async fn open(runtime: &Runtime, directory: &Path) -> Result<Store, String> {
    let (file, _) = LogFile::open(runtime, directory, any).await?;
    Store::open(&file, 0).await
}

async fn close(store: &Store) {
    store.close().await;
    store.0.file.close().await;
}

async fn append(store: &mut Store, from: u64, to: u64) {
    use openraft::storage::RaftLogStorageExt;
    let entries = (from..=to).map(|index| blank_ent(1, 1, index));
    store
        .blocking_append(entries)
        .await
        .expect("the log can be written");
}

#[test]
fn read_continues_from_the_disk_into_memory() {
    let directory = tempfile::tempdir().expect("temporary directories can be made");
    let runtime = Runtime::simulated(1);
    let inner = runtime.clone();
    let path = directory.path().to_owned();
    let read = async move {
        let mut store = open(&inner, &path).await.expect("a new log opens");
        append(&mut store, 0, 999).await;
        assert!(store.0.tail.lock().first() > Some(500));
        for to in [800, 999] {
            let read = store.entries(500, to, 1 << 20).await;
            assert_eq!(read.map(|entries| entries.len() as u64), Ok(to - 499));
        }
        close(&store).await;
    };
    runtime.block_on(read).expect("it ends");
}

#[test]
fn entries_survive_reopening_and_are_deleted_in_steps() {
    use openraft::storage::RaftLogStorage;
    let directory = tempfile::tempdir().expect("temporary directories can be made");
    let runtime = Runtime::simulated(1);
    let inner = runtime.clone();
    let path = directory.path().to_owned();
    runtime
        .block_on(async move {
            let mut store = open(&inner, &path).await.expect("a new log opens");
            append(&mut store, 0, 1999).await;
            let state = store.get_log_state().await.expect("marks are in memory");
            close(&store).await;
            drop(store);

            let mut store = open(&inner, &path).await.expect("the log opens again");
            let again = store.get_log_state().await.expect("marks are in memory");
            assert_eq!(again, state);
            assert_eq!(again.last_log_id.map(|id| id.index), Some(1999));
            let read = store.entries(5, 1999, usize::MAX).await;
            assert_eq!(read.map(|entries| entries.len()), Ok(1995));
            let some = store.entries(5, 1999, 100).await.expect("they are there");
            assert!(!some.is_empty() && some.len() < 10);

            // A purge by openraft does not delete entries that replication senders may
            // need.
            let meta = SnapshotMeta {
                last_log_id: again.last_log_id,
                ..SnapshotMeta::default()
            };
            store
                .save_snapshot(&meta, Vec::new())
                .await
                .expect("snapshots can be saved");
            let purged = store.entries(1500, 1500, 0).await.expect("it is there")[0].log_id;
            store.purge(purged).await.expect("the log can be written");
            inner.sleep(Duration::from_secs(1)).await;
            assert_eq!(rows(&path.join(FILE)), 2000);
            store
                .forget_before(1001)
                .await
                .expect("the log can be written");
            assert_eq!(
                store
                    .entries(1001, 1001, 0)
                    .await
                    .map(|entries| entries.len()),
                Ok(1)
            );
            assert!(rows(&path.join(FILE)) > 1000, "not all at once");
            inner.sleep(Duration::from_secs(1)).await;
            assert_eq!(rows(&path.join(FILE)), 999);
            close(&store).await;
            drop(store);

            let store = open(&inner, &path).await.expect("the log opens again");
            assert_eq!(store.first(), 1001);
            let read = store.entries(1001, 1999, usize::MAX).await;
            assert_eq!(read.map(|entries| entries.len()), Ok(999));
            close(&store).await;
        })
        .expect("simulations start");
}

#[test]
fn the_file_shrinks_after_a_member_is_deleted() {
    let directory = tempfile::tempdir().unwrap();
    let megabytes = || directory.path().join(FILE).metadata().unwrap().len() >> 20;
    let runtime = Runtime::simulated(1);
    let test = async {
        let mut system = open(&runtime, directory.path()).await.unwrap();
        let file = system.0.file.clone();
        let cluster = pyql_types::id::ClusterId(uuid::Uuid::nil());
        file.create(StoredMember { cluster, number: 1 }, None)
            .await
            .unwrap();
        let entries = (0..20).map(|index| StoreChange::Put {
            index,
            bytes: vec![7; 1 << 20],
        });
        file.write(file.slot_of(1).unwrap(), entries.collect())
            .await
            .unwrap();
        append(&mut system, 0, 999).await;
        runtime.sleep(Duration::from_secs(1)).await;
        assert_eq!(megabytes(), 20);
        file.delete(1).await.unwrap();
        runtime.sleep(Duration::from_secs(5)).await;
        assert_eq!(megabytes(), 4);
        assert_eq!(rows(&directory.path().join(FILE)), 1000);
        close(&system).await;
    };
    runtime.block_on(test).unwrap();
}

#[test]
fn log_opens_after_a_crash_during_the_installation_of_a_snapshot() {
    use openraft::storage::RaftLogStorage;
    let directory = tempfile::tempdir().unwrap();
    let runtime = Runtime::simulated(1);
    let test = async {
        let mut store = open(&runtime, directory.path()).await.unwrap();
        append(&mut store, 0, 9).await;
        let snapshot_end = log_id(1, 1, 50);
        store.purge(snapshot_end).await.unwrap();
        close(&store).await;
        drop(store);
        let store = open(&runtime, directory.path()).await.unwrap();
        assert_eq!(store.end(), 10);
        close(&store).await;
    };
    runtime.block_on(test).unwrap();
}

#[test]
fn snapshot_that_is_built_late_does_not_replace_an_installed_one() {
    let directory = tempfile::tempdir().unwrap();
    let runtime = Runtime::simulated(1);
    let [built, installed] = [5, 50].map(|index| SnapshotMeta {
        last_log_id: Some(log_id(1, 1, index)),
        last_membership: Default::default(),
    });
    let test = async {
        let mut store = open(&runtime, directory.path()).await.unwrap();
        append(&mut store, 0, 9).await;
        let both = futures::future::try_join(
            store.install(&installed, vec![1], 51, &[]),
            store.save_snapshot(&built, vec![2]),
        );
        both.await.unwrap();
        assert_eq!(store.snapshot().await.unwrap().unwrap().1, [1]);
        close(&store).await;
    };
    runtime.block_on(test).unwrap();
}

/// Damages a log of 50 entries and returns the result of opening and reading
/// it.
fn opening_after(damage: impl FnOnce(&Path)) -> Result<(), String> {
    let directory = tempfile::tempdir().expect("temporary directories can be made");
    let runtime = Runtime::simulated(1);
    let inner = runtime.clone();
    let path = directory.path().to_owned();
    let opened = runtime.block_on(async move {
        use openraft::storage::RaftLogStorage;
        let mut store = open(&inner, &path).await.expect("a new log opens");
        append(&mut store, 0, 49).await;
        let last = store.get_log_state().await.expect("in memory").last_log_id;
        store.save_committed(last).await.expect("in memory");
        close(&store).await;
        drop(store);
        damage(&path.join(FILE));
        let store = open(&inner, &path).await?;
        store.scrub(&inner).await;
        let read = store.entries(0, 49, usize::MAX).await.map(|_| ());
        let reported = store.watch_unreadable().borrow().clone();
        assert_eq!(reported, read.clone().err().unwrap_or_default());
        read
    });
    opened.expect("simulations start")
}

/// Makes every later write to the log in this directory fail.
pub(crate) fn break_writes(directory: &Path) {
    sql("ALTER TABLE entries RENAME TO elsewhere")(&directory.join(FILE));
}

fn sql(statement: &'static str) -> impl FnOnce(&Path) {
    move |path| {
        let connection = Connection::open(path).expect("the file is a database");
        connection
            .execute_batch(statement)
            .expect("the statement runs");
    }
}

#[test]
fn damage_is_reported_at_opening_or_reading() {
    assert_eq!(opening_after(|_| ()), Ok(()));
    type Damage = Box<dyn FnOnce(&Path)>;
    let cases: [(Damage, &str); 8] = [
        (
            Box::new(sql("DELETE FROM entries WHERE idx > 40")),
            "entry 49 was committed and is not there",
        ),
        (
            Box::new(sql("DELETE FROM entries WHERE idx < 3")),
            "lost entry 0",
        ),
        (
            Box::new(sql("DELETE FROM entries WHERE idx = 20")),
            "lost entry 20",
        ),
        (
            Box::new(sql(
                "UPDATE entries SET data = substr(data, 1, 30) WHERE idx = 20",
            )),
            "entry 20 cannot be read: the bytes are damaged",
        ),
        (
            Box::new(sql("UPDATE entries SET data = x'07' WHERE idx = 20")),
            "entry 20 cannot be read: format version 7 is not known",
        ),
        (Box::new(sql("PRAGMA user_version = 9")), "layout version 9"),
        (
            Box::new(|path: &Path| {
                let bytes = std::fs::read(path).expect("it is there");
                std::fs::write(path, &bytes[..bytes.len() / 2]).expect("it can be written");
            }),
            "the log",
        ),
        (
            Box::new(|path: &Path| {
                std::fs::write(path, "this is not a log").expect("it can be written")
            }),
            "the log cannot be opened",
        ),
    ];
    for (damage, expected) in cases {
        let message = opening_after(damage).expect_err(expected);
        assert!(message.contains(expected), "{message} lacks {expected}");
    }
}

#[test]
fn changes_that_raft_forbids_are_refused() {
    use openraft::storage::{IOFlushed, RaftLogStorage, RaftLogStorageExt};
    let directory = tempfile::tempdir().unwrap();
    let runtime = Runtime::simulated(1);
    let test = async {
        let mut store = open(&runtime, directory.path()).await.unwrap();
        store.join_group(1);
        store.save_vote(&Vote::new(2, 1)).await.unwrap();
        append(&mut store, 0, 9).await;
        store.save_committed(Some(log_id(1, 1, 5))).await.unwrap();
        for (result, expected) in [
            (store.save_vote(&Vote::new(1, 1)).await, "follows term 2"),
            (
                store.append([blank_ent(1, 1, 11)], IOFlushed::noop()).await,
                "appended after",
            ),
            (
                store.append([blank_ent(0, 1, 10)], IOFlushed::noop()).await,
                "appended after",
            ),
            (
                store.truncate_after(Some(log_id(1, 1, 4))).await,
                "is deleted",
            ),
            (
                store.save_committed(Some(log_id(1, 1, 4))).await,
                "goes back",
            ),
        ] {
            let message = result.unwrap_err().to_string();
            assert!(message.contains(expected), "{message}");
        }
        let machine = StateMachine::load(&runtime, &store).await.unwrap();
        machine.replay().await.unwrap();
        for repeated_or_uncommitted in [5, 6] {
            let entry = blank_ent(1, 1, repeated_or_uncommitted);
            assert!(machine.apply_entries([entry]).is_err());
        }

        // A new leader replaces entries, and its successor sends a snapshot.
        store.truncate_after(Some(log_id(1, 1, 5))).await.unwrap();
        store.blocking_append([blank_ent(2, 1, 6)]).await.unwrap();
        store.purge(log_id(1, 1, 20)).await.unwrap();
        append(&mut store, 21, 22).await;
        store.save_committed(Some(log_id(1, 1, 22))).await.unwrap();
        close(&store).await;
    };
    runtime.block_on(test).unwrap();
}
