//! pyql: a PostgreSQL-compatible endpoint over full copies of the same tables
//! on several databases.
//!
//! # The path of a statement
//!
//! `UPDATE stocks SET qty = qty + 1 WHERE order_num = 2` from psql:
//!
//! 1. `frontend-pg` decodes the message and passes the text to its
//!    `session`.
//! 2. `parser::parse` builds a syntax tree. `planner::bind` resolves names and
//!    types against the schema of the data cluster. The result is a
//!    `planner::Plan`, which is data without behaviour.
//! 3. The session adds the values on which the result may depend
//!    (`expression::context`: time, settings, random numbers) and passes the plan
//!    to `dispatch`, where a single `match` selects how to execute it.
//! 4. An update by the full primary key is a *point write*
//!    (`dispatch::point`): expressions that do not depend on the row are
//!    replaced by constants, and the key is claimed in a mode that is
//!    compatible with other point writes. Other writes are evaluated
//!    (`dispatch::evaluate`): as a query on one replica, after which their
//!    keys are claimed, their constraints are checked, and their rows are kept
//!    in the transaction until COMMIT.
//! 5. The sequencer (`leader::sequencer`) combines waiting transactions into
//!    one entry and proposes it to the `log`, with one fsync for the batch.
//! 6. When the entry is committed, the deliverer of each replica
//!    (`leader::replica::deliver`) sends it to the replica's `endpoint`. The
//!    endpoint applies it through its engine, in one database transaction
//!    together with the applied index, the chain and the outcomes. It has
//!    usually *prepared* the entry while the log was writing it, and then only
//!    commits.
//! 7. `leader::replica::tally` compares the results of the replicas. When all
//!    replicas in sync have applied the entry with the same result, the claims
//!    are released and the client receives its answer.
//!
//! A SELECT is sent by `dispatch::read` to a replica that is in sync and has
//! a lease. Its rows are returned once all other replicas in sync have applied
//! the same changes to the tables that it reads. A replica in a PostgreSQL
//! database runs no queries: the rows that they need are fetched, and the same
//! code runs on these (`endpoint`).
//!
//! # Crates
//!
//! Each directory of `src` is a crate, `pyql-` and its name. A crate depends only on those in rows
//! below its own, and on those to its right. Its `lib.rs` says what it is for and what it never knows.
//!
//! | | |
//! |---|---|
//! | `cli`, `node`, `rest` | the commands, and what each starts and stops |
//! | `frontend-pg`, `frontend-http`, `frontend` | the protocols of clients |
//! | `backup`, `session` | backups and restores; a client's settings, cursors and transaction |
//! | `dispatch` | runs a plan |
//! | `manager` | the group: its nodes and users, where replicas are, how much log is kept |
//! | `leader` | one data cluster: claims, the order of writes, their delivery, and repairs |
//! | `host`, `endpoint` | a node's own replicas; one replica, in this process or in another |
//! | `system` | `pg_catalog`, `information_schema` and the schema `pyql` |
//! | `postgres`, `mysql`, `db-server`, `sqlite` | the engines, which apply writes |
//! | `existing` | the description of tables that other programs have made |
//! | `executor` | runs queries, on SQLite |
//! | `planner`, `expression`, `parser` | from SQL or JSON to a plan; functions and the evaluator |
//! | `log`, `vfs` | Raft and its state machine; SQLite's file operations |
//! | `peer`, `auth` | connections between nodes; passwords and tokens |
//! | `catalog`, `types` | schemas, users and replicas as data; values |
//! | `base` | errors, limits, metrics, TLS, and the runtime that `simulation` replaces |
//!
//! Within a crate, files must not import each other in a circle, except for those listed in
//! `tidy/circles.rs`.
//!
//! # Glossary
//!
//! - **applied index**: the index of the last log entry that a replica has
//!   applied. The replica stores it in its own database, in the same
//!   transaction as the rows.
//! - **backup**: the definitions and rows of a data cluster at one index, in
//!   numbered *parts* with checksums.
//! - **chain**: a hash over everything that a replica has applied. It is equal
//!   on all replicas with the same content.
//! - **channel**: a connection for short calls of the leader to `pyql rest`.
//! - **claim**: a lock on a key, held by an open transaction or a running
//!   write.
//! - **data cluster**: a named set of tables of which each replica has a full
//!   copy.
//! - **deliverer**: the task that sends log entries to one replica.
//! - **endpoint**: the component that owns the connection to one database and
//!   serves it.
//! - **engine**: the kind of database behind an endpoint, such as SQLite.
//! - **fault**: a failure of a single replica, such as a full disk. See
//!   **outcome**.
//! - **floor**: the index up to which all nodes may delete log entries.
//! - **incarnation**: a random number that an endpoint draws when it starts,
//!   and again whenever its database may have returned to an older state.
//! - **index**: a position in the log.
//! - **group**: the nodes that agree through Raft. One of them leads.
//! - **host**: the part of a node that serves the replicas in its process,
//!   whoever leads.
//! - **leader**: the node that orders writes and runs statements.
//! - **lease**: the permission of a replica to answer strong reads, valid for
//!   half a second.
//! - **log**: the entries on which the nodes have agreed through Raft.
//! - **node**: a process with front ends and a vote in the Raft group.
//! - **opening**: the log entry with which a sequencer starts.
//! - **outcome**: the result of a transaction that is the same on every
//!   replica: success, or an error caused by the data.
//! - **peer**: another node of the group.
//! - **piece**: a part of a transaction that is too large for one log entry.
//! - **plan**: a statement as data, with resolved names and types.
//! - **point write**: a write by the full primary key that reads no other rows.
//! - **prepared**: applied by a replica in a transaction that stays open until
//!   the log entry is committed. It is not visible, and it is rolled back if
//!   another entry is committed instead.
//! - **relay**: the part of a node that passes a client's session on to the leader.
//! - **replica**: the copy of one data cluster at one endpoint.
//! - **row cache**: rows that were fetched from a replica in another process, in a
//!   file on which queries run.
//! - **sequencer**: the part of the leader that orders the writes of a data
//!   cluster.
//! - **settled**: the chain on which the replicas in sync agreed at an index.
//! - **stable index**: the last index that all replicas in sync have applied.
//! - **vote**: the comparison of the replicas' results for an entry. A replica
//!   whose result differs from the majority's is taken out of sync and
//!   repaired.

pub use pyql_cli::run;

#[cfg(test)]
mod tidy;
