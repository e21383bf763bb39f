//! Keeps the large [entries](crate::state) of a PostgreSQL database from crossing the network whole.
//!
//! The stored schema of thousands of tables has megabytes. Each schema change writes it, and each
//! connection then reads it. So the process remembers such entries, and sends only what has changed.
//! The server compares digests, so it does not matter who else has written or rolled back an entry.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;
use pyql_types::Value;
use sha2::{Digest, Sha256};
use xxhash_rust::xxh3::xxh3_64;

use crate::layout::Syntax;
use crate::shard::Shard;

/// The size in bytes from which an entry is remembered.
const LARGE_BYTES: usize = 16 << 10;

/// The size of the shortest run of unchanged bytes that is found.
const BLOCK_BYTES: usize = 1 << 10;

/// With more new bytes, or more runs, an entry is sent whole. The server decompresses it for each run.
const NEW_BYTES_MAX: usize = 64 << 10;
const RUNS_MAX: usize = 64;

/// The last known content of each large entry, for all connections to a database.
#[derive(Default)]
pub struct LargeEntries(Mutex<HashMap<(usize, String), Arc<LargeEntry>>>);

pub(crate) struct LargeEntry {
    pub(crate) content: Vec<u8>,
    digest: Value,
}

/// A part of an entry's new content.
enum Run {
    /// These bytes of the old content.
    Old(Range<usize>),
    /// These bytes of the new content.
    New(Range<usize>),
}

impl LargeEntries {
    pub(crate) fn get(&self, shard: Shard, name: &str) -> Option<Arc<LargeEntry>> {
        let key = (shard.number(), name.to_owned());
        self.0.lock().get(&key).cloned()
    }

    /// Remembers the content of an entry if it is large, and otherwise forgets the entry.
    pub(crate) fn note(&self, shard: Shard, name: &str, content: &[u8]) {
        let key = (shard.number(), name.to_owned());
        if content.len() < LARGE_BYTES {
            self.0.lock().remove(&key);
            return;
        }
        let entry = LargeEntry::new(content.to_vec());
        self.0.lock().insert(key, Arc::new(entry));
    }
}

impl LargeEntry {
    pub(crate) fn new(content: Vec<u8>) -> LargeEntry {
        let digest = Value::Bytes(Sha256::digest(&content).to_vec().into());
        LargeEntry { content, digest }
    }

    /// The condition that the column `content` has these bytes.
    pub(crate) fn is_stored(&self, syntax: &Syntax) -> String {
        let digest = syntax.constant(&self.digest);
        format!("pg_catalog.sha256(content) = {digest}")
    }

    /// The expression that makes `new` of the column `content`, and is NULL unless that has these bytes.
    /// `None` if they have too little in common.
    pub(crate) fn changed_to(&self, syntax: &Syntax, new: &[u8]) -> Option<String> {
        let written = |run: Run| match run {
            Run::Old(range) => format!(
                "pg_catalog.substr(content, {}, {})",
                range.start + 1,
                range.len()
            ),
            Run::New(range) => syntax.constant(&Value::Bytes(new[range].into())) + "::bytea",
        };
        let runs: Vec<_> = runs(&self.content, new)?.into_iter().map(written).collect();
        let is_stored = self.is_stored(syntax);
        Some(format!(
            "CASE WHEN {is_stored} THEN {} END",
            runs.join(" || ")
        ))
    }
}

/// Divides `new` into runs, as rsync does. The last run is always a new one.
fn runs(old: &[u8], new: &[u8]) -> Option<Vec<Run>> {
    let starts = (0..).step_by(BLOCK_BYTES);
    let blocks: HashMap<u64, usize> = old.chunks(BLOCK_BYTES).map(xxh3_64).zip(starts).collect();
    let mut runs = Vec::new();
    let mut new_bytes = 0;
    let mut done = 0;
    let mut at = 0;
    while let Some(window) = new.get(at..at + BLOCK_BYTES) {
        let found = blocks.get(&xxh3_64(window));
        if let Some(&start) = found.filter(|start| old[**start..].starts_with(window)) {
            let before = common(old[..start].iter().rev(), new[done..at].iter().rev());
            let after = common(old[start..].iter(), new[at..].iter());
            runs.push(Run::New(done..at - before));
            runs.push(Run::Old(start - before..start + after));
            new_bytes += at - before - done;
            at += after;
            done = at;
        } else {
            at += 1;
        }
        if new_bytes + (at - done) > NEW_BYTES_MAX || runs.len() > RUNS_MAX {
            return None;
        }
    }
    runs.push(Run::New(done..new.len()));
    Some(runs)
}

/// The number of equal bytes at the beginning.
fn common<'a>(one: impl Iterator<Item = &'a u8>, other: impl Iterator<Item = &'a u8>) -> usize {
    one.zip(other)
        .take_while(|(one, other)| one == other)
        .count()
}

#[test]
fn runs_rebuild_the_new_content_from_few_new_bytes() {
    let old: Vec<u8> = (0..20_000_u32).flat_map(u32::to_le_bytes).collect();
    let changed = [b"first", &old[3..9000], b"second", &old[9500..], b"last"].concat();
    for (new, expected) in [(&changed[..], 15), (&old, 0), (&old[..10], 10), (&[], 0)] {
        let mut rebuilt = Vec::<u8>::new();
        let mut sent = 0;
        for run in runs(&old, new).unwrap() {
            match run {
                Run::Old(range) => rebuilt.extend(&old[range]),
                Run::New(range) => {
                    sent += range.len();
                    rebuilt.extend(&new[range]);
                }
            }
        }
        assert_eq!((&rebuilt[..], sent), (new, expected));
    }
    assert!(runs(&old, &vec![7; 2 * NEW_BYTES_MAX]).is_none());
}
