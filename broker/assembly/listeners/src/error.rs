//! Error of setting up listeners.

use std::io;
use std::path::PathBuf;

use dunlin_auth::{FileError, HashError};
use dunlin_net::{BindError, ListenAddress, SettingsError};
use tokio::task::JoinError;

/// Reason why a listener cannot be opened, or its users and rules cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum ListenerError {
    #[error("listener {0}: {1}")]
    Resolve(dunlin_config::ListenAddress, io::Error),
    #[error("listener {0}: {1}")]
    Transport(String, SettingsError),
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The port belongs to an inherited socket with this other address.
    #[error(
        "{0}; systemd's .socket unit already listens on this port with the address {1}: set the listener's `address` \
         to {1}, or change the unit"
    )]
    Inherited(Box<BindError>, ListenAddress),
    /// A reload has failed with the first error, and reopening the previous listener has failed with the second.
    #[error("{0}; cannot reopen the previous listener: {1}; restart the broker")]
    Reopen(Box<Self>, Box<Self>),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(
        "{0}: internal error: a listener needs this password or ACL file, but it was not loaded with the \
         configuration; reload the configuration"
    )]
    UnknownFile(PathBuf),
    #[error("cannot read the password and ACL files: {0}")]
    ReadFiles(JoinError),
    #[error(transparent)]
    Hash(#[from] HashError),
    /// Messages of all invalid listeners, without repetitions.
    #[error("{}", .0.join("\n"))]
    Several(Vec<String>),
}
