//! Damages the files of real connections.

use rusqlite::{ErrorCode, OpenFlags};

use super::*;
use crate::{gather, temporary};

const FRAME_BYTES: usize = 24 + 4096;

const FILL: &str = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 40)
    INSERT INTO t SELECT printf('%.9000c<%d>', 'x', i) FROM n";

fn open(path: &Path, vfs: &CStr) -> Connection {
    crate::register().unwrap();
    Connection::open_with_flags_and_vfs(path, OpenFlags::default(), vfs).unwrap()
}

fn create(vfs: &CStr) -> (tempfile::TempDir, PathBuf, Connection) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a.db");
    let writer = open(&path, vfs);
    reserve(&writer).unwrap();
    let sql = "PRAGMA journal_mode = WAL; PRAGMA wal_autocheckpoint = 0; PRAGMA cache_size = 8;
        PRAGMA synchronous = FULL; CREATE TABLE t (b)";
    writer.execute_batch(sql).unwrap();
    (directory, path, writer)
}

fn wal(path: &Path) -> PathBuf {
    path.with_extension("db-wal")
}

/// Copies a database as a crash would leave it.
fn crash(path: &Path) -> PathBuf {
    let copy = path.with_file_name("crashed.db");
    std::fs::copy(path, &copy).unwrap();
    std::fs::copy(wal(path), wal(&copy)).unwrap();
    copy
}

fn change(path: &Path, change: impl FnOnce(&mut [u8])) {
    let mut bytes = std::fs::read(path).unwrap();
    change(&mut bytes);
    std::fs::write(path, bytes).unwrap();
}

fn flip_row(bytes: &mut [u8]) {
    bytes[bytes
        .windows(4)
        .rposition(|window| window == b"<17>")
        .unwrap()] ^= 1;
}

fn count(path: &Path, vfs: &CStr) -> Result<usize, Option<ErrorCode>> {
    let sql = "SELECT count(b || '') FROM t";
    let count = open(path, vfs).query_row(sql, [], |row| row.get::<_, u32>(0));
    count
        .map(|count| count as usize)
        .map_err(|error| error.sqlite_error_code())
}

#[test]
fn damaged_overflow_page_fails_before_and_after_its_checkpoint() {
    let (_directory, path, writer) = create(gather::NAME);
    writer.execute_batch(FILL).unwrap();
    change(&wal(&path), flip_row);
    for _ in 0..2 {
        for vfs in [gather::NAME, temporary::name(), crate::DEFAULT_NAME] {
            set_damaged(&path, false);
            assert_eq!(count(&path, vfs), Err(Some(ErrorCode::DatabaseCorrupt)));
            assert!(is_damaged(&path));
        }
        writer
            .execute_batch("PRAGMA wal_checkpoint(TRUNCATE)")
            .unwrap();
    }
    drop(writer);
    verify_file(&path).unwrap_err();
    exempt(&path);
    assert_eq!(count(&path, gather::NAME), Ok(40));
    seal_file(&path).unwrap();
    verify_file(&path).unwrap();
}

#[test]
fn plain_sqlite_recovers_and_checkpoints_sealed_frames() {
    for vfs in [gather::NAME, crate::DEFAULT_NAME] {
        let (_directory, path, writer) = create(vfs);
        let update = "UPDATE t SET b = 'y' || b";
        for (round, sql) in [
            FILL.to_owned(),
            format!("BEGIN; {FILL}; {update}; {update}; COMMIT"),
            format!("BEGIN; {update}; ROLLBACK; {FILL}"),
            format!("SAVEPOINT s; {update}; {update}; ROLLBACK TO s; {FILL}; COMMIT"),
            format!("PRAGMA wal_checkpoint(RESTART); {FILL}"),
        ]
        .iter()
        .enumerate()
        {
            writer.execute_batch(sql).unwrap();
            let copy = crash(&path);
            assert_eq!(prepare_wal(&copy).unwrap(), WalState::Complete);
            assert_eq!(count(&copy, UNCHECKED_VFS), Ok(40 * (round + 1)));
            verify_file(&copy).unwrap();
        }
    }
}

#[test]
fn commit_continues_the_checksums_of_another_writer() {
    let (_directory, path, writer) = create(gather::NAME);
    let other = open(&path, gather::NAME);
    let insert = "INSERT INTO t VALUES ('a')";
    // After each restart the log has the same length, and another salt.
    let restart = format!("PRAGMA wal_checkpoint(RESTART); {insert}");
    writer.execute_batch(&restart).unwrap();
    other.execute_batch(&restart).unwrap();
    for connection in [&writer, &other, &writer, &writer] {
        connection.execute_batch(insert).unwrap();
    }
    assert_eq!(count(&crash(&path), UNCHECKED_VFS), Ok(6));
}

#[test]
fn pages_that_precede_the_header_are_sealed_and_no_flip_disables_checksums() {
    let directory = tempfile::tempdir().unwrap();
    let [old, new] = ["old.db", "new.db"].map(|name| directory.path().join(name));
    let source = open(&old, crate::DEFAULT_NAME);
    let sql = format!("PRAGMA cache_size = 8; CREATE TABLE t (b); {FILL}");
    source.execute_batch(&sql).unwrap();
    assert!(!is_enabled(&source).unwrap());
    reserve(&source).unwrap();
    source.execute("VACUUM INTO ?1", [new.to_str()]).unwrap();
    assert!(is_enabled(&open(&new, gather::NAME)).unwrap());
    assert_eq!(count(&new, gather::NAME), Ok(40));
    for bit in 0..HEADER_BYTES * 8 {
        change(&new, |bytes| bytes[bit / 8] ^= 1 << (bit % 8));
        assert!(count(&new, gather::NAME).is_err(), "bit {bit}");
        change(&new, |bytes| bytes[bit / 8] ^= 1 << (bit % 8));
    }
}

