//! Functionality shared by all plugin classes: calls, faults and statistics.

use std::{
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use dunlin_metrics::HistogramSnapshot;
use dunlin_plugin_services::{Cancellation, MetricValue, RateLimiter, Response};
use parking_lot::Mutex;
use tracing::warn;
use wasmtime::Store;

use crate::{
    BreakerState, Limits, Manifest, PluginClass,
    component::cache::CodeInUse,
    fault::{Fault, FaultCounts, FaultKind},
    instance::{
        Instance, InstanceFactory, World, context::PluginContext, pool::Pool, state::InstanceState,
        ticker::Ticker,
    },
    plugin::breakers::{Breakers, Caller, logged_id},
    plugin::fault_streaks::FaultStreaks,
    plugin::outages::{Applicant, Evidence, Outages},
};

/// Loaded plugin, with everything that plugins of all classes have in common. `W` is its WIT world.
pub(crate) struct PluginCore<W: World> {
    pub(crate) ticker: Arc<Ticker>,
    pub(crate) context: Arc<PluginContext>,
    pub(crate) limits: Limits,
    pub(crate) component: ComponentInfo,
    factory: InstanceFactory<W>,
    /// Configuration of the plugin as JSON text.
    config: String,
    pool: Pool<W>,
    breakers: Breakers,
    faults: FaultCounts,
    fault_streaks: FaultStreaks,
    /// Availability for logins. Only auth plugins have outages.
    outages: Mutex<Outages>,
    fault_log: RateLimiter,
}

/// Manifest and origin of a plugin's component.
#[derive(Debug)]
pub(crate) struct ComponentInfo {
    pub(crate) manifest: Manifest,
    pub(crate) sha256: [u8; 32],
    /// `true` if the component was compiled while the plugin was loaded, `false` if its machine
    /// code came from the cache.
    pub(crate) was_compiled: bool,
    /// Keeps the machine code in the cache while the plugin is loaded.
    pub(crate) _code_in_use: Option<CodeInUse>,
}

/// State of a plugin and its statistics since it was loaded.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PluginStatus {
    /// Version from the manifest.
    pub version: String,
    /// SHA-256 of the component file.
    pub sha256: [u8; 32],
    /// Class of the plugin.
    pub class: PluginClass,
    /// `true` if the component was compiled while the plugin was loaded, `false` if its machine
    /// code came from the cache.
    pub was_compiled: bool,
    /// State of the circuit breakers, without those of single client IDs: open if one is open or a login
    /// is paused, and closed if all are closed.
    pub breaker_state: BreakerState,
    /// Tenants for which the plugin is paused, sorted by name.
    pub paused_tenants: Vec<String>,
    /// Whether the plugin is paused for calls that belong to no tenant.
    pub is_paused_outside_tenants: bool,
    /// Reason why one of the plugin's key sets could not be fetched the last time.
    pub key_set_failure: Option<String>,
    /// Latest fault, if the plugin keeps failing. Unlike the state of the breakers, it lasts between two pauses.
    pub recurring_fault: Option<String>,
    /// Cause of the latest failure, if an auth plugin or its service is unavailable for most logins. Faults don't count.
    pub login_outage: Option<String>,
    /// Number of calls that reached an instance of the plugin.
    pub calls: u64,
    /// Number of faults of each kind, including kinds that haven't occurred.
    pub faults: Vec<(FaultKind, u64)>,
    /// Current number of instances, idle or busy.
    pub instances: usize,
    /// Linear memory of all instances.
    pub memory_bytes: usize,
    /// Number of log lines dropped by the rate limit.
    pub log_lines_dropped: u64,
    /// Counters and gauges set by the plugin.
    pub metrics: Vec<(String, MetricValue)>,
    /// Total duration of all calls. The durations of a connector's calls don't include the time
    /// that it waits for the network.
    pub busy_time: Duration,
    /// Histogram of call durations.
    pub call_durations: HistogramSnapshot,
}

/// Reason why a plugin returned no valid answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PluginError {
    /// The plugin was not called, because a circuit breaker of the caller is open.
    #[error("the plugin is paused, because it keeps failing")]
    BreakerOpen,
    /// The call failed, or no instance was available for it.
    #[error("{0}")]
    Fault(Fault),
}

