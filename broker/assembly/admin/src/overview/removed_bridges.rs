//! Problems of removed bridges, webhooks and connectors that have left sessions or dead letters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dunlin_api::alarm_kind::AlarmKind;
use dunlin_api::overview::Problem;
use dunlin_codec::Qos;
use dunlin_router::{BRIDGE_CLIENT_ID_PREFIX, Partition, Router, Session, shell_arguments};
use dunlin_text::display::format_thousands;

use crate::context::Admin;

/// Maximum number of sessions for which a problem lists the command. The next ones appear when these have ended.
const MAX_COMMANDS: usize = 5;

/// Returns the problems of the remote systems that have sessions or dead letters on this node, but are not configured.
pub fn find(admin: &Admin) -> Vec<Problem> {
    // The callers have just updated the census.
    let census = admin.live_stats.census.borrow();
    let names = census
        .shards
        .iter()
        .flat_map(|shard| &shard.systems_with_dead_letters);
    let mut names = BTreeSet::from_iter(names.map(String::as_str));
    let ids = census
        .shards
        .iter()
        .flat_map(|shard| &shard.offline_systems);
    let mut sessions = sessions_by_system(&admin.router, ids);
    let running = admin.config.running();
    for (_, system) in running.current.config.remote_systems.iter() {
        names.remove(system.name());
        sessions.remove(system.name());
    }
    let mut problems = Vec::from_iter(names.into_iter().map(dead_letters_problem));
    for (name, sessions) in sessions {
        // The failed node may have systems that are not configured on the machine of its failover instance.
        if !running.at_start.is_failover || has_full_queue(&admin.router, &sessions) {
            problems.push(queue_problem(&admin.router, name, sessions));
        }
    }
    problems
}

/// Groups the sessions that keep or collect messages by the name of their remote system.
fn sessions_by_system<'a>(
    router: &Router,
    client_ids: impl Iterator<Item = &'a Arc<str>>,
) -> BTreeMap<&'a str, Vec<Arc<Session>>> {
    let mut systems: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for id in client_ids {
        if let Some(name) = Partition::strip_from(id).strip_prefix(BRIDGE_CLIENT_ID_PREFIX)
            && let Some(session) = router.session(id)
            && (router.pending_messages(id) > 0 || router.subscription_count(&session) > 0)
        {
            systems.entry(name).or_default().push(session);
        }
    }
    systems
}

fn has_full_queue(router: &Router, sessions: &[Arc<Session>]) -> bool {
    sessions.iter().any(|session| {
        router
            .outcome_if_queue_is_full(session, Qos::AtLeastOnce)
            .is_some()
    })
}

/// Advises ending the sessions, because a purge would keep their subscriptions.
fn queue_problem(router: &Router, name: &str, mut sessions: Vec<Arc<Session>>) -> Problem {
    sessions.sort_by_key(|session| session.client_id.clone());
    let (kind, state) = if has_full_queue(router, &sessions) {
        (AlarmKind::BridgeQueueFull, "its queue is full")
    } else {
        (AlarmKind::BridgeRemoved, "still has a queue")
    };
    let ids = sessions.iter().map(|session| &*session.client_id);
    let messages: usize = ids.clone().map(|id| router.pending_messages(id)).sum();
    let commands = ids
        .take(MAX_COMMANDS)
        .map(|id| format!("`dunlin disconnect --session {}`", shell_arguments(&[id])));
    let title = format!("\"{name}\" is no longer configured, but {state}");
    let text = format!(
        "Queued: {}. Its subscriptions keep collecting messages, and a full queue can stop their publishers. Configure the \
         bridge, webhook or connector again to deliver the messages, or delete them and the subscriptions with {}.",
        format_thousands(messages as u64),
        Vec::from_iter(commands).join(" and ")
    );
    Problem::new(kind, name, title, text, &["clients"])
}

fn dead_letters_problem(name: &str) -> Problem {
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
        &["bridges", name, "dead-letters"],
    )
}
