//! Replaces the `install` module on systems without systemd.

use std::path::Path;

use crate::error::{Result, bail};

/// Usual path of Mosquitto's configuration.
pub const MOSQUITTO_CONF: &str = if cfg!(windows) {
    r"C:\Program Files\mosquitto\mosquitto.conf"
} else {
    "/opt/homebrew/etc/mosquitto/mosquitto.conf"
};

pub fn install(_file: Option<&Path>, root: Option<&Path>) -> Result<String> {
    undo(root)
}

pub fn undo(_root: Option<&Path>) -> Result<String> {
    bail!(
        "--install and --undo replace a systemd service, and need Linux; here, import mosquitto.conf and mosquitto.db \
         one by one"
    )
}
