//! Connectors, which exchange messages with remote systems.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};
use std::time::Duration;

use dunlin_metrics::Histogram;

use crate::{
    BridgeMessage, CallError, PluginStatus,
    bindings::exports::dunlin::plugin::connector,
    fault::{Fault, FaultKind},
    instance::{network::NetworkGrants, world},
    plugin::{bridge_convert::guest_bytes, plugin_core::PluginCore},
};

/// Plugin that implements the protocol of a remote system (WIT world `connector-plugin`).
///
/// Unlike other plugins, it has no instance pool and no circuit breaker. The caller creates
/// instances with [`instance`](Self::instance), owns them, and decides when to try again after a
/// failure.
pub struct ConnectorPlugin {
    pub(crate) core: PluginCore<ConnectorWorld>,
    pub(super) network: NetworkGrants,
    /// Number of instances that callers own.
    instances: Arc<AtomicUsize>,
    pub(super) call_durations: Histogram,
}

world!(ConnectorWorld, Connector, connector);

/// Counts an instance in the status of its plugin until it is dropped.
pub(super) struct CountedInstance(Arc<AtomicUsize>);

impl Drop for CountedInstance {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl ConnectorPlugin {
    pub(crate) fn new(core: PluginCore<ConnectorWorld>, network: NetworkGrants) -> Self {
        core.drop_first_instance();
        ConnectorPlugin {
            core,
            network,
            instances: Arc::default(),
            call_durations: Histogram::default(),
        }
    }

    /// Returns the limit for the sum of [`batch_bytes_of`](Self::batch_bytes_of) over a batch. It
    /// leaves an instance enough memory to encode the batch.
    pub fn max_batch_bytes(&self) -> usize {
        self.core.limits.memory_bytes / 4
    }

    /// Estimates how much memory an instance needs to receive a message.
    pub fn batch_bytes_of(message: &BridgeMessage<'_>) -> usize {
        guest_bytes(message)
    }

    /// Checks that a message fits into the memory of an instance, and records a fault if it
    /// doesn't.
    ///
    /// # Errors
    /// The message is too large. The error text is the reason for its dead letter.
    pub fn fits(&self, message: &BridgeMessage<'_>) -> Result<(), CallError> {
        let (bytes, max_bytes) = (guest_bytes(message), self.max_batch_bytes());
        if bytes <= max_bytes {
            return Ok(());
        }
        let error = CallError::TooLargeToDeliver { bytes, max_bytes };
        self.core
            .record_fault(&Fault::new(FaultKind::Oversized, error.to_string()), None);
        Err(error)
    }

    /// Returns the maximum size of an answer, and of the arguments of an import.
    pub(crate) fn max_answer_bytes(&self) -> usize {
        self.core.limits.answer_bytes + self.core.limits.memory_bytes
    }

    pub(super) fn count_instance(&self) -> CountedInstance {
        self.instances.fetch_add(1, Ordering::Relaxed);
        CountedInstance(Arc::clone(&self.instances))
    }

    pub(crate) fn status(&self) -> PluginStatus {
        let call_durations = self.call_durations.snapshot();
        PluginStatus {
            instances: self.instances.load(Ordering::Relaxed),
            calls: call_durations.count(),
            busy_time: Duration::from_secs_f64(call_durations.sum_seconds()),
            call_durations,
            ..self.core.status()
        }
    }
}
