//! Pauses between files and between passes.

use std::time::Duration;

use dunlin_api::scrub::ScrubPass;
use dunlin_config::ScrubConfig;

/// The pause after a scrub pass is this many times as long as reading its files takes at `scrub.rate`, but no longer
/// than `scrub.interval`.
const PAUSE_TO_READ_TIME_RATIO: u32 = 100;
const MIN_PAUSE: Duration = Duration::from_secs(60);

/// Returns the time that reading this number of bytes must take at least.
pub(super) fn read_time(settings: &ScrubConfig, bytes: u64) -> Duration {
    Duration::from_secs_f64(bytes as f64 / settings.rate.0 as f64)
}

/// Returns the pause after a pass or after the start, or `None` if passes only run on request.
pub(super) fn pause_after(settings: &ScrubConfig, last: Option<&ScrubPass>) -> Option<Duration> {
    if settings.interval.is_zero() {
        return None;
    }
    let Some(last) = last else {
        return Some(Duration::ZERO);
    };
    let mut pause = read_time(settings, last.bytes);
    if last.errors.is_empty() {
        pause = pause.saturating_mul(PAUSE_TO_READ_TIME_RATIO);
    }
    Some(pause.max(MIN_PAUSE).min(settings.interval))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pause_seconds(interval: u64, bytes: u64, errors: usize) -> Option<u64> {
        let settings = ScrubConfig {
            interval: Duration::from_secs(interval),
            ..ScrubConfig::default()
        };
        let last = ScrubPass {
            bytes,
            errors: vec![String::new(); errors],
            ..ScrubPass::default()
        };
        pause_after(&settings, Some(&last)).map(|pause| pause.as_secs())
    }

    #[test]
    fn the_pause_grows_with_the_store_up_to_the_interval() {
        assert_eq!(pause_seconds(86_400, 0, 0), Some(60));
        assert_eq!(pause_seconds(86_400, 1 << 30, 0), Some(6400));
        assert_eq!(pause_seconds(86_400, 1 << 40, 0), Some(86_400));
        assert_eq!(pause_seconds(5, 0, 0), Some(5));
        assert_eq!(pause_seconds(0, 0, 0), None);
    }

    #[test]
    fn an_incomplete_pass_is_repeated_sooner() {
        assert_eq!(pause_seconds(86_400, 1 << 30, 1), Some(64));
    }
}
