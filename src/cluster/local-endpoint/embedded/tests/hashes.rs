//! Hashes of tables.

use std::time::Duration;

use pyql_endpoint::{CopyEndpoint, Fault, VerifyEndpoint};
use pyql_sqlite::hash::HashConnection;
use pyql_types::id::Index;

use super::{Replica, hash_request, insert, schema};
use crate::embedded::job::{SnapshotRequest, WriterJob};

#[tokio::test]
async fn rows_are_hashed_at_the_index_that_was_asked_for() {
    let replica = Replica::new().await;
    replica.apply(vec![schema(5)]).await.unwrap();
    let position = replica.position().await;
    // Entries 6 to 9 come in one delivery, which stops after entry 7 to take
    // the snapshot.
    let waiting = replica
        .embedded
        .table_hash(hash_request(&position, Index(7), 10));
    let deliver = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let entries = (6..10).map(insert).collect();
        replica.apply(entries).await.unwrap()
    };
    let (hash, applied) = tokio::join!(waiting, deliver);
    let hash = hash.unwrap();
    assert_eq!((hash.rows, applied.outcomes.len(), hash.last), (2, 4, None));
    assert_eq!(replica.position().await.applied, Index(9));
    // The index has been passed, or is not reached.
    let passed = hash_request(&position, Index(7), 10);
    let passed = replica.embedded.table_hash(passed).await;
    assert!(matches!(passed, Err(Fault::WrongPosition(_))), "{passed:?}");
    let ahead = hash_request(&position, Index(11), 10);
    let ahead = replica.embedded.table_hash(ahead).await;
    assert!(matches!(ahead, Err(Fault::Failed(_))), "{ahead:?}");
    let mut between = hash_request(&position, Index(20), 10);
    between.from = Index(8);
    assert_eq!(replica.embedded.table_hash(between).await.unwrap().rows, 4);
}

#[tokio::test]
async fn chunks_of_a_table_add_up_to_it() {
    let replica = Replica::new().await;
    replica.apply(vec![schema(5)]).await.unwrap();
    let entries = (6..17).map(insert).collect();
    replica.apply(entries).await.unwrap();
    let position = replica.position().await;
    let whole = replica.hash().await;
    let mut rows = 0;
    let mut hash = 0u128;
    let mut after = None;
    for _ in 0..4 {
        let mut request = hash_request(&position, position.applied, 3);
        request.after = after.take();
        let chunk = replica.embedded.table_hash(request).await.unwrap();
        rows += chunk.rows;
        hash = hash.wrapping_add(chunk.hash);
        after = chunk.last;
    }
    assert_eq!((rows, hash, after), (whole.rows, whole.hash, None));
}

/// A connection that was opened before a conversion would report a replica as damaged.
#[tokio::test]
async fn a_connection_to_an_earlier_file_gets_no_snapshot() {
    let replica = Replica::new().await;
    replica.apply(vec![schema(5)]).await.unwrap();
    let earlier = replica.embedded.copy_out(Default::default()).await.unwrap();
    replica.apply(vec![insert(6)]).await.unwrap();
    let request = Box::new(SnapshotRequest {
        incarnation: replica.position().await.incarnation,
        from: Index(6),
        at: Index(6),
        waiting: HashConnection::open(earlier.file.path()).unwrap(),
    });
    let pinned = replica
        .embedded
        .ask(|reply| WriterJob::Pin(request, reply))
        .await;
    assert!(matches!(pinned, Err(Fault::Failed(_))));
}