/// Error of a call to a plugin instance.
#[derive(Debug)]
pub(crate) enum GuestError {
    /// The plugin trapped, or wasmtime could not decode its answer.
    Wasmtime(wasmtime::Error),
    /// The plugin's answer violates the plugin API.
    InvalidAnswer(String),
}

impl From<wasmtime::Error> for GuestError {
    fn from(error: wasmtime::Error) -> Self {
        Self::Wasmtime(error)
    }
}

/// Time limit of a plugin call.
#[derive(Clone, Copy, Debug)]
pub(crate) enum TimeLimit {
    /// Time limit as a multiple of the plugin's configured deadline.
    Deadlines(u32),
    /// Time limit as a multiple of the plugin's configured deadline, for a large request. If the
    /// plugin runs out of time or memory, the size of the request is blamed, so the circuit
    /// breakers don't count the fault.
    LargeRequest(u32),
    /// Time at which the call must end, set by the caller.
    Until(Instant),
}

impl TimeLimit {
    fn call_must_end_at(self, call_start: Instant, deadline: Duration) -> Instant {
        match self {
            TimeLimit::Deadlines(times) | TimeLimit::LargeRequest(times) => {
                call_start + deadline * times
            }
            TimeLimit::Until(end) => end,
        }
    }

    /// Changes the kind of a deadline, memory or answer fault to `Oversized` if the failed request
    /// was large.
    ///
    /// Clients choose the size of a request. If a plugin fails although it got extra time, the size
    /// is probably the cause, so the fault must not open the circuit breaker.
    fn mark_oversized_if_request_was_large(self, fault: Fault) -> Fault {
        let is_large = matches!(self, TimeLimit::LargeRequest(_));
        match fault.kind {
            FaultKind::Deadline | FaultKind::Memory | FaultKind::InvalidAnswer if is_large => {
                Fault::new(FaultKind::Oversized, fault.message)
            }
            _ => fault,
        }
    }
}

/// Answer of a plugin, and the CPU time of the call.
pub(crate) struct TimedAnswer<T> {
    pub(crate) answer: Result<T, PluginError>,
    pub(crate) cpu_time: Duration,
}

impl<W: World> PluginCore<W> {
    pub(crate) fn new(
        ticker: Arc<Ticker>,
        context: Arc<PluginContext>,
        limits: Limits,
        component: ComponentInfo,
        factory: InstanceFactory<W>,
        config: String,
    ) -> Result<Self, Fault> {
        let first = factory.create(&ticker, &context, &limits, &config, None)?;
        Ok(PluginCore {
            pool: Pool::new(limits.instances, first),
            breakers: Breakers::new(&context.name),
            ticker,
            context,
            limits,
            component,
            factory,
            config,
            faults: FaultCounts::default(),
            fault_streaks: FaultStreaks::default(),
            outages: Mutex::default(),
            fault_log: RateLimiter::default(),
        })
    }

    /// Calls the plugin. Uses an idle instance or creates a new one, and waits if all instances are
    /// busy and no more are allowed.
    pub(crate) fn call<T>(
        &self,
        caller: Caller<'_>,
        time: TimeLimit,
        ask: impl FnOnce(&mut Store<InstanceState>, &W::Guest) -> Result<T, GuestError>,
    ) -> TimedAnswer<T> {
        let called_at = Instant::now();
        let Some(admissions) = self.breakers.admit(caller, called_at) else {
            return TimedAnswer {
                answer: Err(PluginError::BreakerOpen),
                cpu_time: Duration::ZERO,
            };
        };
        let (answer, cpu_time) = self.call_instance(caller.client_id, called_at, time, ask);
        let answer = answer.map_err(|fault| time.mark_oversized_if_request_was_large(fault));
        match &answer {
            Ok(_) => {
                self.breakers.record_success(admissions);
                self.fault_streaks.record_success();
            }
            Err(fault) => {
                self.record_fault(fault, caller.client_id);
                let now = Instant::now();
                self.breakers
                    .record_failure(fault.kind, admissions, &self.fault_log, now);
                if !fault.kind.is_caused_by_load() {
                    let is_paused = || self.breakers.status(now).state != BreakerState::Closed;
                    self.fault_streaks.record_failed_call(is_paused, now);
                }
            }
        }
        TimedAnswer {
            answer: answer.map_err(PluginError::Fault),
            cpu_time,
        }
    }

