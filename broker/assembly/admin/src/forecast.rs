//! Age of queues, and estimates of the time until they are full or drained if their recent growth continues.

use std::time::SystemTime;

use dunlin_data_dir::storage::BacklogSpace;
use dunlin_journal::Amount;
use dunlin_router::{Router, Session};
use dunlin_text::timestamps::unix_millis;

use crate::context::Admin;

/// Age of a queue's oldest message, and estimated times until the queue is full or empty, in seconds.
#[derive(Clone, Copy, Debug, Default)]
pub struct QueueForecast {
    /// Age of the oldest message.
    pub age: Option<u64>,
    /// Time until a limit is reached. `None` unless the queue grows.
    pub full_in: Option<u64>,
    /// Time until the queue is empty. `None` unless it shrinks and its client is connected.
    pub drained_in: Option<u64>,
}

/// Use of `limits.disk` on this node.
#[derive(Clone, Copy, Debug)]
pub struct DiskForecast {
    pub space: BacklogSpace,
    /// Number of bytes that backlogs can still grow before the largest queue or the disk itself is full.
    room: u64,
    bytes_per_second: f64,
}

impl QueueForecast {
    pub fn read(admin: &Admin, session: &Session) -> Self {
        let (router, usage) = (&admin.router, session.usage());
        let (size, limits) = (usage.total, router.queue_limits(session));
        let trend = admin.live_stats.trends.borrow().of_queue(session.id);
        let growth = trend.map(|it| it.growth(router.now().monotonic, size));
        let growth = growth.unwrap_or_default();
        let until = |limit: usize, used: usize, rate| {
            (limit < usize::MAX)
                .then(|| seconds_to_cover_remaining(limit.saturating_sub(used) as u64, rate))?
        };
        let disk = DiskForecast::read(admin).filter(|_| session.is_stored() && growth.bytes > 0.0);
        let times = [
            limits.are_reached(usage).then_some(0),
            until(limits.messages, size.messages, growth.messages),
            until(limits.total_bytes(), size.bytes, growth.bytes),
            // A short queue is still in memory, so the disk's growth doesn't include it. Use the higher of both rates.
            disk.and_then(|it| {
                seconds_to_cover_remaining(it.room, it.bytes_per_second.max(growth.bytes))
            }),
        ];
        let drained_in = seconds_to_cover_remaining(size.bytes as u64, -growth.bytes);
        QueueForecast {
            age: age(router, session),
            full_in: times.into_iter().flatten().min(),
            // The trend may be from before the client has left.
            drained_in: drained_in.filter(|_| session.is_connected()),
        }
    }
}

impl DiskForecast {
    /// Returns the current use and growth of `limits.disk`, or `None` without a store on disk.
    pub fn read(admin: &Admin) -> Option<Self> {
        let disk = admin.storage.disk()?;
        let (space, now) = (disk.backlog_space(), admin.router.now().monotonic);
        let reserve = admin.config.running().at_start.config.limits.disk_reserve.0;
        let free = disk.log().free_bytes().unwrap_or(u64::MAX);
        let trend = admin.live_stats.trends.borrow().disk;
        Some(DiskForecast {
            space,
            room: (space.full_threshold_bytes().saturating_sub(space.used))
                .min(free.saturating_sub(reserve)),
            bytes_per_second: trend.map_or(0.0, |it| it.growth(now, used_amount(space)).bytes),
        })
    }

    /// Returns the seconds until the largest queue or the disk is full, if the backlogs grow.
    pub fn seconds_until_queue_or_disk_full(&self) -> Option<u64> {
        (self.room == 0)
            .then_some(0)
            .or(seconds_to_cover_remaining(self.room, self.bytes_per_second))
    }
}

/// Records the disk space that backlogs use. Call this every few seconds.
pub fn sample_disk(admin: &Admin) {
    let size = admin.storage.backlog_space().map(used_amount);
    let mut trends = admin.live_stats.trends.borrow_mut();
    trends.sample_disk(admin.router.now().monotonic, size.unwrap_or_default());
}

/// Returns the age in seconds of the oldest message in a session's queue.
pub fn age(router: &Router, session: &Session) -> Option<u64> {
    router.queued_since(session).map(seconds_since)
}

/// Returns the seconds since a time in milliseconds since 1970.
pub fn seconds_since(at_ms: u64) -> u64 {
    unix_millis(SystemTime::now()).saturating_sub(at_ms) / 1000
}

/// Formats a time roughly, such as "3 h".
pub fn describe(seconds: u64) -> String {
    match seconds {
        ..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        7200..172_800 => format!("{} h", seconds / 3600),
        _ => format!("{} days", seconds / 86_400),
    }
}

fn used_amount(space: BacklogSpace) -> Amount {
    Amount::one(usize::try_from(space.used).unwrap_or(usize::MAX))
}

/// Returns the seconds until `amount` is reached at the rate `per_second`, or `None` if the rate is not positive.
fn seconds_to_cover_remaining(amount: u64, per_second: f64) -> Option<u64> {
    (per_second > 0.0).then(|| (amount as f64 / per_second).ceil() as u64)
}
