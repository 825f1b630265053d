//! Configuration of the running broker.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use dunlin_api::ErrorCode;
use dunlin_config::effective::RunningConfig;
use dunlin_config::{Config, ConfigRequest, EffectiveLimits, LoadedConfig, wiring};
use tokio::sync::{Mutex, mpsc, oneshot};

use super::reloaded::Reloaded;
use crate::http::reply::{self, Reply};

/// Maximum length in bytes of the error that describes a rejected configuration in the status.
const MAX_REJECTION_BYTES: usize = 400;

/// Configuration of the running broker, and a way to reload it.
pub struct ActiveConfig {
    /// Command-line options that select the configuration.
    pub request: ConfigRequest,
    /// Configuration at startup and after the last reload.
    running: RefCell<Rc<RunningConfig>>,
    /// Effective limits of the current configuration. Detecting them reads a dozen files.
    limits: Cell<EffectiveLimits>,
    /// Error of the last reload, if it was refused.
    rejection: RefCell<Option<String>>,
    /// Whether the broker has started with its last accepted configuration, and has not accepted another one since.
    is_fallback: Cell<bool>,
    /// Sends requests to reload the configuration to the main loop.
    reloads: mpsc::Sender<ReloadRequest>,
    /// Changes since the start that need a restart.
    pending_restart: RefCell<Vec<String>>,
    /// Held while a configuration is checked, so that only one set of new plugins is in memory.
    pub(crate) checking: Mutex<()>,
    /// Held while this node changes the managed settings, so that its changes don't conflict with each other.
    pub(crate) changing: Mutex<()>,
}

/// Request to the main loop.
pub enum ReloadRequest {
    /// Read and apply the configuration file.
    Configuration(ReloadReply),
    /// Load the marked plugin with this name again, with the configuration that is in effect.
    Plugin(String, ReloadReply),
}

/// Sender for the changed keys, or for the error that prevented a reload.
pub type ReloadReply = oneshot::Sender<Result<Reloaded, ReloadError>>;

/// Reason why the configuration was not reloaded.
#[derive(Debug, thiserror::Error)]
pub enum ReloadError {
    /// The broker has refused the new configuration. The text has one line for each problem.
    #[error("{0}")]
    Refused(String),
    #[error("too many reloads are pending")]
    Busy,
    #[error("the broker is stopping")]
    Stopping,
}

impl ActiveConfig {
    /// Stores the configuration with which the broker starts. The main loop receives the requests sent to `reloads`.
    pub fn new(
        request: ConfigRequest,
        loaded: &LoadedConfig,
        reloads: mpsc::Sender<ReloadRequest>,
    ) -> Self {
        let running = RunningConfig {
            at_start: loaded.clone(),
            current: loaded.clone(),
        };
        ActiveConfig {
            request,
            running: RefCell::new(Rc::new(running)),
            limits: Cell::new(wiring::effective_limits(&loaded.config)),
            rejection: RefCell::default(),
            is_fallback: Cell::new(false),
            pending_restart: RefCell::default(),
            checking: Mutex::default(),
            changing: Mutex::default(),
            reloads,
        }
    }

    /// Returns two configurations: the one with which the broker has started, and the current one, which a reload may
    /// have replaced.
    pub fn running(&self) -> Rc<RunningConfig> {
        self.running.borrow().clone()
    }

    /// Stores a reloaded configuration.
    pub fn replace(&self, loaded: &LoadedConfig) {
        let running = RunningConfig {
            at_start: self.running().at_start.clone(),
            current: loaded.clone(),
        };
        let pending = Config::diff(&running.at_start.config, &loaded.config).restart;
        self.pending_restart
            .replace(pending.iter().map(ToString::to_string).collect());
        self.running.replace(Rc::new(running));
        self.limits.set(wiring::effective_limits(&loaded.config));
    }

    /// Returns the limits for this machine, as of the last start or reload.
    pub fn effective_limits(&self) -> EffectiveLimits {
        self.limits.get()
    }

    /// Returns the memory limit of the process, as of the last start or reload.
    pub fn memory_limit_bytes(&self) -> Option<u64> {
        self.limits.get().memory_bytes
    }

    /// Returns the changes since the start that need a restart.
    pub fn pending_restart(&self) -> Vec<String> {
        self.pending_restart.borrow().clone()
    }

    /// Records that the broker has started with its last accepted configuration because of these errors.
    pub fn record_start_with_fallback_config(&self, errors: &str) {
        self.is_fallback.set(true);
        self.set_rejection(Some(errors));
    }

    /// Returns whether the broker runs with the configuration that `--fallback-config` has loaded.
    pub fn is_fallback(&self) -> bool {
        self.is_fallback.get()
    }

    /// Returns the first error of the current configuration, if the broker has refused it.
    pub fn rejection(&self) -> Option<String> {
        self.rejection.borrow().clone()
    }

    /// Records the errors of a refused reload, one per line, or `None` after an accepted one.
    pub fn set_rejection(&self, errors: Option<&str>) {
        if errors.is_none() {
            self.is_fallback.set(false);
        }
        self.rejection.replace(errors.map(|errors| {
            let first = errors.lines().next().unwrap_or("unknown error");
            let first = &first[..first.floor_char_boundary(MAX_REJECTION_BYTES)];
            if self.is_fallback() {
                format!("{first} (started with the last accepted configuration)")
            } else {
                first.to_owned()
            }
        }));
    }

    /// Asks the main loop for a kind of [`ReloadRequest`], and returns the changed keys.
    ///
    /// # Errors
    /// The configuration is invalid, the broker is stopping, or too many reloads are pending.
    pub async fn reload(
        &self,
        kind: impl FnOnce(ReloadReply) -> ReloadRequest,
    ) -> Result<Reloaded, ReloadError> {
        let (sender, outcome) = oneshot::channel();
        self.reloads
            .try_send(kind(sender))
            .or(Err(ReloadError::Busy))?;
        outcome.await.unwrap_or(Err(ReloadError::Stopping))
    }
}

impl From<ReloadError> for Reply {
    fn from(error: ReloadError) -> Reply {
        let code = match error {
            ReloadError::Refused(_) => ErrorCode::InvalidSettings,
            ReloadError::Busy => ErrorCode::Conflict,
            ReloadError::Stopping => ErrorCode::Unavailable,
        };
        reply::error(code, &error.to_string())
    }
}
