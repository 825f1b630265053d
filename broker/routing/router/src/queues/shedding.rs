//! Frees memory by dropping messages that are not stored.

use std::collections::HashSet;
use std::sync::Arc;

use dunlin_codec::Qos;
use dunlin_metrics::{Counter, WorkerCounters};
use dunlin_session::{Delivery, Message};

use super::capacity::Capacity;
use super::dropped::report_over_memory;
use crate::sessions::session::Session;
use crate::stored_originals::address;

/// Drops messages from the largest queues until half of all queued bytes are freed, or no more can be dropped.
/// Called while the process is over its memory budget. Messages that are stored on disk are kept, because the
/// broker may have acknowledged them. So are current retained messages, because dropping them would free no memory.
/// A queue that allows no gaps only loses messages with QoS 0, or ends because its client is disconnected.
pub(crate) fn shed_largest(
    sessions: Vec<Arc<Session>>,
    capacity: &Capacity,
    has_stored_original: impl Fn(&Delivery) -> bool,
    retained_message: impl Fn(&str) -> Option<Message>,
    counters: &WorkerCounters,
) {
    let mut queues: Vec<_> = sessions
        .into_iter()
        .map(|session| (session.bytes_in_memory() as u64, session))
        .filter(|(bytes, _)| *bytes > 0)
        .collect();
    queues.sort_by_key(|(bytes, _)| std::cmp::Reverse(*bytes));
    let total: u64 = queues.iter().map(|(bytes, _)| bytes).sum();
    let mut dropped_bytes = 0;
    for (_, session) in queues {
        if dropped_bytes * 2 >= total {
            return;
        }
        let replaced = addresses_of_replaced_messages(&session, &retained_message);
        let allows_no_gaps = capacity.limits_of(&session).when_full.allows_no_gaps();
        let mut kept_bytes = 0u64;
        let dropped = session.take_matching(|delivery| {
            let is_retained = delivery.retain && !replaced.contains(&address(&delivery.message));
            if delivery.stored || has_stored_original(delivery) || is_retained {
                return false;
            }
            let is_kept =
                allows_no_gaps && delivery.qos.min(delivery.message.qos()) != Qos::AtMostOnce;
            if is_kept {
                kept_bytes += delivery.memory_bytes() as u64;
            }
            !is_kept
        });
        if kept_bytes > 0 && !capacity.keeps_up(&session) {
            let is_ending = capacity.disconnect_slow_subscriber(&session, counters);
            if is_ending {
                dropped_bytes += kept_bytes;
            }
        }
        let Some(first) = dropped.front() else {
            continue;
        };
        let bytes: usize = dropped.iter().map(Delivery::memory_bytes).sum();
        let messages = dropped.len();
        tracing::warn!(
            client_id = &*session.client_id,
            messages,
            bytes,
            "limits.memory exceeded, dropped queued messages of a client"
        );
        report_over_memory(&session, first.message.topic(), counters);
        counters.add(Counter::DroppedMemory, messages as u64 - 1);
        dropped_bytes += bytes as u64;
    }
}

/// Identifies the messages in a queue that have the RETAIN flag, but are no longer retained.
fn addresses_of_replaced_messages(
    session: &Session,
    retained_message: impl Fn(&str) -> Option<Message>,
) -> HashSet<usize> {
    // The messages are looked up afterwards, because the retained messages must not be locked inside a queue's lock.
    let mut flagged = session.messages_with_retain_flag();
    flagged.retain(|message| {
        retained_message(message.topic())
            .is_none_or(|current| address(&current) != address(message))
    });
    flagged.iter().map(address).collect()
}
