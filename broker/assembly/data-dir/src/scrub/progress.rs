//! Results of the scrub, which its thread shares with the admin server.

use dunlin_api::scrub::ScrubPass;

/// Maximum number of errors that a pass lists and logs.
const MAX_ERRORS: usize = 16;

/// Counters of the scrub (the background check of stored files) since the broker has started.
#[derive(Clone, Copy, Debug, Default)]
pub struct ScrubTotals {
    pub passes: u64,
    pub bytes: u64,
    pub repaired_files: u64,
    pub errors: u64,
}

/// State and results of the scrub. Its lock is never held during I/O.
#[derive(Default)]
pub(super) struct Progress {
    pub running: Option<ScrubPass>,
    pub last: Option<ScrubPass>,
    /// Number of operators' requests for a scrub that are fulfilled, because a complete pass has begun after them.
    pub served_requests: u64,
    pub damaged_in_replicas: Vec<String>,
    pub totals: ScrubTotals,
}

impl Progress {
    pub fn add_checked(&mut self, files: u64, bytes: u64) {
        self.totals.bytes += bytes;
        if let Some(pass) = &mut self.running {
            pass.files += files;
            pass.bytes += bytes;
        }
    }

    pub fn add_repaired(&mut self, file: String) {
        tracing::warn!(
            file,
            "a damaged file was repaired or replaced, using an intact copy or the data that was still readable; any \
             lost messages are logged separately: check the disk"
        );
        self.totals.repaired_files += 1;
        if let Some(pass) = &mut self.running {
            pass.repaired.push(file);
        }
    }

    pub fn add_error(&mut self, error: String) {
        self.totals.errors += 1;
        if let Some(pass) = &mut self.running
            && pass.errors.len() < MAX_ERRORS
        {
            tracing::warn!(
                error,
                "cannot verify or repair a file in the background check of data_dir (scrub), trying again later"
            );
            pass.errors.push(error);
        }
    }

    pub fn finish_pass(&mut self, served_requests: u64) {
        debug_assert!(self.running.is_some(), "no pass has begun");
        self.last = self.running.take();
        self.served_requests = served_requests;
        self.totals.passes += 1;
    }
}
