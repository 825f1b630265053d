//! Reports the speed of a simulated disk to the cluster, like the server's `disk_watch.rs`.

use std::time::Duration;

use dunlin_log::{DiskSample, SLOW_OPERATION, StallDetector};
use dunlin_node::Node;

/// Tolerance of the detector for stalled disks. It equals the shortest simulated lease, so that stalls are detected
/// often.
const STALL_THRESHOLD: Duration = Duration::from_secs(3);

pub struct DiskWatch {
    detector: StallDetector,
    /// Last time at which the disk was fast.
    fast_at: Duration,
    next_sample: Duration,
    /// Behaviour of the disk since the last sample.
    sample: DiskSample,
}

impl DiskWatch {
    pub fn new() -> Self {
        DiskWatch {
            detector: StallDetector::new(STALL_THRESHOLD),
            fast_at: Duration::ZERO,
            next_sample: Duration::ZERO,
            sample: DiskSample::Unknown,
        }
    }

    /// Takes a sample if one is due. `now` is the time since the start of the process.
    pub fn poll(&mut self, node: &Node, is_slow: bool, now: Duration) {
        if !is_slow {
            self.fast_at = now;
            if self.sample == DiskSample::Unknown {
                self.sample = DiskSample::Fast;
            }
        } else if now - self.fast_at >= SLOW_OPERATION {
            self.sample = DiskSample::Slow;
        }
        if now >= self.next_sample {
            self.next_sample = now + StallDetector::INTERVAL;
            let sample = std::mem::replace(&mut self.sample, DiskSample::Unknown);
            node.report_disk(self.detector.record(sample));
        }
    }
}
