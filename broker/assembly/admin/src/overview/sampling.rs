//! Samples the statistics for the dashboard.

use std::rc::Rc;
use std::time::Duration;

use dunlin_api::overview::BrokerEvent;
use tokio::time::Instant;

use super::summary::collect;
use crate::context::{Admin, Counts};
use crate::messages::drops;

/// Interval between samples of the statistics.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Number of samples after which dashboards also get an update of the full overview.
const SAMPLES_PER_OVERVIEW: u64 = 5;
/// Maximum number of new incidents, such as dropped messages or refused clients, that are sent to dashboards each
/// second. More could displace other events.
const MAX_INCIDENTS_PER_SAMPLE: usize = 32;

/// Samples statistics every second and broadcasts them to open dashboards. Never returns.
pub async fn run(admin: Rc<Admin>) {
    let stats = &admin.live_stats;
    let metrics = admin.router.metrics();
    let mut before = Counts::of(metrics);
    let (mut last_incident, mut own_drops) = (0, 0);
    for second in 1..=u64::MAX {
        // After a late sample, the next tick can be so near that a few messages would look like a high rate.
        let earliest = Instant::now() + SAMPLE_INTERVAL / 2;
        while Instant::now() < earliest {
            admin.router.ticks().next(SAMPLE_INTERVAL).await;
        }
        // The sum of dropped messages decreases when a bridge is removed or restarted.
        let earlier = std::mem::replace(&mut own_drops, dropped_by_running_bridges(&admin));
        stats.add_dropped_by_bridges(own_drops.saturating_sub(earlier));
        let sample = stats.sample(&mut before, metrics);
        let entries = metrics.incidents().recent(last_incident);
        last_incident = entries
            .iter()
            .map(|entry| entry.number)
            .fold(last_incident, u64::max);
        if !stats.has_subscribers() {
            continue;
        }
        stats.broadcast(BrokerEvent::Figures(sample));
        for entry in entries.iter().take(MAX_INCIDENTS_PER_SAMPLE).rev() {
            let incident = drops::describe(&admin.name, entry);
            stats.broadcast(BrokerEvent::Drop(Box::new(incident)));
        }
        if second % SAMPLES_PER_OVERVIEW == 0 {
            stats.broadcast(BrokerEvent::Overview(Box::new(collect(&admin).await)));
        }
    }
}

fn dropped_by_running_bridges(admin: &Admin) -> u64 {
    let bridges = admin.bridges.borrow().stats();
    let statuses = bridges.iter().map(|bridge| &bridge.status);
    statuses
        .map(|it| it.outgoing.dropped + it.incoming.dropped)
        .sum()
}
