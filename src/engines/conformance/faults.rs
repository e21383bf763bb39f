//! Repeated deliveries, and durability.

use pyql_engine::StorageError;
use pyql_engine::release::ReleaseMode;
use pyql_sqlite::transfer::TransferSource;
use pyql_types::id::ClusterId;

use super::*;

const TABLES: &str = "CREATE TABLE t (id int PRIMARY KEY, name text UNIQUE)";

/// If the answer to a delivery was lost, the repetition returns the same
/// outcomes and changes nothing.
pub async fn a_repeated_delivery_changes_nothing<R: TestServer>() {
    let mut pair = ReplicaPair::<R>::new(TABLES).await;
    let table = pair.table("t");
    let transactions = [
        pair.transaction(vec![insert(&table, &["1", "one"])]),
        pair.transaction(vec![insert(&table, &["2", "one"])]),
    ];
    let before = pair.writer.log_position().applied;
    let first = pair.apply(&transactions).await;
    let log_position = pair.writer.log_position();
    let mut pair = pair.reopen().await;
    let contents = [pair.batch(&transactions)];
    let repeated = batch_of(before, &contents);
    let again = pair.writer.apply(&repeated, &mut |_| {}).await;
    assert_eq!(again.unwrap(), first);
    assert_eq!(pair.writer.log_position(), log_position);
    assert_eq!(pair.compare("the repetition").await, 1);
    let gap = batch_of(Index(log_position.applied.0 + 1), &contents);
    let refused = pair.writer.apply(&gap, &mut |_| {}).await;
    assert_eq!(refused, Err(StorageError::WrongPosition));
}

/// The data become durable within a moment, although commits do not wait for
/// it.
pub async fn commits_become_durable<R: TestServer>() {
    let mut pair = ReplicaPair::<R>::new(TABLES).await;
    let table = pair.table("t");
    let first = [pair.transaction(vec![insert(&table, &["1", "one"])])];
    pair.apply(&first).await;
    let applied = pair.writer.log_position().applied;
    for _ in 0..500 {
        if pair.writer.durable().await.unwrap() == applied {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    panic!("still not durable");
}

/// Another agent has written the last entry, and other replicas may lack it. The new writer does not
/// know its tables, so a read of any table must wait until that entry is stable.
pub async fn a_new_writer_treats_all_tables_as_written<R: TestServer>() {
    let mut pair = ReplicaPair::<R>::new(TABLES).await;
    let table = pair.table("t");
    for key in ["1", "2"] {
        let before = pair.writer.log_position().applied;
        let write = [pair.transaction(vec![insert(&table, &[key, key])])];
        pair.apply(&write).await;
        let written = pair.writer.log_position().applied;
        pair = pair.reopen().await;
        let recent = pair.writer.recent();
        assert_eq!(recent.last_change(table.id), written);
        assert_eq!(recent.last_change_of(table.id, &[]), written);
        assert_eq!(recent.since(table.id, before, written), None);
    }
}

/// A new leader ends the sessions of an earlier leader, which cannot come back.
pub async fn later_terms_fence_off_earlier_terms<R: TestServer>() {
    let mut pair = ReplicaPair::<R>::new(TABLES).await;
    let cluster = ClusterId(Default::default());
    pair.writer.set_cluster(cluster).await.unwrap();
    drop(pair.writer);
    let in_term = |term| R::in_term(&pair.config, Term(term));
    let runtime = Runtime::real();

    let mut earlier = open(&in_term(5)).await;
    let mut later = open(&in_term(300)).await;
    assert!(earlier.check().await.is_err(), "its session has ended");
    for term in [5, 299] {
        let refused = in_term(term).reading(&runtime).await.err().unwrap();
        assert!(refused.to_string().contains("later leader"), "{refused}");
    }
    in_term(300).reading(&runtime).await.unwrap();
    later.check().await.unwrap();

    // The stored term outlasts the sessions.
    drop(later);
    let mut attempts = 0;
    let mut returned = loop {
        match Writer::open(&in_term(299), &runtime, Index(0), partial_replica).await {
            Ok(writer) => break writer,
            Err(error) => assert!(attempts < 200, "{error}"),
        }
        attempts += 1;
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    };
    assert_eq!(returned.log_position().term, Term(300));
    let values = Default::default();
    let released = returned.release(&values, ReleaseMode::Final).await;
    assert!(released.is_err_and(|error| error.to_string().contains("later leader")));
    let mut copy = TransferSource::open(pair.embedded.path()).unwrap();
    let copied = returned.copy_in(&mut copy).await;
    assert!(copied.is_err_and(|error| error.to_string().contains("later leader")));
}
