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
mod exhaustion;
mod fairness;
mod faults;
mod full;
mod fuzz;
mod grammar;
mod harness;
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
mod soak;
mod standalone;
mod steps;
mod transport;
mod verify;
mod wire;

use cluster::Sandbox;
use endpoints::moves::{self, Kind};
use endpoints::{Engine, Joined};
use harness::{directory, left_out, program, report, seed, tests};
use isolation::postgres::Postgres;
use nodes::Group;
use scripts::Protocol;

const POSTGRES: Joined = Joined::Server(Engine::Postgres);
const MYSQL: Joined = Joined::Server(Engine::Mysql);

// SQL, REST and their clients.
tests! {
    scripts_by_the_simple_protocol: scripts::run(&Sandbox::start(), Protocol::Simple).await,
    errors_name_the_positions_of_literals: literals::run(&Sandbox::start()).await,
    rows_copied_in_and_out: copy::run(&Sandbox::start()).await,
    interleaved_sessions_match_postgresql: isolation::run(&Sandbox::start()).await,
    expected_answers_are_postgresql_s: answers::are_postgresql_s().await,
    the_rest_contract: rest::run(&Sandbox::start().url(), ("admin", "abcd1234")).await,
    the_console_in_a_browser: drivers::run_console("test_pages.py"),
    the_console_s_routes: drivers::run_console("test_routes.py"),
    damaged_messages_are_handled: protocol::run(&Sandbox::start(), seed()).await,
    drivers_of_java_javascript_and_ruby_work_unmodified:
        drivers::on_both(&["Jdbc.java", "node_pg.js", "active_record.rb"]).await,
    #[ignore = "needs more packages; runs with ./test all"]
    drivers_of_php_and_perl_work_unmodified: drivers::on_both(&["pdo.php", "dbd_pg.pl"]).await,
    #[ignore = "long; runs with ./test all"]
    published_applications_work_unmodified: drivers::applications_work().await,
    #[ignore = "long; runs with ./test all"]
    the_regression_suite_of_postgresql_holds: Vec::from_iter(drivers::suite_holds("regression.py").await.err()),
    #[ignore = "long; runs with ./test all"]
    the_isolation_suite_of_postgresql_holds: Vec::from_iter(drivers::suite_holds("isolation.py").await.err()),
    administration_through_the_system_database: dump::administration(&Sandbox::start()),
    dumps_can_be_restored: dump::round_trips(&Sandbox::start(), directory().path()),
    accepted_definitions_survive_a_dump:
        dump::random_definitions(&Sandbox::start(), directory().path(), seed()),
}

// Databases that join with their tables, and keep them.
tests! {
    a_move_of_postgresql_leaves_it_as_it_was: moves::round_trip(Kind::Postgres).await,
    a_move_of_mysql_leaves_it_as_it_was: moves::round_trip(Kind::Mysql).await,
    a_move_of_a_file_leaves_it_as_it_was: moves::round_trip(Kind::File).await,
    a_move_keeps_the_rules_of_postgresql: moves::rules_of_postgres().await,
    a_move_keeps_the_rules_of_mysql: moves::rules_of_mysql().await,
    a_move_carries_the_collations_of_postgresql: moves::collations_of_postgres().await,
    a_move_carries_the_collations_of_mysql: moves::collations_of_mysql().await,
    own_tables_stay_untouched_in_postgresql: moves::ownership(Kind::Postgres).await,
    own_tables_stay_untouched_in_mysql: moves::ownership(Kind::Mysql).await,
    own_tables_stay_untouched_in_sqlite: moves::ownership(Kind::File).await,
    rest_contract_on_tables_imported_from_postgresql: moves::rest_contract(Kind::Postgres).await,
    rest_contract_on_tables_imported_from_mysql: moves::rest_contract(Kind::Mysql).await,
    rest_contract_on_tables_imported_from_sqlite: moves::rest_contract(Kind::File).await,
    a_move_can_be_backed_up: moves::backups().await,
    a_move_survives_a_bad_network: endpoints::a_source_behind_a_bad_network().await,
    a_move_can_end_without_pyql: moves::endings().await,
    a_move_of_postgresql_follows_random_writes: moves::random_writes(Kind::Postgres, seed()).await,
    a_move_of_mysql_follows_random_writes: moves::random_writes(Kind::Mysql, seed()).await,
    a_move_of_a_bank_on_postgresql_survives_kills: moves::bank(Kind::Postgres, 3, seed(), 6).await,
    a_move_of_a_bank_on_mysql_survives_kills: moves::bank(Kind::Mysql, 1, seed(), 6).await,
    a_move_of_a_bank_in_a_file_survives_kills: moves::bank(Kind::File, 1, seed(), 4).await,
    #[ignore = "long; runs with ./test all"]
    many_moves_of_a_bank_on_postgresql: moves::bank(Kind::Postgres, 1, seed() + 1, 60).await,
    #[ignore = "long; runs with ./test all"]
    many_moves_of_a_bank_on_mysql: moves::bank(Kind::Mysql, 3, seed() + 1, 60).await,
}

