//! Certificate and key of the admin address.

use dunlin_config::Config;
use dunlin_net::{SettingsError, Tls};

use crate::sockets::tls_settings;

/// Reason why a file of `admin.tls` cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("admin.{0}")]
pub struct AdminTlsError(SettingsError);

/// Loads the files of `admin.tls`. Returns `None` if the admin address serves plain HTTP.
///
/// # Errors
/// A file cannot be read or is invalid.
pub fn load_admin_tls(config: &Config) -> Result<Option<Tls>, AdminTlsError> {
    let settings = config.admin.listener_tls();
    let loaded = settings.map(|tls| Tls::load(&tls_settings(&tls)));
    loaded.transpose().map_err(AdminTlsError)
}
