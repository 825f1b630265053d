//! Interface that the configuration of each kind of remote system implements.

use std::path::PathBuf;
use std::sync::Arc;

use dunlin_bridge::{ConnectorPlugin, SystemSettings};
use dunlin_net::client::OutboundProxy;
use dunlin_router::Partitioning;

use crate::schema::checker::Checker;
use crate::schema::text_file::SecretError;
use crate::sections::feeds::{InvalidFeed, invalid, parse_key, partitioning};
use crate::sections::limits::WhenFull;

/// Default length of the queue of a connector or webhook, if there is no store on disk.
pub const DEFAULT_QUEUED_MESSAGES: u32 = 2_000_000;
/// Bytes that a message in flight is assumed to need in addition to its payload.
const MESSAGE_OVERHEAD_BYTES: u64 = 1024;

/// Configuration keys that bridges, webhooks and connectors have in common. The macro `remote_systems!` implements this
/// trait.
pub trait CommonKeys {
    /// Returns the name of the remote system, which is unique among all kinds.
    fn name(&self) -> &str;

    /// Returns the user name to which the local ACL file applies.
    fn local_username(&self) -> Option<&String>;

    /// Returns the name of the plugin that transforms messages.
    fn map(&self) -> Option<&String>;

    /// Returns the topic on which skipped messages are published.
    fn dead_letter_topic(&self) -> Option<&String>;
}

/// Configuration of a remote system. Each kind implements this trait for its section of the configuration.
pub trait SystemConfig: CommonKeys {
    /// Returns the name of the kind, such as `webhook`.
    fn kind(&self) -> &'static str;

    /// Returns the address of the remote system for display, without secrets.
    fn address(&self) -> String;

    /// Returns the files that the configuration refers to. If one of them changes, the remote system is restarted.
    fn referenced_files(&self) -> Vec<PathBuf>;

    /// Returns the limits of the session in this broker, or `None` if those of ordinary clients apply.
    fn session_limits(&self) -> Option<SessionLimits> {
        None
    }

    /// Returns what happens when the remote system's queue is full, or `None` if `limits.when_full` applies.
    fn when_full(&self) -> Option<WhenFull>;

    /// Returns how the messages for the remote system are divided into partitions.
    ///
    /// # Errors
    /// The key is invalid, or other settings don't work with partitions.
    fn partitioning(&self) -> Result<Partitioning, InvalidFeed> {
        Ok(Partitioning::NONE)
    }

    /// Checks the configuration for missing and contradicting keys. `path` is the path of its section, such as
    /// `webhooks[0]`. The name has already been checked.
    fn check(&self, path: &str, checker: &mut Checker<'_>);

    /// Masks secrets in keys that aren't declared as secret, so that the configuration can be displayed.
    fn mask(&mut self) {}

    /// Converts the configuration into the settings of the bridge crate. `packet_bytes` is `limits.packet_size`.
    ///
    /// # Errors
    /// A referenced file or environment variable cannot be read, or the kind is not part of this build.
    fn settings(
        &self,
        plugins: &dyn ConnectorPlugins,
        packet_bytes: u64,
        proxy: Option<&OutboundProxy>,
    ) -> Result<Box<dyn SystemSettings>, SystemError>;
}

/// The loaded plugins of connectors.
pub trait ConnectorPlugins {
    /// Returns the plugin of the connector with this name.
    ///
    /// # Errors
    /// The plugin is not loaded.
    fn connector(&self, name: &str) -> Result<Arc<dyn ConnectorPlugin>, SystemError>;
}

/// Limits of a remote system's session in this broker that replace those of ordinary clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionLimits {
    /// Maximum number of queued messages, or `None` for [`DEFAULT_QUEUED_MESSAGES`].
    pub queued_messages: Option<u32>,
    /// Maximum bytes of queued messages, or `None` for a share of the broker's memory.
    pub queued_bytes: Option<u64>,
    /// Whether QoS 0 messages are queued and stored like all others.
    pub keep_qos_0: bool,
    /// Limit for the bytes of messages that this broker has passed to the webhook or connector and that aren't
    /// acknowledged yet. This broker sets no limit for the number of these messages.
    pub inflight_bytes: u32,
}

/// Returns [`SessionLimits::inflight_bytes`] for a remote system with these limits for a batch.
pub fn inflight_byte_limit_for_batches(batch_messages: u16, batch_bytes: u64) -> u32 {
    let batch = batch_bytes + u64::from(batch_messages) * MESSAGE_OVERHEAD_BYTES;
    // One batch is being delivered while the next one arrives.
    u32::try_from(2 * batch).unwrap_or(u32::MAX)
}

/// Converts the keys `partitions` and `key` of a webhook or connector.
pub(super) fn system_partitioning(
    count: u16,
    key: &str,
    topics: &[String],
) -> Result<Partitioning, InvalidFeed> {
    if count > 1 && topics.iter().any(|filter| filter.starts_with("$share/")) {
        return Err(invalid(
            "partitions",
            "cannot be combined with shared subscriptions; remove `$share/NAME/` from `topics`",
        ));
    }
    partitioning(count, Some(parse_key(key)?))
}

/// Returns the listener name under which access rules, plugins and logs refer to the remote system with this name.
pub fn label(name: &str) -> String {
    format!("bridge/{name}")
}

/// Returns the client ID of a remote system's session in this broker. The ID is reserved: listeners refuse clients that
/// use it.
pub fn local_client_id(name: &str) -> String {
    format!("{}{name}", dunlin_connection::BRIDGE_CLIENT_ID_PREFIX)
}

/// Reason why the section of a remote system cannot be converted into its settings.
#[derive(Debug, thiserror::Error)]
pub enum SystemError {
    #[error(transparent)]
    Secret(#[from] SecretError),
    #[error(transparent)]
    Partitions(#[from] InvalidFeed),
    #[error("headers: expected a table of names and values")]
    HeadersNotTable,
    #[error("headers.{0}: needs text, or a table with from_file or from_env")]
    Header(String),
    #[error(
        "header_templates.{0}: needs text; use the key `headers` for secrets from files or the environment"
    )]
    HeaderTemplate(String),
    #[error("the connector's plugin is not loaded")]
    PluginNotLoaded,
    /// This build lacks the named feature, such as "webhooks".
    #[error(
        "this dunlin was built without {0}, for example by `cargo start`; on a 64-bit system, you get all features with `cargo install --locked --path broker/server`"
    )]
    NotBuilt(&'static str),
}

/// Returns each partition's share of `pending_bytes`. It has room for one batch in flight and one that is being filled.
pub(super) fn pending_bytes_per_partition(
    pending_bytes: u64,
    batch_bytes: u64,
    partitions: u16,
) -> u64 {
    let share = pending_bytes / u64::from(partitions.max(1));
    share.max(2 * batch_bytes).min(pending_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_share_the_pending_bytes_down_to_two_batches() {
        let shares = [1, 4, 64].map(|partitions| pending_bytes_per_partition(800, 10, partitions));
        assert_eq!(shares, [800, 200, 20]);
        assert_eq!(pending_bytes_per_partition(800, 1000, 4), 800);
    }
}
