//! Imports sessions, queued messages and retained messages from a `mosquitto.db` into a new data
//! directory.

use std::collections::{BTreeMap, HashSet};
use std::fmt;
use std::fs;
use std::num::{NonZeroU16, NonZeroU32};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use dunlin_codec::{PacketType, Properties, PropertyContext, Qos};
use dunlin_config::mosquitto::database::{self, Database, DeliveryState};
use dunlin_config::mosquitto::stored_state::BridgeSession;
use dunlin_config::remote_systems::local_client_id;
use dunlin_journal::{
    Change, EntryKey, QueueEntry, QueuedDelivery, RetainedChange, SubscriptionFlags,
    SubscriptionState,
};
use dunlin_log::{Directory, Options};
use dunlin_router::ports::{Store, Urgency};
use dunlin_session::{Identifiers, Message, MessageParts, SessionId};
use dunlin_store::DiskStore;
use dunlin_time::{Clock, WallTime};
use dunlin_topic::{TopicFilter, TopicName};

use super::bridge_queues::{self, BridgeNames};
use crate::commands::output::count;
use crate::error::{Context, Result, bail, format_err};

/// Number of imported messages between two commits to disk.
const MESSAGES_PER_COMMIT: usize = 1000;

/// Result of an import. Displays the numbers of imported items.
#[derive(Default)]
pub struct Imported {
    /// Whether a `mosquitto.db` was read.
    #[cfg_attr(
        not(target_os = "linux"),
        expect(dead_code, reason = "only `--install` reads it")
    )]
    pub has_database: bool,
    /// Descriptions of data that was not imported.
    pub warnings: Vec<String>,
    /// Whether messages are queued for bridges that are not configured.
    pub has_unknown_bridges: bool,
    sessions: usize,
    queued: usize,
    queued_for_bridges: usize,
    retained: usize,
}

impl Imported {
    /// Creates the result for a Mosquitto without a database.
    #[cfg(target_os = "linux")]
    pub fn empty_with_warning(warning: String) -> Imported {
        Imported {
            warnings: vec![warning],
            ..Imported::default()
        }
    }
}

impl fmt::Display for Imported {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let queued = count(self.queued, "queued message");
        write!(out, "{}, {queued}", count(self.sessions, "session"))?;
        if self.queued_for_bridges > 0 {
            write!(out, " ({} for bridges)", self.queued_for_bridges)?;
        }
        write!(out, ", {}", count(self.retained, "retained message"))
    }
}

/// Whether the file is a `mosquitto.db`.
pub fn is_database(file: &Path) -> bool {
    let begin = fs::File::open(file).and_then(|mut file| {
        let mut begin = [0; database::MAGIC.len()];
        std::io::Read::read_exact(&mut file, &mut begin).map(|()| begin)
    });
    begin.is_ok_and(|begin| begin == *database::MAGIC)
}

/// Imports the `bytes` of a `mosquitto.db` into a new data directory. The queues of `bridges` go to
/// Dunlin's bridges with the same names.
///
/// # Errors
/// The file is damaged, or the directory cannot be written or already contains a store.
pub fn import(
    file: &Path,
    bytes: &[u8],
    bridges: &[BridgeSession],
    data_dir: &Path,
) -> Result<Imported> {
    let database = database::read(bytes).map_err(|why| format_err!("{} {why}", file.display()))?;
    let bridges = bridge_queues::find(&database, bridges);
    let warnings = bridge_queues::unassigned(&database, &bridges);
    let mut imported = Imported {
        has_database: true,
        has_unknown_bridges: !warnings.is_empty(),
        warnings,
        ..Imported::default()
    };
    if !database.was_shut_down {
        imported.warnings.push(format!(
            "the latest changes, because {} was written while Mosquitto was still running",
            file.display()
        ));
    }
    let directory = Directory::open(data_dir)?;
    let disk = DiskStore::open(Arc::new(directory), Options::default(), &mut |_| {});
    let disk = disk.context(data_dir.display())?;
    if disk.log().recovery_report().records > 0 {
        bail!(
            "{} already contains a store; move it away, or use a new directory with --data-dir",
            data_dir.display()
        );
    }
    let sessions = import_sessions(&database, &bridges, &disk);
    imported.sessions = sessions.len();
    import_messages(&database, &bridges, &disk, &sessions, &mut imported)?;
    commit(&disk)?;
    Ok(imported)
}

fn commit(disk: &DiskStore) -> Result<()> {
    while disk.uncommitted_bytes() > 0 {
        let is_written = disk.commit()?;
        if let Some(why) = disk.log().low_space_reason().filter(|_| !is_written) {
            bail!(
                "cannot finish the import: {why}. When the disk has enough free space, run the import again with a \
                 new data directory"
            );
        }
    }
    Ok(())
}

