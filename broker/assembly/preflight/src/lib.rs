//! Loads and validates the plugins, certificates, users and rules that a configuration refers to, without putting them into
//! effect. A start, a reload, a change of managed settings and `dunlin config check` all use it.
//!
//! The configuration itself is checked by `dunlin-config`. Start reading at [`check_referenced_files`].
#![forbid(unsafe_code)]

use std::cell::RefCell;

use dunlin_auth::AccessPolicy;
use dunlin_bridge_runner::BridgeError;
use dunlin_config::{Config, InvalidConfig};
use dunlin_listeners::{
    AccessFiles, AdminTlsError, ListenerError, Listeners, check_listeners, load_admin_tls,
};
use dunlin_os::blocking::in_background;
use dunlin_plugin_loader::plugins::{PluginError, Plugins};
use dunlin_telemetry::{Collector, TelemetryError};

/// Part of the broker that cannot be set up with a configuration, with the reason.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    #[error(transparent)]
    Plugin(#[from] PluginError),
    #[error(transparent)]
    Listener(#[from] ListenerError),
    #[error(transparent)]
    AdminTls(#[from] AdminTlsError),
    #[error(transparent)]
    AdminToken(InvalidConfig),
    #[error(transparent)]
    Bridge(#[from] BridgeError),
    #[error(transparent)]
    Telemetry(#[from] TelemetryError),
}

/// Loads the plugins, certificates, users and access rules of a configuration, to find their errors. Returns the plugins
/// and the access policy of each listener.
///
/// # Errors
/// A file is invalid or cannot be read.
pub fn check_referenced_files(config: &Config) -> Result<(Plugins, Vec<AccessPolicy>), SetupError> {
    let plugins = Plugins::check(config)?;
    let files = AccessFiles::read(config);
    let policies = check_loaded_files(config, &plugins, &files)?;
    Ok((plugins, policies))
}

/// Loads the plugins, users and access rules of a new configuration on other threads. Reuses those of `listeners` that
/// are unchanged.
///
/// # Errors
/// A file is invalid or cannot be read.
pub async fn load_referenced_files(
    config: &Config,
    listeners: &RefCell<Listeners>,
) -> Result<(Plugins, AccessFiles), SetupError> {
    let running = listeners.borrow().plugins().clone();
    load_with(running, config, listeners).await
}

/// Like [`load_referenced_files`], but for a change of the managed settings that is not accepted yet. New versions of plugins
/// must pass their test cases.
///
/// # Errors
/// A file is invalid or cannot be read.
pub async fn review_referenced_files(
    config: &Config,
    listeners: &RefCell<Listeners>,
) -> Result<(Plugins, AccessFiles), SetupError> {
    let running = listeners.borrow().plugins().clone();
    load_with(running.for_review(), config, listeners).await
}

async fn load_with(
    running: Plugins,
    config: &Config,
    listeners: &RefCell<Listeners>,
) -> Result<(Plugins, AccessFiles), SetupError> {
    let wanted = config.clone();
    let plugins = in_background(move || running.load(&wanted)).await?;
    let files = listeners.borrow().read_files(config);
    Ok((plugins, files.await?))
}

/// Checks that listeners and remote systems could be set up. Returns the access policy of each listener.
///
/// # Errors
/// A file or setting is invalid.
pub fn check_loaded_files(
    config: &Config,
    plugins: &Plugins,
    files: &AccessFiles,
) -> Result<Vec<AccessPolicy>, SetupError> {
    let policies = check_listeners(config, plugins, files)?;
    load_admin_tls(config)?;
    let tokens = config.admin.check_token_files();
    tokens.map_err(SetupError::AdminToken)?;
    dunlin_bridge_runner::prepare(config, plugins, files, 0, None)?;
    Collector::from_config(&config.opentelemetry)?;
    Ok(policies)
}