    fn call_instance<T>(
        &self,
        client_id: Option<&str>,
        called_at: Instant,
        time: TimeLimit,
        ask: impl FnOnce(&mut Store<InstanceState>, &W::Guest) -> Result<T, GuestError>,
    ) -> (Result<T, Fault>, Duration) {
        let mut had_to_wait = false;
        let wait_deadline = || {
            had_to_wait = true;
            time.call_must_end_at(called_at, self.limits.deadline)
        };
        let Some(mut checkout) = self.pool.acquire(wait_deadline) else {
            let description = format!(
                "all {} instances were busy (limits.instances)",
                self.limits.instances
            );
            return (
                Err(Fault::new(FaultKind::Busy, description)),
                Duration::ZERO,
            );
        };
        let instance = match &mut checkout.instance {
            Some(instance) => instance,
            None => match self.new_instance() {
                Ok(new_instance) => {
                    had_to_wait = true;
                    checkout.instance.insert(Box::new(new_instance))
                }
                Err(fault) => return (Err(fault), Duration::ZERO),
            },
        };
        // Waiting for a plugin instance or creating one doesn't count as call time.
        let call_start = if had_to_wait {
            Instant::now()
        } else {
            called_at
        };
        let end = time.call_must_end_at(call_start, self.limits.deadline);
        instance.set_deadline(call_start, end);
        let running = self.ticker.track_guest();
        let answer = ask(&mut instance.store, &instance.guest);
        drop(running);
        instance.store.data_mut().flush_output();
        let ended = Instant::now();
        let cpu_time = instance.store.data().call.cpu_time(ended);
        let mut effects = std::mem::take(&mut instance.store.data_mut().effects);
        let answer = answer.map_err(|error| match error {
            GuestError::Wasmtime(error) => instance
                .fault(&error)
                .with_exceeded_limit_in_message(&self.limits),
            GuestError::InvalidAnswer(description) => Fault::invalid_answer(description),
        });
        if answer.is_err() || instance.uses_too_much_memory_for_reuse() {
            checkout.instance = None;
        }
        checkout.call_duration = Some(ended - call_start);
        drop(checkout);
        if answer.is_ok() {
            effects.execute(&self.context.name, client_id, &*self.context.broker);
        }
        (answer, cpu_time)
    }

    /// Drops the instance that was created when the plugin was loaded, if it is idle.
    pub(crate) fn drop_first_instance(&self) {
        if let Some(mut checkout) = self.pool.acquire(Instant::now) {
            checkout.instance = None;
        }
    }

    /// Returns the manifest of a configured instance as JSON text.
    pub(crate) fn describe_configured(&self) -> Result<String, Fault> {
        let mut instance = self.new_instance()?;
        // Raises the size limit for the answer, because the manifest may repeat parts of the
        // configuration.
        instance
            .store
            .set_hostcall_fuel(self.limits.answer_bytes + self.config.len());
        instance.describe(&self.ticker, &self.limits)
    }

    /// Creates and configures a new instance of the plugin.
    pub(crate) fn new_instance(&self) -> Result<Instance<W>, Fault> {
        self.new_cancellable_instance(None)
    }

    /// Creates and configures an instance whose calls end on `cancellation`.
    pub(crate) fn new_cancellable_instance(
        &self,
        cancellation: Option<Cancellation>,
    ) -> Result<Instance<W>, Fault> {
        self.factory.create(
            &self.ticker,
            &self.context,
            &self.limits,
            &self.config,
            cancellation,
        )
    }

