//! Plugin settings from the broker's configuration.

use std::{
    fmt,
    io::ErrorKind,
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use dunlin_plugin_services::{KeySetSettings, KeySource, OutboundProxy, TlsFiles};
use serde_json::Value;

use crate::{Builtin, PluginClass};

/// Factor for the default time limits that bound computation. On 32-bit systems, Wasmtime interprets
/// plugins instead of compiling them to machine code.
pub(crate) const SLOWDOWN: u32 = if cfg!(target_pointer_width = "64") {
    1
} else {
    20
};

/// Settings of a plugin.
#[derive(Clone, Debug, PartialEq)]
pub struct PluginSettings {
    /// Path of the plugin's WebAssembly component.
    pub path: PathBuf,
    /// Component to load instead of the file. With it, `path` only names the plugin in messages.
    pub builtin: Option<Builtin>,
    /// Required SHA-256 of the component file, if set.
    pub sha256: Option<[u8; 32]>,
    /// JSON object for the plugin's `configure` function. Must match the schema in its manifest.
    pub config: Value,
    /// Granted imports. `log`, `metrics` and `clock` need no grant.
    pub grants: Grants,
    /// Key sets for `crypto.verify-token`.
    pub key_sets: Vec<KeySetSettings>,
    /// Authorities and client certificate for TCP connections, HTTP requests and the URLs of key sets.
    pub tls: TlsFiles,
    /// Proxy for TCP connections, HTTP requests and the URLs of key sets.
    pub proxy: Option<OutboundProxy>,
    /// Limits that differ from the defaults of the plugin's class.
    pub limits: LimitSettings,
    /// Action for messages for which a filter plugin fails.
    pub on_failure: OnFailure,
    /// Whether the plugin is loaded to map the messages of a bridge, instead of filtering published messages. Only
    /// matters for a component that can do both (WIT world `filter-bridge-plugin`).
    pub is_mapper: bool,
    /// Whether the plugin is only compared with another one. Its requests to the broker are then discarded, and other
    /// plugins never wait for its password hashes.
    pub is_shadow: bool,
    /// File of test cases that the plugin must pass to be loaded, at most 16 MiB.
    pub cases: Option<PathBuf>,
    /// Whether a test case that fails because its token has expired only causes a warning.
    pub skips_expired_cases: bool,
}

impl PluginSettings {
    /// Creates settings without configuration and grants.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        PluginSettings {
            path: path.into(),
            builtin: None,
            sha256: None,
            config: Value::Object(serde_json::Map::new()),
            grants: Grants::default(),
            key_sets: Vec::new(),
            tls: TlsFiles::default(),
            proxy: None,
            limits: LimitSettings::default(),
            on_failure: OnFailure::default(),
            is_mapper: false,
            is_shadow: false,
            cases: None,
            skips_expired_cases: false,
        }
    }

    /// Returns whether the plugin or one of its key sets can open connections.
    pub fn uses_network(&self) -> bool {
        !self.grants.http.is_empty() || !self.grants.tcp.is_empty() || self.fetches_keys()
    }

    /// Returns whether one of the key sets has a URL.
    pub(crate) fn fetches_keys(&self) -> bool {
        let has_url = |set: &KeySetSettings| matches!(set.source, KeySource::Url(_));
        self.key_sets.iter().any(has_url)
    }
}

/// Imports granted to a plugin. None are granted by default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Grants {
    /// Whether the plugin may generate random bytes.
    pub random: bool,
    /// Whether the plugin may verify passwords and tokens, and compute HMACs.
    pub crypto: bool,
    /// Whether the plugin may publish messages, disconnect clients and invalidate cached answers.
    pub broker: bool,
    /// Origins to which the plugin may send HTTP requests. If the list is empty, it may send none.
    pub http: Vec<String>,
    /// Hosts and ports to which the plugin may connect, such as `*.example.com:9092-9094`.
    pub tcp: Vec<String>,
}

