//! One test for each promise and each API row in the README of the original pyql-cluster.
//! `docs/guides/pyql-cluster.md` lists them. A long scenario stays beside the helpers of its subject,
//! but runs only from here.

mod api;
mod client;
mod data_clusters;
mod journey;

use std::path::Path;

use crate::cluster::storage::heal;
use crate::cluster::{self, autoscaling, balancing, changes, upgrades};
use crate::deployment::kubernetes;
use crate::engines::{mixed, read_balancing};
use crate::harness::sandbox::Sandbox;
use crate::harness::{directory, tests};
use crate::moves::{Kind, shards, sources};
use crate::rest;

tests! {
    rest_contract_holds: rest::run(&Sandbox::start().url(), ("admin", "abcd1234")).await,
    three_node_failover_loses_no_write: cluster::three_node_failover().await,
}

tests! {
    #![ignore = "run by ./test"]
    original_readme_works: journey::the_original_journey().await,
    nodes_accept_original_environment_variables: changes::original_variables().await,
    nodes_are_removed_under_load: changes::removal_under_load().await,
    feature_waits_for_the_last_node_of_a_rolling_upgrade: upgrades::rolling_upgrade().await,
    six_nodes_survive_the_loss_of_two: autoscaling::six_nodes_lose_two().await,
    members_balance_reads_by_load_and_weight: balancing::members_balance_reads().await,
    reads_spread_over_external_replicas: read_balancing::reads_spread().await,
    read_replicas_follow_the_load_across_a_failover: autoscaling::replicas_follow_the_load().await,
    postgresql_gives_tables_to_two_data_clusters: shards::two_data_clusters(Kind::Postgres).await,
    one_agent_serves_several_databases: shards::one_agent().await,
    three_engines_bring_their_tables: sources::three_engines().await,
    damage_is_repaired: heal::damage_is_repaired(directory().path()).await,
    replicas_on_mixed_engines_agree: mixed::replicas_agree().await,
    manifests_match_the_schemas: kubernetes::run("manifests.py"),
}

/// A promise cannot lose its test unnoticed.
#[test]
fn every_row_of_the_page_has_its_test() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let page =
        std::fs::read_to_string(root.join("docs/guides/pyql-cluster.md")).expect("it exists");
    let mut list = std::process::Command::new(std::env::current_exe().expect("it runs"));
    let listed = list
        .args(["--list", "original::"])
        .output()
        .expect("it starts");
    let listed = String::from_utf8_lossy(&listed.stdout);
    let rows: Vec<_> = page
        .lines()
        .filter(|line| line.starts_with("| ") && !line.ends_with("| Test |"))
        .collect();
    assert!(!rows.is_empty());
    for row in rows {
        let name = row.rsplit('`').nth(1).unwrap_or_default();
        assert!(listed.contains(&format!("::{name}: test")), "{row}");
    }
}
