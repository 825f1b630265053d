//! Problems that require an operator, each with a description and a remedy.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use dunlin_api::alarm_kind::AlarmKind;
use dunlin_api::overview::Problem;
use dunlin_router::admission::Verdict;
use dunlin_router::{
    BRIDGE_CLIENT_ID_PREFIX, MemoryPressure, Router, Session, remedy_for_full_queue,
};
use dunlin_text::display::{capitalize, format_bytes, format_thousands};

use super::{
    backlogs, bridges, capacity, census, cluster, counters, feeds, flood, plugins, refusals,
};
use crate::bridge_state;
use crate::context::Admin;
use crate::queue_state::{BACK_PRESSURE_TEXT, ClientQueueState};
use crate::verdicts;

/// Maximum number of nearly full queues that are named. The others are only counted.
const MAX_NAMES_LISTED_IN_PROBLEMS: usize = 3;
/// Expected wait for a password check above which a problem is reported. Many clients give up after 5 to 30 seconds.
const PASSWORD_WAIT_ALARM_THRESHOLD: Duration = Duration::from_secs(3);
/// Time after which a scheduled backup that is still not complete is reported.
const MAX_BACKUP_DELAY: Duration = Duration::from_secs(2 * 3600);

/// Returns all current problems, starting with those of the disk, the memory and the cluster. `sessions` contains at
/// least the sessions whose queues are nearly full, and the two that publish the most messages.
pub async fn current(admin: &Admin, sessions: &[Arc<Session>]) -> Vec<Problem> {
    let mut problems = resource_problems(admin);
    problems.extend(backlogs::find(admin));
    problems.extend(crate::damage::problems(admin));
    problems.extend(delayed_logins_problem(admin));
    problems.extend(postponed_expiry(admin));
    problems.extend(missing_backup(admin));
    if let Some(status) = admin.cluster.brief_status().await {
        // The overview merges the problems of all nodes, so it must say which node has them.
        for problem in &mut problems {
            problem.title = format!("{} on {}", problem.title, admin.name);
        }
        problems.extend(cluster::find(&status));
        problems.extend(cluster::unrenewed_certificate(admin));
        problems.extend(super::instances::find(admin, &status));
        problems.extend(super::copies::find(admin, &status));
    } else if admin.disk.is_stalled() {
        let text = "Slow writes or syncs delay acknowledgements. Check the disk and other programs that use it.";
        problems.insert(
            0,
            admin.problem(AlarmKind::DiskStalled, "Disk stalled", text),
        );
    }
    problems.extend(super::tenants::find(admin));
    problems.extend(super::certificates::find(admin));
    let mut busy = bridge_state::all(admin);
    busy.retain(|bridge| bridge.is_failing_or_busy() || bridge.stats.dead_letters > 0);
    // The partitions of a system tend to have the same problems.
    let mut seen = HashSet::new();
    let of_bridges = busy.iter().flat_map(bridges::find);
    problems.extend(of_bridges.filter(|problem| seen.insert(problem.title.clone())));
    problems.extend(super::removed_bridges::find(admin));
    problems.extend(feeds::current(admin).await);
    problems.extend(super::lag::find(admin));
    problems.extend(plugins::find(admin));
    let incidents = admin.router.metrics().incidents().recent(0);
    let is_partial = admin.cluster.has_live_peers();
    problems.extend(refusals::takeover_and_login_problems(
        &incidents,
        SystemTime::now(),
        is_partial,
    ));
    problems.extend(refusals::throttled_clients(&incidents, SystemTime::now()));
    problems.extend(flood::flooding_client_problems(admin, sessions));
    problems.extend(queues(sessions, &admin.router));
    problems.extend(counters::of_bridges(admin));
    problems.extend(counters::of_node(admin));
    problems.extend(capacity::find(admin));
    problems
}

