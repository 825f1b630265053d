//! Features that a bridge does without, because the remote broker has rejected them.
//!
//! A broker that closes the connection doesn't say why, so a temporary problem can look like a missing feature.
//! Therefore each fallback ends after some time. It lasts longer each time that the broker rejects the feature again.

use std::time::Duration;

use dunlin_time::Monotonic;

use super::features::{Feature, Features};

/// Time for which a bridge stops using an MQTT feature after the remote broker has rejected it for the first time.
const FIRST_DURATION: Duration = Duration::from_secs(600);
const MAX_DURATION: Duration = Duration::from_secs(24 * 3600);
/// Factor by which the time without a feature grows each time the remote broker rejects that feature again.
const FEATURE_OFF_TIME_GROWTH_FACTOR: u32 = 4;

/// MQTT features that a bridge has turned off temporarily, because the remote broker has rejected them.
#[derive(Default)]
pub(super) struct Fallbacks([Option<Fallback>; Feature::ALL.len()]);

#[derive(Clone, Copy)]
struct Fallback {
    until: Monotonic,
    duration: Duration,
}

impl Fallbacks {
    /// Turns off a feature that the remote broker has rejected, for a limited time. Returns whether this is its first
    /// rejection.
    pub fn add(&mut self, now: Monotonic, feature: Feature) -> bool {
        let fallback = &mut self.0[feature as usize];
        let duration = match *fallback {
            Some(last) if now < last.until => return false,
            Some(last) => (last.duration * FEATURE_OFF_TIME_GROWTH_FACTOR).min(MAX_DURATION),
            None => FIRST_DURATION,
        };
        let until = now + duration;
        fallback.replace(Fallback { until, duration }).is_none()
    }

    /// Returns the features that are turned off.
    pub fn turned_off_features(&self, now: Monotonic) -> Features {
        Feature::ALL.iter().fold(Features::NONE, |all, &feature| {
            let fallback = self.0[feature as usize];
            all.with_if(feature, fallback.is_some_and(|it| now < it.until))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fallbacks_end_and_last_longer_each_time() {
        let (mut fallbacks, mut now) = (Fallbacks::default(), Monotonic(0));
        for minutes in [10, 40, 160, 640, 1440, 1440] {
            assert_eq!(fallbacks.add(now, Feature::Retain), minutes == 10);
            now = now + Duration::from_secs(minutes * 60 - 1);
            assert_eq!(fallbacks.turned_off_features(now), Feature::Retain.into());
            now = now + Duration::from_secs(1);
            assert_eq!(fallbacks.turned_off_features(now), Features::NONE);
        }
    }
}
