//! Statistics of one node over the last 24 hours, in several resolutions.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Time range of a chart, with the resolution in which it is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Range {
    /// Name in the API, such as `1h`.
    pub name: &'static str,
    /// Duration that one point covers.
    pub step_ms: u64,
    /// Number of points in the range.
    pub points: u64,
}

/// All ranges, from the finest resolution to the coarsest.
pub const RANGES: [Range; 4] = [
    Range::new("5m", 1, 300),
    Range::new("1h", 10, 360),
    Range::new("6h", 60, 360),
    Range::new("24h", 240, 360),
];

/// Time for which a point's value is repeated in place of missing points after it. Gaps occur because samples aren't
/// exactly one second apart.
const MAX_GAP_MS: u64 = 3_000;
/// Time for which the newest point of a running node is repeated in place of points that haven't arrived yet.
const MAX_DELAY_MS: u64 = 60_000;

/// Summary of the samples of one step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Point {
    pub samples: u16,
    /// Mean number of received PUBLISH packets per second.
    pub received: f32,
    /// Mean number of sent PUBLISH packets per second.
    pub sent: f32,
    /// Mean number of connected clients.
    pub clients: f32,
    /// Number of samples with a delivery time. If it is 0, `p50_ms` and `p99_ms` have no meaning.
    pub timed: u16,
    /// Mean of the samples' median delivery times.
    pub p50_ms: f32,
    /// Highest 99th percentile of the samples' delivery times, so that short delays show in long ranges.
    pub p99_ms: f32,
}

/// Points of one node: by the name of the range, then by time since 1970 in steps of that range.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Series(BTreeMap<String, BTreeMap<u64, Point>>);

impl Range {
    const fn new(name: &'static str, step_seconds: u64, points: u64) -> Self {
        Range {
            name,
            step_ms: step_seconds * 1000,
            points,
        }
    }

    /// Returns the oldest step of this range, counted in steps since 1970, if the range ends at `now_ms`.
    pub fn oldest_time_step(self, now_ms: u64) -> u64 {
        (now_ms / self.step_ms + 1).saturating_sub(self.points)
    }
}

impl Series {
    /// Adds one measurement, taken at `at_ms`, to the point for that time in each chart range, from 5 minutes to 24
    /// hours.
    pub fn add(&mut self, at_ms: u64, sample: Point) {
        for range in RANGES {
            let point = self.points_mut(range).entry(at_ms / range.step_ms);
            point.or_default().add(sample);
        }
    }

    /// Adds the points of another copy of this series. Of two points for one step, keeps the one with more samples.
    pub fn merge(&mut self, mut other: Series) {
        for range in RANGES {
            let points = self.points_mut(range);
            for (step, point) in other.0.remove(range.name).unwrap_or_default() {
                let known = points.entry(step).or_insert(point);
                if point.samples > known.samples {
                    *known = point;
                }
            }
        }
    }

    /// Removes the points that no longer fit into their chart range, such as those older than an hour from the range
    /// `1h`. Also removes points that a wrong clock has dated further into the future than the length of the range.
    pub fn expire(&mut self, now_ms: u64) {
        for range in RANGES {
            let first = range.oldest_time_step(now_ms);
            let kept = first..first + 2 * range.points;
            let points = self.points_mut(range);
            points.retain(|step, _| kept.contains(step));
        }
    }

    /// Returns a copy with the points whose steps end after `at_ms`.
    pub fn since(&self, at_ms: u64) -> Series {
        let ranges = RANGES.iter().filter_map(|range| {
            let points = self.0.get(range.name)?.range(at_ms / range.step_ms..);
            let points = points.map(|(step, point)| (*step, *point));
            Some((range.name.to_owned(), points.collect()))
        });
        Series(ranges.collect())
    }

