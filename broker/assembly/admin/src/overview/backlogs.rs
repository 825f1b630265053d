//! The problem that queues are about to use up `limits.disk`.

use dunlin_api::alarm_kind::AlarmKind;
use dunlin_api::overview::Problem;
use dunlin_codec::Qos;
use dunlin_router::admission::Shortage;
use dunlin_router::admission::disk::promised_to_tenants;
use dunlin_router::{
    BRIDGE_CLIENT_ID_PREFIX, BRIDGE_DEAD_LETTERS_CLIENT_ID_PREFIX, DEAD_LETTERS_CLIENT_ID_PREFIX,
    NODE_CLIENT_ID_PREFIX, QUEUE_CLIENT_ID_PREFIX, STREAM_CLIENT_ID_PREFIX, remedy_for_full_queue,
};
use dunlin_text::display::format_bytes;

use super::census;
use crate::context::Admin;
use crate::forecast::{self, DiskForecast};
use crate::verdicts;

/// Percentage of `limits.disk` that backlogs must use to be reported as a problem.
const MIN_PERCENT: u64 = 75;
/// Lower threshold, in percent of `limits.disk`, that applies if the disk budget will be used up within
/// [`SOON_SECONDS`]. Short bursts stay below this threshold.
const MIN_USED_PERCENT_IF_FULL_SOON: u64 = 25;
const SOON_SECONDS: u64 = 3600;

/// Returns a problem if backlogs use much of `limits.disk`. The problem is reported before any queue is full.
pub fn find(admin: &Admin) -> Option<Problem> {
    let disk = DiskForecast::read(admin)?;
    let (space, full_in) = (disk.space, disk.seconds_until_queue_or_disk_full());
    let is_soon = full_in.is_some_and(|seconds| seconds < SOON_SECONDS);
    let min_percent = if is_soon {
        MIN_USED_PERCENT_IF_FULL_SOON
    } else {
        MIN_PERCENT
    };
    // Tenant quotas reserve part of `limits.disk`, so other queues become full before the whole budget is used.
    let quotas = admin
        .router
        .tenants()
        .max_stored_bytes_of_all_tenants()
        .into_iter();
    let unpromised = space.limit - promised_to_tenants(quotas, space.limit);
    let is_early = space.used < space.limit / 100 * min_percent;
    if is_early && space.used < unpromised / 100 * MIN_PERCENT {
        return None;
    }
    let router = &admin.router;
    let store = admin.storage.disk();
    let over_budget = store.and_then(|store| store.largest_over_budget());
    let is_over_budget = over_budget.is_some();
    let session = over_budget.or_else(|| router.session(&census::current(admin).largest()?))?;
    let client_id = &*session.client_id;
    let stalled = verdicts::when_stalled(router.queue_limits(&session).when_full);
    let verdict = router.outcome_if_queue_is_full(&session, Qos::AtLeastOnce);
    let effect = verdicts::effect(verdict.map_or(stalled, |(verdict, _)| verdict));
    if is_early && !matches!(verdict, Some((_, Shortage::DiskBudget))) {
        return None;
    }
    let [used, limit] = [space.used, space.limit].map(format_bytes);
    let largest = format!("The largest is that of {client_id}.");
    let forecast = match full_in {
        _ if is_over_budget => {
            format!("It is full. The queue of {client_id} exceeds its share, so {effect} there.")
        }
        _ if space.used < space.full_threshold_bytes()
            && matches!(verdict, Some((_, Shortage::DiskBudget))) =>
        {
            format!(
                "The rest is promised to tenants. The queue of {client_id} has reached its share, so {effect} there."
            )
        }
        _ if space.used >= space.full_threshold_bytes() => format!("{largest} It is full."),
        Some(seconds) => format!(
            "{largest} It will be full in about {}. If this queue then exceeds its share, {effect}.",
            forecast::describe(seconds)
        ),
        None => format!("{largest} If it exceeds its share when the space is used up, {effect}."),
    };
    let remedy = remedy_for_full_queue(client_id);
    let pages = [
        (BRIDGE_CLIENT_ID_PREFIX, "bridges"),
        (BRIDGE_DEAD_LETTERS_CLIENT_ID_PREFIX, "bridges"),
        (QUEUE_CLIENT_ID_PREFIX, "queues"),
        (DEAD_LETTERS_CLIENT_ID_PREFIX, "queues"),
        (STREAM_CLIENT_ID_PREFIX, "streams"),
        (NODE_CLIENT_ID_PREFIX, "cluster"),
    ];
    let page = pages
        .into_iter()
        .find(|(prefix, _)| client_id.starts_with(*prefix))
        .map_or("clients", |(_, page)| page);
    let text = format!(
        "Queues use {used} of {limit} (limits.disk). {forecast} Raise the limit and restart, {remedy}."
    );
    let title = "Disk space for queues is running out";
    let is_full = is_over_budget
        || space.used >= space.full_threshold_bytes()
        || matches!(verdict, Some((_, Shortage::DiskBudget)));
    let kind = AlarmKind::BacklogSpaceLow;
    Some(Problem::new(kind, &admin.name, title, text, &[page]).with_full(is_full))
}
