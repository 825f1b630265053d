//! Errors of loading and storing the managed users and rules.

use std::io;
use std::path::PathBuf;

use dunlin_auth::{InvalidFilter, ManagedError};
use dunlin_config::InvalidFeed;
use dunlin_queues::FeedId;

/// Reason why a record is not a valid rule.
#[derive(Debug, thiserror::Error)]
pub enum RuleError {
    #[error("clients: this field of the rule must be \"user\", \"anonymous\" or \"all\"")]
    Clients,
    #[error("user: required if the rule's field `clients` has the value \"user\"")]
    MissingUser,
    #[error("user: only allowed if the rule's field `clients` has the value \"user\"")]
    UnexpectedUser,
    #[error("access: must be one of the values \"read\", \"write\", \"readwrite\" or \"deny\"")]
    Access,
    #[error("topic: {0}")]
    Topic(#[from] InvalidFilter),
}

/// Reason why stored users and rules cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DocumentError {
    #[error(transparent)]
    Read(#[from] io::Error),
    #[error("entry {0:?}: {1}")]
    Entry(String, serde_json::Error),
    #[error("unknown entry {0:?}")]
    UnknownEntry(String),
    #[error("rule {0}: {1}")]
    Rule(u32, RuleError),
    #[error("{0}: {1}")]
    Feed(FeedId, InvalidFeed),
    #[error(transparent)]
    Compile(#[from] ManagedError),
}

/// Error in the stored users and rules, with the place where they are stored.
#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    /// The file is invalid, as found by a check of the configuration.
    #[error("{0}: {1}")]
    Check(PathBuf, DocumentError),
    /// The file cannot be loaded at startup.
    #[error(
        "{0}: cannot read the managed users and rules: {1}; remove access.json.copy if it exists, then restore access.json from a backup, or delete it to start without them and without the managed settings, queues and bans"
    )]
    Load(PathBuf, DocumentError),
    #[error("invalid users or rules in the metadata log: {0}")]
    Log(DocumentError),
}
