//! Translates a mosquitto.conf to a configuration that works within the restrictions of the service. Changes no files.

use std::net::{Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

use dunlin_config::mosquitto::lines;
use dunlin_config::mosquitto::stored_state::StoredState;
use dunlin_config::print::to_toml_with_addresses;
use dunlin_config::{Config, Diagnostic, ListenAddress, LogDestination, load};
use dunlin_preflight::check_referenced_files;
use dunlin_text::printable::printable;

use super::copies::Copies;
use super::layout::Layout;
use crate::error::Result;

/// Directives whose warnings are omitted, because the service or the migration fulfils their purpose.
const REPLACED_DIRECTIVES: [&str; 10] = [
    "autosave_interval",
    "autosave_on_changes",
    "local_clientid",
    "log_dest",
    "log_facility",
    "persistence",
    "persistence_file",
    "pid_file",
    "retained_persistence",
    "user",
];

/// Directory in which the service can create unix sockets.
const RUNTIME_DIRECTORY: &str = "/run/dunlin";
/// Port of `dunlin.socket`.
const SOCKET_UNIT_PORT: u16 = 1883;

/// Validated plan of a migration from Mosquitto: the configuration and files to write.
pub struct Plan {
    /// Path of the mosquitto.conf.
    pub source: PathBuf,
    /// Configuration of the service.
    pub config: Config,
    /// Text of the configuration file. It contains no secrets.
    pub toml: String,
    pub copies: Copies,
    pub state: StoredState,
    /// Settings that work differently in Dunlin or not at all.
    pub warnings: Vec<String>,
    /// Settings that the service does not need, for display.
    pub omitted: Vec<&'static str>,
    /// Whether a listener has the address of `dunlin.socket`. Otherwise that unit must be off, because it would occupy
    /// the port or accept clients that no listener serves.
    pub uses_socket_unit: bool,
}

impl Plan {
    /// Reads and validates a mosquitto.conf and all files that it refers to.
    ///
    /// # Errors
    /// A file cannot be read, is invalid, or needs a feature that Dunlin does not have.
    pub fn new(source: &Path, layout: &Layout) -> Result<Plan> {
        let loaded = load::load_mosquitto_conf(source.to_owned())?;
        let warnings = loaded
            .warnings
            .iter()
            .filter(|warning| !is_about_replaced_directive(warning));
        let mut warnings: Vec<_> = warnings.map(Diagnostic::to_string).collect();
        let mut config = loaded.config;
        check_referenced_files(&config)?;

        config.data_dir = layout.data_dir();
        let omitted = omit_process_files(&mut config);
        move_unix_sockets(&mut config, layout, &mut warnings);
        let copies = Copies::collect(&mut config, layout)?;
        let uses_socket_unit = uses_socket_unit(&config);
        let toml =
            header_comments(source, &warnings, uses_socket_unit) + &to_toml_with_addresses(&config);
        load::from_toml(&toml)?;
        Ok(Plan {
            source: source.to_owned(),
            state: StoredState::of(&lines::read(source).lines),
            config,
            toml,
            copies,
            warnings,
            omitted,
            uses_socket_unit,
        })
    }
}

fn is_about_replaced_directive(warning: &Diagnostic) -> bool {
    let mut directives = REPLACED_DIRECTIVES.iter();
    directives.any(|name| warning.origin.is_directive(name))
}

/// Removes the PID file and the log file, which the service may not write. Returns their descriptions.
fn omit_process_files(config: &mut Config) -> Vec<&'static str> {
    let mut omitted = Vec::new();
    if config.pid_file.take().is_some() {
        omitted.push("PID file");
    }
    if matches!(config.logging.destination, LogDestination::File(_)) {
        config.logging.destination = LogDestination::Stderr;
        omitted.push("log file");
    }
    omitted
}

fn move_unix_sockets(config: &mut Config, layout: &Layout, warnings: &mut Vec<String>) {
    for listener in &mut config.listeners {
        if let ListenAddress::Unix(path) = &mut listener.address {
            let name = path.file_name().unwrap_or_default();
            let moved = layout.path(RUNTIME_DIRECTORY).join(name);
            warnings.push(format!(
                "the unix socket {} is now {}; change its clients, and add their users to the group dunlin",
                path.display(),
                moved.display()
            ));
            *path = moved;
        }
    }
}

fn uses_socket_unit(config: &Config) -> bool {
    let address = SocketAddr::from((Ipv6Addr::UNSPECIFIED, SOCKET_UNIT_PORT));
    let mut listeners = config.listeners.iter();
    listeners
        .any(|listener| listener.address == ListenAddress::Socket(address) && !listener.ipv6_only)
}

/// Returns the comments at the top of the configuration file.
fn header_comments(source: &Path, warnings: &[String], uses_socket_unit: bool) -> String {
    let mut lines = vec![
        format!("Migrated from {}.", source.display()),
        "Run `dunlin config reference` for all keys. The broker applies changes automatically, and logs errors.".into(),
    ];
    if uses_socket_unit {
        lines.push(
            "If you change the address [::]:1883, also run: sudo systemctl disable --now dunlin.socket".into(),
        );
    }
    lines.extend(
        warnings
            .iter()
            .map(|warning| format!("Not migrated: {warning}")),
    );
    let lines = lines.iter().map(|line| format!("# {}\n", printable(line)));
    lines.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_socket_unit_is_used_only_for_its_own_address() {
        for (text, expected) in [
            ("listener 8883\nlistener 1883", true),
            ("", false),
            ("listener 1883 127.0.0.1", false),
            ("listener 1883 0.0.0.0\nlistener 1883 ::", false),
            ("listener 1884", false),
        ] {
            let config = load::from_mosquitto(text).expect("valid file").config;
            assert_eq!(uses_socket_unit(&config), expected, "{text}");
        }
    }
}
