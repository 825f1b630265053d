//! Seed for the hash maps of the validator, which asks `getrandom` for one.
//!
//! The seed comes from the clock, so that the plugin needs no grant. That suffices, because the deadline of a call limits
//! the harm of collisions. Don't use `getrandom` for secrets in this crate.
#![allow(
    unsafe_code,
    reason = "getrandom finds its backend by name, and passes a pointer"
)]

use std::hash::{DefaultHasher, Hash, Hasher};

use dunlin_sdk::clock;

/// Fills a buffer for `getrandom`.
///
/// # Safety
/// `buffer` must be valid for writing `length` bytes.
#[unsafe(no_mangle)]
unsafe extern "Rust" fn __getrandom_v03_custom(
    buffer: *mut u8,
    length: usize,
) -> Result<(), getrandom::Error> {
    let mut hasher = DefaultHasher::new();
    (clock::wall(), clock::monotonic()).hash(&mut hasher);
    for offset in 0..length {
        offset.hash(&mut hasher);
        // SAFETY: `offset` is below `length`.
        unsafe { buffer.add(offset).write(hasher.finish() as u8) };
    }
    Ok(())
}
