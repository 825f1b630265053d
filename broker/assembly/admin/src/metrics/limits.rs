//! Metrics of the configured limits and their usage.

use prometheus::proto::MetricFamily;

use super::families::family;
use crate::context::Admin;
use crate::limit_state::{self, LimitUse};

/// Returns the limits for connections, sessions, retained messages and memory, and their usage. Unlimited resources are
/// left out.
pub fn families(admin: &Admin) -> Vec<MetricFamily> {
    let limits = limit_state::all(admin);
    let gauge = |name, help, value: fn(f64, f64) -> f64| {
        let values = limits.iter().map(|&LimitUse { key, limit, used }| {
            ([("limit", key)], value(limit as f64, used as f64))
        });
        family(name, help, values)
    };
    vec![
        gauge(
            "limit",
            "Effective value of a key under limits: a number, or bytes.",
            |limit, _| limit,
        ),
        gauge(
            "limit_used_ratio",
            "Used share of a limit, from 0 to 1.",
            |limit, used| used / limit.max(1.0),
        ),
    ]
}
