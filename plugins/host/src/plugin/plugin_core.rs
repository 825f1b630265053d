//! Functionality shared by all plugin classes: calls, faults and statistics.

use std::{
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use dunlin_auth::Principal;
use dunlin_metrics::HistogramSnapshot;
use dunlin_plugin_services::{Cancellation, MetricValue, RateLimiter, Response};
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
    plugin::breaker::{Admission, Breaker},
    plugin::client_breakers::{ClientBreakers, ClientFault, Login},
    plugin::tenant_breakers::TenantBreakers,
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
    /// Breaker for all calls that belong to no tenant.
    breaker: Breaker,
    tenant_breakers: TenantBreakers,
    client_breakers: ClientBreakers,
    login_breakers: ClientBreakers,
    faults: FaultCounts,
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
    /// State of the circuit breakers, without those of single clients: open if one is open, and
    /// closed if all are closed.
    pub breaker_state: BreakerState,
    /// Tenants for which the plugin is paused, sorted by name.
    pub paused_tenants: Vec<String>,
    /// Whether the plugin is paused for calls that belong to no tenant.
    pub is_paused_outside_tenants: bool,
    /// Reason why one of the plugin's key sets could not be fetched the last time.
    pub key_set_failure: Option<String>,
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

/// Origin of a call, which selects its circuit breakers. The default is the broker itself.
#[derive(Clone, Copy, Default)]
pub(crate) struct Caller<'c> {
    pub(crate) client_id: Option<&'c str>,
    pub(crate) login: Option<Login<'c>>,
    pub(crate) tenant: Option<&'c str>,
}

