//! Finds a client that floods the broker.
//!
//! A high rate alone is no problem, because a gateway may always publish more than all other clients. The rate must
//! therefore also be far above the usual rate of the whole broker, which includes the traffic of such gateways.
//! A flood raises the usual rate within minutes, so each flood is compared with the rate from before it began.

use std::sync::Arc;
use std::time::SystemTime;

use dunlin_api::alarm_kind::AlarmKind;
use dunlin_api::overview::Problem;
use dunlin_router::Session;
use dunlin_text::display::format_thousands;
use dunlin_text::timestamps::unix_millis;

use crate::context::records::{RANGES, Records};
use crate::context::{Admin, Flood};

/// Minimum number of messages per second of a flood.
const MIN_RATE: f64 = 100.0;
/// Factor by which a flood exceeds both the rate of any other client on the node and the usual rate of the broker.
const MIN_RATE_RATIO: f64 = 10.0;
/// Minimum number of completed intervals in the history that are needed to compute the usual message rate.
const MIN_STEPS: usize = 3;
/// Time in milliseconds after which a flood fills the whole history, and counts as usual traffic.
const MAX_AGE_MS: u64 = 24 * 60 * 60 * 1000;
/// Maximum number of floods that are remembered.
const MAX_FLOODS: usize = 8;

/// Returns the problems of clients that flood this node. `sessions` contains at least the two busiest sessions.
pub fn flooding_client_problems(admin: &Admin, sessions: &[Arc<Session>]) -> Vec<Problem> {
    let now = admin.router.now().monotonic;
    // A bridge receives a burst whenever it catches up after an outage.
    let rates = sessions
        .iter()
        .filter(|it| it.is_client())
        .map(|it| (&*it.client_id, it.traffic_rates(now).received));
    let records = admin.live_stats.records.borrow();
    let mut floods = admin.live_stats.floods.borrow_mut();
    update(&mut floods, rates, &records, unix_millis(SystemTime::now()));
    let problem = |flood: &Flood| {
        let session = admin.router.session(&flood.client_id)?;
        describe(flood, session.traffic_rates(now).received)
    };
    floods.iter().filter_map(problem).collect()
}

/// Forgets old floods, and records a new one if the busiest client's message rate far exceeds both that of the other
/// clients and the broker's usual rate. `rates` contains client IDs with their rates.
fn update<'a>(
    floods: &mut Vec<Flood>,
    rates: impl Iterator<Item = (&'a str, f64)>,
    records: &Records,
    now_ms: u64,
) {
    floods.retain(|flood| now_ms.saturating_sub(flood.since) < MAX_AGE_MS);
    let (mut id, mut rate, mut second) = ("", 0.0, 0.0_f64);
    for client in rates {
        second = second.max(client.1.min(rate));
        if client.1 > rate {
            (id, rate) = client;
        }
    }
    if rate < MIN_RATE.max(second * MIN_RATE_RATIO)
        || floods.iter().any(|flood| *flood.client_id == *id)
    {
        return;
    }
    if let Some(usual_rate) =
        usual_rate(records, now_ms).filter(|usual| rate >= usual * MIN_RATE_RATIO)
    {
        if floods.len() == MAX_FLOODS {
            floods.remove(0);
        }
        floods.push(Flood {
            client_id: id.into(),
            since: now_ms,
            usual_rate,
        });
    }
}

/// Returns the problem for a flooding client that now publishes at `rate`, or `None` if the flood has subsided.
fn describe(flood: &Flood, rate: f64) -> Option<Problem> {
    // A flood ends at half the rate at which it begins, so that a rate near the threshold doesn't make the alarm flap.
    if rate < MIN_RATE.max(flood.usual_rate * MIN_RATE_RATIO) / 2.0 {
        return None;
    }
    let text = format!(
        "It publishes {} messages per second, while all clients together usually publish up to {}. If this is not \
         intended, correct the client, ban it or limit its rate.",
        format_thousands(rate.round() as u64),
        format_thousands(flood.usual_rate.ceil() as u64),
    );
    let id = &*flood.client_id;
    let title = format!("Client {id} publishes far more than usual");
    Some(Problem::new(
        AlarmKind::ClientFlooding,
        id,
        title,
        text,
        &["clients", id],
    ))
}

