//! Seeded random numbers.

use std::time::Duration;

/// Pseudorandom number generator (SplitMix64).
pub struct Rng(u64);

impl Rng {
    pub fn new(seed: u64) -> Self {
        Rng(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) ^ 0xD1B5_4A32_D192_ED03)
    }

    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ mixed >> 31
    }

    /// Returns a number less than `bound`, which must not be 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }

    /// Returns `true` with a probability of 1 in `bound`.
    pub fn one_in(&mut self, bound: u64) -> bool {
        self.below(bound) == 0
    }

    /// Chooses an element of `from`, which must not be empty.
    pub fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.below(from.len() as u64) as usize]
    }

    /// Returns a random delay of at least `least`. The delay is usually less than twice as long as `least`, but
    /// sometimes 10 to 20 times as long.
    pub fn delay(&mut self, least: Duration) -> Duration {
        let micros = least.as_micros() as u64;
        let micros = micros + self.below(micros.max(1));
        Duration::from_micros(if self.one_in(16) { 10 * micros } else { micros })
    }

    /// Returns the upper limit of [`Rng::delay`].
    pub fn max_delay(least: Duration) -> Duration {
        20 * least
    }
}
