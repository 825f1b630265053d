//! Continues the broker's clock from one process to the next. Decision 082 explains the design.
//!
//! A pause of up to 10 minutes is added to the clock. An idle store records its time every 5 minutes, so that its
//! restart is such a pause. A longer one ages the earlier data after `clock_grace`, less any correction of the system
//! clock.

use std::sync::Arc;
use std::time::Duration;

use dunlin_connection::{Admissions, Ban, BanTarget};
use dunlin_reconciler::sessions;
use dunlin_router::Router;
use dunlin_store::downtime;
use dunlin_time::{Clock, ClockReading, Downtime, MAX_TRUSTED_PAUSE};
use tokio::time::sleep;

use super::Storage;

/// Interval between checks of the system clock during a grace period.
const GRACE_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which the broker's clock is saved to disk. After a crash, time continues from the last saved reading.
const CLOCK_INTERVAL: Duration = Duration::from_secs(10);
/// Minimum change of the system clock that is logged.
const MIN_LOGGED_CLOCK_CHANGE: Duration = Duration::from_secs(60);

/// Returns a clock that continues from the last saved reading, plus the time for which the broker was down. If that
/// downtime is so long that the system clock may be wrong, it is left out at first, and [`apply_downtime_to_expiry`] applies it
/// when `grace` has passed.
pub(super) fn resume(storage: &Storage, grace: Duration) -> Clock {
    let fresh = Clock::start();
    let Storage::Disk(disk) = storage else {
        return fresh;
    };
    let Some(last) = disk.clock() else {
        return fresh;
    };
    let start = ClockReading {
        wall: last.wall,
        system_ms: fresh.system_ms(),
    };
    let elapsed = match last.downtime_until_restart(start.system_ms) {
        Downtime::Long(pause) if !grace.is_zero() => {
            tracing::warn!(
                seconds = pause.as_secs(),
                grace_seconds = grace.as_secs(),
                "the broker was down for a long time, or the system clock is wrong; messages that seem to have expired \
                 are withheld, and when clock_grace has passed from now, sessions, messages and bans age by this \
                 downtime and may expire: if the clock is wrong, correct it at once"
            );
            downtime::postpone_expiry_after_downtime(disk, pause, start, grace);
            Duration::ZERO
        }
        Downtime::Short(pause) | Downtime::Long(pause) => pause,
        Downtime::Unknown => {
            tracing::warn!(
                seconds = start.clock_change_since(last) / 1000,
                "the system clock was changed while the broker was down; the downtime does not count towards expiry times"
            );
            Duration::ZERO
        }
    };
    Clock::start_at(last.wall + elapsed)
}

/// Ages sessions, messages and bans by a long downtime of the broker, which was ignored at startup because the system
/// clock might be wrong. First waits until `clock_grace` has passed, or until a corrected system clock shows that the
/// downtime was short. `bans` are the bans to age, as they were before the start.
pub async fn apply_downtime_to_expiry(
    storage: Storage,
    router: Arc<Router>,
    admissions: Arc<Admissions>,
    bans: Vec<(BanTarget, Ban)>,
) {
    let (Storage::Disk(disk), Some(postponed)) =
        (&storage, storage.downtime_not_yet_counted_for_expiry())
    else {
        return;
    };
    let downtime = loop {
        let now = router.read_clock();
        let downtime = postponed.adjusted_for_clock_set_back(now);
        downtime::follow_clock(disk, downtime);
        if downtime.duration <= MAX_TRUSTED_PAUSE || downtime.grace_left(now).is_zero() {
            break downtime;
        }
        sleep(GRACE_INTERVAL).await;
    };
    for (target, ban) in &bans {
        admissions
            .bans()
            .count_broker_downtime_towards_ban(target, ban, downtime.duration);
    }
    downtime.apply_to_retained(&router);
    let counters = router.metrics().register_thread();
    sessions::for_each(&router, |session| {
        router.drop_expired_in_downtime(&session, &counters);
        downtime.apply_to_session(&router, &session)
    })
    .await;
    downtime::finish(disk, downtime);
    tracing::info!(
        seconds = downtime.duration.as_secs(),
        "clock_grace has passed or the system clock was corrected, so the time for which the broker was down now \
         counts for the expiry of sessions, messages and bans; those that are overdue expire now"
    );
}

/// Periodically saves the clock readings, so that the next process continues from them. Never returns.
pub async fn save(clock: Clock, storage: Storage) {
    let mut last = clock.read();
    loop {
        let reading = clock.read();
        let seconds = reading.clock_change_since(last) / 1000;
        if seconds.unsigned_abs() >= MIN_LOGGED_CLOCK_CHANGE.as_secs() {
            tracing::warn!(
                seconds,
                "the system clock was changed; sessions and messages still expire by elapsed time"
            );
        }
        last = reading;
        storage.save_clock(reading);
        sleep(CLOCK_INTERVAL).await;
    }
}
