//! The replica's file: restarts, checkpoints, and changes by other programs.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use pyql_endpoint::{
    ApplyEndpoint, CopyEndpoint, CopyProgress, DeliveryContent, EmbeddedEndpoint, Fault,
    LocalEndpoint, ReadEndpoint, ReadLevel, VerifyEndpoint,
};
use pyql_types::Value;
use pyql_types::id::Index;
use pyql_types::write::Write;

use super::{Replica, TABLE, insert, schema, select};

#[tokio::test]
async fn a_copy_that_nobody_waits_for_leaves_no_file() {
    let replica = Replica::new().await;
    replica.apply(vec![schema(5), insert(6)]).await.unwrap();
    let progress = Arc::<CopyProgress>::default();
    drop(replica.embedded.copy_out(progress.clone()).now_or_never());
    let has_copy = || {
        let mut files = std::fs::read_dir(replica.embedded.path().parent().unwrap()).unwrap();
        files.any(|entry| {
            entry
                .unwrap()
                .file_name()
                .to_string_lossy()
                .contains(".copy-")
        })
    };
    let cleared = tokio::time::timeout(Duration::from_secs(60), async {
        // The job holds the counter until it has ended.
        while Arc::strong_count(&progress) > 1 || has_copy() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    cleared.await.expect("the copy is deleted");
    assert_eq!(progress.get(), (1, 1), "the copy was written");
}

#[tokio::test]
async fn a_restart_keeps_rows_and_changes_the_incarnation() {
    let replica = Replica::new().await;
    replica.apply(vec![schema(5), insert(6)]).await.unwrap();
    let before = replica.position().await;
    let replica = replica.reopen().await;
    let after = replica.position().await;
    assert_ne!(after.incarnation, before.incarnation);
    assert_eq!(
        (after.applied, after.checksum, after.schema),
        (before.applied, before.checksum, before.schema)
    );
    replica.apply(vec![insert(7)]).await.unwrap();
    assert_eq!(replica.rows().await, 2);
}

#[tokio::test]
async fn commits_become_durable() {
    let replica = Replica::new().await;
    replica.apply(vec![schema(5), insert(6)]).await.unwrap();
    let worked = replica.embedded.work_done();
    let many = (1000..4000).map(|n| vec![Value::Int(n)]).collect();
    let mut large = insert(7);
    if let DeliveryContent::Batch(batch) = &mut large.content {
        let rows = Write::Insert {
            table: TABLE,
            rows: many,
        };
        Arc::make_mut(batch).transactions[0].writes.push(rows);
    }
    replica.apply(vec![large]).await.unwrap();
    assert!(replica.embedded.work_done() > worked);
    assert!(replica.embedded.alive().await.is_ok());
    for _ in 0..100 {
        if replica.position().await.durable == Index(7) {
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("{:?}", replica.position().await);
}

/// In tests, the write-ahead log is moved early and often.
#[tokio::test]
async fn checkpoints_go_on_beside_writes_and_reads_and_are_not_taken_for_foreign_hands() {
    let replica = Replica::new().await;
    replica.apply(vec![schema(5)]).await.unwrap();
    let here = replica.position().await;
    let began = std::time::Instant::now();
    let mut index = 6;
    let size = |path: &std::path::Path| std::fs::metadata(path).unwrap().len();
    let path = &replica.embedded.path().to_owned();
    // A busy machine needs longer to write enough.
    let seconds = || if size(path) > 64 * 4096 { 3 } else { 120 };
    while began.elapsed() < Duration::from_secs(seconds()) {
        let mut entry = insert(index);
        if let DeliveryContent::Batch(batch) = &mut entry.content {
            let ids = (0..50).map(|n| (index as i64 * 7919 + n * 104_729) % 1_000_003);
            let changes = ids.map(|n| Write::Delete {
                table: TABLE,
                key: vec![Value::Int(n)],
            });
            let rows = (0..100).map(|n| vec![Value::Int(index as i64 * 100_000 + n)]);
            let rows = Write::Insert {
                table: TABLE,
                rows: rows.collect(),
            };
            let writes = &mut Arc::make_mut(batch).transactions[0].writes;
            writes.extend(changes.chain([rows]));
        }
        let applied = replica.apply(vec![entry]).await.unwrap();
        assert!(applied.outcomes[0].result.is_ok());
        let read = select(&here, ReadLevel::Session(Index(index)));
        assert!(replica.embedded.read(read).await.is_ok());
        index += 1;
    }
    let log = size(&path.with_extension("db-wal"));
    assert!(size(path) > 64 * 4096, "the log never moved into the file");
    assert!(log < 4096 * 4096, "the log grew to {log} bytes");
    assert_eq!(replica.position().await.incarnation, here.incarnation);
    let replica = replica.reopen().await;
    let log = replica.embedded.path().with_extension("db-wal");
    assert!(size(&log) < 64 * 4096, "the end left the log");
    assert_eq!(replica.position().await.applied, Index(index - 1));
}

#[tokio::test]
async fn a_foreign_hand_begins_a_new_incarnation() {
    type Tamper = fn(&std::path::Path, &std::path::Path);
    let write: Tamper = |path, _| {
        let other = rusqlite::Connection::open(path).unwrap();
        other.execute("DELETE FROM t", []).unwrap();
    };
    let replace: Tamper = |path, old| {
        std::fs::copy(old, path.with_extension("new")).unwrap();
        std::fs::rename(path.with_extension("new"), path).unwrap();
    };
    let delete: Tamper = |path, _| std::fs::remove_file(path).unwrap();
    let truncate: Tamper = |path, _| {
        let file = std::fs::OpenOptions::new().write(true).open(path);
        file.unwrap().set_len(0).unwrap();
    };
    let garbage: Tamper = |path, _| std::fs::write(path, [b'x'; 8192]).unwrap();
    let cases = [
        ("write", write),
        ("replace", replace),
        ("delete", delete),
        ("truncate", truncate),
        ("garbage", garbage),
    ];
    for (name, tamper) in cases {
        let good = Replica::new().await;
        good.apply(vec![schema(5), insert(6)]).await.unwrap();
        let replica = Replica::new().await;
        replica.apply(vec![schema(5)]).await.unwrap();
        let old = replica.embedded.copy_out(Arc::default()).await.unwrap();
        replica.apply(vec![insert(6)]).await.unwrap();
        let before = replica.position().await;
        tamper(replica.embedded.path(), old.file.path());
        let next = replica.request(&before, vec![insert(7)]);
        let fault = replica.embedded.apply(next.clone()).await.unwrap_err();
        assert!(matches!(fault, Fault::Tampered(_)), "{name}: {fault}");
        let after = replica.position().await;
        assert_ne!(after.incarnation, before.incarnation, "{name}");
        assert_ne!(after.checksum, before.checksum, "{name}");
        let fault = replica.embedded.apply(next).await.unwrap_err();
        assert!(matches!(fault, Fault::Incarnation(_)), "{name}: {fault}");
        // Repair it with a copy of a good replica.
        let source = good.embedded.copy_out(Arc::default()).await.unwrap();
        let healed = replica
            .embedded
            .copy_in(source, Arc::default())
            .await
            .unwrap();
        assert_eq!(healed.checksum, good.position().await.checksum, "{name}");
        assert_ne!(healed.incarnation, after.incarnation, "{name}");
        replica.apply(vec![insert(7)]).await.unwrap();
        good.apply(vec![insert(7)]).await.unwrap();
        let hash = replica.hash().await;
        assert_eq!(hash, good.hash().await);
        assert_eq!(hash.rows, 2, "{name}");
        assert_eq!(
            replica.embedded.check().await.map_err(|f| f.to_string()),
            Ok(())
        );
    }
}

#[tokio::test]
async fn a_replica_is_rebuilt_by_replay_after_its_file_is_gone() {
    let replica = Replica::new().await;
    replica.apply(vec![schema(5), insert(6)]).await.unwrap();
    let before = replica.position().await;
    std::fs::remove_file(replica.embedded.path()).unwrap();
    assert!(replica.embedded.check().await.is_err());
    let empty = replica.position().await;
    assert_eq!((empty.applied, empty.checksum), (Index(4), 0));
    replica.apply(vec![schema(5), insert(6)]).await.unwrap();
    assert_eq!(replica.position().await.checksum, before.checksum);
}

#[tokio::test]
async fn file_that_would_mix_old_and_new_pages_is_set_aside_with_its_wal() {
    let replica = Replica::new().await;
    replica.apply(vec![schema(5)]).await.unwrap();
    replica.apply(vec![insert(6)]).await.unwrap();
    let wal = replica.embedded.path().with_extension("db-wal");
    let mut bytes = std::fs::read(&wal).unwrap();
    // This runs a checkpoint.
    replica.embedded.close().await;
    bytes[512..1024].fill(7);
    std::fs::write(&wal, bytes).unwrap();
    let reopened = super::open(&replica.directory).await;
    assert_eq!(reopened.position().await.unwrap().checksum, 0);
    assert!(wal.with_extension("db.damaged-wal").exists());
}
