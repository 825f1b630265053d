//! Problems that show in the recent increase of a counter.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

use dunlin_api::alarm_kind::AlarmKind;
use dunlin_api::overview::Problem;
use dunlin_metrics::Counter;
use dunlin_queues::FeedStatus;
use dunlin_text::display::format_thousands;

use crate::context::Admin;
use crate::context::increases::Increase;

/// Number by which failed logins must exceed successful ones within three minutes.
const MIN_EXCESS_OF_FAILED_LOGINS: u64 = 20;

/// Returns the problems of this node as a whole.
pub fn of_node(admin: &Admin) -> Vec<Problem> {
    let total = |counter| admin.router.metrics().total(counter);
    let over_limit = total(Counter::ConnectionsOverLimit) + total(Counter::SessionsOverLimit);
    let repaired = total(Counter::FilesRepaired) + admin.scrubber.totals().repaired_files;
    let audit_failures = admin.audit.counters().write_failures.load(Relaxed);
    let refused = total(Counter::PublishesQueueFull);
    let dropped = total(Counter::DroppedQueueFull);
    let waits = total(Counter::StoreWaits);
    let sample = |kind: AlarmKind, total| sample(admin, kind.as_str(), "", total);
    let once = |kind, total, events| {
        let count = format_thousands(sample(kind, total).recent()?);
        Some((kind, format!("{events} in the last two minutes: {count}.")))
    };
    // Ordinary clients cause some events now and then, such as drops when they disconnect.
    let lasting = |kind, total, events| {
        let count = format_thousands(sample(kind, total).lasting()?);
        Some((
            kind,
            format!("{events} in the last three minutes: {count}."),
        ))
    };
    let found = [
        once(AlarmKind::ClientsRefused, over_limit, "Refused clients"),
        once(AlarmKind::DiskUnreliable, repaired, "Repaired files"),
        once(AlarmKind::AuditFailing, audit_failures, "Failed writes"),
        lasting(AlarmKind::MessagesRefused, refused, "Refused messages"),
        lasting(AlarmKind::MessagesDropped, dropped, "Dropped messages"),
        lasting(AlarmKind::DiskSlow, waits, "Waits"),
        failing_logins(admin),
    ];
    let now = admin.router.now().monotonic;
    admin.live_stats.increases.borrow_mut().expire(now);
    let problem = |(kind, facts): (AlarmKind, String)| {
        let page = match kind {
            AlarmKind::DiskUnreliable | AlarmKind::AuditFailing | AlarmKind::DiskSlow => "settings",
            _ => "refused",
        };
        Problem::from_facts(kind, &admin.name, &facts, &[page])
    };
    found.into_iter().flatten().map(problem).collect()
}

/// Returns whether a lack of memory has dropped messages in the last two minutes.
pub fn has_dropped_for_memory(admin: &Admin) -> bool {
    let counter = Counter::DroppedMemory;
    let total = admin.router.metrics().total(counter);
    sample(admin, counter.name(), "", total).recent().is_some()
}

/// Finds the bridges, webhooks and connectors that have skipped messages.
pub fn of_bridges(admin: &Admin) -> Vec<Problem> {
    let mut totals = BTreeMap::<String, u64>::new();
    let partitions = admin.bridges.borrow().stats();
    for partition in partitions {
        let skipped = partition.status.outgoing.skipped + partition.status.incoming.skipped;
        *totals.entry(partition.name).or_default() += skipped;
    }
    let kind = AlarmKind::BridgeMessagesSkipped;
    let problem = |(name, total): (String, u64)| skipped(admin, kind, &name, total, &["bridges"]);
    totals.into_iter().filter_map(problem).collect()
}

/// Reports a stream that has deleted messages before its readers got them.
pub fn of_stream(admin: &Admin, status: &FeedStatus) -> Option<Problem> {
    let kind = AlarmKind::StreamMessagesSkipped;
    let name = status.id.name();
    skipped(admin, kind, name, status.totals.skipped, &["streams", name])
}

fn skipped(
    admin: &Admin,
    kind: AlarmKind,
    name: &str,
    total: u64,
    page: &[&str],
) -> Option<Problem> {
    let count = format_thousands(sample(admin, kind.as_str(), name, total).recent()?);
    let facts = format!("Messages in the last two minutes: {count}.");
    Some(Problem::from_facts(kind, name, &facts, page))
}

fn failing_logins(admin: &Admin) -> Option<(AlarmKind, String)> {
    let increase = |counter: Counter| {
        let total = admin.router.metrics().total(counter);
        sample(admin, counter.name(), "", total)
    };
    // This node checks the login of a relayed client, but the node with its session counts the connection.
    let relayed = increase(Counter::RelaysOpened).sum();
    let accepted = increase(Counter::ConnectionsOpened).sum() + relayed;
    let denied = increase(Counter::AuthenticationsDenied).lasting()?;
    (denied > accepted + MIN_EXCESS_OF_FAILED_LOGINS).then(|| {
        let [denied, accepted] = [denied, accepted].map(format_thousands);
        let facts =
            format!("Logins in the last three minutes: {denied} refused, {accepted} accepted.");
        (AlarmKind::MostLoginsFail, facts)
    })
}

fn sample(admin: &Admin, counter: &'static str, object: &str, total: u64) -> Increase {
    let now = admin.router.now().monotonic;
    let mut increases = admin.live_stats.increases.borrow_mut();
    increases.sample(counter, object, total, now)
}
