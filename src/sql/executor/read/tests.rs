//! Tests of budgets, streams, cancellation and snapshots, on a file that is
//! also written to.

use std::time::{Duration, Instant};

use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{Body, From};
use pyql_types::id::Index;
use pyql_types::{Type, Value};
use rusqlite::Connection;
use tempfile::TempDir;

use super::now::ImmediateRead;
use super::*;
use crate::query::prepare_connection;
use crate::testing::*;

/// Far more rows than a query can read within the budget.
const ROWS: i64 = 20_000;

struct File {
    writer: Connection,
    reader: Reader,
    _directory: TempDir,
}

fn file() -> File {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("replica");
    let writer = Connection::open(&path).unwrap();
    prepare_connection(&writer).unwrap();
    writer
        .execute_batch(
            r#"PRAGMA journal_mode = wal;
            CREATE TABLE _pyql_position (
                id INTEGER PRIMARY KEY CHECK (id = 0), applied, schema_version);
            INSERT INTO _pyql_position VALUES (0, 7, 3);
            CREATE TABLE t ("id" INTEGER PRIMARY KEY, "na""me" TEXT, "n" TEXT COLLATE pyql_numeric);"#,
        )
        .unwrap();
    writer
        .execute(
            "WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < ?1)
             INSERT INTO t SELECT n, 'row ' || n, n FROM s",
            [ROWS],
        )
        .unwrap();
    File {
        writer,
        reader: Reader::new(path, SlowReads::Threads),
        _directory: directory,
    }
}

fn request(query: Query) -> ReadRequest {
    ReadRequest {
        query: Arc::new(query),
        parameters: Arc::from([Value::Int(3)]),
        context: context(),
        overlay: None,
        snapshot: None,
        cancel: CancellationToken::new(),
    }
}

fn admit() -> Admit {
    Arc::new(|_| Ok(()))
}

fn point() -> Query {
    let mut select = select(vec![name()]);
    let parameter = Expression {
        kind: ExpressionKind::Parameter(0),
        ty: Type::Int4,
    };
    select.filter = Some(operate("=", id(), parameter));
    query(select)
}

/// A query that joins every row with every other and does not end in practice.
fn endless() -> Query {
    let mut select = select(vec![id()]);
    let other = pyql_expression::query::RelationId(1);
    let From::Table { table, alias, .. } = select.from[0].clone() else {
        unreachable!("select reads a table");
    };
    select.from.push(From::Table {
        relation: other,
        table,
        alias,
    });
    let sum = operate("+", id(), Expression::column(other, 0, Type::Int4));
    select.filter = Some(operate("<", sum, int(0)));
    query(select)
}

async fn all(answer: Answer) -> Result<Vec<Row>> {
    match answer {
        Answer::Ready(rows) => Ok(rows),
        Answer::Flowing(mut receiver) => {
            let mut rows = Vec::new();
            while let Some(batch) = receiver.recv().await {
                rows.extend(batch?);
            }
            Ok(rows)
        }
    }
}

#[tokio::test]
async fn point_reads_are_ready_and_tell_their_snapshot() {
    let file = file();
    let (snapshot, answer) = file.reader.read(request(point()), admit()).await.unwrap();
    assert_eq!(
        (snapshot.applied, snapshot.schema),
        (Index(7), SchemaVersion(3))
    );
    assert!(matches!(&answer, Answer::Ready(rows) if *rows == [[Value::text("row 3")]]));
}

#[tokio::test]
async fn long_reads_flow_and_are_marked() {
    let file = file();
    let scan = request(query(select(vec![id(), name()])));
    let (_, answer) = file.reader.read(scan.clone(), admit()).await.unwrap();
    assert!(matches!(answer, Answer::Flowing(_)));
    assert_eq!(all(answer).await.unwrap().len(), ROWS as usize);
    let rendered = file.reader.plans.get(&scan.query, None).unwrap();
    assert!(file.reader.plans.is_slow(&rendered));
}

#[tokio::test]
async fn a_running_read_is_cancelled() {
    let file = file();
    let endless = request(endless());
    let cancel = endless.cancel.clone();
    let (_, answer) = file.reader.read(endless, admit()).await.unwrap();
    let began = Instant::now();
    cancel.cancel();
    let error = all(answer).await.unwrap_err();
    assert_eq!(error.state(), SqlState::QUERY_CANCELED);
    assert!(began.elapsed() < Duration::from_secs(2));
}

#[tokio::test]
async fn a_reader_that_goes_stops_its_threads() {
    let file = file();
    let (_, answer) = file.reader.read(request(endless()), admit()).await.unwrap();
    drop(file.reader);
    assert!(all(answer).await.is_err());
}