#[test]
fn damage_in_a_wal_is_not_taken_for_its_end() {
    let (_directory, path, writer) = create(gather::NAME);
    writer
        .execute_batch(&"INSERT INTO t VALUES (1);".repeat(4))
        .unwrap();
    // The table takes two frames, and each row one.
    let [middle, last] = [4, 5].map(|frame| 32 + frame * FRAME_BYTES);
    let after = |damage: &dyn Fn(&mut [u8])| {
        let copy = crash(&path);
        change(&wal(&copy), damage);
        (prepare_wal(&copy).unwrap(), count(&copy, gather::NAME))
    };
    // The high bits of a word are the hardest to locate.
    let earlier = middle - FRAME_BYTES;
    let bytes = (0..32).chain(earlier - 8..earlier + 24);
    let bits = bytes.flat_map(|at| [8 * at + 2, 8 * at + 7]);
    for bit in bits.chain(8 * middle + 800..8 * middle + 864) {
        let found = after(&|bytes| bytes[bit / 8] ^= 1 << (bit % 8));
        assert_eq!(found, (WalState::Complete, Ok(4)), "bit {bit}");
    }
    for at in 0..32 {
        assert_eq!(
            after(&|bytes| bytes[at] ^= 5).0,
            WalState::Inconsistent,
            "byte {at}"
        );
    }
    for at in earlier - 8..earlier + 24 {
        assert_eq!(
            after(&|bytes| bytes[at] ^= 5).0,
            WalState::Broken,
            "byte {at}"
        );
    }
    assert_eq!(
        after(&|bytes| bytes[middle + 24..last].fill(7)).0,
        WalState::Broken
    );
    assert_eq!(after(&|bytes| bytes.fill(0)).0, WalState::Complete);
    for at in [last, last + 99] {
        assert_eq!(after(&|bytes| bytes[at] ^= 1), (WalState::Complete, Ok(4)));
    }
    let torn = after(&|bytes| bytes[last + 2000..].fill(0));
    assert_eq!(torn, (WalState::Complete, Ok(3)));
    writer.execute_batch(FILL).unwrap();
    let torn = after(&|bytes| bytes[last + 20_000..last + 30_000].fill(0));
    assert_eq!(torn, (WalState::Complete, Ok(4)));
}

#[test]
fn destroyed_frame_is_inconsistent_only_after_a_checkpoint() {
    let (_directory, path, writer) = create(gather::NAME);
    // The last frame has the same content as the page in the file.
    let sql = "INSERT INTO t VALUES (7); PRAGMA wal_checkpoint(TRUNCATE);
        UPDATE t SET b = 8; UPDATE t SET b = 9; UPDATE t SET b = 7";
    for (sql, expected) in [
        (sql, WalState::Broken),
        ("PRAGMA wal_checkpoint", WalState::Inconsistent),
    ] {
        writer.execute_batch(sql).unwrap();
        let copy = crash(&path);
        change(&wal(&copy), |bytes| bytes[5120..5632].fill(1));
        assert_eq!(prepare_wal(&copy).unwrap(), expected);
    }
    // After a restart of the log, only the header of the third frame reaches the disk.
    let old = std::fs::read(wal(&path)).unwrap();
    writer
        .execute_batch(&"UPDATE t SET b = b + 1;".repeat(3))
        .unwrap();
    let copy = crash(&path);
    let page = 32 + 2 * FRAME_BYTES + 24;
    change(&wal(&copy), |bytes| {
        bytes[page..].copy_from_slice(&old[page..])
    });
    assert_eq!(prepare_wal(&copy).unwrap(), WalState::Complete);
}

#[test]
fn zeroed_and_misplaced_pages_fail_and_a_flipped_bit_can_be_corrected() {
    let (_directory, path, writer) = create(gather::NAME);
    writer.execute_batch(FILL).unwrap();
    drop(writer);
    correct_flipped_bits(&path);
    let intact = std::fs::read(&path).unwrap();
    // SQLite itself accepts any content in the last page of a value.
    let [own, other] = [b"<17>", b"<18>"]
        .map(|text| intact.windows(4).position(|window| window == text).unwrap() / 4096 * 4096);
    for at in [0, 16, 20, 28, 4096, own + 99, own + 4088, own + 4095] {
        change(&path, |bytes| bytes[at] ^= 8);
        assert_eq!(count(&path, gather::NAME), Ok(40), "byte {at}");
        assert!(std::fs::read(&path).unwrap() == intact, "byte {at}");
    }
    for page in [&[0; 4096][..], &intact[other..other + 4096]] {
        change(&path, |bytes| bytes[own..own + 4096].copy_from_slice(page));
        assert_eq!(
            count(&path, gather::NAME),
            Err(Some(ErrorCode::DatabaseCorrupt))
        );
    }
}

#[test]
fn freed_pages_that_were_never_written_are_not_damaged() {
    for journal in ["OFF", "WAL"] {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.db");
        let writer = open(&path, crate::DEFAULT_NAME);
        reserve(&writer).unwrap();
        let free = "DELETE FROM t WHERE rowid % 5 > 0";
        let sql = format!(
            "PRAGMA journal_mode = {journal}; CREATE TABLE t (b); PRAGMA cache_size = 30;
            BEGIN; {FILL}; {free}; {FILL}; {FILL}; {free}; COMMIT;
            PRAGMA cache_size = 999; BEGIN; {FILL}; {FILL}; {FILL}; {free}; COMMIT"
        );
        writer.execute_batch(&sql).unwrap();
        drop(writer);
        verify_file(&path).unwrap();
    }
}
