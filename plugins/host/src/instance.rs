//! Running instance of a plugin's component.

pub(crate) mod batch_metadata;
pub(crate) mod call;
pub(crate) mod context;
mod cpu_timer;
pub(crate) mod effects;
pub(crate) mod engine;
mod handles;
pub(crate) mod hashing;
pub(crate) mod imports;
mod memory;
pub(crate) mod network;
mod output;
pub(crate) mod pool;
pub(crate) mod recorded_network;
pub(crate) mod service_failure;
pub(crate) mod sparkplug_payloads;
pub(crate) mod state;
pub(crate) mod ticker;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use dunlin_plugin_services::Cancellation;
use wasmtime::{
    Engine, Store,
    component::{Instance as Linked, InstancePre},
};

use crate::{
    PluginClass,
    bindings::exports::dunlin::plugin::plugin,
    fault::{Fault, FaultKind, shorten},
    instance::{call::Phase, context::PluginContext, state::InstanceState, ticker::Ticker},
    settings::Limits,
};

/// Extra time for the first call to an instance, per MiB of its memory. That call loads the pages
/// that it uses, which takes milliseconds with an interpreter such as Python.
const FIRST_CALL_EXTRA_TIME_PER_MEMORY_MIB: Duration = Duration::from_millis(1);
const MAX_WARM_UP: Duration = Duration::from_millis(16);

/// WIT world that a plugin can implement, with access to the functions that the plugin exports.
pub(crate) trait World: Sized + 'static {
    const CLASS: PluginClass;
    /// Positions of the exported functions in a component.
    type Indices: Send + Sync;
    /// Exported functions of an instance.
    type Guest: Send;

    /// Looks up the exported functions of a component.
    ///
    /// # Errors
    /// If an export is missing.
    fn find_export_indices(linked: &InstancePre<InstanceState>) -> wasmtime::Result<Self::Indices>;

    /// Loads the exported functions of an instance.
    ///
    /// # Errors
    /// If an export has the wrong type.
    fn load_exported_functions(
        indices: &Self::Indices,
        store: &mut Store<InstanceState>,
        instance: &Linked,
    ) -> wasmtime::Result<Self::Guest>;
}

/// Defines the [`World`] of a plugin class, whose bindings are in the module `$exports`.
macro_rules! world {
    ($name:ident, $class:ident, $exports:ident) => {
        pub(crate) struct $name;

        impl $crate::instance::World for $name {
            const CLASS: $crate::PluginClass = $crate::PluginClass::$class;
            type Indices = $exports::GuestIndices;
            type Guest = $exports::Guest;

            fn find_export_indices(
                linked: &wasmtime::component::InstancePre<$crate::instance::state::InstanceState>,
            ) -> wasmtime::Result<Self::Indices> {
                $exports::GuestIndices::new(linked)
            }

            fn load_exported_functions(
                indices: &Self::Indices,
                store: &mut wasmtime::Store<$crate::instance::state::InstanceState>,
                instance: &wasmtime::component::Instance,
            ) -> wasmtime::Result<Self::Guest> {
                indices.load(store, instance)
            }
        }
    };
}
pub(crate) use world;

/// Creates instances of a plugin.
pub(crate) struct InstanceFactory<W: World> {
    linked: InstancePre<InstanceState>,
    plugin: plugin::GuestIndices,
    world: W::Indices,
}

/// Running instance of a plugin, which can answer requests once it is configured.
///
/// Drop the instance after any fault, because its state is then undefined.
pub(crate) struct Instance<W: World> {
    pub(crate) store: Store<InstanceState>,
    pub(crate) guest: W::Guest,
    plugin: plugin::Guest,
    /// Linear memory size above which the instance is dropped instead of reused.
    max_reusable_bytes: usize,
    /// Extra time for the next call. Zero after the first call.
    warm_up: Duration,
}

impl<W: World> InstanceFactory<W> {
    /// Creates a factory for a linked component.
    ///
    /// # Errors
    /// If an export is missing.
    pub(crate) fn new(linked: InstancePre<InstanceState>) -> wasmtime::Result<Self> {
        Ok(InstanceFactory {
            plugin: plugin::GuestIndices::new(&linked)?,
            world: W::find_export_indices(&linked)?,
            linked,
        })
    }

    fn engine(&self) -> &Engine {
        self.linked.engine()
    }

