//! Bugs that tests inject to check that the simulator detects them. They affect only what the simulator provides, such
//! as disks, clocks, processes, settings, and the frames between nodes. The code of the broker is never changed.

use bytes::Bytes;
use dunlin_meta::wire::{Reader, Wire, put_bytes};
use dunlin_peer::Channel;

/// A bug that tests inject into the simulated cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// Syncs of the Raft log have no effect, so a power loss discards votes and log entries.
    VotesNotSynced,
    /// Syncs of a node's session store have no effect, so a power loss discards acknowledged messages.
    MessagesNotSynced,
    /// Syncs of the session store's directory have no effect, so a power loss discards new files.
    DirectoryNotSynced,
    /// After a power loss, a node's session store has the content that it had when the process started.
    StaleStore,
    /// Syncs of a session store's replica have no effect, so a power loss discards messages in the replica.
    ReplicaNotSynced,
    /// Syncs of a replica's directory have no effect, so a power loss discards new files of the replica.
    ReplicaDirectoryNotSynced,
    /// Messages are acknowledged before they are replicated to another node.
    ReplicaNotAwaited,
    /// A batch of messages counts as replicated as soon as the previous batch was replicated.
    ReplicaBehind,
    /// Nodes acknowledge messages without waiting for a slow replica, but the cluster metadata still lists this replica
    /// as complete.
    SlowReplicaIgnored,
    /// One of 20 writes to the replica of a session store is lost.
    ReplicaWriteLost,
    /// One of 20 writes to the replica of a session store is shifted by one byte.
    ReplicaWriteShifted,
    /// One of 20 writes to the replica of a session store is truncated to half its length.
    ReplicaWriteShort,
    /// A node writes its replicas of several other nodes' session stores to the same files.
    ReplicasMixed,
    /// A standby keeps the content that the replica had when it started, so the failover instance lacks later changes.
    StandbyNotFollowing,
    /// A node doesn't find the replicas on its disk, so it takes over no store.
    ReplicasNotListed,
    /// A follower deletes its replica when the stream from the owner ends, instead of keeping it.
    InterruptedReplicaDeleted,
    /// Nodes acknowledge messages without a current replica although `cluster.min_copies` is 2.
    MinCopiesIgnored,
    /// A node doesn't restart when it learns that a failover instance serves its store.
    FailoverNotNoticed,
    /// The copy of a session that moves to another node lacks one of its subscriptions.
    MovedSubscriptionLost,
    /// A returning node receives its store, but then continues with its outdated log.
    FailbackKeepsOldLog,
    /// A returning node deletes its intact log, so the whole store is copied back.
    WholeStoreCopiedBack,
    /// The clock of a node is slow, so it continues to serve clients after its lease has expired.
    SlowClock,
    /// The clock of a node is fast, so it considers other nodes dead too early.
    FastClock,
    /// A restarted process has the same random number as the last one, so other nodes don't notice the restart.
    ProcessNumberReused,
    /// Nodes confirm that they know a new subscription before they do, so the client receives SUBACK too early.
    NoBarrier,
    /// Messages that are forwarded to another node are acknowledged before they arrive there.
    AcknowledgedEarly,
    /// When a node confirms a batch of forwarded messages, all later batches count as confirmed as well.
    ConfirmedTooFar,
    /// A node starts to serve a client without asking the other nodes, one of which may still serve the same client ID.
    StaleOwner,
    /// A snapshot of the cluster metadata lacks a route, so nodes that receive it don't know about a subscription.
    RouteLost,
    /// One of 20 frames with MQTT messages is lost between two nodes, although the link stays up.
    FrameLost,
    /// One of 20 frames with MQTT messages arrives twice at another node.
    FrameDuplicated,
    /// Frames arrive at another node in a different order than they were sent.
    FramesReordered,
    /// The backup of a will on another node has the wrong topic, so no subscriber receives it if the client's node fails.
    WillBackupCorrupted,
    /// Nodes don't learn that they can remove the backup of a will, so they publish it when the client's node fails.
    WillRemovalLost,
    /// CONNACK doesn't wait for the backup of a will, so the will is lost if the client's node is cut off.
    WillBackupNotAwaited,
    /// A node that takes over the will of a client from a failed node doesn't tell the other nodes that it holds this
    /// client ID. The client can therefore reconnect before its old will is published.
    WillNotAwaited,
    /// A client moves to another node although its messages are still queued on the previous one.
    QueuedMessagesIgnored,
    /// When a client ID connects to a second node, the first node closes its connection with this ID without checking
    /// that the new connection attempt is still waiting. An abandoned attempt can thus disconnect a live client.
    ClaimNotConfirmed,
    /// A normal DISCONNECT reaches the node as one that asks for the will to be published.
    DisconnectKeepsWill,
    /// Nodes don't notice that a client has closed its connection before CONNACK.
    CloseNotNoticed,
    /// The system clock doesn't jump when a suspended machine is resumed, so no clock shows that time has passed.
    SystemClockStops,
    /// Other nodes don't learn that the disk of a node is full, so they report the node as healthy.
    FullDiskNotReported,
    /// A node doesn't notice that its disk is full, so it acknowledges messages until a write fails.
    DiskReserveIgnored,
    /// Nodes refuse a client at once if the node with its session has stopped on purpose.
    ConnectNotHeld,
    /// A node exits at a planned stop without marking itself as down, so other nodes treat the stop as a crash.
    StopNotAnnounced,
    /// One node publishes no events for its clients.
    EventsNotPublished,
    /// The listeners of all tenants assign their clients to the same tenant.
    TenantsMerged,
    /// A backup leaves out one store.
    BackupLacksStore,
    /// A running node is removed before the other nodes have copied its data.
    RemovalNotPrepared,
    /// The queue ignores the keys of its messages, so workers get several with the same key at once.
    QueueKeyIgnored,
    /// The queue drops messages that have waited for half a second.
    QueueDropsMessages,
    /// The queue never gives up on a message that all workers reject.
    PoisonRetriedForever,
    /// The stream drops messages after half a second, so a reader that is offline misses them.
    StreamDropsMessages,
    /// A node serves any log that it can open. If the end of that log is lost, the intact replicas are shortened to match
    /// it.
    ShorterLogTrusted,
    /// A follower takes over without checking its replica, so the failover instance cannot load it.
    DamagedReplicaTakesOver,
    /// No process verifies its files in the background, so damage in a replica goes unnoticed and the cluster still
    /// counts the replica as usable.
    NoScrub,
    /// The queue and the stream measure `max_age` with the system clock, so a step of that clock deletes their messages.
    SystemClockTrusted,
    /// Nodes don't know the quotas, so a tenant within its quota loses messages when the disk budget is full.
    QuotasIgnored,
    /// A node charges a tenant for a byte that it doesn't store.
    TenantOvercharged,
    /// A restored node admits other nodes before the cluster has its catalog, so they serve clients without users and rules.
    AdmittedBeforeImport,
    /// A returning node takes its sessions back without checking that it can start with the managed settings.
    ReadinessNotChecked,
    /// The test cases of a plugin run at each start, although they only pass for a short time after the deployment.
    CasesRunAtEachStart,
    /// One node confirms changes of the rules, but doesn't pass them to its listeners.
    RulesNotApplied,
    /// The deletion of a tenant leaves out the sessions on other nodes.
    TenantErasedOnOneNode,
    /// Publishers never wait for credit from another node.
    CreditIgnored,
}

