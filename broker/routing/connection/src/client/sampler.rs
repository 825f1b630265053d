//! Selects the messages of a client that are recorded for topic rates and recent values.
//!
//! In each window of about a second, the client's messages are divided into blocks. One message at a random position
//! of each block is sampled, with the length of the block as its weight. The first blocks have one message each, and
//! later ones grow, so that the number of samples is logarithmic in the number of messages. The random position keeps
//! the estimates unbiased if a client publishes to its topics in a fixed order.

use dunlin_time::Monotonic;

use crate::worker::samples::window_of;

/// Controls how fast sampling thins out. A client's messages in a sampling window (about one second) are split into
/// blocks, and one message per block is sampled. The first 32 blocks contain one message each. After that, the messages
/// per block double every 2^4 = 16 blocks; this constant is the exponent.
const LOG2_SAMPLES_PER_RATE_HALVING: u32 = 4;

/// Sampling state of a connection.
#[derive(Default)]
pub(crate) struct Sampler {
    /// Time window to which the other fields refer.
    window: u32,
    /// Number of messages to skip before the next sample.
    skip: u32,
    /// Position of the next sample among the messages of the window.
    position: u32,
}

/// Message that a [`Sampler`] has selected.
pub(crate) struct SelectedSample {
    /// Number of messages that the sample represents.
    pub weight: u32,
    /// Position among the messages that the client has published in the current sampling window (about one second),
    /// starting at 0.
    pub position: u32,
}

impl Sampler {
    /// Counts a message, and returns whether it must be sampled. If so, call [`Sampler::select`] or
    /// [`Sampler::stop_sampling_until_next_window`].
    #[inline(always)]
    pub fn is_due(&mut self, now: Monotonic) -> bool {
        if self.skip == 0 || self.window != window_of(now) {
            return true;
        }
        self.skip -= 1;
        false
    }

    /// Counts `count` messages at once, unless one of them must be sampled. Returns whether it has counted them.
    #[inline]
    pub fn try_count_unsampled_messages(&mut self, count: usize, now: Monotonic) -> bool {
        let is_skipped = count <= self.skip as usize && self.window == window_of(now);
        if is_skipped {
            self.skip -= count as u32;
        }
        is_skipped
    }

    /// Takes the current message as a sample, and uses `random` to choose which later message becomes the next sample.
    pub fn select(&mut self, now: Monotonic, random: u32) -> SelectedSample {
        if self.window != window_of(now) {
            (self.window, self.position) = (window_of(now), 0);
        }
        let position = self.position;
        let weight = messages_per_sample_at(position);
        let next_block = (position | (weight - 1)).saturating_add(1);
        self.position = next_block | (random & (messages_per_sample_at(next_block) - 1));
        self.skip = (self.position - position).saturating_sub(1);
        SelectedSample { weight, position }
    }

    /// Skips all messages until the next window begins.
    pub fn stop_sampling_until_next_window(&mut self, now: Monotonic) {
        (self.window, self.skip) = (window_of(now), u32::MAX);
    }
}

/// Returns the length of the block of messages that contains `position`, from which one message is sampled. The length
/// is a power of two, and blocks start at multiples of it.
fn messages_per_sample_at(position: u32) -> u32 {
    let magnitude = position.max(1).ilog2();
    1 << magnitude.saturating_sub(LOG2_SAMPLES_PER_RATE_HALVING)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::samples::TopicSamples;

    /// Publishes `count` messages at one time. Returns the index and the weight of each sample.
    fn publish(sampler: &mut Sampler, at_ms: u64, count: u32) -> Vec<(u32, u32)> {
        let (now, mut samples) = (Monotonic(at_ms), TopicSamples::default());
        let mut selected = Vec::new();
        for index in 0..count {
            if sampler.is_due(now) {
                selected.push((index, sampler.select(now, samples.random()).weight));
            }
        }
        selected
    }

    #[test]
    fn a_quiet_client_is_recorded_completely_even_after_a_flood() {
        let mut sampler = Sampler::default();
        let all: Vec<_> = (0..32).map(|index| (index, 1)).collect();
        assert_eq!(publish(&mut sampler, 0, 32), all);
        publish(&mut sampler, 0, 1_000_000);
        assert_eq!(publish(&mut sampler, 2000, 32), all);
    }

    #[test]
    fn few_samples_estimate_a_flood_on_alternating_topics() {
        let samples = publish(&mut Sampler::default(), 0, 1_000_000);
        assert!(samples.len() < 300, "{}", samples.len());
        let total: u32 = samples.iter().map(|(_, weight)| weight).sum();
        assert!(total.abs_diff(1_000_000) < 40_000, "{total}");
        let even = samples.iter().filter(|(index, _)| index % 2 == 0);
        let even: u32 = even.map(|(_, weight)| weight).sum();
        assert!(even.abs_diff(500_000) < 200_000, "{even}");
    }
}
