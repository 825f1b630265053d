//! `history`: statistics of the whole broker over up to 24 hours, including nodes that have failed since.

use std::time::SystemTime;

use dunlin_api::alarm_kind::AlarmKind;
use dunlin_api::history::{History, Outage, RANGE};
use dunlin_text::timestamps::unix_millis;

use super::alarms::merged;
use crate::call::Call;
use crate::context::records::{Point, RANGES, Range, Records};
use crate::http::reply::Answer;

/// An outage in the charts starts at the node's last sample, if the alarm that the node is unreachable followed within
/// this time. Otherwise, the outage starts at the time of the alarm.
const MAX_ALARM_DELAY_MS: u64 = 60_000;

pub async fn get(call: &Call) -> Answer<History> {
    let name = call.text(RANGE.name);
    let range = RANGES.into_iter().find(|it| Some(it.name) == name);
    let (range, now) = (range.unwrap_or(RANGES[0]), unix_millis(SystemTime::now()));
    let records = call.admin.live_stats.records.borrow();
    Ok(history(&records, &call.admin.name, range, now))
}

fn history(records: &Records, own_name: &str, range: Range, now: u64) -> History {
    let first = range.oldest_time_step(now);
    let points_at = |step| {
        let copies = records.copies.values();
        let copies = copies.map(|it| {
            it.record
                .series
                .chart_point_at_step(range, step, it.is_current())
        });
        let own = records.own.series.chart_point_at_step(range, step, true);
        copies.chain([own]).flatten().collect::<Vec<_>>()
    };
    let steps: Vec<_> = (first..first + range.points).map(points_at).collect();
    let column = |value: fn(&Point) -> Option<f32>, combine: fn(f32, f32) -> f32| {
        let values = steps
            .iter()
            .map(|points| points.iter().filter_map(value).reduce(combine));
        let round = |value: f32| (f64::from(value) * 100.0).round() / 100.0;
        values.map(|value| value.map(round)).collect()
    };
    let add = |one: f32, other: f32| one + other;
    let from_at = first * range.step_ms;
    History {
        range: range.name.into(),
        from_at,
        step_seconds: range.step_ms / 1000,
        r#in: column(|it| Some(it.received), add),
        out: column(|it| Some(it.sent), add),
        clients: column(|it| Some(it.clients), add),
        // Delivery times are those of the slowest node, so that fast nodes don't hide it.
        p50_ms: column(|it| (it.timed > 0).then_some(it.p50_ms), f32::max),
        p99_ms: column(|it| (it.timed > 0).then_some(it.p99_ms), f32::max),
        outages: outages(records, own_name, from_at, now),
        missing: records.missing(),
    }
}

/// Returns the periods since `from_at` in which nodes were unreachable, oldest first.
fn outages(records: &Records, own_name: &str, from_at: u64, now: u64) -> Vec<Outage> {
    let last_sample = |node: &str, at| {
        let copy = records.copies.values().find(|copy| copy.name == node);
        let own = (node == own_name).then_some(&records.own);
        let record = copy.map(|copy| &copy.record).or(own)?;
        record.series.last_sample_ms(at)
    };
    let mut outages = Vec::new();
    for alarm in merged(records, own_name).into_iter().map(|it| it.alarm) {
        if alarm.kind == AlarmKind::NodeUnreachable.as_str()
            && alarm.cleared_at.is_none_or(|end| end >= from_at)
        {
            // Detecting a failure takes several seconds, so let the outage begin at the node's last sample.
            let start = last_sample(&alarm.subject, alarm.raised_at);
            let start = start.filter(|at| alarm.raised_at - at <= MAX_ALARM_DELAY_MS);
            outages.push(Outage {
                from_at: start.unwrap_or(alarm.raised_at),
                node: alarm.subject,
                until_at: alarm.cleared_at,
            });
        }
    }
    // Also add an outage for each node that has stopped answering requests for its history but has no alarm yet,
    // because the charts already lack its values.
    let copies = records.copies.values();
    for copy in copies.filter(|it| it.is_member && !it.is_instance && it.has_failed()) {
        let start = copy.record.series.last_sample_ms(now);
        let is_listed = |start| {
            let mut of_node = outages.iter().filter(|it| it.node == copy.name);
            of_node.any(|it| it.until_at.is_none_or(|end| end >= start))
        };
        if let Some(start) = start.filter(|start| !is_listed(*start)) {
            outages.push(Outage {
                from_at: start,
                node: copy.name.clone(),
                until_at: None,
            });
        }
    }
    outages.sort();
    outages
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::context::records::Alarm;

    #[test]
    fn the_api_offers_the_recorded_ranges() {
        assert_eq!(
            RANGES.map(|range| range.name),
            dunlin_api::history::RANGE_NAMES
        );
    }

    #[test]
    fn a_failed_node_stays_in_the_history_until_its_last_sample() {
        let sample = |clients| Point {
            samples: 1,
            clients,
            ..Point::default()
        };
        let mut records = Records::default();
        (100..300).for_each(|second| records.own.series.add(second * 1000, sample(25.0)));
        let copy = records.copies.entry("2".into()).or_default();
        (copy.name, copy.is_member) = ("b".into(), true);
        (100..200).for_each(|second| copy.record.series.add(second * 1000, sample(10.0)));
        (0..2).for_each(|_| copy.count_failure());
        let outages = json!([{ "node": "b", "from_at": 200_000, "until_at": null }]);
        let found = json!(history(&records, "a", RANGES[0], 299_000));
        let clients = [50, 150, 250].map(|second| found["clients"][second].as_f64());
        assert_eq!(clients, [None, Some(35.0), Some(25.0)]);
        assert_eq!(
            (&found["outages"], &found["missing"]),
            (&outages, &json!(["b"]))
        );
        assert_eq!(found["p99_ms"][150], Value::Null);

        let problem = Alarm {
            kind: AlarmKind::NodeUnreachable.as_str().into(),
            subject: "b".into(),
            ..Alarm::default()
        };
        for now in [212_000, 215_000] {
            records
                .own
                .alarms
                .update_from_current_problems(now, vec![problem.clone()]);
        }
        assert_eq!(
            json!(history(&records, "a", RANGES[1], 299_000).outages),
            outages
        );
    }
}
