//! Refused logins by reason and plugin.

use dunlin_metrics::Counter;
use prometheus::proto::MetricFamily;

use super::families;
use crate::context::Admin;

/// Counter that `/metrics` has with labels, and `GET stats` as a total.
pub const COUNTER: Counter = Counter::AuthenticationsDenied;

/// Returns the refused logins. Each series starts at 0, because `rate()` can't see the first value of a series.
pub fn family(admin: &Admin) -> MetricFamily {
    let mut denials = admin.router.metrics().denials();
    denials.include("");
    for plugin in admin.listeners.borrow().plugins().stats() {
        if plugin.class == "auth" && !plugin.is_shadow {
            denials.include(&plugin.name);
        }
    }
    let values = denials.iter().map(|(reason, plugin, count)| {
        let labels = [("reason", reason.name()), ("plugin", plugin)];
        (labels, count as f64)
    });
    families::family(COUNTER.name(), COUNTER.help(), values)
}
