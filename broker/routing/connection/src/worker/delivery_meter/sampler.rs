//! Choice of the deliveries whose time is measured.
//!
//! The first deliveries of each second are all measured, and later ones at random. Each counts with the inverse of its
//! probability, which never depends on the delivery itself. So the expected count of each bucket is the true one.

use std::cell::Cell;

/// Number of deliveries in each second that are all measured.
const EXACT_PER_SECOND: u32 = 256;
/// Beyond [`EXACT_PER_SECOND`], one in this many deliveries is measured.
const SAMPLE_INTERVAL: u32 = 32;

/// Sampler for a sequence of deliveries.
#[derive(Default)]
pub(super) struct DeliverySampler {
    /// State of a linear congruential generator. A fixed interval could always miss a device that sends in turn with others.
    random: Cell<u32>,
    /// Value of `random` from which a delivery is measured. 0 while all of them are.
    threshold: Cell<u32>,
    /// Second of the process clock in which the last delivery was picked.
    second: Cell<u64>,
    /// Number of deliveries that were picked in `second`.
    picks: Cell<u32>,
}

impl DeliverySampler {
    /// Returns whether to measure the next delivery. If so, the caller must call [`DeliverySampler::weigh_pick`].
    #[inline(always)]
    pub fn picks_next(&self) -> bool {
        let multiplied = self.random.get().wrapping_mul(1_664_525);
        let random = multiplied.wrapping_add(1_013_904_223);
        self.random.set(random);
        random >= self.threshold.get()
    }

    /// Returns the number of deliveries that the picked one stands for, and sets the probability of the next ones.
    pub fn weigh_pick(&self, now_us: u64) -> u32 {
        let weight = match self.threshold.get() {
            0 => 1,
            _ => SAMPLE_INTERVAL,
        };
        let second = now_us / 1_000_000;
        if self.second.replace(second) != second {
            self.picks.set(0);
            self.threshold.set(0);
        }
        self.picks.update(|picks| picks.saturating_add(1));
        if self.picks.get() == EXACT_PER_SECOND {
            self.threshold.set(u32::MAX - u32::MAX / SAMPLE_INTERVAL);
        }
        weight
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the weight of a delivery, or 0 if it isn't measured.
    fn weight(sampler: &DeliverySampler, now_us: u64) -> u32 {
        if sampler.picks_next() {
            sampler.weigh_pick(now_us)
        } else {
            0
        }
    }

    #[test]
    fn rare_deliveries_are_all_measured_also_after_a_busy_period() {
        let sampler = DeliverySampler::default();
        assert!((0..1000).all(|step| weight(&sampler, step * 10_000) == 1));
        let picks = (0..100_000).filter(|_| weight(&sampler, 10_000_000) > 0);
        assert!((3000..4000).contains(&picks.count()));
        let later = (11..1000).map(|second| weight(&sampler, second * 1_000_000));
        let later = Vec::from_iter(later.skip_while(|weight| *weight != 1));
        assert!(later.len() > 800 && later.iter().all(|weight| *weight == 1));
    }

    #[test]
    fn the_weights_of_each_device_add_up_to_its_deliveries() {
        // Two devices send in turn, and a third one sends each 64th message.
        for per_second in [300, 2000, 100_000] {
            let sampler = DeliverySampler::default();
            let mut sent = [0_u32; 3];
            let mut estimated = [0_u32; 3];
            for step in 0..1_000_000_u64 {
                let device = if step.is_multiple_of(64) { 2 } else { step % 2 };
                sent[device as usize] += 1;
                estimated[device as usize] += weight(&sampler, step * 1_000_000 / per_second);
            }
            for (sent, estimated) in sent.into_iter().zip(estimated) {
                assert!(
                    sent.abs_diff(estimated) < sent / 10,
                    "{estimated} of {sent}"
                );
            }
        }
    }
}
