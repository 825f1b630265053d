//! Samples of published messages, from which the server estimates topic rates and keeps recent values.
//!
//! Each connection selects samples of its messages (`client/sampler.rs`). The worker thins them out if there are too
//! many, and copies the others into a buffer that no other thread uses.

use std::mem;

use dunlin_codec::Qos;
use dunlin_time::{Monotonic, WallTime};

/// Maximum length of a sampled topic in bytes. Messages on longer topics are not sampled.
const MAX_TOPIC_BYTES: usize = 1024;
/// Maximum number of payload bytes in a sample.
const MAX_PAYLOAD_BYTES: usize = 1024;
/// Maximum number of bytes of a client ID in a sample.
const MAX_CLIENT_ID_BYTES: usize = 256;
/// Size in bytes at which a batch accepts no further samples.
const MAX_BATCH_BYTES: usize = 4 * 1024 * 1024;
/// Number of samples that a [`Budget`] keeps in one sampling window (about one second) before it starts to halve the
/// share of samples that it keeps.
const SAMPLES_PER_WINDOW: u32 = 1024;
/// In each sampling window (about one second), this many first messages of each client are sampled from a separate
/// quota, so that clients that publish a lot can't displace those that publish rarely.
const QUIET_CLIENT_MESSAGES: u32 = 4;

/// Sample of a published message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicSample<'a> {
    pub topic: &'a str,
    /// Client ID of the publisher; empty if an operator published the message.
    pub client_id: &'a str,
    /// Payload. In a [`SampleBatch`], only its first part.
    pub payload: &'a [u8],
    /// Length of the whole payload.
    pub payload_bytes: usize,
    pub qos: Qos,
    pub retain: bool,
    pub at: WallTime,
    /// Number of messages that the sample represents.
    pub weight: u32,
}

/// Samples in shared buffers, so that a single sample needs no allocation.
#[derive(Debug, Default)]
pub struct SampleBatch {
    /// Samples without their texts and payloads, each with the lengths of its topic, client ID and payload.
    entries: Vec<(TopicSample<'static>, [usize; 3])>,
    texts: String,
    payloads: Vec<u8>,
}

impl SampleBatch {
    /// Adds a sample, with its payload and client ID cut. Ignores it if the batch is full or the topic is too long.
    pub fn push(&mut self, sample: TopicSample<'_>) {
        let bytes = size_of_val(&self.entries[..]) + self.texts.len() + self.payloads.len();
        if bytes >= MAX_BATCH_BYTES || sample.topic.len() > MAX_TOPIC_BYTES {
            return;
        }
        let client_id = sample.client_id;
        let mut ends = (0..=client_id.len().min(MAX_CLIENT_ID_BYTES)).rev();
        let client_id = ends.find_map(|end| client_id.get(..end)).unwrap_or("");
        let payload = &sample.payload[..sample.payload.len().min(MAX_PAYLOAD_BYTES)];
        self.texts.push_str(sample.topic);
        self.texts.push_str(client_id);
        self.payloads.extend_from_slice(payload);
        let entry = TopicSample {
            topic: "",
            client_id: "",
            payload: &[],
            payload_bytes: sample.payload_bytes,
            qos: sample.qos,
            retain: sample.retain,
            at: sample.at,
            weight: sample.weight,
        };
        let lengths = [sample.topic.len(), client_id.len(), payload.len()];
        self.entries.push((entry, lengths));
    }

    /// Returns whether the batch has no samples.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the samples in the order in which they were added.
    pub fn samples(&self) -> impl Iterator<Item = TopicSample<'_>> {
        let (mut texts, mut payloads) = (self.texts.as_str(), self.payloads.as_slice());
        self.entries.iter().map(move |(entry, lengths)| {
            let mut sample: TopicSample<'_> = *entry;
            (sample.topic, texts) = texts.split_at(lengths[0]);
            (sample.client_id, texts) = texts.split_at(lengths[1]);
            (sample.payload, payloads) = payloads.split_at(lengths[2]);
            sample
        })
    }
}

/// Samples that a worker has collected.
#[derive(Default)]
pub(crate) struct TopicSamples {
    pub is_enabled: bool,
    batch: SampleBatch,
    /// Quota of samples for each client's first few messages in a sampling window. Later messages use `busy`, so that
    /// floods can't displace the messages of clients that publish rarely.
    quiet: Budget,
    busy: Budget,
    random_state: u64,
}

