//! Configuration as read from a file, before its values are converted to their types.

use std::path::PathBuf;

use super::diagnostic::Diagnostic;
use super::tree::Node;

/// Untyped configuration, as read from a file.
#[derive(Debug, Default)]
pub struct RawConfig {
    /// Root of the configuration tree. An empty table if there is no configuration file.
    pub root: Node,
    /// Configuration errors found so far.
    pub errors: Vec<Diagnostic>,
    /// Warnings for the operator.
    pub warnings: Vec<Diagnostic>,
    /// Configuration files and directories that were read.
    pub files: Vec<PathBuf>,
    /// Whether the configuration file defines listeners.
    pub defines_listeners: bool,
    /// Whether the configuration file is a mosquitto.conf.
    pub is_mosquitto_conf: bool,
}
