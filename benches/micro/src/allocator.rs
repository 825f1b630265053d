//! Allocator that counts the allocated bytes.
#![allow(
    unsafe_code,
    reason = "implementing GlobalAlloc is unsafe; it forwards to the broker's allocator"
)]

use std::alloc::{GlobalAlloc, Layout};
use std::sync::atomic::{AtomicUsize, Ordering};

use dunlin_allocator::Allocator;

static ALLOCATED_BYTES: AtomicUsize = AtomicUsize::new(0);

/// Wrapper for the broker's allocator that counts allocated bytes.
pub struct CountingAllocator;

/// Returns the number of allocated bytes, without the overhead of the allocator.
pub fn allocated_bytes() -> usize {
    ALLOCATED_BYTES.load(Ordering::Relaxed)
}

// SAFETY: all calls are forwarded unchanged to `Allocator`, which upholds the contract of `GlobalAlloc`.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATED_BYTES.fetch_add(layout.size(), Ordering::Relaxed);
        // SAFETY: the caller upholds the contract of `alloc`, which is the same for `Allocator`.
        unsafe { Allocator.alloc(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        ALLOCATED_BYTES.fetch_sub(layout.size(), Ordering::Relaxed);
        // SAFETY: `block` was allocated by `Allocator` in `alloc` with the same layout.
        unsafe { Allocator.dealloc(block, layout) }
    }
}
