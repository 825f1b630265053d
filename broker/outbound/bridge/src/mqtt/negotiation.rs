//! Finds the optional parts of CONNECT that a remote broker rejects without naming them.
//!
//! After a refusal, the bridge tries to connect without each combination of these parts. A success may be a
//! coincidence, for example because the broker has just finished a restart. So the bridge closes that connection and
//! repeats the experiment: it does without a part only if the complete CONNECT fails again, and the reduced one succeeds
//! again.

use std::time::Duration;

use super::features::Features;

/// Delay between connection attempts in the first search for a CONNECT that the remote broker accepts.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
/// Delay between connection attempts in the second and later rounds of omitting optional parts of CONNECT, to find a
/// form that the broker accepts. Long enough for brokers that limit the rate of connections.
const REPEATED_EXPERIMENT_PAUSE: Duration = Duration::from_secs(2);
/// A broker may refuse CONNECT because of an optional part, such as the will, so the bridge also tries without these
/// parts. It repeats that experiment only once per this number of refusals, because most refusals have other causes,
/// such as a wrong password, and additional attempts can get a client banned. The number is prime, so that the
/// experiments rotate through all addresses of the remote broker.
const REFUSALS_BETWEEN_CONNECT_EXPERIMENTS: u32 = 7;

/// State of the search for a CONNECT that the remote broker accepts.
#[derive(Default)]
pub(super) struct Negotiation {
    /// Features that the current attempt omits as an experiment.
    omitted: Features,
    /// Sets of CONNECT features to omit in the remaining connection attempts, in reverse order.
    untried: Vec<Features>,
    /// Set of CONNECT features without which one connection attempt has succeeded. A second success must confirm it.
    candidate: Option<Features>,
    /// Number of times since the last connection that the broker has refused a CONNECT with all configured optional
    /// parts. Attempts that omit parts as an experiment don't count.
    refusals: u32,
}

impl Negotiation {
    /// Returns the features to omit in the next attempt.
    pub fn features_omitted_from_connect(&self) -> Features {
        self.omitted
    }

    /// Whether the current connection attempt is part of a search for the CONNECT features that the broker rejects.
    pub fn is_testing_optional_connect_parts(&self) -> bool {
        self.omitted != Features::NONE || self.candidate.is_some()
    }

    /// Handles a refused CONNECT, which the broker may have refused because of its `optional` parts. Returns the delay
    /// before another attempt that omits some of these parts, or `None` if no such attempt is left or due.
    pub fn on_refused(&mut self, optional: Features) -> Option<Duration> {
        if self.omitted == Features::NONE {
            self.untried = if let Some(candidate) = self.candidate {
                vec![candidate]
            } else {
                self.refusals += 1;
                let is_due =
                    self.refusals == 1 || self.refusals % REFUSALS_BETWEEN_CONNECT_EXPERIMENTS == 3;
                let subsets = optional.subsets().into_iter().skip(1).rev();
                subsets.filter(|_| is_due).collect()
            };
        }
        let Some(next) = self.untried.pop() else {
            self.cancel();
            return None;
        };
        self.omitted = next;
        Some(self.delay_before_next_attempt())
    }

    /// Stops trying CONNECT without its optional parts, because an attempt has failed for a reason that these parts
    /// can't have caused, such as a network error.
    pub fn cancel(&mut self) {
        (self.omitted, self.candidate) = (Features::NONE, None);
    }

    /// Handles an accepted CONNECT. Returns the optional parts that had to be omitted from it, which the broker
    /// evidently rejects. The set is empty if nothing was omitted.
    ///
    /// # Errors
    /// This is the first success of a CONNECT with omitted parts, which may be a coincidence. To confirm the result,
    /// close the connection, and connect again after the returned delay.
    pub fn rejected_features_or_retest_delay(&mut self) -> Result<Features, Duration> {
        if self.omitted != Features::NONE && self.candidate.is_none() {
            self.candidate = Some(std::mem::take(&mut self.omitted));
            return Err(self.delay_before_next_attempt());
        }
        Ok(std::mem::take(self).omitted)
    }

    fn delay_before_next_attempt(&self) -> Duration {
        if self.refusals <= 1 {
            FIRST_PAUSE
        } else {
            REPEATED_EXPERIMENT_PAUSE
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mqtt::features::Feature;

    /// Returns the rejected features and the number of attempts. `accepts` gets the number of an attempt and the
    /// features that it omits.
    fn negotiate(accepts: impl Fn(u32, Features) -> bool) -> (Features, u32) {
        let optional = Features::from(Feature::ConnectProperty).with_if(Feature::Status, true);
        let mut negotiation = Negotiation::default();
        for attempt in 1..100 {
            if !accepts(attempt, negotiation.features_omitted_from_connect()) {
                negotiation.on_refused(optional);
            } else if let Ok(rejected) = negotiation.rejected_features_or_retest_delay() {
                return (rejected, attempt);
            }
        }
        panic!("no connection");
    }

    #[test]
    fn only_rejected_features_are_omitted() {
        let both = Features::from(Feature::ConnectProperty).with_if(Feature::Status, true);
        for (rejected, attempts) in both.subsets().into_iter().zip([1, 4, 5, 6]) {
            let accepts = |_, omitted| rejected.without(omitted) == Features::NONE;
            assert_eq!(negotiate(accepts), (rejected, attempts));
        }
    }

    #[test]
    fn an_outage_of_any_length_causes_no_fallback() {
        for outage in 0..50 {
            assert_eq!(negotiate(|attempt, _| attempt > outage).0, Features::NONE);
        }
    }
}
