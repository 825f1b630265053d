//! WebAssembly host, shared by all plugins of a process.

pub(crate) mod inspect;
pub(crate) mod load;

use std::{path::PathBuf, sync::Arc, thread};

use crate::{
    Broker, HostError, LoadError, Plugin, PluginSettings,
    component::{cache::CodeCache, compiler::Compiler},
    host::load::Runtime,
    instance::{engine::new_engine, hashing::HashingSemaphore, ticker::Ticker},
};

/// Settings of a [`Host`].
#[derive(Clone)]
pub struct HostSettings {
    /// Directory for compiled code. Created if missing, but its parent must exist. If it is `None`
    /// or unusable, the host only remembers the code of the last component.
    pub code_cache: Option<PathBuf>,
    /// Functions of the broker that plugins may call.
    pub broker: Arc<dyn Broker>,
}

/// Loads and runs plugins.
///
/// Create only one per process, because it reserves address space for all plugins.
#[derive(Clone)]
pub struct Host(Arc<Runtime>);

impl Host {
    /// Creates a plugin host.
    ///
    /// # Errors
    /// If the system doesn't grant enough address space or a thread.
    pub fn new(settings: HostSettings) -> Result<Self, HostError> {
        let engine = new_engine()?;
        let cache = match settings.code_cache.as_deref().map(CodeCache::open) {
            Some(Err(error)) => {
                tracing::warn!(
                    error,
                    "cannot use the cache of compiled plugins, compiling them at each start"
                );
                None
            }
            opened => opened.and_then(Result::ok),
        };
        let ticker = Ticker::start(&engine).map_err(HostError::Thread)?;
        let cpus = thread::available_parallelism().map_or(1, usize::from);
        Ok(Host(Arc::new(Runtime {
            ticker: Arc::new(ticker),
            broker: settings.broker,
            hashing: Arc::new(HashingSemaphore::new(cpus.div_ceil(2))),
            compiler: Compiler::new(cache),
            engine,
        })))
    }

    /// Loads and configures a plugin and replays its test cases.
    ///
    /// `name` identifies the plugin in logs, metrics and errors. Blocks while the component
    /// compiles, which takes seconds for a large component that isn't cached.
    ///
    /// # Errors
    /// If the component or its settings are invalid, or a test case fails. The error names the
    /// cause and the fix.
    pub fn load(&self, name: &str, settings: &PluginSettings) -> Result<Plugin, LoadError> {
        load::load(&self.0, name, settings).map_err(|message| LoadError {
            plugin: name.into(),
            message,
        })
    }
}