/// Result of applying a bug to a frame that a node sends.
pub enum TamperedFrame {
    /// This frame is sent instead of the original one.
    Frame(Bytes),
    /// The first frame is sent. The sender receives the second one at once as a reply, as if the other node had sent it.
    WithReply(Bytes, Bytes),
    /// No frame is sent, but the sender receives this reply at once, as if the other node had sent it.
    ReplyOnly(Bytes),
    /// No frame is sent.
    Dropped,
}

/// Types of the frames between nodes that injected bugs change. The type is the first byte of a frame.
const KIND_APPLIED: u8 = 3;
const KIND_CONDITION: u8 = 40;
const KIND_CHUNK: u8 = 1;
const KIND_BATCH: u8 = 1;
const KIND_CONFIRMED: u8 = 2;
const KIND_CLAIM: u8 = 16;
const KIND_GRANTED: u8 = 17;
const KIND_YIELDED: u8 = 19;
const KIND_HOLDS: u8 = 21;
const KIND_WILL_STORED: u8 = 28;
const KIND_REMOVE_WILL: u8 = 29;
const KIND_WILL_FORGOTTEN: u8 = 30;
const KIND_STORE_WILL: u8 = 31;
const KIND_CLIENT_ID_CLAIM_REPEATED: u8 = 33;
const KIND_CLIENT_ID_NOT_RELEASED: u8 = 34;

