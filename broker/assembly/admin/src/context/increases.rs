//! Recent increases of counters, for alarms about events such as dropped messages.

use std::collections::{HashMap, VecDeque};

use dunlin_time::Monotonic;

/// Number of minutes for which increases are known.
const MINUTES: usize = 3;
const MAX_AGE_SECONDS: u64 = MINUTES as u64 * 60;

/// Histories of counters, by the name of the counter and that of its object.
#[derive(Default)]
pub struct Increases {
    // Bounded by the number of bridges and streams. Counters that are zero have no entry.
    histories: HashMap<(&'static str, String), History>,
}

/// Increase of a counter in each of the last minutes, the latest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Increase([u64; MINUTES]);

#[derive(Default)]
struct History {
    total: u64,
    /// Second of the last sample.
    sampled_at: u64,
    /// Seconds in which the counter has increased, with the amounts. At most [`MAX_AGE_SECONDS`] entries.
    steps: VecDeque<(u64, u64)>,
}

impl Increases {
    /// Records the current total of a counter that has started at zero, and returns its recent increase.
    pub fn sample(
        &mut self,
        counter: &'static str,
        object: &str,
        total: u64,
        now: Monotonic,
    ) -> Increase {
        let key = (counter, object.to_owned());
        if total == 0 && !self.histories.contains_key(&key) {
            return Increase::default();
        }
        let history = self.histories.entry(key).or_default();
        history.sample(total, now.0 / 1000)
    }

    /// Forgets the counters of objects that have left this node.
    pub fn expire(&mut self, now: Monotonic) {
        let is_recent = |history: &History| now.0 / 1000 < history.sampled_at + MAX_AGE_SECONDS;
        self.histories.retain(|_, history| is_recent(history));
    }
}

impl Increase {
    /// Returns the increase of the last two minutes, which is long enough for a single event to cause an alert.
    pub fn recent(self) -> Option<u64> {
        Some(self.0[0] + self.0[1]).filter(|amount| *amount > 0)
    }

    /// Returns the increase of the last three minutes if the counter has grown in each, which a short burst doesn't cause.
    pub fn lasting(self) -> Option<u64> {
        (!self.0.contains(&0)).then(|| self.sum())
    }

    /// Returns the increase of the last three minutes.
    pub fn sum(self) -> u64 {
        self.0.iter().sum()
    }
}

impl History {
    fn sample(&mut self, total: u64, second: u64) -> Increase {
        // A total falls if a partition leaves, or a bridge restarts.
        let added = total.saturating_sub(self.total);
        self.total = total;
        self.sampled_at = second;
        match self.steps.back_mut() {
            Some((at, amount)) if *at == second => *amount += added,
            _ if added > 0 => self.steps.push_back((second, added)),
            _ => {}
        }
        self.steps.retain(|(at, _)| second < at + MAX_AGE_SECONDS);
        let mut increase = Increase::default();
        for &(at, amount) in &self.steps {
            increase.0[(second.saturating_sub(at) / 60) as usize] += amount;
        }
        increase
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Samples a counter at pairs of a second and a total, and returns the last result.
    fn after(samples: &[(u64, u64)]) -> Increase {
        let mut increases = Increases::default();
        let mut last = Increase::default();
        for &(second, total) in samples {
            last = increases.sample("drops", "", total, Monotonic(second * 1000));
        }
        last
    }

    #[test]
    fn a_single_event_is_recent_for_two_minutes() {
        assert_eq!(after(&[(0, 0), (3, 0)]).recent(), None);
        assert_eq!(after(&[(3, 1), (3, 5), (122, 5)]).recent(), Some(5));
        assert_eq!(after(&[(3, 5), (123, 5)]).recent(), None);
    }

    #[test]
    fn only_events_in_three_minutes_in_a_row_are_lasting() {
        assert_eq!(after(&[(0, 100), (50, 900), (100, 900)]).lasting(), None);
        assert_eq!(after(&[(0, 1), (60, 2), (120, 3)]).lasting(), Some(3));
        assert_eq!(
            after(&[(0, 1), (60, 2), (120, 3), (180, 3)]).lasting(),
            None
        );
    }

    #[test]
    fn a_total_that_falls_is_no_increase() {
        assert_eq!(after(&[(0, 9), (200, 4)]).recent(), None);
        assert_eq!(after(&[(0, 9), (200, 0), (203, 1)]).recent(), Some(1));
    }

    #[test]
    fn a_counter_without_samples_is_forgotten() {
        let mut increases = Increases::default();
        increases.sample("skipped", "a", 1, Monotonic(0));
        increases.sample("skipped", "b", 1, Monotonic(100_000));
        increases.expire(Monotonic(200_000));
        assert_eq!(increases.histories.len(), 1);
    }
}
