//! Databases that join data clusters: `pyql agent` runs beside a PostgreSQL or MariaDB
//! database or a SQLite file and serves it to a node as a replica.
//!
//! Rows are compared between clients of the data cluster and the database itself.

mod absent;
mod change_capture;
mod contract;
mod doctor;
mod encrypted;
pub(crate) mod external_only;
mod faults;
pub(crate) mod files;
mod forwarding;
mod joining;
mod large;
pub(crate) mod mixed;
pub(crate) mod mysql;
mod native;
mod network;
mod pooled;
mod procedures;
pub(crate) mod pushdown;
pub(crate) mod read_balancing;
mod rejoin;
mod standby;
mod top_n;
mod tpch;
mod user_types;
mod write_fence;

use crate::harness::sampling::rotate;
use crate::harness::testbed::Engine;
use crate::harness::{report, seed, tests};
use external_only::Joined;

const POSTGRES: Joined = Joined::Server(Engine::Postgres);
const MYSQL: Joined = Joined::Server(Engine::Mysql);

tests! {
    #![ignore = "run by ./test"]
    move_survives_a_bad_network: network::a_source_behind_a_bad_network().await,
    mysql_database_leaves_and_returns: mysql::leave_and_return().await,
    external_replicas_join: joining::databases_join().await,
    external_replicas_rejoin: rejoin::databases_join_again().await,
    upgraded_agent_refuses_variables_that_0_6_ignored:
        rejoin::variable_meets_a_directory_of_0_6().await,
    tpch_pushdown_to_postgresql: tpch::postgres_runs_whole_queries().await,
    types_are_imported: user_types::types_are_imported().await,
    faults_that_broke_the_original_are_survived: contract::faults_of_the_original().await,
    external_replicas_join_over_sql: procedures::databases_join_over_sql().await,
    external_replica_can_be_the_only_replica: external_only::databases_alone().await,
    top_n_rows_are_fetched:
        rotate(&[Some(Engine::Postgres), Some(Engine::Mysql), None], async |engine| {
            top_n::first_rows_are_fetched(engine, seed()).await
        }),
    slt_scripts_pass_on_a_server: rotate(&[POSTGRES, MYSQL], external_only::scripts_alone),
    postgresql_faults_lose_no_write: faults::faults_lose_nothing().await,
    postgresql_network_faults_lose_no_write:
        network::networks_lose_nothing(Engine::Postgres).await,
    several_nodes_share_one_external_replica: external_only::alone_behind_nodes(seed()).await,
    followers_read_external_replicas: read_balancing::followers_read_joined_databases().await,
    interference_in_an_external_replica_is_repaired: faults::interference_is_repaired().await,
    concurrent_clients_work_on_mixed_engines: mixed::clients_of_mixed(seed()).await,
    pushdown_to_an_external_replica: rotate(&[POSTGRES, MYSQL, Joined::File], pushdown::queries_are_sent),
    pushdown_is_bounded: pushdown::queries_are_bounded().await,
    pushdown_handles_loss_of_agent_or_node: pushdown::processes_are_lost().await,
    concurrent_clients_work_on_mysql: mysql::clients_alone(seed()).await,
    mysql_faults_lose_no_write: mysql::faults_lose_nothing().await,
    schema_changes_survive_a_killed_mysql: mysql::killed_at_each_step(seed()).await,
    application_moves_from_mysql_and_back: mysql::move_and_return().await,
    writers_do_not_wait_for_the_index_of_an_external_replica: large::writers_pass_a_slow_index().await,
    sqlite_files_join_databases: files::files_join().await,
    sqlite_faults_lose_no_write: files::faults_of_files().await,
}

tests! {
    #![ignore = "run by ./test all"]
    quick_restarts_leave_no_client_waiting_nightly: mysql::quick_restarts().await,
    slt_scripts_pass_on_sqlite_nightly: external_only::scripts_alone(Joined::File).await,
    random_statements_on_postgresql_alone_nightly:
        pushdown::random_statements_alone(POSTGRES, seed()).await,
    random_statements_on_mysql_alone_nightly:
        pushdown::random_statements_alone(MYSQL, seed()).await,
    random_statements_on_sqlite_alone_nightly:
        pushdown::random_statements_alone(Joined::File, seed()).await,
    mysql_network_faults_lose_no_write_nightly: network::networks_lose_nothing(Engine::Mysql).await,
    large_tables_are_copied_to_external_replicas_nightly: large::large_tables_are_copied().await,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test all"]
async fn concurrent_clients_work_on_mixed_engines_nightly() {
    for seed in seed() + 1..seed() + 9 {
        report(&mixed::clients_of_mixed(seed).await);
    }
}