// Joined databases.
tests! {
    the_agent_over_sqlite: standalone::over_sqlite().await,
    the_agent_over_postgresql: standalone::over_postgresql().await,
    the_agent_over_mysql: standalone::over_mysql().await,
    a_mysql_database_leaves_and_returns: endpoints::mysql::leave_and_return().await,
    databases_join_data_clusters: endpoints::databases_join().await,
    databases_join_again: endpoints::databases_join_again().await,
    postgres_runs_whole_queries: endpoints::postgres_runs_whole_queries().await,
    types_are_imported: endpoints::types_are_imported().await,
    faults_of_the_original: endpoints::faults_of_the_original().await,
    objects_match_those_of_postgresql_even: endpoints::objects_match(0, seed()).await,
    objects_match_those_of_postgresql_odd: endpoints::objects_match(1, seed()).await,
    built_in_objects_are_listed_as_by_postgresql: endpoints::listings_match().await,
    #[ignore = "long; runs with ./test all"]
    pgadmin_shows_what_it_shows_of_postgresql: endpoints::pgadmin_works().await,
    the_journey_of_the_original_readme: endpoints::the_original_journey().await,
    databases_join_over_sql: endpoints::databases_join_over_sql().await,
    databases_serve_data_clusters_alone: endpoints::databases_alone().await,
    first_rows_are_fetched_from_postgres:
        endpoints::first_rows_are_fetched(Some(Engine::Postgres), seed()).await,
    first_rows_are_fetched_from_mysql:
        endpoints::first_rows_are_fetched(Some(Engine::Mysql), seed()).await,
    first_rows_are_fetched_from_a_file: endpoints::first_rows_are_fetched(None, seed()).await,
    scripts_on_a_joined_database_alone: endpoints::scripts_alone(POSTGRES).await,
    faults_of_a_joined_database_lose_nothing: endpoints::faults_lose_nothing().await,
    bad_networks_around_a_joined_database_lose_nothing:
        endpoints::networks_lose_nothing(Engine::Postgres).await,
    nodes_before_a_joined_database_alone: endpoints::alone_behind_nodes(seed()).await,
    long_reads_spread_over_joined_databases: endpoints::long_reads_spread().await,
    followers_read_joined_databases: endpoints::followers_read_joined_databases().await,
    interference_in_a_joined_database_is_repaired: endpoints::interference_is_repaired().await,
    replicas_of_a_mixed_data_cluster_agree: endpoints::replicas_agree().await,
    clients_of_a_mixed_data_cluster: endpoints::clients_of_mixed(seed()).await,
    scripts_on_mysql_alone: endpoints::scripts_alone(MYSQL).await,
    #[ignore = "long; runs with ./test all"]
    quick_restarts_leave_no_client_waiting: endpoints::mysql::quick_restarts().await,
    queries_are_sent_whole_to_postgresql: endpoints::delegated::queries_are_sent(POSTGRES).await,
    queries_are_sent_whole_to_mysql: endpoints::delegated::queries_are_sent(MYSQL).await,
    queries_are_sent_whole_to_a_file: endpoints::delegated::queries_are_sent(Joined::File).await,
    queries_sent_whole_are_bounded: endpoints::delegated::queries_are_bounded().await,
    queries_sent_whole_lose_their_agent_or_node: endpoints::delegated::processes_are_lost().await,
    #[ignore = "long; runs with ./test all"]
    scripts_on_a_file_alone: endpoints::scripts_alone(Joined::File).await,
    #[ignore = "long; runs with ./test all"]
    random_statements_on_postgresql_alone:
        endpoints::delegated::random_statements_alone(POSTGRES, seed()).await,
    #[ignore = "long; runs with ./test all"]
    random_statements_on_mysql_alone:
        endpoints::delegated::random_statements_alone(MYSQL, seed()).await,
    #[ignore = "long; runs with ./test all"]
    random_statements_on_a_file_alone:
        endpoints::delegated::random_statements_alone(Joined::File, seed()).await,
    clients_of_mysql_alone: endpoints::mysql::clients_alone(seed()).await,
    faults_of_mysql_lose_nothing: endpoints::mysql::faults_lose_nothing().await,
    #[ignore = "long; runs with ./test all"]
    bad_networks_around_mysql_lose_nothing: endpoints::networks_lose_nothing(Engine::Mysql).await,
    schema_changes_survive_a_killed_mysql: endpoints::mysql::killed_at_each_step(seed()).await,
    an_application_moves_from_mysql_and_back: endpoints::mysql::move_and_return().await,
    writers_do_not_wait_for_the_index_of_a_joined_database: endpoints::writers_pass_a_slow_index().await,
    sqlite_files_join_data_clusters: endpoints::files_join().await,
    faults_of_a_joined_file_lose_nothing: endpoints::faults_of_files().await,
    #[ignore = "long; runs with ./test all"]
    large_tables_are_copied_to_joined_databases: endpoints::large_tables_are_copied().await,
}

