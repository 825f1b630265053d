//! The problem that a bridge, webhook or connector has left dead letters when it was removed.

use std::collections::BTreeSet;

use dunlin_api::alarm_kind::AlarmKind;
use dunlin_api::overview::Problem;

use crate::context::Admin;

/// Returns a problem for each remote system that has dead letters on this node, but is not configured.
pub fn find(admin: &Admin) -> Vec<Problem> {
    // The callers have just updated the census.
    let census = admin.live_stats.census.borrow();
    let names = census
        .shards
        .iter()
        .flat_map(|shard| &shard.systems_with_dead_letters);
    let mut names = BTreeSet::from_iter(names.map(String::as_str));
    let running = admin.config.running();
    for (_, system) in running.current.config.remote_systems.iter() {
        names.remove(system.name());
    }
    names.into_iter().map(problem).collect()
}

fn problem(name: &str) -> Problem {
    let title = format!("\"{name}\" is no longer configured, but has dead letters");
    let text = format!(
        "They keep using disk space. List them with `dunlin bridges --dead-letters {name}`. Configure the bridge, webhook \
         or connector again to retry them, or run `dunlin bridges --discard {name} --all`."
    );
    Problem::new(
        AlarmKind::BridgeDeadLetters,
        name,
        title,
        text,
        &["bridges"],
    )
}
