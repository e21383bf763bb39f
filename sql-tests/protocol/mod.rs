//! PostgreSQL's wire protocol: COPY, prepared statements, and malformed messages.

mod copy;
mod copy_compared;
mod copy_files;
mod malformed;
mod prepared;

use crate::harness::sandbox::Sandbox;
use crate::harness::{seed, tests};

tests! {
    copy_works_in_both_directions: copy::run(&Sandbox::start()).await,
}

tests! {
    #![ignore = "run by ./test"]
    prepared_statements_act_as_in_postgresql_on_every_node: prepared::act_as_in_postgresql().await,
    node_survives_malformed_messages: malformed::run(&Sandbox::start(), seed()).await,
    copy_statements_match_postgresql: copy_compared::statements().await,
    copy_reads_generated_files_as_postgresql_does: copy_compared::generated_files(seed()).await,
}
