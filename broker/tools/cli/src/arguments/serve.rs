//! Options that select the configuration of a broker.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;
use dunlin_config::{ConfigRequest, ConfigSource};

use super::hidden_token;

/// Environment variable with the path of the configuration file, used if no option sets it.
pub const CONFIG_VARIABLE: &str = "DUNLIN_CONFIG";

/// Environment variable that has the effect of `--fallback-config` if it is `true` or `1`.
const FALLBACK_VARIABLE: &str = "DUNLIN_FALLBACK_CONFIG";

/// Options that select the configuration of a broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
pub struct ServeOptions {
    /// Configuration file in TOML; can also be set with the variable DUNLIN_CONFIG
    #[arg(short, long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Mosquitto configuration file to use instead of a TOML file
    #[arg(long, value_name = "FILE", conflicts_with = "config")]
    mosquitto_conf: Option<PathBuf>,
    /// Start with the last accepted configuration if the current one is invalid; can also be set with
    /// DUNLIN_FALLBACK_CONFIG=true
    #[arg(long)]
    fallback_config: bool,
    /// Listen on this port if the configuration defines no listeners; can be repeated
    #[arg(short, long = "port", value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    port: Vec<u16>,
    /// Enable debug logging
    #[arg(short, long)]
    verbose: bool,
    /// Data directory
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: Option<String>,
    /// Join an existing cluster through the member at this address; requires a new data directory
    #[arg(long, value_name = "HOST:PORT")]
    join: Option<String>,
    /// File with the join token of the cluster
    #[arg(long, value_name = "FILE")]
    token_file: Option<String>,
    /// Join token; use a file or the variable DUNLIN__CLUSTER__TOKEN to hide it from other users
    #[arg(
        long,
        value_name = "TOKEN",
        requires = "join",
        conflicts_with = "token_file"
    )]
    token: Option<String>,
    /// Run as failover instance, which serves the sessions of a failed node from the replica in
    /// this directory. Started by the node itself.
    #[arg(long, value_name = "DIRECTORY", hide = true)]
    stand_in: Option<String>,
}

impl ServeOptions {
    /// Converts the options to a request to load the configuration. `variables` is the whole
    /// environment.
    pub fn into_request(
        self,
        variables: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> ConfigRequest {
        let variables: Vec<_> = variables.into_iter().collect();
        let named = variables.iter().find(|(name, _)| name == CONFIG_VARIABLE);
        let named = named.map(|(_, path)| ConfigSource::Toml(path.into()));
        let source = match (self.config, self.mosquitto_conf) {
            (Some(path), _) => ConfigSource::Toml(path),
            (None, Some(path)) => ConfigSource::Mosquitto(path),
            (None, None) => named.unwrap_or(ConfigSource::Defaults),
        };
        let token = self
            .token
            .map(|token| hidden_token::resolve_token(token, &variables));
        let allows_fallback = self.fallback_config
            || variables.iter().any(|(name, value)| {
                name == FALLBACK_VARIABLE && (value == "true" || value == "1")
            });
        ConfigRequest {
            source,
            allows_fallback,
            variables,
            ports: self.port,
            verbose: self.verbose,
            is_failover: self.stand_in.is_some(),
            key_options: [
                ("--data-dir", "data_dir", self.data_dir),
                ("--join", "cluster.join.0", self.join),
                ("--token", "cluster.token", token),
                ("--token-file", "cluster.token_file", self.token_file),
                // `--stand-in` overrides `--data-dir`, because later entries of this list take
                // precedence.
                ("--stand-in", "data_dir", self.stand_in),
            ]
            .into_iter()
            .filter_map(|(option, key, value)| Some((option, key, value?)))
            .collect(),
        }
    }
}
