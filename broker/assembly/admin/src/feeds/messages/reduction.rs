//! Reduces any number of points to the lowest, highest and last of each time interval, with bounded memory.
//!
//! Intervals count from the first point, and their length is a power of two. When the points outgrow them, the length
//! doubles. Each new interval then consists of whole old ones, so its extremes are among the points that were kept.

use dunlin_api::topics::ChartPoint;

const POINTS_PER_INTERVAL: usize = 3;

pub struct Reduction {
    /// Points in the order of their times. At most twice [`Self::max_points`].
    points: Vec<ChartPoint>,
    max_intervals: usize,
    start_ms: u64,
    added: u64,
}

impl Reduction {
    pub fn new(max_intervals: usize) -> Self {
        debug_assert!(max_intervals > 0);
        Reduction {
            points: Vec::new(),
            max_intervals,
            start_ms: 0,
            added: 0,
        }
    }

    /// Adds the newest point.
    pub fn add(&mut self, mut point: ChartPoint) {
        match self.points.last() {
            // A clock can go back, and the clocks of nodes differ.
            Some(last) => point.at = point.at.max(last.at),
            None => self.start_ms = point.at,
        }
        self.points.push(point);
        self.added += 1;
        if self.points.len() >= 2 * self.max_points() {
            self.reduce();
        }
    }

    /// Returns the number of points that were added.
    pub fn added(&self) -> u64 {
        self.added
    }

    /// Returns the remaining points. If all of them fit, none is left out.
    pub fn finish(mut self) -> Vec<ChartPoint> {
        if self.added > self.max_points() as u64 {
            self.reduce();
        }
        self.points
    }

    fn max_points(&self) -> usize {
        POINTS_PER_INTERVAL * self.max_intervals
    }

    fn reduce(&mut self) {
        let span_ms = self.points.last().map_or(0, |last| last.at - self.start_ms);
        let mut shift = 0;
        while span_ms.unbounded_shr(shift) >= self.max_intervals as u64 {
            shift += 1;
        }
        let interval = |point: &ChartPoint| (point.at - self.start_ms).unbounded_shr(shift);
        let mut kept = Vec::new();
        for points in self
            .points
            .chunk_by(|one, other| interval(one) == interval(other))
        {
            let by_value =
                |one: &usize, other: &usize| points[*one].value.total_cmp(&points[*other].value);
            let lowest = (0..points.len()).min_by(by_value);
            let highest = (0..points.len()).max_by(by_value);
            for (index, point) in points.iter().enumerate() {
                if [lowest, highest].contains(&Some(index)) || index + 1 == points.len() {
                    kept.push(point.clone());
                }
            }
        }
        debug_assert!(kept.len() <= self.max_points());
        self.points = kept;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};

    use super::*;

    fn point(index: usize, at: u64, value: i32) -> ChartPoint {
        ChartPoint {
            at,
            value: value.into(),
            text: index.to_string(),
        }
    }

    fn reduced(points: &[ChartPoint], max_intervals: usize) -> Vec<ChartPoint> {
        let mut reduction = Reduction::new(max_intervals);
        for point in points {
            reduction.add(point.clone());
            assert!(reduction.points.len() <= 6 * max_intervals);
        }
        assert_eq!(reduction.added(), points.len() as u64);
        reduction.finish()
    }

    /// Returns the lowest, highest and last value of each interval.
    fn summary(points: &[ChartPoint], start_ms: u64, length_ms: u64) -> BTreeMap<u64, [f64; 3]> {
        let mut intervals = BTreeMap::new();
        for &ChartPoint { at, value, .. } in points {
            let known = intervals
                .entry((at - start_ms) / length_ms)
                .or_insert([value; 3]);
            *known = [value.min(known[0]), value.max(known[1]), value];
        }
        intervals
    }

    /// Returns pauses in milliseconds: bursts, steady readings, and outages.
    fn pause() -> impl Strategy<Value = u64> {
        prop_oneof![300 => 0..2_u64, 300 => 0..1000_u64, 1 => 0..100_000_000_u64]
    }

    proptest! {
        #![proptest_config(Config { cases: 128, rng_seed: RngSeed::Fixed(1), ..Config::default() })]

        #[test]
        fn each_interval_keeps_its_extremes_and_its_last_value(
            readings in vec((pause(), -1000..1000_i32), 1..600),
            max_intervals in 1..40_usize,
        ) {
            let mut all = Vec::new();
            let mut now_ms = 1_767_225_600_000_u64;
            for (index, (pause_ms, value)) in readings.into_iter().enumerate() {
                now_ms += pause_ms;
                all.push(point(index, now_ms, value));
            }
            let kept = reduced(&all, max_intervals);
            prop_assert!(kept.len() <= 3 * max_intervals);
            prop_assert!(kept == all || all.len() > 3 * max_intervals);
            prop_assert_eq!(kept.last(), all.last());
            let mut rest = all.iter();
            let is_in_order = kept.iter().all(|one| rest.any(|other| other == one));
            prop_assert!(is_in_order);
            let start_ms = all[0].at;
            let length_ms = ((now_ms - start_ms) / max_intervals as u64 + 1).next_power_of_two();
            prop_assert_eq!(summary(&kept, start_ms, length_ms), summary(&all, start_ms, length_ms));
        }
    }

    #[test]
    fn wrong_clocks_hide_neither_the_extremes_nor_the_newest_value() {
        let times = [500, 0, u64::MAX, 7];
        let readings =
            (0..100).map(|index| point(index, times[index % 4], (index as i32 + 50) % 100));
        let kept = reduced(&Vec::from_iter(readings), 1);
        let values = Vec::from_iter(kept.iter().map(|point| point.value));
        assert_eq!(values, [99.0, 0.0, 49.0]);
    }
}