fn resource_problems(admin: &Admin) -> Vec<Problem> {
    let mut problems = Vec::new();
    if let Some(why) = admin.storage.full_reason() {
        let text = format!(
            "{why}. Retained messages and messages above QoS 0 are rejected. Free some space, or \
             lower limits.disk_reserve and restart the broker."
        );
        problems.push(admin.problem(AlarmKind::DiskFull, "Disk full", text));
    }
    if let Some(file) = admin.loss_notice.file() {
        let text = format!(
            "The broker has started with a damaged store, and acknowledged messages may be lost. Check the disk, read {}, and \
             delete that file to clear this alarm.",
            file.display()
        );
        problems.push(admin.problem(AlarmKind::DataLost, "Stored data was lost", text));
    }
    problems.extend(super::configuration::find(admin));
    problems.extend(low_memory(admin));
    // Dropping messages frees memory, often before a second check could confirm the shortage.
    if counters::has_dropped_for_memory(admin) || admin.router.is_short_of_memory() {
        let text = "The process has exceeded limits.memory, which drops messages from the largest queues. `dunlin drops` \
                    names the clients.";
        problems.push(admin.problem(AlarmKind::MemoryFull, "Memory full", text));
    }
    problems
}

/// Reports memory pressure. If persistent sessions keep their queues in memory, that starts one stage before these queues
/// count as full.
fn low_memory(admin: &Admin) -> Option<Problem> {
    let pressure = admin.router.memory_pressure();
    if pressure == MemoryPressure::Normal {
        return None;
    }
    let largest = census::current(admin).largest_in_memory();
    let queues = match largest {
        Some((bytes, client_id)) => format!(
            "The largest queue in memory is that of {client_id}, with {}: {}.",
            format_bytes(bytes as u64),
            remedy_for_full_queue(&client_id)
        ),
        None if pressure >= MemoryPressure::High => "Check which clients have long queues.".into(),
        None => return None,
    };
    let text = format!(
        "{pressure}. Raise limits.memory, or delete unused sessions and retained messages. {queues}"
    );
    Some(Problem::new(
        AlarmKind::MemoryLow,
        &admin.name,
        "Memory low",
        text,
        &["clients"],
    ))
}

/// Reports that the system clock shows a long downtime, while `clock_grace` still postpones the resulting expiry of
/// sessions, messages and bans.
fn postponed_expiry(admin: &Admin) -> Option<Problem> {
    let now = admin.router.read_clock();
    let downtime = admin.storage.downtime_not_yet_counted_for_expiry()?;
    let text = format!(
        "According to the system clock, the broker was down for {} min. Messages that seem to have expired are \
         withheld. In {} min (clock_grace), this time expires sessions, messages and bans. If the clock is wrong, \
         correct it at once.",
        format_thousands(downtime.duration.as_secs() / 60),
        downtime.grace_left(now).as_secs().div_ceil(60)
    );
    let title = "Long downtime or wrong clock";
    Some(admin.problem(AlarmKind::ClockUnconfirmed, title, text))
}

/// Reports a scheduled backup that has failed, and one that has been due for long.
fn missing_backup(admin: &Admin) -> Vec<Problem> {
    let schedule = admin.live_stats.backups.borrow();
    let mut problems = Vec::new();
    if let Some(error) = schedule.problem() {
        let text = format!(
            "Last error: {error}. The broker keeps retrying, and keeps the earlier backups."
        );
        problems.push(admin.problem(AlarmKind::BackupFailed, "Backup failed", text));
    }
    let overdue = schedule.overdue(Instant::now());
    if overdue > MAX_BACKUP_DELAY {
        let minutes = overdue.as_secs() / 60;
        let text = format!(
            "A backup has been due for {minutes} min. Check the disk of backup.directory on all nodes."
        );
        problems.push(admin.problem(AlarmKind::BackupOverdue, "Backup overdue", text));
    }
    problems
}