impl Bug {
    pub const ALL: [Bug; 65] = [
        Bug::VotesNotSynced,
        Bug::MessagesNotSynced,
        Bug::DirectoryNotSynced,
        Bug::StaleStore,
        Bug::ReplicaNotSynced,
        Bug::ReplicaDirectoryNotSynced,
        Bug::ReplicaNotAwaited,
        Bug::ReplicaBehind,
        Bug::SlowReplicaIgnored,
        Bug::ReplicaWriteLost,
        Bug::ReplicaWriteShifted,
        Bug::ReplicaWriteShort,
        Bug::ReplicasMixed,
        Bug::StandbyNotFollowing,
        Bug::ReplicasNotListed,
        Bug::InterruptedReplicaDeleted,
        Bug::MinCopiesIgnored,
        Bug::FailoverNotNoticed,
        Bug::MovedSubscriptionLost,
        Bug::FailbackKeepsOldLog,
        Bug::WholeStoreCopiedBack,
        Bug::SlowClock,
        Bug::FastClock,
        Bug::ProcessNumberReused,
        Bug::NoBarrier,
        Bug::AcknowledgedEarly,
        Bug::ConfirmedTooFar,
        Bug::StaleOwner,
        Bug::RouteLost,
        Bug::FrameLost,
        Bug::FrameDuplicated,
        Bug::FramesReordered,
        Bug::WillBackupCorrupted,
        Bug::WillRemovalLost,
        Bug::WillBackupNotAwaited,
        Bug::WillNotAwaited,
        Bug::QueuedMessagesIgnored,
        Bug::ClaimNotConfirmed,
        Bug::DisconnectKeepsWill,
        Bug::CloseNotNoticed,
        Bug::SystemClockStops,
        Bug::FullDiskNotReported,
        Bug::DiskReserveIgnored,
        Bug::ConnectNotHeld,
        Bug::StopNotAnnounced,
        Bug::EventsNotPublished,
        Bug::TenantsMerged,
        Bug::BackupLacksStore,
        Bug::RemovalNotPrepared,
        Bug::QueueKeyIgnored,
        Bug::QueueDropsMessages,
        Bug::PoisonRetriedForever,
        Bug::StreamDropsMessages,
        Bug::ShorterLogTrusted,
        Bug::DamagedReplicaTakesOver,
        Bug::NoScrub,
        Bug::SystemClockTrusted,
        Bug::QuotasIgnored,
        Bug::TenantOvercharged,
        Bug::AdmittedBeforeImport,
        Bug::ReadinessNotChecked,
        Bug::CasesRunAtEachStart,
        Bug::RulesNotApplied,
        Bug::TenantErasedOnOneNode,
        Bug::CreditIgnored,
    ];

