//! Services of the local broker for a remote system, which runs in the same process.

use std::error::Error;
use std::io;
use std::pin::Pin;

use dunlin_os::socket::LocalStream;
use dunlin_sdk::sparkplug::LazyBirth;
use dunlin_session::Message;
use dunlin_topic::MountPoint;

use super::mapper::TransitMessage;
use crate::error::MessageError;

/// Future that completes when changes in the store of the local broker are durable.
pub type PendingCommit = Pin<Box<dyn Future<Output = ()>>>;

/// Services that a remote system needs from the local broker. Each remote system has its own session there.
pub trait LocalBroker: Send + Sync {
    /// Opens a connection without blocking. Called for each connection attempt.
    ///
    /// # Errors
    /// The system has no sockets left, or the broker is overloaded.
    fn connect(&self) -> io::Result<LocalStream>;

    /// Returns the client ID of the session, if it isn't the one in the settings. The partitions of a webhook or connector
    /// share their settings.
    fn client_id_of_partition(&self) -> Option<String> {
        None
    }

    /// Returns the client ID that the broker keeps for a bridge whose settings have none for the remote broker.
    fn remote_client_id(&self) -> Option<String> {
        None
    }

    /// Returns the topic filters to which the session is already subscribed. The remote system unsubscribes from those
    /// that it no longer needs.
    fn subscriptions(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns the mark with which the last run of a bridge has stated that its QoS 2 exchanges can be continued.
    fn relay_mark(&self) -> Option<u64> {
        None
    }

    /// Replaces or removes the [mark](LocalBroker::relay_mark) in the session. The change is durable after the next
    /// [`LocalBroker::commit`].
    fn set_relay_mark(&self, _mark: Option<u64>) {}

    /// Sets whether the local broker queues new QoS 0 messages for the session or refuses them. Returns the number of
    /// QoS 0 messages that the broker has refused since the last call. The default implementation does nothing, so
    /// undeliverable QoS 0 messages then take up queue space that QoS 1 and 2 messages need.
    fn set_accepts_qos_0_and_count_refused(&self, _accepts: bool) -> u32 {
        0
    }

    /// Reports that the broker has answered all SUBSCRIBE packets. From then on, it queues messages for the remote
    /// system. Called once.
    fn on_subscribed(&self) {}

    /// Returns whether this process may act for the session. It may not after its lease in a cluster has expired,
    /// because another node may then run the remote system.
    fn may_serve(&self) -> bool {
        true
    }

    /// Returns whether the process is close to its memory limit.
    fn has_memory_pressure(&self) -> bool {
        false
    }

    /// Returns a future that completes when everything that the broker has recorded before this call is durable and
    /// replicated. The broker starts a commit for it only when the future is polled.
    fn commit(&self) -> PendingCommit {
        Box::pin(std::future::ready(()))
    }

    /// Returns whether the broker has a store for dead letters. Otherwise, skipped messages are dropped.
    fn keeps_dead_letters(&self) -> bool {
        false
    }

    /// Records a skipped message as a dead letter, which is durable after the next [`LocalBroker::commit`]. Called only
    /// if the broker [keeps dead letters](LocalBroker::keeps_dead_letters).
    ///
    /// # Errors
    /// The broker can't store it now, and the caller must try again.
    fn store_dead_letter(
        &self,
        _message: &Message,
        _reason: &str,
        _is_incoming: bool,
    ) -> Result<(), Box<dyn Error>> {
        Err("the broker has no store".into())
    }

    /// Returns whether the stored session of a client on this node would take a QoS 1 message with this topic.
    fn has_stored_subscriber(&self, _topic: &str) -> bool {
        false
    }

    /// Returns the longest mount point of a listener that contains a topic, or an empty one.
    fn mount_point_of(&self, _topic: &str) -> MountPoint {
        MountPoint::default()
    }

    /// Returns the retained birth certificate for a topic of Sparkplug B, and `None` for other topics.
    fn birth(&self, _topic: &str) -> Option<LazyBirth> {
        None
    }

    /// Checks a message against the limits of the broker, before the remote system publishes it.
    ///
    /// # Errors
    /// The broker can never accept the message.
    fn check_publish(&self, _message: &TransitMessage) -> Result<(), MessageError> {
        Ok(())
    }
}