    /// Creates an instance without configuring it.
    ///
    /// # Errors
    /// If the instance pool is full, the guest's start function fails, or an export has the wrong
    /// type.
    pub(crate) fn instantiate(
        &self,
        ticker: &Ticker,
        shared: &Arc<PluginContext>,
        phase: Phase,
        limits: &Limits,
    ) -> Result<Instance<W>, Fault> {
        let state = InstanceState::new(Arc::clone(shared), phase, limits.memory_bytes);
        let mut store = Store::new(self.engine(), state);
        store.limiter(|state| &mut state.memory);
        store.set_hostcall_fuel(limits.answer_bytes);
        store.epoch_deadline_callback(|mut store| Ok(store.data_mut().call.on_epoch_end()));
        let now = Instant::now();
        start_deadline(&mut store, now, now + limits.setup_timeout());
        let running = ticker.track_guest();
        let started = self.linked.instantiate(&mut store).and_then(|instance| {
            let wrong =
                |name: &str| format!("a function of the interface {name} has the wrong type");
            let plugin = self.plugin.load(&mut store, &instance);
            let plugin = plugin.map_err(|error| error.context(wrong("plugin")))?;
            let guest = W::load_exported_functions(&self.world, &mut store, &instance);
            let guest = guest.map_err(|error| error.context(wrong(W::CLASS.as_str())))?;
            Ok((plugin, guest))
        });
        drop(running);
        store.data_mut().flush_output();
        match started {
            Ok((plugin, guest)) => Ok(Instance {
                store,
                guest,
                plugin,
                max_reusable_bytes: limits.memory_bytes,
                warm_up: Duration::ZERO,
            }),
            Err(error) => {
                let refused = store.data().memory.has_refused_growth;
                let fault = Fault::from_error(&error, refused);
                Err(match (fault.kind, refused) {
                    // The plugin hasn't received a request yet, so an invalid answer must be a
                    // setup problem.
                    (FaultKind::InvalidAnswer, true) => {
                        Fault::new(FaultKind::Memory, fault.message)
                    }
                    (FaultKind::InvalidAnswer, false) => {
                        Fault::new(FaultKind::Configure, fault.message)
                    }
                    _ => fault,
                })
            }
        }
    }

    /// Creates and configures an instance.
    ///
    /// # Errors
    /// If the instance cannot start or rejects its configuration.
    pub(crate) fn create(
        &self,
        ticker: &Ticker,
        shared: &Arc<PluginContext>,
        limits: &Limits,
        config: &str,
        cancellation: Option<Cancellation>,
    ) -> Result<Instance<W>, Fault> {
        let mut instance = self.instantiate(ticker, shared, Phase::Serving, limits)?;
        instance.store.data_mut().call.cancellation = cancellation;
        let configured = instance.setup(ticker, limits, |plugin, store| {
            plugin.call_configure(store, config)
        })?;
        if let Err(mut refusal) = configured {
            shorten(&mut refusal, 1_000);
            let description = format!("configuration rejected by the plugin: {refusal}");
            return Err(Fault::new(FaultKind::Configure, description));
        }
        let used = instance.store.data().memory.used_bytes;
        // The instance is reused until it has consumed half of the memory that is still free now.
        instance.max_reusable_bytes = used + limits.memory_bytes.saturating_sub(used) / 2;
        // The number of MiB fits in `u32`, because an instance has at most 256 MiB.
        instance.warm_up =
            (FIRST_CALL_EXTRA_TIME_PER_MEMORY_MIB * (used >> 20) as u32).min(MAX_WARM_UP);
        Ok(instance)
    }
}

impl<W: World> Instance<W> {
    /// Returns the plugin's manifest as JSON text.
    ///
    /// # Errors
    /// If the call fails.
    pub(crate) fn describe(&mut self, ticker: &Ticker, limits: &Limits) -> Result<String, Fault> {
        self.setup(ticker, limits, |plugin, store| plugin.call_describe(store))
    }

    fn setup<T>(
        &mut self,
        ticker: &Ticker,
        limits: &Limits,
        call: impl FnOnce(&plugin::Guest, &mut Store<InstanceState>) -> wasmtime::Result<T>,
    ) -> Result<T, Fault> {
        let now = Instant::now();
        self.set_deadline(now, now + limits.setup_timeout());
        let running = ticker.track_guest();
        let answer = call(&self.plugin, &mut self.store);
        drop(running);
        self.store.data_mut().flush_output();
        answer.map_err(|error| self.fault(&error))
    }

    /// Sets the deadline of the next plugin call and resets the state of the previous call. The
    /// first call after the configuration gets extra time.
    pub(crate) fn set_deadline(&mut self, now: Instant, deadline: Instant) {
        let deadline = deadline + std::mem::take(&mut self.warm_up);
        start_deadline(&mut self.store, now, deadline);
    }

    /// Creates a fault from the error that ended a call to this instance.
    pub(crate) fn fault(&self, error: &wasmtime::Error) -> Fault {
        Fault::from_error(error, self.store.data().memory.has_refused_growth)
    }

    /// Returns whether the instance uses so much memory that a new one should replace it.
    pub(crate) fn uses_too_much_memory_for_reuse(&self) -> bool {
        self.store.data().memory.used_bytes > self.max_reusable_bytes
    }
}

fn start_deadline(store: &mut Store<InstanceState>, now: Instant, deadline: Instant) {
    let state = store.data_mut();
    state.memory.has_refused_growth = false;
    let ticks = state.call.start(now, deadline);
    store.set_epoch_deadline(ticks);
}