    /// Applies the bug to a frame that one node sends to another.
    pub fn tamper(self, channel: Channel, frame: Bytes) -> TamperedFrame {
        let Some((kind, fields)) = frame.split_first() else {
            return TamperedFrame::Frame(frame);
        };
        let mut fields = Reader(fields);
        let mut number = || fields.read::<u64>().unwrap_or_default();
        let with = |kind: u8, numbers: &[u64], rest: &[u8]| {
            let mut frame = vec![kind];
            numbers.iter().for_each(|number| number.put(&mut frame));
            frame.extend_from_slice(rest);
            Bytes::from(frame)
        };
        match (self, channel, *kind) {
            (Bug::NoBarrier, Channel::Control, KIND_APPLIED) => {
                let [index, routes] = [(); 2].map(|()| number());
                TamperedFrame::Frame(with(KIND_APPLIED, &[index + 1_000_000, routes], &[]))
            }
            (Bug::FullDiskNotReported, Channel::Control, KIND_CONDITION) => TamperedFrame::Dropped,
            (Bug::AcknowledgedEarly, Channel::Messages, KIND_BATCH) => {
                let [epoch, _, thread, batch] = [(); 4].map(|()| number());
                match batch {
                    0 => TamperedFrame::Frame(frame),
                    _ => {
                        let confirmed = with(KIND_CONFIRMED, &[epoch, thread, batch], &[]);
                        TamperedFrame::WithReply(frame, confirmed)
                    }
                }
            }
            (Bug::ConfirmedTooFar, Channel::Messages, KIND_CONFIRMED) => {
                let [epoch, thread] = [(); 2].map(|()| number());
                TamperedFrame::Frame(with(KIND_CONFIRMED, &[epoch, thread, u64::MAX], &[]))
            }
            (Bug::StaleOwner, Channel::Messages, KIND_CLAIM) => {
                let is_takeover = u8::from(false);
                TamperedFrame::ReplyOnly(with(KIND_GRANTED, &[number()], &[is_takeover]))
            }
            (Bug::RouteLost, Channel::Bulk, KIND_CHUNK) => {
                let mut chunk = fields.bytes().unwrap_or_default().to_vec();
                remove_first_route(&mut chunk);
                let mut frame = vec![KIND_CHUNK];
                put_bytes(&chunk, &mut frame);
                TamperedFrame::Frame(frame.into())
            }
            (Bug::WillBackupCorrupted, Channel::Messages, kind) if kind != KIND_BATCH => {
                TamperedFrame::Frame(replace(&frame, b"$device/", b"$ignore/"))
            }
            (Bug::WillRemovalLost, Channel::Messages, KIND_REMOVE_WILL) => {
                TamperedFrame::ReplyOnly(with(KIND_WILL_FORGOTTEN, &[], &frame[1..]))
            }
            (Bug::WillBackupNotAwaited, Channel::Messages, KIND_STORE_WILL) => {
                let stored = with(KIND_WILL_STORED, &[(); 4].map(|()| number()), &[]);
                TamperedFrame::WithReply(frame, stored)
            }
            (Bug::WillNotAwaited, Channel::Messages, KIND_HOLDS) => {
                TamperedFrame::Frame(replace(&frame, b"device-", b"ignore-"))
            }
            (Bug::QueuedMessagesIgnored, Channel::Messages, KIND_CLIENT_ID_NOT_RELEASED) => {
                TamperedFrame::Frame(with(KIND_YIELDED, &[], &frame[1..]))
            }
            (Bug::ClaimNotConfirmed, Channel::Messages, KIND_CLAIM) => {
                let (request, ends_session) = (number(), 0);
                let rest = [fields.0, &[ends_session]].concat();
                TamperedFrame::Frame(with(
                    KIND_CLIENT_ID_CLAIM_REPEATED,
                    &[request, u64::MAX],
                    &rest,
                ))
            }
            _ => TamperedFrame::Frame(frame),
        }
    }
}

/// Returns the lane whose batches a frame on the channel for MQTT messages confirms, if the frame is a confirmation.
pub fn batch_sequence_id_of_confirmation(frame: &[u8]) -> Option<u64> {
    let mut fields = Reader(frame.strip_prefix(&[KIND_CONFIRMED])?);
    let [_epoch, lane] = [(); 2].map(|()| fields.read().ok());
    lane
}

/// Returns the lane of a frame on the channel for MQTT messages, if the frame is a batch that needs a confirmation.
pub fn batch_sequence_id_of_batch(frame: &[u8]) -> Option<u64> {
    let mut fields = Reader(frame.strip_prefix(&[KIND_BATCH])?);
    let [_epoch, _receiver_epoch, lane, number] = [(); 4].map(|()| fields.read::<u64>().ok());
    lane.filter(|_| number != Some(0))
}

/// Replaces the first occurrence of `old` in a frame.
fn replace<const N: usize>(frame: &[u8], old: &[u8; N], new: &[u8; N]) -> Bytes {
    let mut frame = frame.to_vec();
    if let Some(at) = frame.windows(N).position(|part| part == old) {
        frame[at..at + N].copy_from_slice(new);
    }
    frame.into()
}

/// Removes the first route, which describes a node's subscription, from a part of a metadata snapshot. An encoded route
/// consists of its type, the store ID, the length of the filter, the filter (here a single character), and the
/// subscribed QoS.
fn remove_first_route(chunk: &mut Vec<u8>) {
    const ROUTE: u8 = 6;
    let is_route = |part: &[u8]| matches!(part, [ROUTE, 1..=9, 1, b'a' | b'c' | b'#', _]);
    if let Some(at) = chunk.windows(5).position(is_route) {
        chunk.drain(at..at + 5);
    }
}
