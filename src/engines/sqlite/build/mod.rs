//! Builds the indexes of large tables while writes go on, before their schema change is logged.
//!
//! 1. The writer creates the index's B-trees as [loose trees](crate::loose), and from then on
//!    appends the rows that change to a [row log](crate::row_log).
//! 2. Another thread computes the records from a snapshot, and sorts them.
//! 3. Between deliveries the writer loads the records, and then replays the row log.
//! 4. The schema change replays what is left, and gives the trees their definitions.
//!
//! A table that gets another key or type is built anew in the same way, with all its indexes. Its
//! writers wait, so its row log must stay empty.
//!
//! So is a table that gets all its rows from one large transaction, a *load*. Its records come from
//! the chunks in the log, and the transaction's last entry exchanges the trees.
//!
//! A build only saves time. It has no effect on any outcome, and a replica without one does the
//! work when it applies the change. So none is resumed after a restart or a failure.
//!
//! Source: the side-file algorithm of Mohan and Narang, "Algorithms for Creating Indexes for Very
//! Large Tables Without Quiescing Updates", 1992.

mod all;
mod goal;
mod growing;
mod one;
mod parts;
mod record;
mod sort;
mod sorter;
mod tree;

pub(crate) use all::Builds;
pub(crate) use goal::BuildGoal;
pub(crate) use one::Build;
