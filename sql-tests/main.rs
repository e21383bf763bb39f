//! Tests that run the real program: SQL scripts, REST, faults, comparisons with
//! PostgreSQL.

#![allow(
    clippy::print_stdout,
    clippy::print_stderr,
    clippy::disallowed_methods,
    reason = "tests print their seed, and their tasks end with the runtime"
)]

mod access;
mod answers;
mod backup;
mod bulk;
mod cluster;
mod compact;
mod copy;
mod crash;
mod damage;
mod differential;
mod docs;
mod doctor;
mod drivers;
mod dump;
mod endpoints;
mod fairness;
mod faults;
mod full;
mod fuzz;
mod grammar;
mod heal;
mod isolation;
mod kubernetes;
mod limits;
mod literals;
mod logs;
mod mysql;
mod nodes;
mod operate;
mod property;
mod protocol;
mod replicas;
mod rest;
mod scripts;
mod standalone;
mod steps;
mod transport;
mod verify;
mod wire;

use cluster::Sandbox;
use endpoints::{Engine, Joined};
use isolation::postgres::Postgres;
use nodes::Group;
use scripts::Protocol;

fn report(wrong: &[String]) {
    assert!(
        wrong.is_empty(),
        "{} differ:\n{}\n{}",
        wrong.len(),
        wrong.join("\n"),
        cluster::logs()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scripts_by_the_simple_protocol() {
    let sandbox = Sandbox::start();
    report(&scripts::run(&sandbox, Protocol::Simple).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scripts_on_a_node_that_does_not_lead() {
    let group = Group::start(2).await;
    report(&scripts::run(&group.nodes[1], Protocol::Extended).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_name_the_positions_of_literals() {
    let sandbox = Sandbox::start();
    report(&literals::run(&sandbox).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_copied_in_and_out() {
    let sandbox = Sandbox::start();
    report(&copy::run(&sandbox).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interleaved_sessions_match_postgresql() {
    let sandbox = Sandbox::start();
    report(&isolation::run(&sandbox).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expected_answers_are_postgresql_s() {
    report(&answers::are_postgresql_s().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn written_statements_as_on_postgresql() {
    let sandbox = Sandbox::start();
    let postgres = Postgres::start();
    let wrong = differential::written(sandbox.address(), postgres.address()).await;
    report(&wrong.unwrap_or_else(|error| vec![error]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_statements_as_on_postgresql() {
    let sandbox = Sandbox::start();
    let postgres = Postgres::start();
    let range = differential::Range::chosen(seed());
    report(&differential::run(sandbox.address(), postgres.address(), range).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rest_contract() {
    let sandbox = Sandbox::start();
    report(&rest::run(&sandbox.url(), ("admin", "abcd1234")).await);
}

#[test]
fn the_console_in_a_browser() {
    report(drivers::run_console("test_pages.py").err().as_slice());
}

#[test]
fn the_console_s_routes() {
    report(drivers::run_console("test_routes.py").err().as_slice());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_agent_over_sqlite() {
    report(&standalone::over_sqlite().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_agent_over_postgresql() {
    report(&standalone::over_postgresql().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_agent_over_mysql() {
    report(&standalone::over_mysql().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mysql_database_leaves_and_returns() {
    let wrong = endpoints::mysql::leave_and_return().await;
    report(&wrong.unwrap_or_else(|error| vec![error]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn databases_join_data_clusters() {
    report(&endpoints::databases_join().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn databases_join_again() {
    let wrong = endpoints::databases_join_again().await;
    report(&wrong.unwrap_or_else(|error| vec![error]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_joins_resume() {
    report(&endpoints::joins_resume().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postgres_runs_whole_queries() {
    let wrong = endpoints::postgres_runs_whole_queries().await;
    report(&wrong.unwrap_or_else(|error| vec![error]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn types_are_imported() {
    let wrong = endpoints::types_are_imported().await;
    report(&wrong.unwrap_or_else(|error| vec![error]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn faults_of_the_original() {
    let wrong = endpoints::faults_of_the_original().await;
    report(&wrong.unwrap_or_else(|error| vec![error]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_keeps_no_replicas() {
    nodes::members::a_node_keeps_no_replicas().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "it waits for two minutes"]
async fn absent_nodes_still_count() {
    nodes::members::absent_nodes_still_count().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn objects_match_those_of_postgresql_even() {
    report(&endpoints::objects_match(0, seed()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn objects_match_those_of_postgresql_odd() {
    report(&endpoints::objects_match(1, seed()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn built_in_objects_are_listed_as_by_postgresql() {
    report(&endpoints::listings_match().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long; runs with ./test all"]
async fn pgadmin_shows_what_it_shows_of_postgresql() {
    report(endpoints::pgadmin_works().await.err().as_slice());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_journey_of_the_original_readme() {
    endpoints::the_original_journey().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn databases_join_over_sql() {
    report(&endpoints::databases_join_over_sql().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn databases_serve_data_clusters_alone() {
    report(&endpoints::databases_alone().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_rows_are_fetched_from_postgres() {
    report(&endpoints::first_rows_are_fetched(Some(Engine::Postgres), seed()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_rows_are_fetched_from_mysql() {
    report(&endpoints::first_rows_are_fetched(Some(Engine::Mysql), seed()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_rows_are_fetched_from_a_file() {
    report(&endpoints::first_rows_are_fetched(None, seed()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scripts_on_a_joined_database_alone() {
    report(&endpoints::scripts_alone(Joined::Server(Engine::Postgres)).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn faults_of_a_joined_database_lose_nothing() {
    report(&endpoints::faults_lose_nothing().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_networks_around_a_joined_database_lose_nothing() {
    report(&endpoints::networks_lose_nothing(Engine::Postgres).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_before_a_joined_database_alone() {
    report(&endpoints::alone_behind_nodes(seed()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_reads_spread_over_joined_databases() {
    report(&endpoints::long_reads_spread().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_read_joined_databases() {
    report(&endpoints::followers_read_joined_databases().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interference_in_a_joined_database_is_repaired() {
    report(&endpoints::interference_is_repaired().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_of_a_mixed_data_cluster_agree() {
    report(&endpoints::replicas_agree().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_of_a_mixed_data_cluster() {
    report(&endpoints::clients_of_mixed(seed()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long; runs with ./test all"]
async fn many_clients_of_mixed_data_clusters() {
    for seed in seed() + 1..seed() + 9 {
        report(&endpoints::clients_of_mixed(seed).await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scripts_on_mysql_alone() {
    report(&endpoints::scripts_alone(Joined::Server(Engine::Mysql)).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long; runs with ./test all"]
async fn quick_restarts_leave_no_client_waiting() {
    report(&endpoints::mysql::quick_restarts().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queries_are_sent_whole_to_postgresql() {
    report(&endpoints::delegated::queries_are_sent(Joined::Server(Engine::Postgres)).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queries_are_sent_whole_to_mysql() {
    report(&endpoints::delegated::queries_are_sent(Joined::Server(Engine::Mysql)).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queries_are_sent_whole_to_a_file() {
    report(&endpoints::delegated::queries_are_sent(Joined::File).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queries_sent_whole_are_bounded() {
    endpoints::delegated::queries_are_bounded().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queries_sent_whole_lose_their_agent_or_node() {
    endpoints::delegated::processes_are_lost().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long; runs with ./test all"]
async fn scripts_on_a_file_alone() {
    report(&endpoints::scripts_alone(Joined::File).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long; runs with ./test all"]
async fn random_statements_on_postgresql_alone() {
    let joined = Joined::Server(Engine::Postgres);
    report(&endpoints::delegated::random_statements_alone(joined, seed()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long; runs with ./test all"]
async fn random_statements_on_mysql_alone() {
    let joined = Joined::Server(Engine::Mysql);
    report(&endpoints::delegated::random_statements_alone(joined, seed()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long; runs with ./test all"]
async fn random_statements_on_a_file_alone() {
    let joined = Joined::File;
    report(&endpoints::delegated::random_statements_alone(joined, seed()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_of_mysql_alone() {
    report(&endpoints::mysql::clients_alone(seed()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn faults_of_mysql_lose_nothing() {
    report(&endpoints::mysql::faults_lose_nothing().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long; runs with ./test all"]
async fn bad_networks_around_mysql_lose_nothing() {
    report(&endpoints::networks_lose_nothing(Engine::Mysql).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn schema_changes_survive_a_killed_mysql() {
    report(&endpoints::mysql::killed_at_each_step(seed()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_application_moves_from_mysql_and_back() {
    report(&endpoints::mysql::move_and_return().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sqlite_files_join_data_clusters() {
    report(&endpoints::files_join().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn faults_of_a_joined_file_lose_nothing() {
    report(&endpoints::faults_of_files().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn privileges_that_change_hold_at_once() {
    let sandbox = Sandbox::start();
    report(&access::run(&sandbox).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_are_safe_from_each_other() {
    report(&access::tenants(&Sandbox::start()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicated_state_has_a_budget() {
    let data = tempfile::tempdir().expect("a directory can be made");
    report(&access::budgets::run(data.path()).await);
}

#[test]
fn ends_cleanly_on_a_signal() {
    let mut sandbox = Sandbox::start();
    assert!(sandbox.terminate());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_messages_are_handled() {
    let sandbox = Sandbox::start();
    report(&protocol::run(&sandbox, seed()).await);
}

/// All drivers are in one test, so that their environment is created only once.
/// They are clients of a node that does not lead.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn python_drivers_work_unmodified() {
    let group = Group::start(2).await;
    let scripts = [
        "test_psycopg.py",
        "test_asyncpg.py",
        "test_sqlalchemy.py",
        "test_django.py",
        "test_alembic.py",
    ];
    let failed = scripts.map(|script| drivers::run(&group.nodes[1], script).err());
    let failed: Vec<String> = failed.into_iter().flatten().collect();
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drivers_of_java_javascript_and_ruby_work_unmodified() {
    report(&drivers::on_both(&["Jdbc.java", "node_pg.js", "active_record.rb"]).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs more packages; runs with ./test all"]
async fn drivers_of_php_and_perl_work_unmodified() {
    report(&drivers::on_both(&["pdo.php", "dbd_pg.pl"]).await);
}

#[test]
fn administration_through_the_system_database() {
    report(&dump::administration(&Sandbox::start()));
}

#[test]
fn dumps_can_be_restored() {
    let sandbox = Sandbox::start();
    let directory = tempfile::tempdir().expect("a directory can be made");
    report(&dump::round_trips(&sandbox, directory.path()));
}

#[test]
fn accepted_definitions_survive_a_dump() {
    let sandbox = Sandbox::start();
    let directory = tempfile::tempdir().expect("a directory can be made");
    let survived = dump::random_definitions(&sandbox, directory.path(), seed());
    report(&Vec::from_iter(survived.err()));
}

/// Says that a part of a test has not run. The line is printed although the test passes.
fn left_out(what: &str) {
    use std::io::Write;
    writeln!(std::io::stderr(), "LEFT OUT: {what}").expect("the output is open");
}

/// The seed of random tests. `PYQL_TEST_SEED` selects another one.
fn seed() -> u64 {
    let chosen = std::env::var("PYQL_TEST_SEED").ok();
    chosen.and_then(|seed| seed.parse().ok()).unwrap_or(1)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long; runs with ./test all"]
async fn large_tables_are_copied_to_joined_databases() {
    report(&endpoints::large_tables_are_copied().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kills_lose_nothing() {
    let data = tempfile::tempdir().expect("a directory can be made");
    report(&crash::kills_lose_nothing(data.path(), seed()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_signal_loses_nothing() {
    let data = tempfile::tempdir().expect("a directory can be made");
    report(&crash::a_signal_loses_nothing(data.path(), seed()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damage_is_repaired() {
    let data = tempfile::tempdir().expect("a directory can be made");
    report(&heal::damage_is_repaired(data.path()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silent_damage_is_repaired() {
    let data = tempfile::tempdir().expect("a directory can be made");
    report(&verify::silent_damage_is_repaired(data.path()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long; runs with ./test all"]
async fn a_lost_tie_keeps_the_differing_rows() {
    let data = tempfile::tempdir().expect("a directory can be made");
    report(&verify::a_lost_tie_keeps_the_differing_rows(data.path()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long; runs with ./test all"]
async fn the_log_is_compacted() {
    let data = tempfile::tempdir().expect("a directory can be made");
    report(&compact::the_log_is_compacted(data.path()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_stops_only_writes() {
    let directory = tempfile::tempdir().expect("a directory can be made");
    full::a_full_disk_stops_only_writes(directory.path()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_replica_is_not_removed() {
    let data = tempfile::tempdir().expect("a directory can be made");
    report(&heal::the_last_replica_is_not_removed(data.path()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tables_match_the_models_of_the_clients() {
    let data = tempfile::tempdir().expect("a directory can be made");
    report(&property::tables_match_the_models_of_the_clients(data.path(), seed()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mixed_schema_and_row_changes_match_a_model() {
    let data = tempfile::tempdir().expect("a directory can be made");
    report(&steps::mixed_schema_and_row_changes_match_a_model(data.path(), seed()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kills_leave_no_partial_migration() {
    let data = tempfile::tempdir().expect("a directory can be made");
    report(&steps::kills_leave_no_partial_migration(data.path(), seed()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long; runs with ./test all"]
async fn large_transactions_use_little_memory() {
    let data = tempfile::tempdir().expect("a directory can be made");
    report(&bulk::large_transactions(data.path()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_log_is_reported() {
    let data = tempfile::tempdir().expect("a directory can be made");
    report(&operate::a_lost_log_is_reported(data.path()).await);
}

#[test]
fn a_failed_start_reports_the_reason() {
    let data = tempfile::tempdir().expect("a directory can be made");
    report(&operate::a_failed_start_reports_the_reason(data.path()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_are_private() {
    let directory = tempfile::tempdir().expect("a directory can be made");
    report(&operate::data_are_private(directory.path()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_clusters_leave_no_files() {
    let data = tempfile::tempdir().expect("a directory can be made");
    report(&operate::dropped_clusters_leave_no_files(data.path()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn schema_changes_do_not_stop_other_statements() {
    let data = tempfile::tempdir().expect("a directory can be made");
    report(&operate::schema_changes_do_not_stop_other_statements(data.path()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_sort_uses_little_memory() {
    report(&operate::a_large_sort_uses_little_memory().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long; runs with ./test all"]
async fn lost_replicas_name_a_way_out() {
    let data = tempfile::tempdir().expect("a directory can be made");
    report(&damage::lost_replicas_name_a_way_out(data.path()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long; runs with ./test all"]
async fn deleted_files_are_put_back() {
    let data = tempfile::tempdir().expect("a directory can be made");
    report(&damage::deleted_files_are_put_back(data.path()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_ahead_of_the_log_is_kept() {
    let data = tempfile::tempdir().expect("a directory can be made");
    report(&damage::a_replica_ahead_of_the_log_is_kept(data.path()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_nodes_name_is_in_the_log() {
    let data = tempfile::tempdir().expect("a directory can be made");
    report(&damage::the_nodes_name_is_in_the_log(data.path()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn truncated_indexes_end_nothing() {
    let data = tempfile::tempdir().expect("a directory can be made");
    report(&damage::truncated_indexes_end_nothing(data.path()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_limit_of_file_sizes_ends_nothing() {
    let data = tempfile::tempdir().expect("a directory can be made");
    report(&damage::a_limit_of_file_sizes_ends_nothing(data.path()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_kill_at_the_first_start_leaves_a_sandbox() {
    let data = tempfile::tempdir().expect("a directory can be made");
    report(&damage::a_kill_at_the_first_start_leaves_a_sandbox(data.path()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long; runs with ./test all"]
async fn damage_does_not_spread_by_copies() {
    let data = tempfile::tempdir().expect("a directory can be made");
    report(&verify::damage_does_not_spread_by_copies(data.path()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long; runs with ./test all"]
async fn two_damaged_replicas_are_told_apart() {
    let data = tempfile::tempdir().expect("a directory can be made");
    report(&verify::two_damaged_replicas_are_told_apart(data.path()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn endless_queries_stop_nobody() {
    report(&fairness::endless_queries_stop_nobody().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silent_clients_keep_nobody_out() {
    let data = tempfile::tempdir().expect("a directory can be made");
    report(&fairness::silent_clients_keep_nobody_out(data.path()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_run_out_in_order() {
    let data = tempfile::tempdir().expect("a directory can be made");
    report(&fairness::connections_run_out_in_order(data.path()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_functions_stop_nobody() {
    report(&limits::long_functions_stop_nobody().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long; runs with ./test all"]
async fn large_values_stop_nobody() {
    report(&limits::large_values_stop_nobody().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_are_added_up() {
    report(&limits::values_are_added_up().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn temporary_files_have_a_limit() {
    report(&limits::temporary_files_have_a_limit().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long; runs with ./test all"]
async fn kept_memory_has_a_limit() {
    report(&limits::kept_memory_has_a_limit().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_of_a_node_that_does_not_lead() {
    let group = Group::start(2).await;
    report(&nodes::status_is_shown(&group));
    report(&nodes::a_follower_serves_like_the_leader(&group).await);
    report(&nodes::reads::are_answered_by_their_node(&group).await);
    report(&nodes::transactions::are_run_by_their_node(&group).await);
    report(&nodes::encodings::are_applied_by_each_node(&group).await);
    report(&nodes::signals::reach_other_nodes(&group).await);
    report(&nodes::activity::is_shown_and_interrupted(&group).await);
    let follower = async || group.nodes[1].client().await;
    report(&property::run(follower, seed(), std::time::Duration::from_secs(3)).await);
    report(&nodes::a_leader_without_a_replica(&group).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_write_is_lost_with_a_leader() {
    let mut group = Group::start(3).await;
    report(&nodes::killed_leaders(&mut group, 3).await);
    report(&nodes::stopped_leader(&group).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn committed_requests_are_answered_by_the_next_leader() {
    let mut group = nodes::Group::start(3).await;
    let mut wrong = nodes::answers::reach_a_former_leader(&group).await;
    wrong.extend(nodes::answers::reach_other_nodes(&mut group).await);
    report(&wrong);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_outlive_their_leader() {
    let mut group = nodes::Group::start(3).await;
    let mut wrong = nodes::repeats::are_applied_once(&group).await;
    for signal in ["-KILL", "-STOP", "-TERM"] {
        wrong.extend(nodes::failover::sessions_continue(&mut group, signal).await);
    }
    wrong.extend(nodes::failover::waits_end(&group).await);
    for is_leader in [true, false] {
        wrong.extend(nodes::failover::a_minority_refuses(&group, is_leader).await);
    }
    report(&wrong);
}