#[tokio::test]
async fn held_snapshots_stay_as_they_are() {
    let file = file();
    let (held, snapshot) = file.reader.open_snapshot(None, &admit()).unwrap();
    assert_eq!(snapshot.applied, Index(7));
    file.writer
        .execute_batch(
            r#"BEGIN; UPDATE t SET "na""me" = 'new'; UPDATE _pyql_position SET applied = 8; COMMIT"#,
        )
        .unwrap();
    let mut old = request(point());
    old.snapshot = Some(held);
    let (snapshot, answer) = file.reader.read(old.clone(), admit()).await.unwrap();
    assert_eq!(snapshot.applied, Index(7));
    assert_eq!(all(answer).await.unwrap(), [[Value::text("row 3")]]);
    let (snapshot, answer) = file.reader.read(request(point()), admit()).await.unwrap();
    assert_eq!(snapshot.applied, Index(8));
    assert_eq!(all(answer).await.unwrap(), [[Value::text("new")]]);
    file.reader.close_snapshot(held);
    let closed = file.reader.read(old, admit()).await;
    assert!(matches!(closed, Err(ReadFailure::CannotServe(_))));
}

/// A stream whose client pauses releases its snapshot for the next query.
#[tokio::test]
async fn a_paused_stream_holds_no_snapshot_up() {
    let file = file();
    let (held, _) = file.reader.open_snapshot(None, &admit()).unwrap();
    let on_held = |query: Query| {
        let mut request = request(query);
        request.snapshot = Some(held);
        request
    };
    let scan = query(select(vec![id(), name()]));
    let (_, paused) = file
        .reader
        .read(on_held(scan.clone()), admit())
        .await
        .unwrap();
    for _ in 0..3 {
        let (_, answer) = file.reader.read(on_held(point()), admit()).await.unwrap();
        assert_eq!(all(answer).await.unwrap(), [[Value::text("row 3")]]);
    }
    let (_, second) = file.reader.read(on_held(scan), admit()).await.unwrap();
    assert_eq!(all(second).await.unwrap().len(), ROWS as usize);
    assert_eq!(all(paused).await.unwrap().len(), ROWS as usize);
}

/// Paused streams do not occupy the threads that other queries need.
#[tokio::test]
async fn paused_streams_leave_threads() {
    let file = file();
    let scan = request(query(select(vec![id(), name()])));
    let mut paused = Vec::new();
    for _ in 0..40 {
        let (_, answer) = file.reader.read(scan.clone(), admit()).await.unwrap();
        paused.push(answer);
    }
    for answer in paused {
        assert_eq!(all(answer).await.unwrap().len(), ROWS as usize);
    }
}

#[tokio::test]
async fn who_is_not_admitted_gets_nothing() {
    let file = file();
    let refuse: Admit = Arc::new(|snapshot| Err(ReadFailure::Schema(snapshot.schema)));
    let refused = file.reader.read(request(point()), refuse).await;
    assert!(matches!(
        refused,
        Err(ReadFailure::Schema(SchemaVersion(3)))
    ));
}

#[tokio::test]
async fn errors_of_the_statement_end_the_stream() {
    let file = file();
    let mut failing = select(vec![operate("/", id(), operate("-", id(), int(ROWS)))]);
    failing.filter = Some(operate(">", id(), int(0)));
    let failing = query(failing);
    assert!(matches!(failing.body, Body::Select(_)));
    let (_, answer) = file.reader.read(request(failing), admit()).await.unwrap();
    let error = all(answer).await.unwrap_err();
    assert_eq!(error.state(), SqlState::DIVISION_BY_ZERO);
}

/// The rows of a query and their snapshot, if it is answered without waiting.
fn read_now(file: &File, query: &Arc<Query>, applied: u64) -> Option<(SnapshotPosition, Vec<Row>)> {
    let read = ImmediateRead {
        query,
        parameters: &[Value::Int(3)],
        context: &context,
        applied: Index(applied),
    };
    let mut seen = None;
    let rows = file.reader.read_now(&read, |snapshot| {
        seen = Some(snapshot);
        true
    });
    Some((seen?, rows?))
}