/// Writes the imported sessions and their subscriptions to the store. Returns the session IDs by
/// client ID.
fn import_sessions<'a>(
    database: &Database<'a>,
    bridges: &BridgeNames<'_>,
    disk: &DiskStore,
) -> BTreeMap<&'a str, SessionId> {
    let now = Clock::start().now().wall;
    let mut known = BTreeMap::new();
    for (number, session) in (1..).zip(&database.sessions) {
        let id = SessionId::new(0, number);
        let (client_id, expiry, expires_at_secs) = match bridges.get(session.client_id) {
            Some(name) => (local_client_id(name), u32::MAX, 0),
            None => (
                session.client_id.to_owned(),
                session.expiry_secs,
                session.expires_at_secs,
            ),
        };
        let left = match expires_at_secs {
            0 => now,
            expires => WallTime(expires.saturating_sub(expiry.into()) * 1000),
        };
        let began = Change::SessionCreated {
            session: id,
            client_id: client_id.as_str().into(),
            expiry,
            will: None,
        };
        let left = Change::SessionDisconnected {
            session: id,
            at: left,
            expiry,
            will: false,
        };
        disk.record(&[began, left], Urgency::Later);
        known.insert(session.client_id, id);
    }
    for subscription in &database.subscriptions {
        let Some(id) = known.get(subscription.client_id) else {
            continue;
        };
        let Some(qos) = Qos::from_u8(subscription.qos) else {
            continue;
        };
        // Bridges must not receive their own messages, and forward the retain flag.
        let is_bridge = bridges.contains_key(subscription.client_id);
        let no_local = is_bridge || subscription.options & 4 != 0;
        let retain_as_published = is_bridge || subscription.options & 8 != 0;
        let subscribed = Change::Subscribed {
            session: *id,
            filter: subscription.filter.into(),
            subscription: SubscriptionState {
                // The last argument makes the broker check the ACL for each message, because the
                // import does not know the ACL.
                flags: SubscriptionFlags::new(qos, no_local, retain_as_published, true),
                identifier: NonZeroU32::new(subscription.identifier),
            },
        };
        disk.record(&[subscribed], Urgency::Later);
    }
    known
}

/// Writes the imported queued and retained messages to the store, and counts them.
fn import_messages(
    database: &Database<'_>,
    bridges: &BridgeNames<'_>,
    disk: &DiskStore,
    sessions: &BTreeMap<&str, SessionId>,
    imported: &mut Imported,
) -> Result<()> {
    let retained: HashSet<_> = database.retained.iter().collect();
    let mut waiting = BTreeMap::<u64, Vec<&database::QueuedMessage<'_>>>::new();
    for entry in &database.queued {
        waiting.entry(entry.message_id).or_default().push(entry);
    }
    let bridge_sessions: Vec<_> = bridges.keys().filter_map(|id| sessions.get(id)).collect();
    let mut scratch = Vec::new();
    for (index, (number, stored)) in database.messages.iter().enumerate() {
        let Some(message) = convert_message(stored, &mut scratch) else {
            let warning = format!("an invalid message with the topic {:?}", stored.topic);
            imported.warnings.push(warning);
            continue;
        };
        let entries = waiting.remove(number).unwrap_or_default();
        let mut queued = Vec::new();
        for entry in &entries {
            let is_bridge = bridges.contains_key(entry.client_id);
            match (entry.state, sessions.get(entry.client_id)) {
                // Mosquitto has accepted the QoS 2 message but not delivered it, so it is queued
                // for all subscribers.
                (DeliveryState::AwaitingPubrel, publisher) => {
                    let mut receivers = subscriber_deliveries(database, sessions, stored);
                    receivers.retain(|to| !is_bridge || Some(&to.session) != publisher);
                    queued.extend(receivers);
                }
                // Not queued: the remote broker has already received the message, and the bridge releases all QoS 2
                // packet IDs when it connects.
                (DeliveryState::AwaitingPubcomp, _) if is_bridge => {}
                (_, Some(session)) => queued.push(queue_entry(*session, entry.qos, entry.retain)),
                (_, None) => {}
            }
        }
        let is_retained = retained.contains(number);
        if queued.is_empty() && !is_retained {
            continue;
        }
        let is_for_bridge = |to: &&QueuedDelivery| bridge_sessions.contains(&&to.session);
        imported.queued_for_bridges += queued.iter().filter(is_for_bridge).count();
        imported.queued += queued.len();
        imported.retained += usize::from(is_retained);
        let published = Change::Published {
            message: std::borrow::Cow::Borrowed(&message),
            retained: if is_retained {
                RetainedChange::Set
            } else {
                RetainedChange::Untouched
            },
            queued: queued.into(),
        };
        disk.record(&[published], Urgency::Later);
        for entry in &entries {
            // The packet IDs of a bridge belong to its remote connection, not to its local session.
            if let Some(session) = sessions.get(entry.client_id)
                && !bridges.contains_key(entry.client_id)
            {
                record_in_flight(disk, *session, &message, entry);
            }
        }
        if index % MESSAGES_PER_COMMIT == 0 {
            commit(disk)?;
        }
    }
    Ok(())
}