/// Reports a long queue of password hashes on this node.
fn delayed_logins_problem(admin: &Admin) -> Option<Problem> {
    let backlog = admin.listeners.borrow().hashing_pool().backlog();
    (backlog.duration >= PASSWORD_WAIT_ALARM_THRESHOLD).then(|| {
        let text = format!(
            "{} clients wait for the verification of their passwords, the last one for about {} s. Clients are \
             refused after limits.authentication_timeout. If this persists, look for an address that guesses \
             passwords, or add CPUs.",
            format_thousands(backlog.clients as u64),
            backlog.duration.as_secs()
        );
        Problem::new(AlarmKind::PasswordQueue, &admin.name, "Logins are delayed", text, &["refused"])
    })
}

/// Describes a queue that is full or nearly full.
fn full_queue(session: &Session, queue: &ClientQueueState) -> Problem {
    let why = if session.is_connected() {
        "The client reads too slowly."
    } else {
        "The client is offline."
    };
    let stalled = verdicts::when_stalled(queue.limits.when_full);
    let effect = verdicts::effect(queue.verdict.unwrap_or(stalled));
    let (state, then) = if queue.verdict == Some(Verdict::Wait) {
        ("full", BACK_PRESSURE_TEXT.into())
    } else if queue.is_overloaded() {
        ("full", format!("{}.", capitalize(effect)))
    } else if session.is_connected() {
        (
            "nearly full",
            format!(
                "When it is full, publishers wait while the client makes progress. Otherwise, {effect}."
            ),
        )
    } else {
        ("nearly full", format!("When it is full, {effect}."))
    };
    let so_far = match queue.dropped() {
        0 => String::new(),
        dropped => format!(" Dropped so far: {}.", format_thousands(dropped)),
    };
    let (percent, setting) = queue.nearest_limit();
    let messages = format_thousands(queue.messages as u64);
    let id = &*session.client_id;
    let mut text =
        format!("{messages} messages are queued, {percent} % of {setting}. {why} {then}{so_far}");
    if session.is_persistent() {
        text += &format!(
            " Raise the limit and restart, {}.",
            remedy_for_full_queue(id)
        );
    }
    let title = format!("Queue of {id} is {state}");
    let is_full = queue.verdict.is_some_and(verdicts::loses_messages) || queue.is_dropping();
    Problem::new(
        AlarmKind::QueueNearlyFull,
        id,
        title,
        text,
        &["clients", id],
    )
    .with_full(is_full)
}

/// Finds clients whose queues are nearly full, fullest first.
fn queues(sessions: &[Arc<Session>], router: &Router) -> Vec<Problem> {
    let clients = sessions.iter();
    let clients = clients.filter(|it| !it.client_id.starts_with(BRIDGE_CLIENT_ID_PREFIX));
    let queues = clients.map(|session| (session, ClientQueueState::read(router, session)));
    let mut nearly_full_queues: Vec<_> =
        queues.filter(|(_, queue)| queue.is_nearly_full()).collect();
    // Equally full queues are sorted by client ID, so that each check names the same ones.
    nearly_full_queues.sort_by_cached_key(|(session, queue)| {
        let percent = if queue.is_overloaded() {
            usize::MAX
        } else {
            queue.nearest_limit().0
        };
        (Reverse(percent), session.client_id.clone())
    });
    let named = nearly_full_queues.iter().take(MAX_NAMES_LISTED_IN_PROBLEMS);
    let named = named.map(|(session, queue)| full_queue(session, queue));
    let mut problems: Vec<_> = named.collect();
    if nearly_full_queues.len() > MAX_NAMES_LISTED_IN_PROBLEMS {
        let title = format!(
            "{} more queues are full or nearly full",
            format_thousands((nearly_full_queues.len() - MAX_NAMES_LISTED_IN_PROBLEMS) as u64)
        );
        let text = "If this affects many clients, look for a common cause, such as the network or a topic \
                    with too many messages.";
        problems.push(Problem::new(
            AlarmKind::MoreQueuesNearlyFull,
            "",
            title,
            text,
            &["clients"],
        ));
    }
    problems
}
