//! Options of `dunlin import-mosquitto`.

use std::path::PathBuf;

use clap::Args;

/// Options of `dunlin import-mosquitto`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
pub struct ImportOptions {
    /// A mosquitto.conf, the mosquitto.db of a stopped Mosquitto, or a dynamic-security.json,
    /// which is converted to the new files `users` and `acl` in the current directory [default with
    /// --install: /etc/mosquitto/mosquitto.conf]
    #[arg(required_unless_present_any = ["install", "undo"])]
    pub file: Option<PathBuf>,
    /// Replace the Mosquitto service with the Dunlin service of the Debian package, with all
    /// settings, sessions and messages
    #[arg(long, conflicts_with_all = ["data_dir", "mosquitto_conf"])]
    pub install: bool,
    /// Return to Mosquitto after --install
    #[arg(long, conflicts_with_all = ["file", "install", "data_dir", "mosquitto_conf"])]
    pub undo: bool,
    /// New data directory for the sessions and retained messages of a mosquitto.db
    #[arg(long, value_name = "DIRECTORY", default_value = "dunlin-data")]
    pub data_dir: PathBuf,
    /// The mosquitto.conf with the bridges whose queues are in the mosquitto.db [default: the one
    /// next to the mosquitto.db, or /etc/mosquitto/mosquitto.conf if it names the mosquitto.db]
    #[arg(long, value_name = "FILE")]
    pub mosquitto_conf: Option<PathBuf>,
    /// Directory that replaces / in the paths of the package and of systemctl, for tests
    #[arg(long, value_name = "DIRECTORY", hide = true)]
    pub root: Option<PathBuf>,
}