/// The returned position is that of the rows, whether it was known or had to be
/// read.
#[test]
fn reads_at_once_know_their_snapshot() {
    let file = file();
    let point = Arc::new(point());
    let absent = {
        let mut absent = select(vec![name()]);
        absent.filter = Some(operate("=", id(), int(ROWS + 1)));
        Arc::new(query(absent))
    };
    for round in 0..4 {
        let applied = 7 + round;
        let name = Value::text(format!("round {round}"));
        let write = format!(
            r#"BEGIN; UPDATE t SET "na""me" = 'round {round}';
            UPDATE _pyql_position SET applied = {applied}, schema_version = {round}; COMMIT"#
        );
        let paused = file.reader.connections.pause_snapshots();
        file.writer.execute_batch(&write).unwrap();
        drop(paused);
        let expected = SnapshotPosition {
            applied: Index(applied),
            schema: SchemaVersion(round),
        };
        // The caller may or may not know of the last commit.
        let known = applied - round % 2;
        for _ in 0..3 {
            let read = read_now(&file, &point, known);
            assert_eq!(read, Some((expected, vec![vec![name.clone()]])));
            assert_eq!(read_now(&file, &absent, known), Some((expected, vec![])));
        }
    }
}

#[test]
fn a_snapshot_is_kept_until_a_commit_or_checkpoint() {
    let file = file();
    let point = Arc::new(point());
    let applied = |known| read_now(&file, &point, known).map(|(snapshot, _)| snapshot.applied.0);
    let is_log_free = || {
        let sql = "PRAGMA wal_checkpoint(TRUNCATE)";
        let busy = file.writer.query_row(sql, [], |row| row.get(0));
        !busy.unwrap_or(true)
    };
    let commit = |applied: i64| {
        let sql = "UPDATE _pyql_position SET applied = ?1";
        file.writer.execute(sql, [applied]).unwrap();
    };
    file.writer.busy_timeout(Duration::ZERO).unwrap();
    assert_eq!(applied(7), Some(7));
    commit(8);
    assert_eq!(applied(7), Some(7), "the caller does not need the commit");
    assert!(!is_log_free());
    assert_eq!(applied(8), Some(8));
    {
        let _paused = file.reader.connections.pause_snapshots();
        assert!(is_log_free());
        commit(9);
        assert_eq!(applied(8), Some(9));
        assert!(is_log_free(), "no new snapshot is kept");
    }
    assert_eq!(applied(9), Some(9));
    // Other reads use the newest snapshot.
    commit(10);
    let other = file.reader.connections.borrow().unwrap();
    assert_eq!(other.on_snapshot(Ok).unwrap().applied, Index(10));
}

#[tokio::test]
async fn short_reads_share_one_position_and_are_prepared_once() {
    let file = file();
    let mut range = select(vec![name()]);
    let end = Expression {
        kind: ExpressionKind::Parameter(0),
        ty: id().ty,
    };
    range.filter = Some(operate("<", id(), end));
    let mut request = request(query(range));
    for end in 0..20 {
        request.parameters = Arc::from([Value::Int(end)]);
        let options = ReadOptions {
            applied: Some(Index(7)),
            ..ReadOptions::default()
        };
        let read = file
            .reader
            .read_with(request.clone(), Arc::new(|_| Ok(())), options);
        read.await.unwrap();
        read_now(&file, &request.query, 7).unwrap();
    }
    let borrowed = file.reader.connections.borrow().unwrap();
    let count = |sql: &str, status| {
        borrowed
            .connection()
            .prepare_cached(sql)
            .unwrap()
            .get_status(status)
    };
    assert_eq!(
        count(
            crate::connections::READ_POSITION,
            rusqlite::StatementStatus::Run
        ),
        1
    );
    let rendered = file.reader.plans.get(&request.query, None).unwrap();
    assert_eq!(
        count(&rendered.sql, rusqlite::StatementStatus::RePrepare),
        0
    );
}

#[test]
fn what_is_long_or_fails_is_not_read_at_once() {
    let file = file();
    let endless = Arc::new(endless());
    assert_eq!(read_now(&file, &endless, 7), None);
    let scan = Arc::new(query(select(vec![id(), name()])));
    assert_eq!(read_now(&file, &scan, 7), None);
    let rendered = file.reader.plans.get(&scan, None).unwrap();
    assert!(file.reader.plans.is_slow(&rendered), "it would start again");
    let divided = select(vec![operate("/", int(1), operate("-", id(), id()))]);
    assert_eq!(read_now(&file, &Arc::new(query(divided)), 7), None);
    // The connection can still be used.
    assert!(read_now(&file, &Arc::new(point()), 7).is_some());
}

/// Measures the cost of a point read. Run with `--profile bench -- --ignored
/// --nocapture`.
#[tokio::test]
#[ignore = "a measurement"]
async fn cost_of_a_point_read_benchmark() {
    const READS: u32 = 200_000;
    let file = file();
    let request = request(point());
    let admit = admit();
    let began = Instant::now();
    for _ in 0..READS {
        let answer = file.reader.read(request.clone(), admit.clone()).await;
        assert!(answer.is_ok());
    }
    println!("{:?} per read", began.elapsed() / READS);
}
