//! Instances of connectors, which the caller owns.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use dunlin_plugin_services::Cancellation;
use wasmtime::Store;

use crate::{
    CallError, Limits,
    bindings::exports::dunlin::plugin::connector::Guest,
    fault::{Fault, FaultKind},
    instance::{Instance, state::InstanceState},
    plugin::{
        connector::{ConnectorPlugin, ConnectorWorld, CountedInstance},
        connector_convert::{
            ConnectorBatch, ConnectorDirection, ConnectorError, GuestAnswer, Outcome, PollLimits,
            Polled, call_deliver, call_poll, clean_reason,
        },
        plugin_core::GuestError,
    },
};

/// Time limit for `close`, unless the plugin's deadline is shorter.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Running instance of a connector. Its calls block the thread until the plugin's deadline at most.
///
/// After [`ConnectorError::Answer`], the instance can be called again. After other errors, its
/// memory is freed and its connections are closed, and all further calls return the same error.
pub struct ConnectorInstance {
    plugin: Arc<ConnectorPlugin>,
    cancellation: Cancellation,
    /// The instance, or the error that ended it.
    running: Result<(Instance<ConnectorWorld>, CountedInstance), ConnectorError>,
}

impl ConnectorPlugin {
    /// Asks a temporary instance whether the plugin supports a direction with its configuration.
    /// The instance cannot use the network.
    ///
    /// # Errors
    /// If the plugin doesn't support the direction or fails. The text is meant for the operator.
    pub fn check(&self, direction: ConnectorDirection) -> Result<(), CallError> {
        let run = self.core.dry_run(Vec::new(), |store, guest| {
            Ok(guest.call_check(store, direction.to_contract())?)
        });
        let answer = run
            .answer
            .map_err(|fault| CallError::CheckFault(fault.to_string()))?;
        answer.map_err(|reason| CallError::Unsupported(clean_reason(reason)))
    }

    /// Creates and configures an instance, without opening it. `cancellation` ends its calls.
    ///
    /// # Errors
    /// If the instance cannot start or rejects its configuration, or on cancellation.
    pub fn instance(
        self: &Arc<Self>,
        cancellation: &Cancellation,
    ) -> Result<ConnectorInstance, ConnectorError> {
        let failed = |fault| self.failure(fault, cancellation);
        let instance = self
            .core
            .new_cancellable_instance(Some(cancellation.clone()));
        let mut instance = instance.map_err(failed)?;
        let max_body_bytes = self.core.limits.memory_bytes / 2;
        let network = self.network.for_instance(max_body_bytes, cancellation);
        let network = network.map_err(|error| failed(Fault::new(FaultKind::Configure, error)))?;
        instance.store.data_mut().network = Some(network);
        instance.store.set_hostcall_fuel(self.max_answer_bytes());
        Ok(ConnectorInstance {
            plugin: Arc::clone(self),
            cancellation: cancellation.clone(),
            running: Ok((instance, self.count_instance())),
        })
    }

    /// Records and converts a fault, unless cancellation has caused it.
    fn failure(&self, fault: Fault, cancellation: &Cancellation) -> ConnectorError {
        if cancellation.is_cancelled() {
            return ConnectorError::Cancelled;
        }
        self.core.record_fault(&fault, None);
        ConnectorError::Fault {
            kind: fault.kind,
            message: fault.message,
        }
    }
}

impl ConnectorInstance {
    /// Lets the plugin connect to the remote system.
    ///
    /// # Errors
    /// If the plugin returns an error or fails, or on cancellation.
    pub fn open(&mut self, direction: ConnectorDirection) -> Result<(), ConnectorError> {
        let name = Arc::clone(&self.plugin.core.context.name);
        self.call(self.deadline(), |store, guest| {
            Ok(guest.call_open(store, &name, direction.to_contract())?)
        })
    }

    /// Sends a batch, and returns one outcome for each message. The caller must ignore the outcomes
    /// for the indexes in `batch.settled`: earlier attempts have already delivered or rejected
    /// those messages.
    ///
    /// # Errors
    /// If the plugin returns an error or fails, or on cancellation.
    pub fn deliver(&mut self, batch: &ConnectorBatch<'_>) -> Result<Vec<Outcome>, ConnectorError> {
        self.call(self.deadline(), |store, guest| {
            call_deliver(store, guest, batch)
        })
    }

    /// Returns the next messages from the remote system. The plugin is asked to wait for half of
    /// its deadline at most, and may return no messages without waiting.
    ///
    /// # Errors
    /// If the plugin returns an error or fails, or on cancellation.
    pub fn poll(&mut self, limits: PollLimits) -> Result<Vec<Polled>, ConnectorError> {
        let limits = PollLimits {
            max_bytes: limits.max_bytes.min(self.plugin.max_batch_bytes()),
            wait: limits.wait.min(self.deadline() / 2),
            ..limits
        };
        self.call(self.deadline(), |store, guest| {
            call_poll(store, guest, limits)
        })
    }

    /// Confirms that all messages from [`poll`](Self::poll) are stored.
    ///
    /// # Errors
    /// If the plugin returns an error or fails, or on cancellation.
    pub fn commit(&mut self) -> Result<(), ConnectorError> {
        self.call(
            self.deadline(),
            |store, guest| Ok(guest.call_commit(store)?),
        )
    }

    /// Returns the size of the instance's memory, which never shrinks. It is 0 after a fault.
    pub fn memory_bytes(&self) -> usize {
        let running = self.running.as_ref();
        running.map_or(0, |(instance, _)| instance.store.data().memory.used_bytes)
    }

    /// Gives the plugin up to 2 s to close its connections, and drops the instance.
    pub fn close(mut self) {
        // Faults are already counted and logged.
        let _ = self.call(self.deadline().min(CLOSE_TIMEOUT), |store, guest| {
            Ok(Ok(guest.call_close(store)?))
        });
    }

    fn deadline(&self) -> Duration {
        self.plugin.core.limits.deadline
    }

    fn call<T>(
        &mut self,
        time_limit: Duration,
        ask: impl FnOnce(&mut Store<InstanceState>, &Guest) -> GuestAnswer<T>,
    ) -> Result<T, ConnectorError> {
        if self.running.is_ok() && self.cancellation.is_cancelled() {
            self.running = Err(ConnectorError::Cancelled);
        }
        let (instance, _) = self.running.as_mut().map_err(|error| error.clone())?;
        let core = &self.plugin.core;
        let start = Instant::now();
        instance.set_deadline(start, start + time_limit);
        let tracked = core.ticker.track_connector();
        let answer = ask(&mut instance.store, &instance.guest);
        drop(tracked);
        instance.store.data_mut().flush_output();
        let network = instance.store.data_mut().network.as_mut();
        let waited = network.map_or(Duration::ZERO, |network| network.take_waiting_time());
        let worked = start.elapsed().saturating_sub(waited);
        self.plugin.call_durations.record_shared(worked);
        let fault = match answer {
            Ok(answer) => return answer.map_err(|text| ConnectorError::Answer(clean_reason(text))),
            Err(GuestError::Wasmtime(error)) => instance
                .fault(&error)
                .with_exceeded_limit_in_message(&Limits {
                    deadline: time_limit,
                    ..core.limits
                }),
            Err(GuestError::InvalidAnswer(description)) => Fault::invalid_answer(description),
        };
        let error = self.plugin.failure(fault, &self.cancellation);
        self.running = Err(error.clone());
        Err(error)
    }
}