/// Action for messages for which a filter plugin fails. Messages that are too large for the plugin
/// only pass if they are on its [observed topics](crate::Manifest::observed_topics).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnFailure {
    /// If the plugin fails, accept the message if its topic is among the manifest's observed topics, on which the
    /// plugin never changes or drops messages. Reject all other messages, and those whose acknowledgement would promise
    /// derived messages.
    #[default]
    Auto,
    /// Reject the message.
    Refuse,
    /// Accept the message without filtering it.
    Pass,
}

/// Configured limits. `None` selects the default of the plugin's class, which its manifest may raise.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LimitSettings {
    /// Memory per plugin instance, see [`Limits::memory_bytes`].
    pub memory_bytes: Option<usize>,
    /// Time limit for a plugin call, see [`Limits::deadline`].
    pub deadline: Option<Duration>,
    /// Maximum number of plugin instances, see [`Limits::instances`].
    pub instances: Option<usize>,
    /// Maximum size of a plugin's answer, see [`Limits::answer_bytes`].
    pub answer_bytes: Option<usize>,
}

/// Resource limits of a plugin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Linear memory per instance: 64 KiB to 256 MiB. The default is 128 MiB for connectors and
    /// 16 MiB for other plugins.
    pub memory_bytes: usize,
    /// Time limit for a plugin call: 1 ms to 60 s. The host then interrupts the plugin, usually
    /// within 2 ms, or 100 ms for connectors. For plugins that run inline, only CPU time counts.
    ///
    /// The default is 60 s for connectors, 5 s for auth plugins, 50 ms for bridge plugins, and 1 ms
    /// for ACL and filter plugins. Large messages get a multiple of it: one deadline per 256 KiB
    /// for bridge plugins, and one per 8 KiB for filter plugins, or more if they derive messages.
    /// Built-in filters get 10 ms, and one deadline per KiB up to 100 KiB.
    pub deadline: Duration,
    /// Maximum number of instances, from 1 to 128. They are created on demand.
    ///
    /// The default is 16 for auth plugins and 1 for bridge plugins. ACL and filter plugins get one
    /// per CPU, but at least 4. Connectors ignore the limit: they have one instance per direction.
    pub instances: usize,
    /// Maximum size of a plugin's answer, and of the arguments when the plugin calls a host
    /// function: 4 KiB to 16 MiB, 1 MiB by default.
    ///
    /// Answers of bridge plugins may additionally take twice the size of their batch. Connectors
    /// may additionally use `memory_bytes`.
    pub answer_bytes: usize,
}

impl Limits {
    /// Minimum and maximum of [`memory_bytes`](Self::memory_bytes).
    pub const MEMORY_BYTES_RANGE: (usize, usize) = (64 << 10, 256 << 20);
    /// Minimum and maximum of [`deadline`](Self::deadline).
    pub const DEADLINE_RANGE: (Duration, Duration) =
        (Duration::from_millis(1), Duration::from_secs(60));
    /// Minimum and maximum of [`instances`](Self::instances).
    pub const INSTANCES_RANGE: (usize, usize) = (1, 128);
    const ANSWER_BYTES_RANGE: (usize, usize) = (4 << 10, 16 << 20);

    /// Returns the default limits of a plugin class.
    pub fn for_class(class: PluginClass) -> Self {
        // One worker runs per CPU, and all of them may call the plugin at the same time.
        let cpus = || thread::available_parallelism().map_or(1, usize::from);
        let (deadline, instances) = match class {
            PluginClass::Auth => (Duration::from_secs(5), 16),
            PluginClass::Acl | PluginClass::Filter => (
                Duration::from_millis(1) * SLOWDOWN,
                cpus().clamp(4, Self::INSTANCES_RANGE.1),
            ),
            PluginClass::Bridge => (Duration::from_millis(50) * SLOWDOWN, 1),
            PluginClass::Connector => (Duration::from_secs(60), 2),
        };
        Limits {
            memory_bytes: if class == PluginClass::Connector {
                128 << 20
            } else {
                16 << 20
            },
            deadline,
            instances,
            answer_bytes: 1 << 20,
        }
    }

