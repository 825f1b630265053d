//! Health checks: `/livez`, `/readyz` and `/startupz`. Requests for health checks need no token.

use dunlin_router::MemoryPressure;

use super::probes::Health;
use crate::context::Admin;
use crate::plugin_state::is_paused_only_for_some_users;

/// Runs all health checks on the running broker, or on the description of its unfinished start.
pub fn check(broker: Result<&Admin, String>) -> Health {
    match broker {
        Ok(admin) => Health {
            ok_text: ok_text(admin),
            unstarted_reason: None,
            unready_reason: admin
                .unready_reason()
                .map(|reason| reason.to_owned() + &health_warnings_suffix(admin)),
        },
        Err(starting) => Health {
            ok_text: "ok".into(),
            unstarted_reason: Some(starting.clone()),
            unready_reason: Some(starting),
        },
    }
}

/// Returns the text of a successful health check: `ok`, with warnings about memory pressure, failing plugins and [other
/// problems](health_warnings_suffix).
///
/// Failing plugins are only a warning, because they fail on every node alike. Memory pressure is usually only a warning
/// too: a node that stays ready lets offline clients reconnect and empty their queues, which frees memory.
fn ok_text(admin: &Admin) -> String {
    let mut text = "ok".to_owned();
    let pressure = admin.router.memory_pressure();
    if pressure > MemoryPressure::Normal {
        text.push_str(&format!("; {pressure}"));
    }
    for plugin in admin.listeners.borrow().plugins().stats() {
        if plugin.breaker != "closed" && !plugin.is_shadow {
            text.push_str(&format!("; plugin {} fails and is paused", plugin.name));
            if is_paused_only_for_some_users(&plugin) {
                text.push_str(" for some users");
            }
        }
    }
    text + &health_warnings_suffix(admin)
}

/// Lists the problems of the cluster and a rejected configuration, each after a semicolon. They don't make this node
/// unready: it still serves its clients, and the same configuration is usually rejected by all nodes.
fn health_warnings_suffix(admin: &Admin) -> String {
    let mut titles = admin.cluster_problems.borrow().clone();
    if admin.cluster.sessions().is_none() && admin.config.rejection().is_some() {
        titles.push("the configuration was rejected".into());
    }
    titles.iter().flat_map(|title| ["; ", title]).collect()
}