    /// Creates a new instance and calls it for a test case. Doesn't update call and fault
    /// statistics, or execute the plugin's messages and disconnects.
    ///
    /// `http` contains the recorded responses to the plugin's HTTP requests.
    pub(crate) fn dry_run<T>(
        &self,
        http: Vec<Response>,
        ask: impl FnOnce(&mut Store<InstanceState>, &W::Guest) -> Result<T, GuestError>,
    ) -> DryRun<T> {
        let mut instance = match self.new_instance() {
            Ok(instance) => instance,
            Err(fault) => {
                return DryRun {
                    answer: Err(fault),
                    elapsed: Duration::ZERO,
                    memory_bytes: 0,
                };
            }
        };
        instance.store.data_mut().recorded_responses = Some(http.into());
        instance.store.data_mut().output.recorded_errors = Some(Vec::new());
        let call_start = Instant::now();
        instance.set_deadline(call_start, call_start + self.limits.deadline);
        let running = self.ticker.track_guest();
        let answer = ask(&mut instance.store, &instance.guest);
        drop(running);
        let elapsed = call_start.elapsed();
        let state = instance.store.data_mut();
        state.flush_output();
        let errors = state.output.recorded_errors.take().unwrap_or_default();
        DryRun {
            elapsed,
            answer: answer.map_err(|error| match error {
                GuestError::Wasmtime(error) => instance
                    .fault(&error)
                    .with_exceeded_limit_in_message(&self.limits)
                    .with_standard_error(&errors),
                GuestError::InvalidAnswer(description) => Fault::invalid_answer(description),
            }),
            memory_bytes: instance.store.data().memory.used_bytes,
        }
    }

    /// Counts and logs a fault, without affecting the circuit breakers. `client_id` is the client
    /// that caused the call, if any.
    pub(crate) fn record_fault(&self, fault: &Fault, client_id: Option<&str>) {
        self.faults.add(fault.kind);
        let now = Instant::now();
        // A service that hangs keeps all instances busy, which is part of its outage.
        if fault.kind != FaultKind::Busy || self.outages.lock().cause(now).is_none() {
            self.fault_streaks.record_fault(fault, client_id, now);
        }
        if self.fault_log.try_acquire(now) {
            warn!(
                plugin = &*self.context.name,
                client_id = client_id.map(logged_id),
                kind = %fault.kind,
                error = fault.message,
                "plugin call failed"
            );
        }
    }

    /// Counts a message that was accepted unfiltered because the plugin is paused. Doesn't log,
    /// because the start of the pause was logged.
    pub(crate) fn count_skipped_call(&self) {
        self.faults.add(FaultKind::Paused);
    }

    /// Records that a plugin call failed because no instance or thread was available.
    pub(crate) fn record_busy(&self, description: &str) -> PluginError {
        let fault = Fault::new(FaultKind::Busy, description);
        self.record_fault(&fault, None);
        PluginError::Fault(fault)
    }

    /// Records what a login shows about the availability of an auth plugin.
    pub(super) fn record_login(&self, client: Applicant, evidence: Evidence) {
        self.outages.lock().record(client, evidence, Instant::now());
    }

    /// Returns whether a call that belongs to no tenant would be rejected now.
    pub(crate) fn rejects_calls(&self) -> bool {
        self.breakers.rejects_calls(Instant::now())
    }

    pub(crate) fn status(&self) -> PluginStatus {
        let stats = self.pool.stats();
        let now = Instant::now();
        let breakers = self.breakers.status(now);
        let login_outage = self.outages.lock().cause(now).map(str::to_owned);
        PluginStatus {
            version: self.component.manifest.version.clone(),
            sha256: self.component.sha256,
            class: W::CLASS,
            was_compiled: self.component.was_compiled,
            breaker_state: breakers.state,
            paused_tenants: breakers.paused_tenants,
            is_paused_outside_tenants: breakers.is_paused_outside_tenants,
            key_set_failure: self.context.key_sets.fetch_failure(),
            recurring_fault: self.fault_streaks.recurring_fault(now),
            login_outage,
            calls: stats.call_durations.count(),
            busy_time: Duration::from_secs_f64(stats.call_durations.sum_seconds()),
            call_durations: stats.call_durations,
            faults: self.faults.read(),
            instances: stats.instances,
            memory_bytes: self.context.memory_bytes.load(Ordering::Relaxed),
            log_lines_dropped: self.context.log_limit.dropped(),
            metrics: self.context.metrics.snapshot(),
        }
    }
}

/// Result of calling a plugin for a test case.
pub(crate) struct DryRun<T> {
    pub(crate) answer: Result<T, Fault>,
    pub(crate) elapsed: Duration,
    pub(crate) memory_bytes: usize,
}