/// Returns the 90th percentile of the messages per second that all nodes together have received in the last 24 hours,
/// or `None` if the history is too short.
fn usual_rate(records: &Records, now_ms: u64) -> Option<f64> {
    let [.., range] = RANGES;
    let total_at = |step| {
        let all = records
            .copies
            .values()
            .map(|it| &it.record)
            .chain([&records.own]);
        let points = all.filter_map(|it| it.series.chart_point_at_step(range, step, false));
        points
            .map(|it| f64::from(it.received))
            .reduce(|one, other| one + other)
    };
    let finished = range.oldest_time_step(now_ms)..now_ms / range.step_ms;
    let mut totals: Vec<_> = finished.filter_map(total_at).collect();
    totals.sort_by(|one, other| other.total_cmp(one));
    (totals.len() >= MIN_STEPS).then(|| totals[totals.len() / 10])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::records::Point;

    const CAMERA: [(&str, f64); 2] = [("sensor", 2.0), ("camera", 570.0)];

    /// Checks the rates after another node has received `history`: pairs of minutes and a rate.
    fn check(
        floods: &mut Vec<Flood>,
        history: &[(u64, f32)],
        rates: &[(&str, f64)],
    ) -> Option<String> {
        let (mut records, mut now) = (Records::default(), 0);
        let series = &mut records.copies.entry("2".into()).or_default().record.series;
        for &(minutes, received) in history {
            for _ in 0..minutes {
                series.add(
                    now,
                    Point {
                        samples: 1,
                        received,
                        ..Point::default()
                    },
                );
                now += 60_000;
            }
        }
        update(floods, rates.iter().copied(), &records, now);
        let flood = floods.first()?;
        let (_, rate) = rates.iter().find(|(id, _)| **id == *flood.client_id)?;
        describe(flood, *rate)?.subject
    }

    /// Returns the client that the first check reports.
    fn flooding(history: &[(u64, f32)], rates: &[(&str, f64)]) -> Option<String> {
        check(&mut Vec::new(), history, rates)
    }

    #[test]
    fn a_flood_is_reported_until_its_rate_falls_or_it_is_a_day_old() {
        let mut floods = Vec::new();
        let mut is_reported = |minutes, rates: &[(&str, f64)]| {
            check(&mut floods, &[(14, 20.0), (minutes, 590.0)], rates).is_some()
        };
        assert!(is_reported(0, &CAMERA));
        assert!(is_reported(5, &CAMERA));
        assert!(is_reported(
            600,
            &[("camera", 150.0), ("second camera", 570.0)]
        ));
        assert!(!is_reported(601, &[("camera", 30.0)]));
        assert!(is_reported(602, &CAMERA));
        assert!(!is_reported(1441, &CAMERA));
    }

    #[test]
    fn a_gateway_with_steady_or_daily_traffic_is_not_reported() {
        assert_eq!(flooding(&[(600, 572.0)], &CAMERA), None);
        assert_eq!(flooding(&[(480, 572.0), (900, 2.0)], &CAMERA), None);
        assert_eq!(
            flooding(&[(8, 0.0)], &CAMERA),
            None,
            "the history is too short"
        );
    }

    #[test]
    fn low_rates_and_shared_load_are_not_reported() {
        for rates in [
            &[("a", 99.0)][..],
            &[("a", 570.0), ("b", 60.0)],
            &[("b", 60.0), ("a", 570.0)],
        ] {
            assert_eq!(flooding(&[(60, 1.0)], rates), None, "{rates:?}");
        }
    }
}
