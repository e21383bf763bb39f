//! The number that tells apart the data clusters which share a database.

use pyql_macros::Msgpack;
use serde::{Deserialize, Serialize};

/// The part that a database has in one data cluster. Each shard has its own endpoint id,
/// [state](crate::state), write fence and change stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Msgpack)]
pub struct Shard(u8);

impl Shard {
    /// The only shard of most databases.
    pub const FIRST: Shard = Shard(0);

    /// The maximum number of data clusters that can share a database.
    pub const COUNT: usize = 16;

    /// Computes a value for each shard, at the position of its number.
    pub fn each<T>(value: impl Fn(Shard) -> T) -> [T; Shard::COUNT] {
        std::array::from_fn(|number| value(Shard(number as u8)))
    }

    /// A number below [`Shard::COUNT`].
    pub fn number(self) -> usize {
        usize::from(self.0) % Shard::COUNT
    }

    /// The name of the shard's own instance of something, such as `s1_guard`.
    pub fn name(self, base: &str) -> String {
        match self.number() {
            0 => base.to_owned(),
            number => format!("s{number}_{base}"),
        }
    }
}
