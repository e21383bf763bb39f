//! The keys that transactions lock.

use super::id::{ObjectId, TableId};
use super::{Value, encode};

/// The constraint id that stands for a table's primary key.
pub const PRIMARY_KEY: ObjectId = ObjectId(0);

/// A hash of a table, a unique key and its values. If two keys have the same
/// hash, their owners wait for each other unnecessarily, which is harmless.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LockKey(pub u128);

impl LockKey {
    /// Returns the lock key for values of a unique constraint.
    pub fn of(table: TableId, constraint: ObjectId, values: &[Value]) -> LockKey {
        let mut bytes = Vec::with_capacity(64);
        bytes.extend_from_slice(&table.0.to_be_bytes());
        bytes.extend_from_slice(&constraint.0.to_be_bytes());
        encode::put_key(values, &mut bytes);
        LockKey::hashed(table, &bytes)
    }

    /// Returns the lock key for values of a table's primary key.
    pub fn primary(table: TableId, values: &[Value]) -> LockKey {
        LockKey::of(table, PRIMARY_KEY, values)
    }

    /// Returns the lock key of the schema, which every schema change locks.
    pub fn schema() -> LockKey {
        LockKey::table(TableId(0))
    }

    /// Returns the lock key for which sessions queue before they lock the schema.
    pub fn schema_turn() -> LockKey {
        LockKey::of(TableId(0), ObjectId(0), &[])
    }

    /// Returns the key that SERIALIZABLE transactions mark as changed when they commit after
    /// reading a table.
    pub fn readers(table: TableId) -> LockKey {
        let mut bytes = [0xfe; 8];
        bytes[..4].copy_from_slice(&table.0.to_be_bytes());
        LockKey::hashed(table, &bytes)
    }

    /// Hashes an encoded key. The highest bit is set for keys of temporary tables.
    fn hashed(table: TableId, bytes: &[u8]) -> LockKey {
        LockKey(
            (xxhash_rust::xxh3::xxh3_128(bytes) >> 1) | (u128::from(table.is_temporary()) << 127),
        )
    }

    /// Whether the key belongs to a temporary table, for which no other session can compete.
    pub fn is_temporary(self) -> bool {
        self.0 >> 127 == 1
    }

    /// The key as a number, as the log stores it.
    pub fn bits(self) -> u128 {
        self.0
    }

    /// Returns the lock key of a whole table.
    pub fn table(table: TableId) -> LockKey {
        let mut bytes = [0xff; 8];
        bytes[..4].copy_from_slice(&table.0.to_be_bytes());
        LockKey::hashed(table, &bytes)
    }
}
