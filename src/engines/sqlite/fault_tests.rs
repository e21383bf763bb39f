//! Tests in which every file operation fails once, in every possible way, while
//! entries are applied, speculatively or not, and the log is moved into the file. The
//! data at the end must be the same as without a failure.

use std::ffi::c_int;
use std::path::Path;

use parking_lot::Mutex;
use pyql_catalog::change::SchemaChange;
use pyql_catalog::schema::Table;
use pyql_engine::StorageError;
use pyql_engine::apply::{ApplyBatch, ApplyEntry};
use pyql_engine::hash::HashSum;
use pyql_engine::position::LogPosition;
use pyql_types::id::{Index, TableId, Term};
use pyql_types::write::{Assigned, Assignment, Transaction, Write};
use pyql_types::{Type, Value};
use pyql_vfs::faults::FailureMode::{After, Before, Lasting, Torn};
use pyql_vfs::faults::{ArmedFault, FailureMode, Fault, Operation as On, arm};
use rusqlite::ffi;

use crate::checkpoint::Checkpointer;
use crate::testing::numbered;
use crate::writer::Writer;
use crate::{hash, testing};

const TABLE: TableId = TableId(16384);

/// The number of entries. Each is a batch, and they are applied one after
/// another.
const ENTRIES: u64 = 6;

/// The entry after which the write-ahead log is truncated.
const CUT_AFTER: u64 = 3;

/// The number of tries for a delivery before the file is opened again.
const TRIES: usize = 3;

fn table() -> Table {
    let columns = [("id", Type::Int8), ("text", Type::Text)];
    Table::clone(&testing::table_of(TABLE.0, "t", &columns))
}

/// In memory if possible, since a test run syncs many thousand times.
fn directory() -> tempfile::TempDir {
    let memory = pyql_base::platform::testing::memory_directory();
    memory
        .map_or_else(tempfile::tempdir, tempfile::tempdir_in)
        .unwrap()
}

/// A batch of several transactions; the third violates the primary key.
fn transactions(entry: u64) -> Vec<Transaction> {
    let row = |key: u64, text: &str| vec![Value::Int(key as i64), Value::text(text)];
    let insert = |rows| Write::Insert { table: TABLE, rows };
    let first = entry * 100;
    let long = "x".repeat(2000);
    let writes = vec![
        vec![insert((0..40).map(|n| row(first + n, &long)).collect())],
        vec![Write::Update {
            table: TABLE,
            key: vec![Value::Int(first as i64)],
            set: vec![Assignment {
                column: 1,
                value: Assigned::Constant(Value::text("changed")),
            }],
        }],
        vec![
            insert(vec![row(first + 50, "a")]),
            insert(vec![row(first, "b")]),
        ],
        vec![Write::Delete {
            table: TABLE,
            key: vec![Value::Int(first as i64 + 1)],
        }],
    ];
    let number = |(position, writes)| Transaction {
        id: numbered(entry * 10 + position),
        writes,
    };
    (0..).zip(writes).map(number).collect()
}

/// A replica in which operations fail.
struct Subject {
    directory: tempfile::TempDir,
    writer: Option<Writer>,
    checkpointer: Option<Checkpointer>,
}

impl Subject {
    fn path(&self) -> std::path::PathBuf {
        self.directory.path().join("r.db")
    }

    fn new() -> Subject {
        Subject {
            directory: directory(),
            writer: None,
            checkpointer: None,
        }
    }

    fn open(&mut self) -> Result<&mut Writer, StorageError> {
        if self.writer.is_none() {
            let writer = Writer::open(&self.path(), Index(0))?;
            self.checkpointer = Some(Checkpointer::open(&self.path(), writer.watch())?);
            self.writer = Some(writer);
        }
        Ok(self.writer.as_mut().expect("it was just opened"))
    }

    fn deliver(&mut self, index: u64) -> Result<(), StorageError> {
        let transactions = transactions(index);
        let changes = [SchemaChange::CreateTable(table())];
        let content = match index {
            1 => testing::first_schema(&changes),
            _ => testing::batch(&transactions),
        };
        let batch = ApplyBatch {
            term: Term(1),
            after: Index(index - 1),
            upto: Index(index),
            entries: vec![ApplyEntry {
                index: Index(index),
                content,
                skip: &[],
            }],
        };
        let writer = self.open()?;
        // Every other entry is speculatively applied first; half of these are then
        // discarded.
        if index.is_multiple_of(2) {
            writer.speculate(&batch)?;
        }
        if index.is_multiple_of(4) && writer.has_speculative() {
            return writer.commit_speculative(&mut |_| {}).map(drop);
        }
        writer.apply(&batch, &mut |_| {}).map(drop)
    }