impl<'c> Caller<'c> {
    /// Identifies an authenticated client, by its client ID, login and tenant, as the origin of a
    /// plugin call.
    pub(crate) fn of(principal: &'c Principal) -> Self {
        let address = principal.details().and_then(|details| details.address);
        Caller {
            client_id: Some(principal.client_id()),
            login: Login::new(principal.username(), address),
            tenant: principal.tenant(),
        }
    }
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
            ticker,
            context,
            limits,
            component,
            factory,
            config,
            breaker: Breaker::default(),
            tenant_breakers: TenantBreakers::default(),
            client_breakers: ClientBreakers::default(),
            login_breakers: ClientBreakers::default(),
            faults: FaultCounts::default(),
            fault_log: RateLimiter::new(),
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
        let Some(admissions) = self.admit(caller, called_at) else {
            return TimedAnswer {
                answer: Err(PluginError::BreakerOpen),
                cpu_time: Duration::ZERO,
            };
        };
        let (answer, cpu_time) = self.call_instance(caller.client_id, called_at, time, ask);
        let answer = answer.map_err(|fault| time.mark_oversized_if_request_was_large(fault));
        match &answer {
            Ok(_) => {
                match caller.tenant {
                    Some(tenant) => self
                        .tenant_breakers
                        .record_success(tenant, admissions.shared),
                    None => self.breaker.record_success(admissions.shared),
                }
                if let Some((client_id, admission)) = admissions.client {
                    self.client_breakers.record_success(client_id, admission);
                }
                if let Some((login, admission)) = admissions.login {
                    self.login_breakers.record_success(login, admission);
                }
            }
            Err(fault) => {
                self.record_fault(fault, caller.client_id);
                self.update_breakers(fault.kind, caller.tenant, admissions);
            }
        }
        TimedAnswer {
            answer: answer.map_err(PluginError::Fault),
            cpu_time,
        }
    }

    /// Asks the circuit breakers whether a call may run. Asks the client's breaker first, so that a
    /// paused client doesn't use up the probe of the shared breaker.
    fn admit<'c>(&self, caller: Caller<'c>, now: Instant) -> Option<CircuitBreakerAdmissions<'c>> {
        let client = match caller.client_id {
            Some(id) => Some((id, self.client_breakers.admit(id, now)?)),
            None => None,
        };
        let login = match caller.login {
            Some(login) => Some((login, self.login_breakers.admit(login, now)?)),
            None => None,
        };
        let shared = match caller.tenant {
            Some(tenant) => self.tenant_breakers.admit(tenant, now)?,
            None => self.breaker.admit(now)?,
        };
        Some(CircuitBreakerAdmissions {
            shared,
            login,
            client,
        })
    }

    /// Counts a failed call for the circuit breakers, and logs if one of them opens.
    fn update_breakers(
        &self,
        kind: FaultKind,
        tenant: Option<&str>,
        admissions: CircuitBreakerAdmissions<'_>,
    ) {
        if matches!(kind, FaultKind::Busy | FaultKind::Oversized) {
            return;
        }
        let (plugin, now) = (&*self.context.name, Instant::now());
        let mut is_first = true;
        // A failure to create an instance doesn't count for the client's breaker, because no client
        // can cause it.
        let client = admissions.client.filter(|_| kind != FaultKind::Configure);
        if let Some((client_id, admission)) = client {
            let fault = self
                .client_breakers
                .record_failure(client_id, tenant, admission, now);
            if let ClientFault::Paused(pause) = fault
                && self.fault_log.try_acquire(now)
            {
                warn!(
                    plugin,
                    client_id = logged_id(client_id),
                    "plugin keeps failing for a client, pausing calls for this client for {} s: \
                     meanwhile, its requests to the plugin fail",
                    pause.as_secs()
                );
            }
            is_first = fault == ClientFault::First;
        }
        if let Some((login, admission)) = admissions.login
            && kind != FaultKind::Configure
            && (is_first || admission == Admission::Probe)
        {
            is_first = self.update_login_breaker(login, tenant, admission, now);
        }
        let counts_for_shared = is_first || admissions.shared == Admission::Probe;
        let shared = counts_for_shared.then_some(admissions.shared);
        if let Some(tenant) = tenant {
            self.update_tenant_breaker(tenant, shared, now);
        } else if let Some(admission) = shared
            && let Some(pause) = self.breaker.record_failure(admission, now)
        {
            warn!(
                plugin,
                "plugin keeps failing, pausing calls for {} s: meanwhile, operations that need the plugin are handled \
                 as if it had failed; access checks and filters for the clients of tenants continue",
                pause.as_secs()
            );
        }
    }

    /// Counts a failed call for a login, and logs if this pauses the plugin. Returns whether it is the
    /// first recent fault for the login.
    fn update_login_breaker(
        &self,
        login: Login<'_>,
        tenant: Option<&str>,
        admission: Admission,
        now: Instant,
    ) -> bool {
        let fault = self
            .login_breakers
            .record_failure(login, tenant, admission, now);
        if let ClientFault::Paused(pause) = fault
            && self.fault_log.try_acquire(now)
        {
            warn!(
                plugin = &*self.context.name,
                username = logged_id(login.username),
                address = login.address.map(tracing::field::display),
                "plugin keeps failing for a user at one address, pausing calls for these clients for {} s: \
                 meanwhile, their requests to the plugin fail",
                pause.as_secs()
            );
        }
        fault == ClientFault::First
    }

    /// Counts a failed call for a tenant, and logs if this pauses the plugin.
    fn update_tenant_breaker(&self, tenant: &str, admission: Option<Admission>, now: Instant) {
        let plugin = &*self.context.name;
        let fault = self.tenant_breakers.record_failure(tenant, admission, now);
        if let Some(pause) = fault.pause {
            warn!(
                plugin,
                tenant,
                "plugin keeps failing for a tenant, pausing calls for this tenant for {} s: meanwhile, operations of \
                 the tenant's clients that need the plugin (such as logins, access checks or message filtering) are \
                 handled as if it had failed",
                pause.as_secs()
            );
        }
        if fault.exhausts_budget {
            warn!(
                plugin,
                "plugin keeps failing for many tenants: for up to 1 s, it is not called for tenants whose latest call \
                 failed, and their operations that need the plugin are handled as if it had failed again"
            );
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
        if self.fault_log.try_acquire(Instant::now()) {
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

    /// Returns whether a call that belongs to no tenant would be rejected now.
    pub(crate) fn rejects_calls(&self) -> bool {
        self.breaker.rejects_calls(Instant::now())
    }

    pub(crate) fn status(&self) -> PluginStatus {
        let stats = self.pool.stats();
        let outside_tenants = self.breaker.state();
        let paused = self.tenant_breakers.paused(Instant::now());
        let mut breaker_state = outside_tenants;
        for (_, state) in &paused {
            if breaker_state != BreakerState::Open {
                breaker_state = *state;
            }
        }
        // Behind a proxy, a whole fleet can have the same user name and address.
        if self.login_breakers.has_paused(Instant::now()) {
            breaker_state = BreakerState::Open;
        }
        PluginStatus {
            version: self.component.manifest.version.clone(),
            sha256: self.component.sha256,
            class: W::CLASS,
            was_compiled: self.component.was_compiled,
            breaker_state,
            paused_tenants: paused.into_iter().map(|(name, _)| name).collect(),
            is_paused_outside_tenants: outside_tenants != BreakerState::Closed,
            key_set_failure: self.context.key_sets.fetch_failure(),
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

/// How each circuit breaker has let one plugin call through: as an ordinary call, or as a probe
/// after a pause.
struct CircuitBreakerAdmissions<'c> {
    /// How the call was let through by the circuit breaker that several clients share: the breaker
    /// of the caller's tenant, or the breaker for all calls that belong to no tenant.
    shared: Admission,
    /// Login of the client, and how the circuit breaker of that login has let the call through.
    login: Option<(Login<'c>, Admission)>,
    /// ID of the client that caused the call, and how that client's own circuit breaker has let the
    /// call through.
    client: Option<(&'c str, Admission)>,
}

/// Shortens a client ID or user name for the log.
fn logged_id(client_id: &str) -> &str {
    const MAX_BYTES: usize = 256;
    &client_id[..client_id.floor_char_boundary(MAX_BYTES)]
}

/// Result of calling a plugin for a test case.
pub(crate) struct DryRun<T> {
    pub(crate) answer: Result<T, Fault>,
    pub(crate) elapsed: Duration,
    pub(crate) memory_bytes: usize,
}
