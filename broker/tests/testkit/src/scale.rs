//! Scales the number of repetitions in tests.

/// Returns `small` times `DUNLIN_TEST_SCALE`, or `small` if the variable is not set.
pub fn scaled(small: usize) -> usize {
    match std::env::var("DUNLIN_TEST_SCALE") {
        Ok(scale) => small * scale.parse::<usize>().expect("DUNLIN_TEST_SCALE: a number"),
        Err(_) => small,
    }
}