    /// Combines the configured limits with the defaults of the plugin class.
    ///
    /// # Errors
    /// If a limit is out of range.
    pub(crate) fn from_settings(
        class: PluginClass,
        settings: &LimitSettings,
    ) -> Result<Self, String> {
        let default = Limits::for_class(class);
        Ok(Limits {
            memory_bytes: check_range(
                "memory",
                settings.memory_bytes.unwrap_or(default.memory_bytes),
                Self::MEMORY_BYTES_RANGE,
            )?,
            deadline: check_range(
                "deadline",
                settings.deadline.unwrap_or(default.deadline),
                Self::DEADLINE_RANGE,
            )?,
            instances: check_range(
                "instances",
                settings.instances.unwrap_or(default.instances),
                Self::INSTANCES_RANGE,
            )?,
            answer_bytes: check_range(
                "answer_bytes",
                settings.answer_bytes.unwrap_or(default.answer_bytes),
                Self::ANSWER_BYTES_RANGE,
            )?,
        })
    }

    /// Returns the time limit for creating and for configuring a plugin instance: that of a call,
    /// but at least 250 ms, or more if plugins are interpreted.
    pub(crate) fn setup_timeout(&self) -> Duration {
        const MIN_SETUP_TIMEOUT: Duration = Duration::from_millis(250);
        self.deadline.max(MIN_SETUP_TIMEOUT * SLOWDOWN)
    }
}

/// Reads a complete file that the settings name.
///
/// # Errors
/// If the file cannot be read or is larger than `max_bytes`.
pub(crate) fn read_file(path: &Path, max_bytes: u64) -> Result<Vec<u8>, String> {
    dunlin_os::file::read(path, max_bytes).map_err(|error| match error.kind() {
        ErrorKind::FileTooLarge => format!("{}: {error}", path.display()),
        _ => format!("{}: cannot read file: {error}", path.display()),
    })
}

fn check_range<T: PartialOrd + fmt::Debug>(
    name: &str,
    value: T,
    (min, max): (T, T),
) -> Result<T, String> {
    if value >= min && value <= max {
        Ok(value)
    } else {
        Err(format!(
            "limits.{name} is {value:?}, must be between {min:?} and {max:?}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_limits_default_to_those_of_the_class() {
        let settings = LimitSettings {
            instances: Some(7),
            ..Default::default()
        };
        let limits = Limits::from_settings(PluginClass::Acl, &settings).expect("within bounds");
        assert_eq!(
            limits,
            Limits {
                instances: 7,
                ..Limits::for_class(PluginClass::Acl)
            }
        );
        assert_eq!(limits.deadline, Duration::from_millis(1));
        assert_eq!(
            Limits::for_class(PluginClass::Auth).deadline,
            Duration::from_secs(5)
        );
    }

    #[test]
    fn errors_name_the_limit_that_is_out_of_range() {
        for (settings, name) in [
            (
                LimitSettings {
                    memory_bytes: Some(1 << 30),
                    ..Default::default()
                },
                "limits.memory",
            ),
            (
                LimitSettings {
                    deadline: Some(Duration::ZERO),
                    ..Default::default()
                },
                "limits.deadline",
            ),
            (
                LimitSettings {
                    instances: Some(0),
                    ..Default::default()
                },
                "limits.instances",
            ),
            (
                LimitSettings {
                    answer_bytes: Some(1),
                    ..Default::default()
                },
                "limits.answer_bytes",
            ),
        ] {
            let error =
                Limits::from_settings(PluginClass::Auth, &settings).expect_err("out of bounds");
            assert!(error.starts_with(name), "{error}");
        }
    }
}
