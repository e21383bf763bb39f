//! Authentication, privileges, TLS, hostile input, and the limits that isolate users.

mod access;
mod agent_logins;
mod exhaustion;
mod fairness;
mod fuzz;
mod interfaces;
mod limits;
mod strangers;
mod transport;

use crate::harness::sandbox::Sandbox;
use crate::harness::{directory, tests};

tests! {
    #![ignore = "run by ./test"]
    privilege_changes_apply_to_open_sessions: access::run(&Sandbox::start()).await,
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
    endless_query_does_not_block_other_clients: fairness::endless_queries_stop_nobody().await,
    silent_connections_do_not_block_logins:
        fairness::silent_clients_keep_nobody_out(directory().path()).await,
    slow_password_does_not_block_logins: fairness::slow_passwords_keep_nobody_out().await,
    connection_limit_is_enforced: fairness::connections_run_out_in_order(directory().path()).await,
    slow_function_does_not_block_other_clients: limits::long_functions_stop_nobody().await,
    memory_limit_counts_all_values_of_a_statement: limits::values_are_added_up().await,
    temporary_files_have_a_limit: limits::temporary_files_have_a_limit().await,
}

tests! {
    #![ignore = "run by ./test all"]
    large_value_does_not_block_other_clients_nightly: limits::large_values_stop_nobody().await,
    retained_memory_has_a_limit_nightly: limits::kept_memory_has_a_limit().await,
}
