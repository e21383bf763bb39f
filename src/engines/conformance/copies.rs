//! Hashes, and copies in both directions.

use pyql_db_server::snapshot::{IdleReader, ServerSnapshot};
use pyql_engine::hash::TableChunk;
use pyql_sqlite::hash;
use pyql_sqlite::hash::outcomes;
use pyql_sqlite::transfer::{CopyBuilder, TransferSource};

use super::*;

const TABLES: &str = "
CREATE TABLE t (id numeric PRIMARY KEY, name text, f float8, UNIQUE NULLS NOT DISTINCT (name));
CREATE INDEX ON t (f);
CREATE TABLE loose (b jsonb);
CREATE TABLE refers (a numeric REFERENCES t, b bytea UNIQUE)";

async fn filled<R: TestServer>() -> ReplicaPair<R> {
    let tables = if R::HAS_SIDE_TABLES {
        TABLES.to_owned()
    } else {
        TABLES.replace(" NULLS NOT DISTINCT", "")
    };
    let mut pair = ReplicaPair::<R>::new(&tables).await;
    let table = pair.table("t");
    let loose = pair.table("loose");
    let refers = pair.table("refers");
    let mut writes = Vec::new();
    for number in 0..500 {
        let key = format!("{}.{}", number / 10, number % 10);
        let name = format!("name {}", number % 499);
        writes.push(insert(&table, &[&key, &name, "NaN"]));
        writes.push(insert(&loose, &["{\"a\": [1.0]}", &number.to_string()]));
    }
    writes.push(insert(&table, &["-1.00", "\\N", "-0.5"]));
    writes.push(insert(&refers, &["-1", "\\x00", "1"]));
    // One name is used twice.
    let refused = pair.transaction(writes.clone());
    writes.remove(2 * 499);
    let transactions = [refused, pair.transaction(writes)];
    let outcomes = pair.apply(&transactions).await;
    assert!(outcomes[0].result.is_err() && outcomes[1].result.is_ok());
    pair
}

async fn snapshot(pair: &ReplicaPair<impl TestServer>) -> ServerSnapshot {
    let waiting = IdleReader::connect(&pair.config, &Runtime::real()).await;
    waiting.unwrap().pin().await.unwrap()
}

/// Equal rows and outcomes have equal hashes on both engines.
pub async fn hashes_are_those_of_an_embedded_replica<R: TestServer>() {
    let pair = filled::<R>().await;
    let mut found = snapshot(&pair).await;
    let pinned =
        hash::HashConnection::open(pair.embedded.path()).and_then(hash::HashConnection::pin);
    let pinned = pinned.unwrap();
    for limit in [7, 1000] {
        for table in pair.embedded.schema().tables.keys() {
            let mut chunk = TableChunk {
                table: *table,
                after: None,
                limit,
            };
            loop {
                let sum = found.sum(&chunk).await.unwrap();
                assert_eq!(sum, pinned.sum(&chunk).unwrap());
                chunk.after = sum.and_then(|sum| sum.last);
                if chunk.after.is_none() {
                    break;
                }
            }
        }
    }
    let at = pair.writer.log_position().applied;
    for (after, limit) in [(None, 3), (Some(vec![Value::Int(2)]), 100)] {
        let sum = found.outcomes_sum(at, after.as_deref(), limit).await;
        let expected = outcomes::sum(&pinned, at, after.as_deref(), limit);
        assert_eq!(sum, expected);
    }
}

/// A copy of the replica in a server is an embedded replica, and the other way
/// round.
pub async fn replicas_are_copied_in_both_directions<R: TestServer>() {
    let mut pair = filled::<R>().await;
    let directory = tempfile::tempdir().unwrap();
    let copy = directory.path().join("copy.db");
    let told = std::sync::Mutex::new((0, 0));
    let on_progress = |rows, of_rows| *told.lock().unwrap() = (rows, of_rows);
    let mut pinned = snapshot(&pair).await;
    let builder = CopyBuilder::create(&copy, &pinned.log_position, &pinned.schema).unwrap();
    pinned
        .copy_out(builder, &pyql_base::runtime::Runtime::real(), &on_progress)
        .await
        .unwrap();
    drop(pinned);
    assert_eq!(*told.lock().unwrap(), (1001, 1001));
    let embedded = EmbeddedWriter::open(&copy, Index(0)).unwrap();
    assert_eq!(embedded.log_position(), pair.embedded.log_position());
    assert_eq!(embedded.schema(), pair.embedded.schema());
    pair.embedded = embedded;
    assert_eq!(pair.compare("the copy").await, 1001);
    let table = pair.table("t");
    let taken = if R::HAS_SIDE_TABLES { "\\N" } else { "name 7" };
    let more = [
        pair.transaction(vec![insert(&table, &["1000", taken, "0"])]),
        pair.transaction(vec![insert(&table, &["1000", "new", "0"])]),
    ];
    let outcomes = pair.apply(&more).await;
    assert!(outcomes[0].result.is_err() && outcomes[1].result.is_ok());

    // Another database, which has other tables, is replaced.
    let other = pair.server.database().await;
    let mut writer = open(&other).await;
    let changes = [SchemaChange::CreateTable(Table::clone(
        &pair.table("loose"),
    ))];
    let created = ApplyContent::Schema {
        id: pair.id(),
        before: SchemaVersion(0),
        changes: &changes,
        writes: &[],
        then: &[],
        reverted: false,
        chunks: None,
    };
    let created = batch_of(Index(0), &[created]);
    writer.apply(&created, &mut |_| {}).await.unwrap();
    let mut reader = TransferSource::open(pair.embedded.path()).unwrap();
    writer.copy_in(&mut reader).await.unwrap();
    drop(reader);
    (pair.writer, pair.config) = (writer, other);
    assert_eq!(pair.writer.log_position(), pair.embedded.log_position());
    assert_eq!(pair.compare("the copy in").await, 1002);
    let again = [pair.transaction(vec![insert(&table, &["1001", "new", "0"])])];
    assert!(pair.apply(&again).await[0].result.is_err());
}

/// A schema change does not wait for a snapshot, but ends it.
pub async fn schema_changes_end_snapshots<R: TestServer>() {
    let mut pair = filled::<R>().await;
    let mut held = snapshot(&pair).await;
    let table = pair.table("t").id;
    let chunk = TableChunk {
        table,
        after: None,
        limit: 10,
    };
    assert!(held.sum(&chunk).await.unwrap().is_some());
    pair.define("ALTER TABLE t DROP COLUMN f").await;
    assert!(held.sum(&chunk).await.is_err());
    // After TRUNCATE it has ended, too, or still has the rows.
    let mut held = snapshot(&pair).await;
    let table = pair.table("loose").id;
    let emptied = [pair.transaction(vec![Write::Truncate {
        tables: vec![table],
    }])];
    assert!(pair.apply(&emptied).await[0].result.is_ok());
    if let Ok(sum) = held.sum(&TableChunk { table, ..chunk }).await {
        assert_eq!(sum.unwrap().rows, 10);
    }
}
