//! SQL behaviour, compared with recorded answers, with a model, or with a running PostgreSQL.

mod bulk;
mod by_key;
pub(crate) mod differential;
mod fixed_limits;
mod isolation;
mod literals;
pub(crate) mod objects;
pub(crate) mod property;
mod recorded_answers;
mod schema_changes;
pub(crate) mod slt;

use pyql_fixtures::Postgres;

use crate::clients::drivers::suite_holds;
use crate::harness::group::Group;
use crate::harness::sandbox::Sandbox;
use crate::harness::wire::Login;
use crate::harness::{directory, report, seed, tests};
use slt::Protocol;

tests! {
    errors_name_the_positions_of_literals: literals::run(&Sandbox::start()).await,
}

tests! {
    #![ignore = "run by ./test"]
    statements_reach_the_limits_of_the_manual: fixed_limits::run(&Sandbox::start()).await,
    isolation_specs_match_postgresql: isolation::run(&Sandbox::start()).await,
    recorded_answers_match_postgresql: recorded_answers::are_postgresql_s().await,
    built_in_objects_are_listed_as_by_postgresql: objects::listings::listings_match().await,
    tables_match_the_models_of_the_clients:
        property::tables_match_the_models_of_the_clients(directory().path(), seed()).await,
    mixed_schema_and_row_changes_match_a_model:
        schema_changes::mixed_schema_and_row_changes_match_a_model(directory().path(), seed()).await,
    concurrent_schema_changes_are_serialized: schema_changes::schema_changes_take_turns(directory().path()).await,
    kills_leave_no_partial_migration:
        schema_changes::kills_leave_no_partial_migration(directory().path(), seed()).await,
}

tests! {
    #![ignore = "run by ./test all"]
    postgresql_regression_suite_passes_nightly:
        suite_holds("regression.py", &[Postgres::start(), Postgres::reference()]).await,
    isolation_specs_pass_through_proxy_nightly: isolation::run_through_proxy().await,
    postgresql_isolation_suite_passes_nightly: suite_holds("isolation.py", &[Postgres::start()]).await,
    pgadmin_output_matches_postgresql_nightly: objects::listings::pgadmin_works().await,
    large_transactions_use_little_memory_nightly: bulk::large_transactions(directory().path()).await,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn slt_scripts_pass_on_follower() {
    let group = Group::start(2).await;
    report(&slt::run(&group.nodes[1], Protocol::Extended).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn written_statements_match_postgresql() {
    let sandbox = Sandbox::start();
    let postgres = Postgres::reference();
    let wrong = differential::written(sandbox.address(), (postgres.port, Login::postgres())).await;
    report(&wrong.unwrap_or_else(|error| vec![error]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn function_calls_match_postgresql() {
    let sandbox = Sandbox::start();
    let postgres = Postgres::reference();
    let wrong =
        differential::calls::run(sandbox.address(), (postgres.port, Login::postgres())).await;
    report(&wrong.unwrap_or_else(|error| vec![error]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by ./test"]
async fn random_statements_match_postgresql() {
    let sandbox = Sandbox::start();
    let postgres = Postgres::reference();
    let range = differential::Range::chosen(seed());
    report(&differential::run(sandbox.address(), (postgres.port, Login::postgres()), range).await);
}