impl TopicSamples {
    /// Adds a sample if its budget allows it. `position` is the number of earlier messages of its client in this window.
    pub fn add(&mut self, now: Monotonic, position: u32, sample: TopicSample<'_>) {
        let random = self.random();
        let budget = if position < QUIET_CLIENT_MESSAGES {
            &mut self.quiet
        } else {
            &mut self.busy
        };
        if let Some(weight) = budget.sample_weight_if_kept(window_of(now), sample.weight, random) {
            self.batch.push(TopicSample { weight, ..sample });
        }
    }

    /// Removes and returns the collected samples.
    pub fn take(&mut self) -> SampleBatch {
        mem::take(&mut self.batch)
    }

    /// Returns a pseudo-random number (SplitMix64).
    pub fn random(&mut self) -> u32 {
        self.random_state = self.random_state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut bits = self.random_state;
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (bits >> 32) as u32
    }
}

/// Returns the number of the sampling window, which lasts 1,024 ms.
#[inline(always)]
pub(crate) fn window_of(now: Monotonic) -> u32 {
    (now.0 >> 10) as u32
}

/// Limits the samples per window by threshold sampling: a sample whose weight is below the threshold is kept with the
/// probability weight / threshold, and then gets the threshold as its weight. This preserves the expected sums.
#[derive(Default)]
struct Budget {
    window: u32,
    /// Number of samples that were offered in the current sampling window, including those that were dropped.
    offered: u32,
    kept: u32,
    /// Base-2 logarithm of the threshold for keeping samples. A sample that represents fewer messages than the
    /// threshold (its weight) may be dropped at random.
    threshold_log: u32,
}

impl Budget {
    /// Decides at random whether to keep a sample that represents `weight` messages. Returns the number of messages
    /// that it represents from now on, or `None` to drop it. `window` is the number of the current sampling window
    /// (about one second).
    fn sample_weight_if_kept(&mut self, window: u32, weight: u32, random: u32) -> Option<u32> {
        if window != self.window {
            let is_overloaded =
                window == self.window.wrapping_add(1) && self.offered > SAMPLES_PER_WINDOW;
            let threshold_log = if is_overloaded {
                self.threshold_log.saturating_sub(1)
            } else {
                0
            };
            *self = Budget {
                window,
                threshold_log,
                ..Budget::default()
            };
        }
        self.offered = self.offered.saturating_add(1);
        let threshold = 1 << self.threshold_log;
        if random & (threshold - 1) >= weight {
            return None;
        }
        self.kept += 1;
        if self.kept >= SAMPLES_PER_WINDOW && self.kept.is_multiple_of(SAMPLES_PER_WINDOW / 4) {
            self.threshold_log = (self.threshold_log + 1).min(u32::BITS - 1);
        }
        Some(weight.max(threshold))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(topic: &str) -> TopicSample<'_> {
        TopicSample {
            topic,
            client_id: "pump",
            payload: b"7",
            payload_bytes: 1,
            qos: Qos::AtMostOnce,
            retain: false,
            at: WallTime(1),
            weight: 1,
        }
    }

    #[test]
    fn long_parts_are_cut_and_long_topics_ignored() {
        let (long, mut batch) = ("\u{20ac}".repeat(1000), SampleBatch::default());
        batch.push(sample(&long));
        batch.push(TopicSample {
            client_id: &long,
            payload: long.as_bytes(),
            ..sample("a")
        });
        batch.push(sample("b"));
        let samples: Vec<_> = batch.samples().collect();
        assert_eq!(samples[0].client_id, &long[..255]);
        assert_eq!(samples[0].payload, &long.as_bytes()[..1024]);
        assert_eq!(samples[1..], [sample("b")]);
    }

    #[test]
    fn overload_is_thinned_out_and_hides_no_quiet_client() {
        let mut samples = TopicSamples::default();
        for window in 0..5 {
            let now = Monotonic(window << 10);
            for _ in 0..100_000 {
                samples.add(now, QUIET_CLIENT_MESSAGES, sample("busy"));
            }
            samples.add(now, 0, sample("quiet"));
            let batch = samples.take();
            assert!(batch.samples().count() < 3000);
            assert_eq!(batch.samples().last(), Some(sample("quiet")));
            let total: u32 = batch.samples().map(|sample| sample.weight).sum();
            assert!(total.abs_diff(100_000) < 20_000, "{total}");
        }
        samples.add(Monotonic(60_000), QUIET_CLIENT_MESSAGES, sample("later"));
        assert_eq!(samples.take().samples().next(), Some(sample("later")));
    }
}
