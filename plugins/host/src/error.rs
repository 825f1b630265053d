//! Errors of the host and of its plugins.

use std::{error::Error, io, sync::Arc};

/// Reason why a plugin cannot be loaded. Plugins that are already loaded are not affected.
#[derive(Debug, thiserror::Error)]
#[error("plugin {plugin}: {message}")]
pub struct LoadError {
    /// Plugin name in the configuration.
    pub(crate) plugin: String,
    /// Cause and suggested fix.
    pub(crate) message: String,
}

impl LoadError {
    /// Returns the cause and the suggested fix, without the plugin's name.
    pub fn message(&self) -> &str {
        &self.message
    }
}

/// Reason why the host cannot start.
#[derive(Debug, thiserror::Error)]
pub enum HostError {
    /// Wasmtime cannot be initialized. Contains Wasmtime's error message.
    #[error("cannot initialize WebAssembly: {0}; increase the address space limit (ulimit -v)")]
    Engine(String),
    #[error("cannot start a thread for plugins: {0}")]
    Thread(io::Error),
}

/// Reason why a bridge plugin or a connector has not accepted a call.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    #[error(
        "plugin {0}: the message is too large for the plugin's memory; increase limits.memory in the settings of this \
         plugin"
    )]
    TooLargeToMap(Arc<str>),
    /// A bridge plugin returned an error or failed. Contains its name and a description of the
    /// error.
    #[error("plugin {0}: {1}")]
    Map(Arc<str>, String),
    #[error(
        "the message needs {bytes} bytes, but the connector's memory allows {max_bytes}; increase limits.memory in \
         the settings of this connector"
    )]
    TooLargeToDeliver { bytes: usize, max_bytes: usize },
    #[error("`check` failed: {0}")]
    CheckFault(String),
    /// A connector doesn't support sending or receiving with its configuration. Contains its
    /// reason.
    #[error("{0}")]
    Unsupported(String),
}

/// Reason why the broker drops a message from a plugin.
#[derive(Debug, thiserror::Error)]
pub enum PublishError {
    /// The message violates a limit of the broker.
    #[error(transparent)]
    Invalid(Box<dyn Error + Send + Sync>),
    #[error("the broker is busy")]
    Busy,
}

/// Reason why a test case cannot be run.
#[derive(Debug, thiserror::Error)]
pub enum CaseError {
    /// A line of the test case file is invalid. Contains the line number and the parser's error.
    #[error("line {0}: invalid test case: {1}")]
    Line(usize, String),
    #[error("the test case is for another kind of plugin than {0}")]
    WrongWorld(&'static str),
}