// Crashes, damage and repairs.
tests! {
    a_node_keeps_no_replicas: nodes::members::a_node_keeps_no_replicas().await,
    #[ignore = "it waits for two minutes"]
    absent_nodes_still_count: nodes::members::absent_nodes_still_count().await,
    kills_lose_nothing: crash::kills_lose_nothing(directory().path(), seed()).await,
    a_signal_loses_nothing: crash::a_signal_loses_nothing(directory().path(), seed()).await,
    damage_is_repaired: heal::damage_is_repaired(directory().path()).await,
    silent_damage_is_repaired: verify::silent_damage_is_repaired(directory().path()).await,
    #[ignore = "long; runs with ./test all"]
    a_lost_tie_keeps_the_differing_rows:
        verify::a_lost_tie_keeps_the_differing_rows(directory().path()).await,
    #[ignore = "long; runs with ./test all"]
    the_log_is_compacted: compact::the_log_is_compacted(directory().path()).await,
    a_full_disk_stops_only_writes: full::a_full_disk_stops_only_writes(directory().path()).await,
    the_last_replica_is_not_removed:
        heal::the_last_replica_is_not_removed(directory().path()).await,
    tables_match_the_models_of_the_clients:
        property::tables_match_the_models_of_the_clients(directory().path(), seed()).await,
    mixed_schema_and_row_changes_match_a_model:
        steps::mixed_schema_and_row_changes_match_a_model(directory().path(), seed()).await,
    schema_changes_take_turns: steps::schema_changes_take_turns(directory().path()).await,
    kills_leave_no_partial_migration:
        steps::kills_leave_no_partial_migration(directory().path(), seed()).await,
    a_lost_log_is_reported: operate::a_lost_log_is_reported(directory().path()).await,
    a_failed_start_reports_the_reason:
        operate::a_failed_start_reports_the_reason(directory().path()),
    data_are_private: operate::data_are_private(directory().path()).await,
    dropped_clusters_leave_no_files:
        operate::dropped_clusters_leave_no_files(directory().path()).await,
    schema_changes_do_not_stop_other_statements:
        operate::schema_changes_do_not_stop_other_statements(directory().path()).await,
    a_large_sort_uses_little_memory: operate::a_large_sort_uses_little_memory().await,
    #[ignore = "long; runs with ./test all"]
    lost_replicas_name_a_way_out: damage::lost_replicas_name_a_way_out(directory().path()).await,
    #[ignore = "long; runs with ./test all"]
    deleted_files_are_put_back: damage::deleted_files_are_put_back(directory().path()).await,
    a_replica_ahead_of_the_log_is_kept:
        damage::a_replica_ahead_of_the_log_is_kept(directory().path()).await,
    the_nodes_name_is_in_the_log: damage::the_nodes_name_is_in_the_log(directory().path()).await,
    truncated_indexes_end_nothing: damage::truncated_indexes_end_nothing(directory().path()).await,
    a_limit_of_file_sizes_ends_nothing:
        damage::a_limit_of_file_sizes_ends_nothing(directory().path()).await,
    a_kill_at_the_first_start_leaves_a_sandbox:
        damage::a_kill_at_the_first_start_leaves_a_sandbox(directory().path()).await,
    #[ignore = "long; runs with ./test all"]
    damage_does_not_spread_by_copies:
        verify::damage_does_not_spread_by_copies(directory().path()).await,
    #[ignore = "long; runs with ./test all"]
    two_damaged_replicas_are_told_apart:
        verify::two_damaged_replicas_are_told_apart(directory().path()).await,
}

