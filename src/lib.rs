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
//!    replaced by constants, and the key is locked in a mode that is
//!    compatible with other point writes. Other writes are evaluated
//!    (`dispatch::evaluate`): as a query on one replica, after which their
//!    keys are locked, their constraints are checked, and their rows are kept
//!    in the transaction until COMMIT.
//! 5. The sequencer (`leader::sequencer`) combines waiting transactions into
//!    one entry and proposes it to the `log`, with one fsync for the batch.
//! 6. When the entry is committed, the replication sender of each replica
//!    (`leader::replica::deliver`) sends it to the replica's `endpoint`. The
//!    endpoint applies it through its engine, in one database transaction
//!    together with the applied index, the running checksum and the outcomes. It has
//!    usually *speculatively applied* the entry while the log was writing it, and then only
//!    commits.
//! 7. `leader::replica::results` compares the results of the replicas. When all
//!    replicas in sync have applied the entry with the same result, the locks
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
//! | `leader` | one data cluster: locks, the order of writes, their delivery, and repairs |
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
//! - **agent**: the process `pyql rest`, which runs beside a joined database and
//!   serves it to the nodes.
//! - **applied index**: the index of the last log entry that a replica has
//!   applied. The replica stores it in its own database, in the same
//!   transaction as the rows.
//! - **backup**: the definitions and rows of a data cluster at one index, in
//!   numbered *parts* with checksums.
//! - **batch**: a log entry with the writes of one or more transactions. An *apply batch* is
//!   the run of entries that a replica applies in one call.
//! - **channel**: a connection for short calls of the leader to an agent.
//! - **chunk**: a part of a transaction that is too large for one log entry.
//! - **constant folding**: evaluating the parts of an expression that refer to no column. For a
//!   point write it includes volatile functions, so that all replicas receive the same values.
//! - **data cluster**: a named set of tables of which each replica has a full
//!   copy.
//! - **deparse**: to print as SQL. `expression::deparse` prints plans, and
//!   `expression::function::deparse_stored` prints stored definitions as the catalogs show them.
//! - **endpoint**: the component that owns the connection to one database and
//!   serves it.
//! - **engine**: the kind of database behind an endpoint, such as SQLite.
//! - **fault**: a failure of a single replica, such as a full disk. See
//!   **outcome**.
//! - **fencing entry**: the log entry with which a leader starts. Entries proposed under
//!   an earlier one have no effect after it. The part of a Raft term under one fencing
//!   entry is a *fenced term*.
//! - **group**: the nodes that agree through Raft. One of them leads.
//! - **host**: the part of a node that serves the replicas in its process,
//!   whoever leads.
//! - **idempotency record**: the request id and the results that the log stores with a
//!   transaction, so that a resent request is answered and not applied again.
//! - **import**: the copying of a joining database's own tables into a data
//!   cluster.
//! - **incarnation**: a random number that an endpoint draws when it starts,
//!   and again whenever its database may have returned to an older state.
//! - **index**: a position in the log.
//! - **leader**: the node that orders writes and runs statements.
//! - **lease**: the permission of a replica to answer strong reads, valid for
//!   half a second.
//! - **location**: where a replica's endpoint runs. In the parser and planner, an offset in
//!   the text of a statement.
//! - **lock**: a lock on a key or a table, held by an open transaction or a running write.
//!   The leader's *lock manager* keeps them in memory.
//! - **log**: the entries on which the nodes have agreed through Raft.
//! - **node**: a process with front ends and a vote in the Raft group.
//! - **outcome**: the result of a transaction that is the same on every
//!   replica: success, or an error caused by the data.
//! - **peer**: another node of the group.
//! - **plan**: a statement as data, with resolved names and types.
//! - **point write**: a write by the full primary key that reads no other rows.
//! - **position**: the number of an item in a list, such as a column in a row.
//! - **pushdown**: the searches, derived from a query's conditions, that limit
//!   which rows are fetched from a replica in another process.
//! - **quarantined**: the state of a replica that diverged three times within an hour. It
//!   stays out of sync until an operator starts a repair.
//! - **relay**: the part of a node that passes a client's session on to the leader.
//! - **replica**: the copy of one data cluster at one endpoint.
//! - **replication sender**: the task that sends log entries to one replica.
//! - **reservation**: memory that a session holds between statements, which counts
//!   towards the node's limits.
//! - **result comparison**: the comparison of the replicas' results for an entry. A
//!   replica that *diverges* from the majority is taken out of sync and repaired.
//! - **row cache**: rows that were fetched from a replica in another process, in a
//!   file on which queries run.
//! - **running checksum**: a hash over everything that a replica has applied. It is equal
//!   on all replicas with the same content.
//! - **sequence value**: the state of a SQL sequence. The leader *allocates* the next one.
//! - **sequencer**: the part of the leader that orders the writes of a data
//!   cluster.
//! - **session registry**: the list of a node's sessions, which `pg_stat_activity` shows.
//! - **settled**: the running checksum on which the replicas in sync agreed at an index.
//! - **skipped transaction**: a logged transaction that no replica can apply. A later
//!   entry tells all replicas to skip it.
//! - **speculatively applied**: applied by a replica in a transaction that stays open
//!   until the log entry is committed. It is not visible, and is rolled back if another
//!   entry is committed.
//! - **stable index**: the last index that all replicas in sync have applied.
//! - **truncation index**: the index up to which all nodes may delete log entries.
//! - **undo point**: a state of an open transaction to which a failed statement or
//!   ROLLBACK TO SAVEPOINT returns.
//! - **write set**: the rows that an open transaction has written, which the leader keeps
//!   until COMMIT.

pub use pyql_cli::run;

#[cfg(test)]
mod tidy;
