//! The leader's side of a [source](pyql_catalog::source): imports it, follows its changes, compares
//! it, and moves the writes between it and the data cluster. `docs/guides/move.md` describes what users
//! see, and [`pyql_source`] is the agent's side.
//!
//! Each term of a data cluster has one task, the `driver`. Its state is in the log: the phase and the
//! definitions in the schema, and the position in a hidden table that changes together with the rows.
//! So each step begins from what the log has, and any of them can be interrupted.
//!
//! The modules, from the driver down to its helpers:
//! - `driver` takes orders and chooses the next step;
//! - `attachment`, `cutover`, `cutback` and `release` change the phase, and `losses` checks a release;
//! - `import` brings definitions and rows up to date as far as `admit` allows, and `verify` compares the rows;
//! - `arrival` imports tables into a data cluster that serves others;
//! - `migration` is what the steps share, with `lag`;
//! - `define` creates objects, `load` copies rows through a `pipeline`, `counters` carries sequences;
//! - `carry` brings roles, grants, settings and the rows of materialized views;
//! - `protection` keeps the grants and the row security of a table that is created again;
//! - `omitted` copies the generated columns that pyql cannot compute, when their source leaves;
//! - `follow` reads the change stream, and `apply` writes its changes;
//! - `work` is a transaction of the data cluster, `agent` calls the source, and `failure` is their error.
//!
//! It knows no engine, and runs no session.

// The futures of statements that run other statements are deeply nested.
#![recursion_limit = "256"]

mod admit;
mod agent;
mod apply;
mod arrival;
mod attachment;
mod carry;
mod counters;
mod cutback;
mod cutover;
mod define;
mod direct_changes;
mod driver;
mod failure;
mod follow;
mod import;
mod invariants;
mod lag;
mod load;
mod losses;
mod migration;
mod native;
mod omitted;
mod pipeline;
mod protection;
mod published;
mod refill;
mod release;
mod role_names;
mod sqlite_source;
mod verify;
mod verify_views;
mod work;

use std::sync::Arc;

use pyql_base::runtime::TaskSet;
use pyql_manager::NodeServices;

pub use carry::role_id;
pub use losses::known_losses;
pub use sqlite_source::differences_in_sqlite;

/// Starts a driver in each term in which this node leads a data cluster.
pub fn start(node_services: &Arc<NodeServices>, tasks: &TaskSet) {
    let node_services = node_services.clone();
    let stop = tasks.token().clone();
    tasks.spawn("start migrations", async move {
        stop.run_until_cancelled(node_services.watch_terms(|services| driver::start(&services)))
            .await;
    });
}
