//! Allocates memory with mimalloc, controls the use of huge pages, and returns unused memory to the system.
//!
//! The broker and its benchmarks share this crate. It doesn't decide when memory is returned. Start reading at [`Allocator`].

pub use mimalloc::MiMalloc as Allocator;
use mimalloc::sys::{mi_option_allow_thp, mi_option_arena_purge_mult, mi_option_purge_delay};

/// Prepares the allocator for a process that keeps to a memory budget. Call this first, because it doesn't affect memory
/// that is already in use.
pub fn initialize() {
    allow_large_pages(false);
    if std::env::var_os("MIMALLOC_ALLOW_THP").is_none() {
        // The default of 2 only returns whole huge pages, so a fragmented heap would stay resident.
        mimalloc::option_set(mi_option_allow_thp, 1);
    }
    // By default, memory is kept four times as long as the purge delay says.
    mimalloc::option_set(mi_option_arena_purge_mult, 1);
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
    if let Some(delay_ms) = limit.and_then(|limit| purge_delay_ms(limit, partitions))
        && std::env::var_os("MIMALLOC_PURGE_DELAY").is_none()
    {
        mimalloc::option_set(mi_option_purge_delay, delay_ms.into());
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
    mimalloc::collect(true);
}

/// Returns memory to the system that has been unused for a while. Without this call, the allocator only does so during
/// larger allocations, so an idle broker would keep the memory of its largest messages.
pub fn release_expired() {
    mimalloc::collect(false);
}

#[cfg(test)]
mod tests {
    use std::alloc::{GlobalAlloc, Layout};

    use super::*;

    #[global_allocator]
    static ALLOCATOR: Allocator = Allocator;

    /// The memory for each session and retained message assumes that no room is added for alignment.
    #[test]
    #[allow(unsafe_code, reason = "allocators only have unsafe functions")]
    fn blocks_stay_in_their_size_class() {
        for align in [1, 8, 16] {
            for size in [48, 160, 192] {
                let layout = Layout::from_size_align(size, align).unwrap();
                // SAFETY: The size isn't 0, and the block is only measured before it is freed with its layout.
                let usable = unsafe {
                    let block = Allocator.alloc(layout);
                    let usable = mimalloc::usable_size(block);
                    Allocator.dealloc(block, layout);
                    usable
                };
                assert_eq!(usable, size);
            }
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn gaps_between_live_blocks_are_returned() {
        let resident_pages = || {
            let sizes = std::fs::read_to_string("/proc/self/statm").unwrap();
            sizes.split(' ').nth(1).unwrap().parse::<usize>().unwrap()
        };
        initialize();
        let start = resident_pages();
        let mut blocks = Vec::from_iter((0..256).map(|_| vec![1_u8; 250_000]));
        let used = resident_pages() - start;
        // No gap is as large as a huge page.
        let kept = Vec::from_iter(blocks.drain(..).step_by(4));
        release_unused();
        let left = resident_pages() - start;
        assert!(left < used / 2, "{left} of {used} pages");
        drop(kept);
    }

    #[test]
    fn only_many_partitions_in_little_memory_give_up_the_delay() {
        let cases = [(128, 4), (128, 24), (512, 64)];
        let delays = cases.map(|(mib, partitions)| super::purge_delay_ms(mib << 20, partitions));
        assert_eq!(delays, [Some(10), Some(0), None]);
    }

    /// With `MI_ENABLE_LARGE_PAGES`, mimalloc keeps blocks of up to 512 KiB in pages of 4 MiB, and returns a page only when
    /// all its blocks are free. A node with large messages would then hold tens of MiB that it doesn't use.
    #[test]
    fn large_blocks_do_not_share_pages() {
        let size = mimalloc::good_size(270_000);
        // In a shared page, the block would be rounded up to the size class of 320 KiB.
        assert!(size < 320 << 10, "{size}");
    }
}
