//! Frees large lists of users and rules without delaying the calling thread.
//!
//! After a reload, any thread may hold the last reference to the old lists, including a worker.

/// Minimum number of entries for which freeing takes longer than starting a thread.
const MIN_ENTRIES: usize = 2_000;

/// Drops `value` on a new thread if it has many entries, and otherwise at once.
pub(crate) fn drop_in_background(value: impl Send + 'static, entries: usize) {
    if entries >= MIN_ENTRIES {
        let thread = std::thread::Builder::new().name("free-access".into());
        // If no thread can be started, `spawn` drops the value on this thread.
        drop(thread.spawn(move || drop(value)));
    }
}
