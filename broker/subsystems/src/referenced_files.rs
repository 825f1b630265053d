//! Validates the files that a configuration refers to, without starting the broker.

use dunlin_auth::AccessPolicy;
use dunlin_config::Config;

use crate::bridges::{self, BridgeError};
use crate::plugins::{PluginError, Plugins};
use crate::telemetry::{Collector, TelemetryError};
use crate::wiring::{AccessFiles, AdminTlsError, ListenerError, check_listeners, load_admin_tls};

/// Subsystem that cannot be set up with a configuration, with the reason.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    #[error(transparent)]
    Plugin(#[from] PluginError),
    #[error(transparent)]
    Listener(#[from] ListenerError),
    #[error(transparent)]
    AdminTls(#[from] AdminTlsError),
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
    let policies = check_listeners(config, &plugins, &files)?;
    load_admin_tls(config)?;
    bridges::prepare(config, &plugins, &files, 0, None)?;
    Collector::from_config(&config.opentelemetry)?;
    Ok((plugins, policies))
}
