//! Options of the commands that find out why a client or a message was refused.

use clap::Args;

/// Filter for the entries that `dunlin drops` lists.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct DropFilter {
    /// Only entries with this text in the client ID, user name or address
    #[arg(long, value_name = "TEXT")]
    pub client: Option<String>,
    /// Only entries with this text in the reason, such as "denied" or "password"
    #[arg(long, value_name = "TEXT")]
    pub reason: Option<String>,
    /// Only entries of the node with this name
    #[arg(long)]
    pub node: Option<String>,
    /// Maximum number of entries, newest first
    #[arg(long, value_name = "COUNT")]
    pub limit: Option<String>,
}

/// Client and topic that `dunlin explain` checks.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct ExplainQuestion {
    /// Client ID; with --user, it may be left out and is then the user name
    client: String,
    /// Topic, as used by the client
    #[arg(required_unless_present = "user")]
    topic: Option<String>,
    /// Check receiving instead of publishing: whether the client would get messages on the topic, or may consume
    /// $queue/NAME or $stream/NAME
    #[arg(long)]
    pub receive: bool,
    /// Assume a client with this user name; the client needs no existing session
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,
    /// Assume a client on the listener with this name [default with --user: the first]
    #[arg(long, value_name = "NAME")]
    pub listener: Option<String>,
}

impl ExplainQuestion {
    /// Returns the client ID and the topic.
    pub fn client_and_topic(&self) -> (&str, &str) {
        match &self.topic {
            Some(topic) => (&self.client, topic),
            // With `--user`, the client ID may be omitted and defaults to the user name. The only positional argument
            // is then the topic, but clap puts it into the first positional field, `client`.
            None => (self.user.as_deref().unwrap_or_default(), &self.client),
        }
    }
}
