//! Allocates memory with mimalloc, controls the use of huge pages, and returns unused memory to the system.
//!
//! The broker and its benchmarks share this crate. It doesn't decide when memory is returned. Start reading at [`Allocator`].
#![allow(
    unsafe_code,
    reason = "the allocator's crate has no safe function for this"
)]

use std::alloc::{GlobalAlloc, Layout};

/// Alignment that mimalloc gives each block of at least this size, like `malloc`. Smaller blocks are aligned to their size.
const NATURAL_ALIGNMENT: usize = 16;

/// Global allocator of the broker.
///
/// The crate `mimalloc` calls `mi_malloc_aligned` for each block. That function usually adds room for the alignment unless
/// the size class is a power of two, so that a block of 48 bytes takes 64, and one of 192 bytes takes 224. This allocator
/// only calls it for blocks that need an unusual alignment.
pub struct Allocator;

// SAFETY: mimalloc returns null or an unused block of the requested size. The block is aligned, because the functions
// without an alignment are only called for layouts that are aligned naturally.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if is_aligned_naturally(layout) {
            // SAFETY: The function takes any size.
            unsafe { libmimalloc_sys::mi_malloc(layout.size()).cast() }
        } else {
            // SAFETY: The alignment of a layout is a power of two.
            unsafe { libmimalloc_sys::mi_malloc_aligned(layout.size(), layout.align()).cast() }
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if is_aligned_naturally(layout) {
            // SAFETY: The function takes any size.
            unsafe { libmimalloc_sys::mi_zalloc(layout.size()).cast() }
        } else {
            // SAFETY: The alignment of a layout is a power of two.
            unsafe { libmimalloc_sys::mi_zalloc_aligned(layout.size(), layout.align()).cast() }
        }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, _: Layout) {
        // SAFETY: The caller passes a block of this allocator.
        unsafe { libmimalloc_sys::mi_free(block.cast()) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // SAFETY: The caller passes a block of this allocator. The function adds no room for alignments up to a word.
        unsafe {
            libmimalloc_sys::mi_realloc_aligned(block.cast(), new_size, layout.align()).cast()
        }
    }
}

#[inline]
fn is_aligned_naturally(layout: Layout) -> bool {
    layout.align() <= NATURAL_ALIGNMENT && layout.align() <= layout.size()
}

/// Sets whether the process may use huge pages of 2 MiB. They speed up lookups, but an idle broker needs 15 MiB more
/// memory with them. The environment variable `MIMALLOC_ALLOW_THP` takes precedence.
pub fn allow_large_pages(allow: bool) {
    if std::env::var_os("MIMALLOC_ALLOW_THP").is_none() {
        dunlin_os::process::allow_huge_pages(allow);
    }
}

/// Makes the allocator return freed memory to the system sooner if `limit`, the memory limit of the process in bytes, is
/// small. `partitions` counts those of webhooks and connectors. `MIMALLOC_PURGE_DELAY` takes precedence.
///
/// Call this before other threads exist.
pub fn adapt_to_limit(limit: Option<u64>, partitions: u64) {
    /// `mi_option_purge_delay` of `mimalloc.h`, for which the crate has no constant.
    const PURGE_DELAY: libmimalloc_sys::mi_option_t = 15;
    if let Some(delay_ms) = limit.and_then(|limit| purge_delay_ms(limit, partitions))
        && std::env::var_os("MIMALLOC_PURGE_DELAY").is_none()
    {
        // SAFETY: The option takes any number of milliseconds, and no other thread reads it yet.
        unsafe { libmimalloc_sys::mi_option_set(PURGE_DELAY, delay_ms.into()) };
    }
}

/// Returns `None` for the default of one second, with which the allocator holds about 50 MiB under heavy load.
fn purge_delay_ms(limit: u64, partitions: u64) -> Option<u8> {
    const SMALL_LIMIT: u64 = 512 << 20;
    const SMALL_LIMIT_PER_PARTITION: u64 = 12 << 20;
    if limit >= SMALL_LIMIT {
        None
    } else if limit < partitions * SMALL_LIMIT_PER_PARTITION {
        // Each partition has threads with their own, nearly empty pages. If these are cut from memory that was just freed,
        // they stay resident as a whole. Avoiding that triples the CPU time for messages of 100 kB.
        Some(0)
    } else {
        Some(10)
    }
}

/// Returns the unused memory of the calling thread to the system.
///
/// The allocator normally keeps unused memory for later allocations. When the process exceeds its memory budget, the
/// memory freed by dropping queues must not count any more.
pub fn release_unused() {
    // SAFETY: `mi_collect` takes no pointer, can be called by any thread at any time, and only affects unused memory of
    // the calling thread's heap.
    unsafe { libmimalloc_sys::mi_collect(true) };
}

/// Returns memory to the system that has been unused for a while. Without this call, the allocator only does so during
/// larger allocations, so an idle broker would keep the memory of its largest messages.
pub fn release_expired() {
    // SAFETY: `mi_collect` takes no pointer, and can be called by any thread at any time.
    unsafe { libmimalloc_sys::mi_collect(false) };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_are_aligned_and_stay_in_their_size_class() {
        for align in [1, 8, 16, 64] {
            for size in 1..=400 {
                let layout = Layout::from_size_align(size, align).unwrap();
                // SAFETY: The size isn't 0.
                let blocks = [(); 4].map(|()| unsafe { Allocator.alloc(layout) });
                for block in blocks {
                    assert!(!block.is_null() && block.addr().is_multiple_of(align));
                    // SAFETY: The block is allocated.
                    let usable = unsafe { libmimalloc_sys::mi_usable_size(block.cast()) };
                    if is_aligned_naturally(layout) && [48, 160, 192].contains(&size) {
                        assert_eq!(usable, size);
                    }
                    // SAFETY: The block was allocated with this layout, and isn't used any more.
                    unsafe { Allocator.dealloc(block, layout) };
                }
            }
        }
    }

    #[test]
    fn only_many_partitions_in_little_memory_give_up_the_delay() {
        let cases = [(128, 4), (128, 24), (512, 64)];
        let delays = cases.map(|(mib, partitions)| super::purge_delay_ms(mib << 20, partitions));
        assert_eq!(delays, [Some(10), Some(0), None]);
    }

    /// Fails if the linker has not taken the allocator of `build.rs`, or if mimalloc no longer knows its option.
    #[test]
    fn large_blocks_do_not_share_pages() {
        // SAFETY: `mi_good_size` only computes a number.
        let size = unsafe { libmimalloc_sys::mi_good_size(270_000) };
        // In a shared page, the block would be rounded up to the size class of 320 KiB.
        assert!(size < 320 << 10, "{size}");
    }
}
