//! Log settings.

use std::path::PathBuf;

use crate::schema::declare::{choices, section};
use crate::schema::scalar::Scalar;
use crate::schema::tree::Value;

section! {
    /// Log settings.
    pub struct LoggingConfig {
        /// Minimum level of logged events. Use `"debug"` to find out why connections fail before
        /// their CONNECT.
        pub level: LogLevel = LogLevel::Info,
        /// Log format: human-readable text, or one JSON object per line.
        pub format: LogFormat = LogFormat::Text,
        /// Log destination: `"stderr"`, `"stdout"`, `"off"`, or `"file:"` with a path. A reload
        /// reopens the file.
        pub destination: LogDestination = LogDestination::Stderr,
        /// Whether to start each log line with a timestamp. Disable it if your log collector adds
        /// its own.
        pub timestamps: bool = true,
        /// Whether to log when a client connects or disconnects.
        pub connections: bool = true,
    }
}

choices! {
    /// Minimum level of logged events.
    pub enum LogLevel {
        /// Disables the log.
        Off = "off",
        /// Logs only problems that require action.
        Error = "error",
        /// Logs errors and potential problems.
        Warn = "warn",
        /// Logs errors, potential problems and normal operation, such as new connections.
        Info = "info",
        /// Logs the same events as `info`, and details, such as why a connection was closed before
        /// its CONNECT.
        Debug = "debug",
        /// Logs all events.
        Trace = "trace",
    }
}

choices! {
    /// Log format.
    pub enum LogFormat {
        /// Human-readable text.
        Text = "text",
        /// JSON, one object per line.
        Json = "json",
    }
}

/// Log destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogDestination {
    /// Standard error.
    Stderr,
    /// Standard output.
    Stdout,
    /// Disables the log.
    Off,
    /// File to which log lines are appended.
    File(PathBuf),
}

impl Scalar for LogDestination {
    const EXPECTED: &'static str =
        "\"stderr\", \"stdout\", \"off\" or a file, such as \"file:/var/log/dunlin.log\"";

    fn from_text(text: &str) -> Option<Self> {
        match text {
            "stderr" => Some(LogDestination::Stderr),
            "stdout" => Some(LogDestination::Stdout),
            "off" => Some(LogDestination::Off),
            _ => text
                .strip_prefix("file:")
                .filter(|path| !path.is_empty())
                .map(|path| LogDestination::File(path.into())),
        }
    }

    fn to_value(&self) -> Value {
        Value::Text(match self {
            LogDestination::Stderr => "stderr".into(),
            LogDestination::Stdout => "stdout".into(),
            LogDestination::Off => "off".into(),
            LogDestination::File(path) => format!("file:{}", path.display()),
        })
    }
}
