//! Reports the condition of this broker to its cluster, and keeps the cluster's problems for health checks.

use std::rc::Rc;
use std::time::Duration;

use dunlin_cluster_runtime::{Failover, LocalNodeHealth};
use dunlin_os::machine;

use crate::context::Admin;

/// Interval at which the condition of this broker is checked.
const CONDITION_INTERVAL: Duration = Duration::from_millis(200);
/// Interval at which the problems of the cluster are collected, and the memory use is reported.
const PROBLEM_COLLECTION_INTERVAL: Duration = Duration::from_secs(1);

/// Reports each change of this broker's condition and its memory use, and updates [`Admin::cluster_problems`] and
/// [`Admin::other_nodes_capacity`]. Never returns in a cluster, and returns at once on a single broker.
pub async fn exchange_conditions(admin: Rc<Admin>, failover: Option<Rc<Failover>>) {
    if admin.cluster.sessions().is_none() {
        return;
    }
    let collect = async {
        loop {
            let takeover_obstacle = failover
                .as_ref()
                .and_then(|failover| failover.takeover_obstacle());
            admin
                .live_stats
                .takeover_obstacle
                .replace(takeover_obstacle.clone());
            admin
                .cluster
                .report_damage(takeover_obstacle.or_else(|| crate::damage::describe(&admin)));
            admin
                .cluster
                .report_memory(admin.config.memory_limit_bytes());
            // The reports and both requests share one wake-up of the metadata thread.
            let (titles, capacity) = tokio::join!(
                admin.cluster.problem_titles(),
                admin.cluster.other_nodes_capacity()
            );
            admin.cluster_problems.replace(titles);
            admin.other_nodes_capacity.set(capacity);
            admin.router.ticks().next(PROBLEM_COLLECTION_INTERVAL).await;
        }
    };
    tokio::join!(report(&admin), collect);
}

async fn report(admin: &Admin) {
    let configured = admin
        .config
        .running()
        .at_start
        .config
        .cluster
        .machine
        .clone();
    let machine = configured.or_else(machine::boot_id).unwrap_or_default();
    let mut reported = None;
    loop {
        let condition = LocalNodeHealth {
            machine: machine.clone(),
            unready_reason: admin.unready_reason(),
            is_disk_full: admin.storage.full_reason().is_some(),
            configuration_error: admin.config.rejection(),
        };
        // Readiness then depends on the capacity of other nodes, or on the progress of a reload.
        let is_unsettled = condition.unready_reason.is_some() || condition.is_disk_full;
        if reported.as_ref() != Some(&condition) {
            admin.cluster.report_condition(condition.clone());
            reported = Some(condition);
        }
        let ticks = admin.router.ticks();
        if is_unsettled {
            ticks.next(CONDITION_INTERVAL).await;
        } else {
            ticks.next_poll(CONDITION_INTERVAL).await;
        }
    }
}
