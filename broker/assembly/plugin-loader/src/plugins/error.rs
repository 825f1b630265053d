//! Error of loading and testing plugins.

use std::path::PathBuf;

use dunlin_config::Diagnostic;
use dunlin_config::schema::text_file::{ReadError, SecretError};

/// Reason why a plugin cannot be loaded, or fails a check.
#[derive(Debug, thiserror::Error)]
pub enum PluginError {
    #[error(
        "this dunlin was built without plugin support, for example by the quick build `cargo start`; on a 64-bit \
         system, you get all features with `cargo install --locked --path broker/server`"
    )]
    NotBuilt,
    /// No built-in plugin has the name that follows `builtin:`. Contains that name and advice for the operator.
    #[error("no built-in plugin is named {0:?}; {1}")]
    UnknownBuiltin(String, String),
    /// Kind and name of the section that has the problem, such as `connector` and `kafka`.
    #[error("{0} {1}: {2}")]
    Section(&'static str, String, Box<Self>),
    /// File of `dunlin plugin check` or `test` that has the problem.
    #[error("{0}: {1}")]
    File(PathBuf, Box<Self>),
    /// Problem with the value of a key, the key, and the file that contains the value.
    #[error("{0} (the value of {1} is read from {2}, so correct it in that file)")]
    ValueFromFile(Box<Self>, String, PathBuf),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Settings(#[from] Diagnostic),
    #[error(transparent)]
    Secret(#[from] SecretError),
    #[error("invalid JSON: {0}")]
    Json(String),
    #[error(
        "key set {0} has no source of keys: set one of `url`, `file`, `secret` or `secret_file`"
    )]
    NoKeySource(String),
    #[error("the secret of key set {0} is not valid Base64: correct it, or remove `base64`")]
    SecretNotBase64(String),
    #[cfg(feature = "plugins")]
    #[error(transparent)]
    Host(#[from] dunlin_plugins::HostError),
    #[cfg(feature = "plugins")]
    #[error(transparent)]
    Load(#[from] dunlin_plugins::LoadError),
    #[cfg(feature = "plugins")]
    #[error("{}", .0.message())]
    Inspect(dunlin_plugins::LoadError),
    #[error(
        "the plugin uses grants (permissions for broker services) that its manifest doesn't declare: {0}; add them to \
         `grants` in the manifest"
    )]
    UndeclaredGrants(String),
    #[error("this plugin is a connector; configure it in [[connectors]]")]
    IsConnector,
    #[error("{0} is no connector, its class is {1}; configure it in [[plugins]]")]
    NotConnector(PathBuf, &'static str),
    #[cfg(feature = "plugins")]
    #[error(
        "the connector's setting {0} is set, but the plugin cannot transfer messages in that direction: {1}"
    )]
    Direction(&'static str, dunlin_plugins::CallError),
    #[error(
        "setting `map`: plugin {0} is not a bridge plugin; name a plugin of the class `bridge`, which transforms \
         forwarded messages"
    )]
    NotMapper(String),
    #[error("setting `map`: no plugin is named {0:?}; use the name of an entry in [[plugins]]")]
    UnknownMapper(String),
    #[error(
        "setting `shadows`: this plugin has the class {class}, and plugin {active} has the class {active_class}; both \
         must be auth plugins, or both ACL plugins"
    )]
    ShadowClass {
        class: &'static str,
        active: String,
        active_class: &'static str,
    },
    #[error("cannot start a thread for the shadow plugin: {0}")]
    ShadowThread(std::io::Error),
    #[cfg(feature = "plugins")]
    #[error(transparent)]
    Cases(#[from] dunlin_plugins::CaseError),
    #[cfg(feature = "plugins")]
    #[error("{0}: {1}")]
    Case(String, dunlin_plugins::CaseError),
    #[error(
        "{failed} of {total} cases failed; fix the plugin, or update the cases if they describe an earlier version of it"
    )]
    CasesFailed { failed: usize, total: usize },
}
