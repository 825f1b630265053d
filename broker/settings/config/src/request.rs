//! Command line options that determine the configuration.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use crate::Config;

/// Configuration file of the installed service.
pub const INSTALLED_CONFIG: &str = if cfg!(windows) {
    r"C:\ProgramData\dunlin\dunlin.toml"
} else {
    "/etc/dunlin/dunlin.toml"
};

/// Command line options that determine the configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfigRequest {
    /// Configuration file to load, if there is one.
    pub source: ConfigSource,
    /// All environment variables, as returned by [`std::env::vars_os`].
    pub variables: Vec<(OsString, OsString)>,
    /// Values of `-p`: ports to listen on if no listener is configured.
    pub ports: Vec<u16>,
    /// Whether `-v` was given, which sets the log level to `debug`.
    pub verbose: bool,
    /// Command line options that each set one configuration key: name of the option, key and value.
    pub key_options: Vec<(&'static str, &'static str, String)>,
    /// Whether this process is a failover instance (`--stand-in`), which serves the sessions of a
    /// failed node. It uses the configuration of the broker on its machine.
    pub is_failover: bool,
    /// Whether the broker starts with its last accepted configuration if this one is invalid (`--fallback-config`).
    pub allows_fallback: bool,
}

impl ConfigRequest {
    /// Returns the command line options with which another `dunlin` command uses this configuration
    /// and data directory.
    pub fn to_arguments(&self, config: &Config) -> String {
        let file = match &self.source {
            ConfigSource::Defaults | ConfigSource::Embedded(_) => None,
            ConfigSource::Toml(path) => Some(format!("--config {}", path.display())),
            ConfigSource::Mosquitto(path) => Some(format!("--mosquitto-conf {}", path.display())),
        };
        let mut options = self.key_options.iter().map(|(option, ..)| *option);
        let data_dir = file.is_none() || options.any(|option| option == "--data-dir");
        let data_dir = data_dir.then(|| format!("--data-dir {}", config.data_dir.display()));
        let all: Vec<_> = file.into_iter().chain(data_dir).collect();
        all.join(" ")
    }

    /// Returns the command that starts a broker with this configuration and data directory.
    pub fn start_command(&self, config: &Config) -> String {
        let options = self.to_arguments(config);
        let is_installed = options == format!("--config {INSTALLED_CONFIG}");
        if is_installed && cfg!(target_os = "linux") {
            "sudo systemctl start dunlin".into()
        } else if is_installed && cfg!(windows) {
            "net start dunlin".into()
        } else {
            format!("dunlin serve {options}")
        }
    }
}

/// Source of a configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ConfigSource {
    /// No file: only defaults, environment variables and the command line.
    #[default]
    Defaults,
    /// TOML file.
    Toml(PathBuf),
    /// Mosquitto configuration file.
    Mosquitto(PathBuf),
    /// TOML text of a broker inside another program. Unless the text says otherwise, this broker listens on a free
    /// loopback port, has no admin address, and stores nothing on disk.
    Embedded(String),
}

impl ConfigSource {
    /// Returns the path of the configuration file, if there is one.
    pub fn path(&self) -> Option<&Path> {
        match self {
            ConfigSource::Defaults | ConfigSource::Embedded(_) => None,
            ConfigSource::Toml(path) | ConfigSource::Mosquitto(path) => Some(path),
        }
    }
}