    /// Delivers all entries, with checkpoints in between. A lasting failure is
    /// deactivated after a few tries.
    fn live(&mut self, armed: Option<&ArmedFault>) -> Result<(LogPosition, HashSum), String> {
        for index in 1..=ENTRIES {
            for attempt in 0.. {
                let Err(error) = self.deliver(index) else {
                    break;
                };
                if matches!(error, StorageError::Tampered(_)) {
                    return Err(format!("entry {index}: taken for a foreign hand: {error}"));
                }
                match attempt {
                    TRIES => {
                        armed.inspect(|armed| armed.disarm());
                        self.writer = None;
                        self.checkpointer = None;
                    }
                    many if many > TRIES => return Err(format!("entry {index}: {error}")),
                    _ => {}
                }
            }
            // A failed checkpoint is repeated after the next entry.
            let _ = self
                .checkpointer
                .as_mut()
                .map(|checkpointer| checkpointer.run_if_due());
            if index == CUT_AFTER
                && let Some(writer) = self.writer.as_ref()
            {
                writer.watch().request_cut();
                let _ = writer.bound_log();
            }
        }
        armed.inspect(|armed| armed.disarm());
        let writer = self.open().map_err(|error| error.to_string())?;
        let log_position = writer.log_position();
        writer.check().map_err(|error| error.to_string())?;
        self.writer = None;
        self.checkpointer = None;
        let stored = self
            .open()
            .map_err(|error| error.to_string())?
            .log_position();
        if stored != log_position {
            return Err(format!(
                "it stood at {log_position:?}, the file at {stored:?}"
            ));
        }
        intact(&self.path())?;
        Ok((log_position, hash::whole(&self.path(), TABLE)))
    }
}

fn intact(path: &Path) -> Result<(), String> {
    let file = rusqlite::Connection::open(path).unwrap();
    let found: Result<String, _> = file.query_row("PRAGMA integrity_check", [], |row| row.get(0));
    match found.as_deref() {
        Ok("ok") => Ok(()),
        other => Err(format!("the file is damaged: {other:?}")),
    }
}

/// The operations that fail, with their error codes and the ways in which they
/// fail.
const CASES: [(On, &[c_int], &[FailureMode]); 9] = [
    (On::Open, &[ffi::SQLITE_CANTOPEN], &[Before, Lasting]),
    (
        On::Read,
        &[ffi::SQLITE_IOERR_READ, ffi::SQLITE_IOERR_CORRUPTFS],
        &[Before, Lasting],
    ),
    (
        On::Write,
        &[ffi::SQLITE_IOERR_WRITE, ffi::SQLITE_FULL],
        &[Before, After, Torn, Lasting],
    ),
    (
        On::Sync,
        &[ffi::SQLITE_IOERR_FSYNC],
        &[Before, After, Lasting],
    ),
    (
        On::Truncate,
        &[ffi::SQLITE_IOERR_TRUNCATE],
        &[Before, After, Lasting],
    ),
    (On::Size, &[ffi::SQLITE_IOERR_FSTAT], &[Before, Lasting]),
    (
        On::Lock,
        &[ffi::SQLITE_IOERR_LOCK, ffi::SQLITE_BUSY],
        &[Before],
    ),
    (
        On::ShmMap,
        &[
            ffi::SQLITE_IOERR_SHMMAP,
            ffi::SQLITE_IOERR_SHMSIZE,
            ffi::SQLITE_IOERR_SHMOPEN,
            ffi::SQLITE_IOERR_NOMEM,
        ],
        &[Before, Lasting],
    ),
    (
        On::ShmLock,
        &[ffi::SQLITE_IOERR_SHMLOCK, ffi::SQLITE_BUSY],
        &[Before],
    ),
];

/// The failures of one operation that are still to be tried.
type Manners = (On, c_int, FailureMode);

/// Only one in this many calls fails, each time others, unless `PYQL_TEST_ALL` is
/// set.
const STRIDE: usize = 10;

#[test]
#[ignore = "run by ./test"]
fn any_fault_of_the_file_system_leaves_the_same_checksum() {
    pyql_vfs::faults::register();
    let expected = Subject::new().live(None).unwrap();
    assert_eq!(expected.0.applied, Index(ENTRIES));
    let of_case = |(operation, codes, manners): (On, &'static [c_int], &'static [FailureMode])| {
        let pairs = codes
            .iter()
            .flat_map(|code| manners.iter().map(|manner| (*code, *manner)));
        pairs.map(move |(code, manner)| (operation, code, manner))
    };
    let left: Mutex<Vec<Manners>> = Mutex::new(CASES.into_iter().flat_map(of_case).collect());
    let stride = match std::env::var_os("PYQL_TEST_ALL") {
        Some(_) => 1,
        None => STRIDE,
    };
    // A failure concerns one file, so that several can be tried at once.
    let try_some = || {
        let mut calls = 0;
        let mut wrong = Vec::new();
        loop {
            let next = left.lock().pop();
            let Some((operation, code, manner)) = next else {
                return (calls, wrong);
            };
            let first = (code as usize + manner as usize) % stride;
            for after in (first..).step_by(stride) {
                let mut subject = Subject::new();
                let path = subject.path().to_string_lossy().into_owned();
                let fault = Fault {
                    path,
                    operation,
                    after,
                    code,
                    manner,
                };
                let told = format!("{operation:?} {after}, code {code}, {manner:?}");
                let armed = arm(fault);
                match subject.live(Some(&armed)) {
                    Ok(lived) if lived == expected => {}
                    Ok(lived) => wrong.push(format!("{told}: {lived:?}")),
                    Err(error) => wrong.push(format!("{told}: {error}")),
                }
                if armed.hits() == 0 || wrong.len() > 20 {
                    calls += after / stride;
                    break;
                }
            }
        }
    };
    let threads = std::thread::available_parallelism().map_or(1, |count| count.get());
    let mut calls = 0;
    let mut wrong = Vec::new();
    std::thread::scope(|scope| {
        let running: Vec<_> = (0..threads).map(|_| scope.spawn(try_some)).collect();
        for thread in running {
            let (tried, differ) = thread.join().expect("the thread does not panic");
            calls += tried;
            wrong.extend(differ);
        }
    });
    println!("{calls} calls failed");
    assert!(calls > 100, "{calls} calls");
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
