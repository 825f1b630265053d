//! Choice of the configuration at startup, and `--fallback-config`.

use dunlin_config::{AcceptedConfig, ConfigRequest, FileCopies, LoadedConfig};
use dunlin_preflight::check_referenced_files;
use tokio::task::spawn_blocking;

use crate::error::Error;

/// Configuration with which a broker starts.
pub struct InitialConfig {
    pub loaded: LoadedConfig,
    /// Copy to save once the broker has started. `None` without `--fallback-config`.
    pub accepted: Option<AcceptedConfig>,
    /// Errors in the configuration files, one per line, if they were rejected and `loaded` is the saved copy of the
    /// last valid configuration. `None` if the configuration files are in use.
    pub rejection: Option<String>,
}

impl InitialConfig {
    /// Loads the configuration. With `--fallback-config`, replaces an invalid one with the last accepted one, whose files
    /// are then kept in `copies`.
    ///
    /// # Errors
    /// The configuration is invalid, and there is no replacement.
    pub fn load(request: &ConfigRequest, copies: &mut FileCopies) -> Result<Self, Error> {
        let loaded = dunlin_config::load(request).map_err(Error::Config);
        if !request.allows_fallback {
            return loaded.map(InitialConfig::from);
        }
        let saved = AcceptedConfig::find(request);
        let current = loaded.and_then(|loaded| {
            let accepted = AcceptedConfig::capture(&loaded, &loaded.config.data_dir);
            // Check files such as certificates and plugins now, while falling back is still possible. Skip this if the
            // saved fallback configuration is missing or identical, because it couldn't help, and the check loads every
            // plugin an extra time.
            if saved.as_ref().is_ok_and(|saved| *saved != accepted) {
                check_referenced_files(&loaded.config)?;
            }
            Ok(InitialConfig {
                accepted: Some(accepted),
                ..loaded.into()
            })
        });
        current.or_else(|errors| {
            let fallback = saved.and_then(|saved| Ok((saved.load(request, copies)?, saved)));
            let rejection = Some(errors.to_string());
            let (loaded, saved) =
                fallback.map_err(|cause| Error::NoFallback(errors.into(), cause))?;
            Ok(InitialConfig {
                loaded,
                accepted: Some(saved),
                rejection,
            })
        })
    }

    /// Logs the warnings of the configuration, or the errors that have caused the fallback to the last accepted one.
    pub fn log_problems(&self) {
        for warning in &self.loaded.warnings {
            tracing::warn!("{warning}");
        }
        for problem in self.rejection.iter().flat_map(|errors| errors.lines()) {
            tracing::error!(
                "invalid configuration, starting with the last accepted one until this is corrected: {problem}"
            );
        }
    }
}

impl From<LoadedConfig> for InitialConfig {
    fn from(loaded: LoadedConfig) -> Self {
        InitialConfig {
            loaded,
            accepted: None,
            rejection: None,
        }
    }
}

/// Saves a configuration that the broker has accepted, for its next start.
pub async fn save(accepted: AcceptedConfig) {
    let write = move || {
        if let Err(error) = accepted.save() {
            tracing::warn!(
                path = %accepted.path().display(),
                %error,
                "cannot save a copy of the running configuration; if the configuration is invalid at the next start, \
                 --fallback-config will use an older copy, or fail if there is none"
            );
        }
    };
    // The task only fails if the runtime stops.
    let _ = spawn_blocking(write).await;
}
