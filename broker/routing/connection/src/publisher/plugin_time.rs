//! Decision whether a client's next packets wait for the time that plugins need.

use crate::client::Client;
use crate::worker::turn::Turn;

/// Returns whether the client must pause before plugins handle its next packet, so that other clients of the worker get
/// their share of CPU time. If so, the connection's task is woken when it may continue.
pub(super) fn must_pause(client: &Client, turn: &Turn<'_, '_>, is_closing: bool) -> bool {
    // The limit doesn't apply to a closing connection, because its will and the client's next connection wait for it.
    let is_over_limit = client.rates.exceeds_plugin_time() && !is_closing;
    !turn
        .worker
        .plugins
        .admit(turn.context.waker(), turn.plugin_time, is_over_limit)
}

/// Reports the start of a pause if `limits.plugin_time` slows the client down.
pub(super) fn report_pause(client: &Client, turn: &Turn<'_, '_>) {
    if client.rates.exceeds_plugin_time() && turn.worker.plugins.is_contended() {
        client.report_throttled(&turn.worker.counters);
    }
}
