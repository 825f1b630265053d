//! Watches the memory use of the process.

use std::cell::RefCell;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use dunlin_config::{Config, wiring};
use dunlin_process::usage::{budgeted_memory_bytes, resident_memory_bytes};
use dunlin_router::{Dispatch, MemoryBudget, MemoryPressure, Router, Ticks};
use tokio::time::{Instant, sleep};

/// Interval at which the memory use of the process is measured, unless the process is idle and far from its limit.
const MEMORY_INTERVAL: Duration = Duration::from_millis(100);
/// Growth in bytes between two measurements that shows that the process is busy, whichever thread has caused it.
const BUSY_GROWTH_BYTES: u64 = 1 << 20;
/// Interval at which a small process checks whether it has grown enough for huge pages.
const LARGE_PAGES_INTERVAL: Duration = Duration::from_millis(500);
/// Memory use in bytes above which the process uses huge pages.
const LARGE_PAGES_MIN_BYTES: u64 = 64 << 20;
/// Memory limit below which huge pages stay off, because their unused parts would take too much of it.
const LARGE_PAGES_MIN_LIMIT: u64 = 1 << 30;
/// Minimum interval between two rounds of dropping queued messages to free memory. The memory freed by one round must
/// be returned to the system first.
const SHED_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which unused memory is returned to the system while memory use is high but within the budget.
const RELEASE_INTERVAL: Duration = Duration::from_secs(5);

/// Enables huge pages once the memory use of the process is high enough. Does nothing if `limit`, the memory limit of the
/// process in bytes, is small. `ticks` is `None` while the broker starts.
pub async fn enable_large_pages(limit: Option<u64>, ticks: Option<Arc<Ticks>>) {
    if limit.is_some_and(|limit| limit < LARGE_PAGES_MIN_LIMIT) {
        return;
    }
    while resident_memory_bytes().is_some_and(|resident| resident < LARGE_PAGES_MIN_BYTES) {
        match &ticks {
            Some(ticks) => ticks.next_poll(LARGE_PAGES_INTERVAL).await,
            None => sleep(LARGE_PAGES_INTERVAL).await,
        }
    }
    dunlin_allocator::allow_large_pages(true);
}

/// Compares the memory use of the node and its failover instances with the node's limit. Above the limit, drops
/// messages that are queued only in memory. Never returns. `restored` is the memory use in bytes after the store was
/// loaded.
pub async fn watch_memory(
    router: &Router,
    config: &Config,
    restored: u64,
    dispatch: &RefCell<Dispatch>,
) -> Infallible {
    let mut budget = MemoryBudget {
        limit: wiring::effective_limits(config).memory_bytes,
        restored,
    };
    let retained_bytes = || router.retained_count_and_bytes().1 as u64;
    let retained_at_start = retained_bytes();
    let mut is_copying = router.may_lack_retained();
    let mut returned: Option<Instant> = None;
    let ticks = router.ticks();
    let mut last_resident = 0;
    loop {
        if is_copying {
            // The retained messages of other stores belong to the restored data, although they arrive later.
            is_copying = router.may_lack_retained();
            budget.restored = restored + retained_bytes().saturating_sub(retained_at_start);
        }
        if router.large_packets().has_waiting() {
            // A large packet waits for memory. Release the memory of earlier packets, so that it doesn't count as used.
            dunlin_allocator::release_unused();
            ticks.note_activity();
        }
        let before = router.memory_pressure();
        let Some(resident) = measure_memory_use_bytes(budget, before) else {
            ticks.next_poll(MEMORY_INTERVAL).await;
            continue;
        };
        router.note_memory_use(resident, budget.limit);
        let pressure = budget.pressure(resident, before);
        if pressure != before {
            router.set_memory_pressure(pressure);
            report_pressure(before, pressure, resident, budget.limit);
        }
        let is_due = |pause| returned.is_none_or(|at| at.elapsed() >= pause);
        if pressure >= MemoryPressure::Over && is_due(SHED_INTERVAL) {
            returned = Some(Instant::now());
            router.shed_largest_queues(dispatch.borrow().counters());
            dunlin_allocator::release_unused();
        } else if pressure > MemoryPressure::Normal && is_due(RELEASE_INTERVAL) {
            returned = Some(Instant::now());
            dunlin_allocator::release_unused();
        }
        if pressure > MemoryPressure::Normal || resident >= last_resident + BUSY_GROWTH_BYTES {
            ticks.note_activity();
        }
        last_resident = resident;
        // Some threads allocate without noting activity, so only a process with much room may measure rarely.
        let has_much_room = budget.limit.is_none_or(|limit| resident < limit / 2);
        if has_much_room && pressure == MemoryPressure::Normal {
            ticks.next_poll(MEMORY_INTERVAL).await;
        } else {
            // A late measurement delays the next one, so that each stage has a whole interval to take effect.
            sleep(MEMORY_INTERVAL).await;
        }
    }
}

/// Returns the memory use in bytes, if the system measures it.
fn measure_memory_use_bytes(budget: MemoryBudget, current_pressure: MemoryPressure) -> Option<u64> {
    let resident = budgeted_memory_bytes()?;
    let pressure = budget.pressure(resident, current_pressure);
    if pressure <= current_pressure || pressure < MemoryPressure::High {
        return Some(resident);
    }
    // Release unused memory and measure again, so that no client is refused because of memory that the allocator merely
    // caches.
    dunlin_allocator::release_unused();
    budgeted_memory_bytes()
}

fn report_pressure(
    before: MemoryPressure,
    pressure: MemoryPressure,
    resident: u64,
    limit: Option<u64>,
) {
    let stage = pressure as u8;
    if pressure > before {
        tracing::warn!(resident, limit, stage, "{pressure}");
    } else if before >= MemoryPressure::Over && pressure < MemoryPressure::Over {
        tracing::info!(
            resident,
            limit,
            stage,
            "memory use is within limits.memory again; current stage: {pressure}"
        );
    } else {
        tracing::info!(
            resident,
            limit,
            stage,
            "memory use has decreased: {pressure}"
        );
    }
}