// Users, and the limits that keep them apart.
tests! {
    privileges_that_change_hold_at_once: access::run(&Sandbox::start()).await,
    users_are_safe_from_each_other: access::tenants(&Sandbox::start()).await,
    concurrent_catalog_changes_all_take_effect:
        access::concurrent::no_lost_updates(&Sandbox::start()).await,
    catalog_changes_of_others_cause_no_conflicts:
        access::concurrent::no_false_conflicts(&Sandbox::start()).await,
    catalog_commands_are_bounded: access::large_commands::run(directory().path()).await,
    created_roles_share_the_quotas_of_their_creator:
        access::created_roles::quotas(&Sandbox::start()).await,
    created_roles_receive_nothing_from_dumps_of_others:
        access::created_roles::names(&Sandbox::start()).await,
    replicated_state_has_a_budget: access::budgets::run(directory().path()).await,
    #[ignore = "long; runs with ./test all"]
    large_transactions_use_little_memory: bulk::large_transactions(directory().path()).await,
    endless_queries_stop_nobody: fairness::endless_queries_stop_nobody().await,
    silent_clients_keep_nobody_out:
        fairness::silent_clients_keep_nobody_out(directory().path()).await,
    connections_run_out_in_order: fairness::connections_run_out_in_order(directory().path()).await,
    long_functions_stop_nobody: limits::long_functions_stop_nobody().await,
    #[ignore = "long; runs with ./test all"]
    large_values_stop_nobody: limits::large_values_stop_nobody().await,
    values_are_added_up: limits::values_are_added_up().await,
    temporary_files_have_a_limit: limits::temporary_files_have_a_limit().await,
    #[ignore = "long; runs with ./test all"]
    kept_memory_has_a_limit: limits::kept_memory_has_a_limit().await,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scripts_on_a_node_that_does_not_lead() {
    let group = Group::start(2).await;
    report(&scripts::run(&group.nodes[1], Protocol::Extended).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn written_statements_as_on_postgresql() {
    let sandbox = Sandbox::start();
    let postgres = Postgres::start();
    let wrong = differential::written(sandbox.address(), postgres.address()).await;
    report(&wrong.unwrap_or_else(|error| vec![error]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn function_calls_as_on_postgresql() {
    let sandbox = Sandbox::start();
    let postgres = Postgres::start();
    let wrong = differential::calls::run(sandbox.address(), postgres.address()).await;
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
#[ignore = "long; runs with ./test all"]
async fn many_clients_of_mixed_data_clusters() {
    for seed in seed() + 1..seed() + 9 {
        report(&endpoints::clients_of_mixed(seed).await);
    }
}

#[test]
fn ends_cleanly_on_a_signal() {
    let mut sandbox = Sandbox::start();
    assert!(sandbox.terminate());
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
