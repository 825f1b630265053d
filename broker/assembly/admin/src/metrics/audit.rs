//! Metrics of the audit trail.

use std::sync::atomic::Ordering::Relaxed;

use super::MetricSample;
use crate::context::Admin;

pub fn counters(admin: &Admin) -> [MetricSample; 4] {
    let counters = admin.audit.counters();
    [
        MetricSample::new(
            "audit_entries_deleted_total",
            "Old audit entries that were deleted because of audit.size.",
            counters.deleted_entries.load(Relaxed),
        ),
        MetricSample::new(
            "audit_entries_lost_total",
            "Audit entries that were dropped because too many waited for the disk.",
            admin.audit.lost_entries(),
        ),
        MetricSample::new(
            "audit_records_damaged_total",
            "Damaged records that were found in the files of the audit trail.",
            counters.damaged_records.load(Relaxed),
        ),
        MetricSample::new(
            "audit_write_failures_total",
            "Failed attempts to write the audit trail.",
            counters.write_failures.load(Relaxed),
        ),
    ]
}
