//! Errors in records.

use dunlin_auth::InvalidFilter;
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

/// Record that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum InvalidRecord {
    /// The message of the parser is left out, because it can quote secrets.
    #[error("entry {0:?} is malformed")]
    Malformed(String),
    #[error("unknown entry {0:?}")]
    Unknown(String),
    /// The name of a user, and the problem of its password hash.
    #[error("user {0:?}: {1}")]
    User(String, String),
    #[error("rule {0}: {1}")]
    Rule(u32, RuleError),
    #[error("{0}: {1}")]
    Feed(FeedId, InvalidFeed),
}

impl InvalidRecord {
    /// Returns what the broker does without the record, and how to get rid of it.
    pub fn consequence(&self) -> &'static str {
        match self {
            InvalidRecord::User(..) => {
                "the user cannot log in: set a new password, or delete the user"
            }
            InvalidRecord::Rule(..) => {
                "the rule allows nothing, or denies all topics if it may be a `deny` rule: delete it with `dunlin acl delete`"
            }
            InvalidRecord::Feed(..) => {
                "it keeps its messages, but gets no new ones: declare it again with --replace, or delete it"
            }
            InvalidRecord::Malformed(_) | InvalidRecord::Unknown(_) => {
                "check that all nodes run the same release, then set or delete the object again"
            }
        }
    }
}