    /// Returns the point to show for a step, or `None` if the node wasn't running then. `is_running` is set if newer
    /// points are still to come.
    pub fn chart_point_at_step(&self, range: Range, step: u64, is_running: bool) -> Option<Point> {
        let points = self.0.get(range.name)?;
        let (found, point) = points.range(..=step).next_back()?;
        let is_newest = points.keys().next_back() == Some(found);
        let allowed = if is_newest && is_running {
            MAX_DELAY_MS.div_ceil(range.step_ms)
        } else {
            MAX_GAP_MS / range.step_ms
        };
        (step - found <= allowed).then_some(*point)
    }

    /// Returns the time of the last sample up to `at_ms`, as precisely as it is still known.
    pub fn last_sample_ms(&self, at_ms: u64) -> Option<u64> {
        RANGES.iter().find_map(|range| {
            let mut points = self.0.get(range.name)?.range(..=at_ms / range.step_ms);
            let (step, point) = points.next_back()?;
            Some((step * range.step_ms + u64::from(point.samples) * 1000).min(at_ms))
        })
    }

    fn points_mut(&mut self, range: Range) -> &mut BTreeMap<u64, Point> {
        self.0.entry(range.name.to_owned()).or_default()
    }
}

impl Point {
    fn add(&mut self, sample: Point) {
        let include = |mean: &mut f32, value: f32, count: u16| {
            *mean += (value - *mean) / f32::from(count);
        };
        self.samples = self.samples.saturating_add(1);
        include(&mut self.received, sample.received, self.samples);
        include(&mut self.sent, sample.sent, self.samples);
        include(&mut self.clients, sample.clients, self.samples);
        if sample.timed > 0 {
            self.timed = self.timed.saturating_add(1);
            include(&mut self.p50_ms, sample.p50_ms, self.timed);
            self.p99_ms = self.p99_ms.max(sample.p99_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(received: f32, delay_ms: Option<f32>) -> Point {
        Point {
            samples: 1,
            received,
            timed: delay_ms.is_some().into(),
            p50_ms: delay_ms.unwrap_or(0.0),
            p99_ms: delay_ms.unwrap_or(0.0),
            ..Point::default()
        }
    }

    #[test]
    fn long_ranges_have_means_and_the_highest_percentile() {
        let mut series = Series::default();
        series.add(10_000, sample(10.0, Some(1.0)));
        series.add(11_000, sample(20.0, None));
        series.add(12_000, sample(60.0, Some(9.0)));
        let point = series
            .chart_point_at_step(RANGES[1], 1, false)
            .expect("a point");
        assert_eq!(
            (point.received, point.p50_ms, point.p99_ms),
            (30.0, 5.0, 9.0)
        );
        assert_eq!(series.last_sample_ms(50_000), Some(13_000));
    }

    #[test]
    fn only_short_gaps_and_late_points_are_filled() {
        let mut series = Series::default();
        series.add(10_000, sample(1.0, None));
        series.add(30_000, sample(2.0, None));
        let at = |step, is_running| {
            Some(
                series
                    .chart_point_at_step(RANGES[0], step, is_running)?
                    .received,
            )
        };
        assert_eq!(
            [at(9, true), at(12, true), at(20, true)],
            [None, Some(1.0), None]
        );
        assert_eq!(
            [at(40, true), at(40, false), at(99, true)],
            [Some(2.0), None, None]
        );
    }

    #[test]
    fn a_copy_that_is_updated_in_parts_is_complete_and_bounded() {
        let (mut series, mut copy) = (Series::default(), Series::default());
        let end = 26 * 3_600_000;
        for at in (50_000..=end).step_by(50_000) {
            series.add(at - 1000, sample(at as f32, None));
            series.expire(at);
            copy.merge(series.since(at - 50_000));
            copy.expire(at);
        }
        assert_eq!(copy, series);
        for range in RANGES {
            assert!(series.0[range.name].len() as u64 <= range.points);
        }
        let first = RANGES[3].oldest_time_step(end);
        assert!(
            series
                .chart_point_at_step(RANGES[3], first, false)
                .is_some()
        );
    }
}
