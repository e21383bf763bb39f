//! Installing and operating pyql: packages, containers, Kubernetes, logs and the manual.

mod configuration;
mod docs;
mod git_install;
pub(crate) mod kubernetes;
mod logs;
mod operate;
mod reference;
mod sandbox_cluster;
mod texts;

use crate::harness::sandbox::Sandbox;
use crate::harness::{directory, tests};

tests! {
    #![ignore = "run by ./test"]
    lost_log_is_reported: operate::a_lost_log_is_reported(directory().path()).await,
    failed_start_reports_the_reason:
        operate::a_failed_start_reports_the_reason(directory().path()),
    data_directory_is_private: operate::data_are_private(directory().path()).await,
    dropped_databases_leave_no_files:
        operate::dropped_clusters_leave_no_files(directory().path()).await,
    schema_changes_do_not_stop_other_statements:
        operate::schema_changes_do_not_stop_other_statements(directory().path()).await,
    large_sort_uses_little_memory: operate::a_large_sort_uses_little_memory().await,
}

#[test]
fn sandbox_exits_cleanly_on_sigterm() {
    let mut sandbox = Sandbox::start();
    assert!(sandbox.terminate());
}
