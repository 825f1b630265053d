//! Controls the use of huge pages, and returns unused memory to the system.
#![allow(
    unsafe_code,
    reason = "the allocator's crate has no safe function for this"
)]

/// Sets whether the process may use huge pages of 2 MiB. They speed up lookups, but an idle broker needs 15 MiB more
/// memory with them. The environment variable `MIMALLOC_ALLOW_THP` takes precedence.
pub fn allow_large_pages(allow: bool) {
    #[cfg(target_os = "linux")]
    if std::env::var_os("MIMALLOC_ALLOW_THP").is_none() {
        // Disabling huge pages fails only on kernels that don't have them.
        let _ = rustix::thread::disable_transparent_huge_pages(!allow);
    }
}

/// Returns the unused memory of the calling thread to the system.
///
/// The allocator normally keeps unused memory for later allocations. When the process exceeds its memory budget, the
/// memory freed by dropping queues must not count any more.
pub(crate) fn release_unused() {
    // SAFETY: `mi_collect` takes no pointer, can be called by any thread at any time, and only affects unused memory of
    // the calling thread's heap.
    unsafe { libmimalloc_sys::mi_collect(true) };
}

/// Returns memory to the system that has been unused for a while. Without this call, the allocator only does so during
/// larger allocations, so an idle broker would keep the memory of its largest messages.
pub(crate) fn release_expired() {
    // SAFETY: See `release_unused`.
    unsafe { libmimalloc_sys::mi_collect(false) };
}