/// Converts a message of a `mosquitto.db`. Returns `None` if its topic, QoS or properties are invalid.
fn convert_message(stored: &database::Message<'_>, scratch: &mut Vec<u8>) -> Option<Message> {
    TopicName::new(stored.topic).ok()?;
    let place = PropertyContext::Packet(PacketType::Publish);
    let mut forwarded = Vec::new();
    let properties = Properties::parse(stored.properties, place).ok()?;
    properties.copy_forwarded(&mut forwarded);
    let parts = MessageParts {
        publisher: SessionId::SERVER,
        qos: Qos::from_u8(stored.qos)?,
        retain: stored.retain,
        expires: (stored.expires_at_secs > 0)
            .then(|| WallTime(0) + Duration::from_secs(stored.expires_at_secs)),
        topic: stored.topic,
        forwarded: &forwarded,
        provenance: &[],
        payload: stored.payload,
    };
    Some(Message::new(parts, scratch))
}

fn queue_entry(session: SessionId, qos: u8, retain: bool) -> QueuedDelivery {
    QueuedDelivery {
        session,
        entry: QueueEntry {
            message: None,
            identifiers: Identifiers::None,
            state: dunlin_journal::DeliveryState::Pending,
            qos: Qos::from_u8(qos).unwrap_or(Qos::ExactlyOnce),
            retain,
            group: None,
        },
    }
}

/// Returns a queue entry for each session that receives the message at QoS 1 or 2.
fn subscriber_deliveries(
    database: &Database<'_>,
    sessions: &BTreeMap<&str, SessionId>,
    stored: &database::Message<'_>,
) -> Vec<QueuedDelivery> {
    let mut best = BTreeMap::new();
    for subscription in &database.subscriptions {
        let covers = TopicFilter::new(subscription.filter)
            .and_then(|filter| Ok(filter.covers(TopicFilter::new(stored.topic)?)));
        if covers == Ok(true)
            && let Some(session) = sessions.get(subscription.client_id)
        {
            let qos = best.entry(*session).or_default();
            *qos = subscription.qos.min(stored.qos).max(*qos);
        }
    }
    let queued = best.into_iter().filter(|(_, qos)| *qos > 0);
    queued
        .map(|(id, qos)| queue_entry(id, qos, false))
        .collect()
}

/// Restores the packet IDs of unfinished deliveries, so that no QoS 2 message is delivered twice.
fn record_in_flight(
    disk: &DiskStore,
    session: SessionId,
    message: &Message,
    entry: &database::QueuedMessage<'_>,
) {
    let Some(packet_id) = NonZeroU16::new(entry.packet_id) else {
        return;
    };
    let sent = Change::Sent {
        session,
        entry: EntryKey {
            message: message.id(),
            group: None,
        },
        packet_id,
    };
    let changes = match entry.state {
        DeliveryState::Queued => vec![],
        DeliveryState::Sent => vec![sent],
        DeliveryState::AwaitingPubcomp => vec![sent, Change::PubrecReceived { session, packet_id }],
        DeliveryState::AwaitingPubrel => vec![Change::PublishReceived { session, packet_id }],
    };
    if !changes.is_empty() {
        disk.record(&changes, Urgency::Later);
    }
}

#[cfg(test)]
mod tests {
    use dunlin_log::FaultyDisk;

    use super::*;

    #[test]
    fn import_fails_if_the_disk_is_full() {
        let files = FaultyDisk::new(1);
        let disk = DiskStore::open(Arc::new(files.clone()), Options::default(), &mut |_| {});
        let disk = disk.expect("empty store");
        files.set_capacity(files.used_bytes());
        let topic = "t".into();
        disk.record(&[Change::RetainedCleared { topic }], Urgency::Later);
        let why = commit(&disk).expect_err("full disk");
        assert!(why.to_string().contains("free some space there"), "{why}");
    }
}
