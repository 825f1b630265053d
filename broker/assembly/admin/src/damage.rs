//! Describes damaged files and the messages that were lost with them, for alarms and the status of the cluster.

use std::time::{Duration, Instant};

use dunlin_api::alarm_kind::AlarmKind;
use dunlin_api::overview::Problem;
use dunlin_metrics::Counter;
use dunlin_text::display::{capitalize, format_thousands};

use crate::context::Admin;

/// Maximum number of damaged files that a problem description lists by name.
const MAX_NAMED: usize = 3;
/// Time for which messages lost to a damaged file are reported as a problem. The file itself is often deleted within
/// seconds, too soon for an operator to notice it.
const LOSS_REPORT_TIME: Duration = Duration::from_secs(3600);

/// Returns the problems of this node's files.
pub fn problems(admin: &Admin) -> Vec<Problem> {
    let takeover_obstacle = admin
        .live_stats
        .takeover_obstacle
        .borrow()
        .as_deref()
        .map(capitalize);
    let found = [
        (
            AlarmKind::FailoverWaiting,
            "Sessions wait for a copy",
            takeover_obstacle,
        ),
        (AlarmKind::StoreDamaged, "Damaged files", describe(admin)),
        (
            AlarmKind::MessagesDamaged,
            "Damaged messages were dropped",
            recent_loss(admin),
        ),
        (
            AlarmKind::ScrubFailing,
            "Files cannot be checked",
            scrub_error(admin),
        ),
    ];
    let mut problems = Vec::new();
    for (kind, title, text) in found {
        if let Some(text) = text {
            problems.push(admin.problem(kind, title, text + "."));
        }
    }
    problems
}

/// Describes the damaged files that are not repaired yet, and the remedy. Returns `None` if there are none.
pub fn describe(admin: &Admin) -> Option<String> {
    let mut status = admin.scrubber.status(&admin.name);
    if status.damaged.is_empty() && status.waiting_for.is_empty() {
        return None;
    }
    if status.damaged.len() > MAX_NAMED {
        let others = status.damaged.split_off(MAX_NAMED);
        status.damaged.push(format!("and {} more", others.len()));
    }
    let files = if status.damaged.is_empty() {
        "A file".into()
    } else {
        status.damaged.join(", ")
    };
    Some(if status.waiting_for.is_empty() {
        format!(
            "{files} in data_dir. No intact copy was found so far. Queued messages that no copy has are dropped when a client \
             gets to them. Check the disk, and run `dunlin store scrub`. If the damage remains, nothing has to be \
             purged: all other messages are delivered, and this alarm ends when the damaged ones are dropped. So let \
             offline clients read their queues, which `dunlin clients --sort queued` lists. A stream keeps damaged \
             messages until its `max_age` or `max_bytes` removes them"
        )
    } else {
        format!(
            "{files} in data_dir. The repair and the affected queues wait for {}. Start each of these nodes, or remove it if \
             it is lost",
            status.waiting_for.join(", ")
        )
    })
}

fn recent_loss(admin: &Admin) -> Option<String> {
    let total = admin.router.metrics().total(Counter::DroppedDamaged);
    let last_loss = &admin.last_loss;
    if total > last_loss.get().map_or(0, |(known, _)| known) {
        last_loss.set(Some((total, Instant::now())));
    }
    let (_, noticed_at) = last_loss.get()?;
    (noticed_at.elapsed() < LOSS_REPORT_TIME).then(|| {
        format!(
            "Queued messages without an intact copy since the start: {}. The log has the details. Check the disk",
            format_thousands(total)
        )
    })
}

fn scrub_error(admin: &Admin) -> Option<String> {
    let last = admin.scrubber.status(&admin.name).last?;
    let error = last.errors.first()?;
    Some(format!(
        "The last scrub has failed at {error}. Remove the cause, and run `dunlin store scrub`"
    ))
}
