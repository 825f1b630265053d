//! Tests of the Helm chart in `helm/`, implemented in [`cases.py`](cases.py). `.ci/setup` installs the required tools.
//! Only the last test needs a Kubernetes cluster. `pods_form_a_cluster` runs the pods as local processes.

use std::process::Command;

use dunlin_testkit::{Program, binary, installed};

/// Runs a function of cases.py.
fn run_case(case: &str) {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/helm/cases.py");
    let mut command = Command::new(installed("helm/bin/python"));
    command
        .args([script, case])
        .env("DUNLIN", binary())
        .env("PYTHONDONTWRITEBYTECODE", "1");
    let said = Program::start(&mut command).succeed();
    println!("{}", said.join("\n"));
}

#[test]
fn chart_passes_lint() {
    run_case("lints");
}

#[test]
fn all_combinations_of_values_are_valid() {
    run_case("every_combination");
}

#[test]
fn invalid_values_are_rejected() {
    run_case("mistakes");
}

#[test]
fn schema_accepts_all_valid_settings() {
    run_case("schema_matches_broker");
}

#[test]
fn hook_rejects_invalid_configurations() {
    run_case("hook_checks_configuration");
}

#[test]
fn values_change_their_fields() {
    run_case("options");
}

#[test]
fn upgrades_keep_secrets_and_remove_nodes_first() {
    run_case("upgrades");
}

#[test]
fn generated_user_exists_until_it_is_removed() {
    run_case("first_user");
}

#[cfg(feature = "plugins")]
#[test]
fn only_working_plugins_from_images_start_a_pod() {
    run_case("plugin_images");
}

#[test]
fn alerts_fire_for_their_conditions() {
    run_case("alerts");
}

#[test]
fn dashboard_adds_up_partitions_and_failover_instances() {
    run_case("dashboard");
}

#[test]
fn slo_examples_of_the_manual_work() {
    run_case("slos");
}

#[cfg(feature = "cluster")]
#[test]
fn pods_form_a_cluster() {
    run_case("nodes");
}

#[cfg(feature = "cluster")]
#[test]
fn pods_work_with_tls_on_the_admin_address() {
    run_case("admin_tls");
}

#[test]
#[ignore = "needs a Kubernetes cluster, see `broker/tests/helm/kubernetes`"]
fn release_survives_scaling_and_a_lost_disk() {
    run_case("release");
}
