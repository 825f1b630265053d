//! Record of whether `/metrics` needs a token, for the next start.
//!
//! A node that waits for a majority serves metrics before it can know whether clients have to log in.

use std::fs;
use std::io::ErrorKind;

use dunlin_config::{Config, StoreKind};
use dunlin_os::private;
use dunlin_process::local_token;

/// Empty file in the data directory, which exists while `/metrics` needs no token.
const FILE: &str = "open-metrics";

/// Records whether `/metrics` needs no token.
pub fn record(config: &Config, is_open: bool) {
    if config.store != StoreKind::Disk {
        return;
    }
    let path = config.data_dir.join(FILE);
    let result = if is_open {
        private::open_or_create(&path).map(drop)
    } else {
        fs::remove_file(&path)
    };
    if let Err(error) = result
        && error.kind() != ErrorKind::NotFound
    {
        tracing::warn!(path = %path.display(), %error, "cannot record whether metrics need a token during the next start");
    }
}

/// Returns whether `/metrics` needs no token while the broker starts.
pub fn is_open_during_start(config: &Config) -> bool {
    let admin = &config.admin;
    let is_loopback = admin
        .address
        .is_some_and(|address| address.ip().is_loopback());
    // A data directory without a token has never had logins.
    let was_open = config.data_dir.join(FILE).exists()
        || local_token::read_saved_admin_token(&config.data_dir).is_none();
    is_loopback
        && was_open
        && config.store == StoreKind::Disk
        && admin.all_tokens().is_empty()
        && admin.oidc.is_none()
}
