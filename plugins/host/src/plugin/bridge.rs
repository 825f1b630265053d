//! Bridge plugins, which map messages between the local and a remote broker.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use wasmtime::Store;

use crate::{
    BridgeMessage, BridgeOutput, CallError,
    bindings::exports::dunlin::plugin::bridge::{self, Mapped},
    fault::{Fault, FaultKind, shorten},
    instance::sparkplug_payloads::SparkplugPayloads,
    instance::state::InstanceState,
    instance::world,
    plugin::breakers::Caller,
    plugin::bridge_convert::{MessageView, convert_output, guest_bytes},
    plugin::plugin_core::{GuestError, PluginCore, PluginError, TimeLimit},
};

/// Plugin that changes, adds or drops messages of a bridge (WIT world `bridge-plugin`).
///
/// Runs on the thread of the bridge, which waits for the result. Bridges that share the plugin wait
/// for each other if all its instances are busy. By default, it has only one.
///
/// If the plugin fails, `egress` and `ingress` return an error, and the bridge can keep the batch
/// and try again. Two kinds of messages are dropped instead, because retrying them would block the
/// bridge forever: messages too large for the plugin's memory, and messages returned by the plugin
/// that no MQTT packet can hold. Both are counted as faults, but don't affect the circuit breaker.
/// Bridges find the first kind with [`check_size`](Self::check_size), to publish them as dead letters.
pub struct BridgePlugin {
    pub(crate) core: PluginCore<BridgeWorld>,
    /// Maximum number of messages per plugin call. After a fault, it becomes half the number of
    /// messages in the failed call. It grows by one after each successful batch of at least this
    /// size. In this way, a batch that is too large for the plugin's deadline or answer limit
    /// eventually gets through.
    chunk_messages: AtomicUsize,
}

world!(BridgeWorld, Bridge, bridge);

/// Direction of a message through a bridge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    /// From the local to the remote broker.
    Egress,
    /// From the remote to the local broker.
    Ingress,
}

/// Maximum number of messages per plugin call. Together with [`MAX_CHUNK_BYTES`], it limits the
/// duration of a call when a bridge has a large backlog.
pub(crate) const MAX_CHUNK_MESSAGES: usize = 1_024;

/// Maximum total size of the messages in one plugin call. A larger message is passed alone, or
/// dropped if it is too large for the plugin's memory.
const MAX_CHUNK_BYTES: usize = 256 << 10;

/// Maximum factor by which a large message extends the deadline of a plugin call. The largest MQTT
/// packet (256 MiB) is 1,024 times as large as [`MAX_CHUNK_BYTES`].
const MAX_DEADLINE_MULTIPLIER: u32 = 1_024;

impl BridgePlugin {
    pub(crate) fn new(core: PluginCore<BridgeWorld>) -> Self {
        BridgePlugin {
            core,
            chunk_messages: AtomicUsize::new(MAX_CHUNK_MESSAGES),
        }
    }

    /// Maps messages from the local to the remote broker. `bridge` is the bridge's name.
    ///
    /// The outputs refer to messages by their index in `batch`, in ascending order. Messages
    /// without an output are dropped.
    ///
    /// # Errors
    /// If the plugin fails, returns an error, or is paused by its circuit breaker. The error text is
    /// meant for the log. The caller should keep the whole batch and try again later.
    pub fn egress(
        &self,
        bridge: &str,
        batch: &[BridgeMessage<'_>],
    ) -> Result<Vec<BridgeOutput>, CallError> {
        self.map(Direction::Egress, bridge, batch)
    }

    /// Maps messages from the remote to the local broker, with the same rules as
    /// [`egress`](Self::egress).
    ///
    /// # Errors
    /// If the plugin fails, returns an error, or is paused by its circuit breaker.
    pub fn ingress(
        &self,
        bridge: &str,
        batch: &[BridgeMessage<'_>],
    ) -> Result<Vec<BridgeOutput>, CallError> {
        self.map(Direction::Ingress, bridge, batch)
    }

    /// Checks that a message fits into the plugin's memory, and records a fault if it doesn't.
    ///
    /// # Errors
    /// The message is too large. The error text is meant for the log.
    pub fn check_size(&self, message: &BridgeMessage<'_>) -> Result<(), CallError> {
        if self.is_oversized(std::slice::from_ref(message)) {
            return Err(CallError::TooLargeToMap(self.core.context.name.clone()));
        }
        Ok(())
    }

    fn map(
        &self,
        direction: Direction,
        bridge: &str,
        batch: &[BridgeMessage<'_>],
    ) -> Result<Vec<BridgeOutput>, CallError> {
        let chunk_messages = self.chunk_messages.load(Ordering::Relaxed);
        let chunk_bytes = MAX_CHUNK_BYTES.min(self.max_chunk_bytes());
        let mut outputs = Vec::with_capacity(batch.len());
        let mut mapped_count = 0;
        while mapped_count < batch.len() {
            let chunk =
                messages_for_next_plugin_call(&batch[mapped_count..], chunk_messages, chunk_bytes);
            if !self.is_oversized(chunk) {
                let answer = self.map_chunk(direction, bridge, chunk);
                let answer = answer.map_err(|description| {
                    CallError::Map(self.core.context.name.clone(), description)
                })?;
                outputs.extend(
                    answer
                        .into_iter()
                        .map(|mapped| mapped.shift_message_index_by(mapped_count)),
                );
            }
            mapped_count += chunk.len();
        }
        if batch.len() >= chunk_messages {
            let more = MAX_CHUNK_MESSAGES.min(chunk_messages + 1);
            self.chunk_messages.store(more, Ordering::Relaxed);
        }
        Ok(outputs)
    }

    fn map_chunk(
        &self,
        direction: Direction,
        bridge: &str,
        chunk: &[BridgeMessage<'_>],
    ) -> Result<Vec<BridgeOutput>, String> {
        let answer_bytes = self.core.limits.answer_bytes;
        let until = Instant::now() + self.core.limits.deadline * deadline_multiplier_for(chunk);
        let result = self.core.call(
            Caller::default(),
            TimeLimit::Until(until),
            |store, guest| match call_guest(store, guest, direction, bridge, chunk, answer_bytes)? {
                Ok(answer) => Ok(Ok(
                    convert_output(answer, chunk.len()).map_err(GuestError::InvalidAnswer)?
                )),
                Err(error) => Ok(Err(error)),
            },
        );
        let answer = result.answer.map_err(|unanswered| {
            if let PluginError::Fault(_) = unanswered {
                let half = (chunk.len() / 2).max(1);
                self.chunk_messages.store(half, Ordering::Relaxed);
            }
            unanswered.to_string()
        })??;
        let publishable = |one: Result<BridgeOutput, String>| match one {
            Ok(one) => Some(one),
            Err(description) => {
                self.core
                    .record_fault(&Fault::invalid_answer(description), None);
                None
            }
        };
        Ok(answer.into_iter().filter_map(publishable).collect())
    }

    /// Returns the maximum total size of the messages in one call, so that they fit into the memory
    /// of a plugin instance.
    fn max_chunk_bytes(&self) -> usize {
        self.core.limits.memory_bytes / 4
    }

    /// Returns whether a group of messages is too large for the plugin's memory, and records a
    /// fault if so.
    ///
    /// Without this check, a client could make the plugin fail by publishing large messages.
    fn is_oversized(&self, chunk: &[BridgeMessage<'_>]) -> bool {
        let bytes: usize = chunk.iter().map(guest_bytes).sum();
        let is_oversized = bytes > self.max_chunk_bytes();
        if is_oversized {
            let description = format!(
                "message with {bytes} bytes dropped: too large for the plugin's memory; increase \
                 limits.memory"
            );
            let fault = Fault::new(FaultKind::Oversized, description);
            self.core.record_fault(&fault, None);
        }
        is_oversized
    }
}

/// Returns the time limit of a plugin call as a multiple of the plugin's deadline. A message larger
/// than `MAX_CHUNK_BYTES` gets more time, because it could otherwise time out on every retry.
fn deadline_multiplier_for(chunk: &[BridgeMessage<'_>]) -> u32 {
    let bytes: usize = chunk.iter().map(guest_bytes).sum();
    u32::try_from(bytes.div_ceil(MAX_CHUNK_BYTES)).map_or(MAX_DEADLINE_MULTIPLIER, |count| {
        count.clamp(1, MAX_DEADLINE_MULTIPLIER)
    })
}

/// Returns the first messages of a batch: as many as both limits allow, but at least one.
fn messages_for_next_plugin_call<'b, 'm>(
    batch: &'b [BridgeMessage<'m>],
    most: usize,
    most_bytes: usize,
) -> &'b [BridgeMessage<'m>] {
    let mut bytes = 0;
    let fit = batch.iter().take(most).take_while(|message| {
        bytes += guest_bytes(message);
        bytes <= most_bytes
    });
    let fit = fit.count().clamp(1, batch.len());
    &batch[..fit]
}

/// Maximum length of an error message from a plugin. Longer messages are truncated.
const MAX_ERROR_BYTES: usize = 1_024;

/// Passes a batch of messages to a plugin instance. The size of the plugin's answer is limited to
/// `answer_bytes` plus twice the size of the batch.
pub(crate) fn call_guest(
    store: &mut Store<InstanceState>,
    guest: &bridge::Guest,
    direction: Direction,
    bridge: &str,
    batch: &[BridgeMessage<'_>],
    answer_bytes: usize,
) -> Result<Result<Vec<Mapped>, String>, GuestError> {
    let bytes: usize = batch.iter().map(guest_bytes).sum();
    store.set_hostcall_fuel(answer_bytes + 2 * bytes);
    store.data_mut().sparkplug =
        SparkplugPayloads::new(batch.iter().map(|it| (it.payload, it.birth)));
    let views: Vec<MessageView<'_>> = batch.iter().map(MessageView::new).collect();
    let batch: Vec<_> = views.iter().map(MessageView::message).collect();
    let answer = match direction {
        Direction::Egress => guest.call_egress(&mut *store, bridge, &batch)?,
        Direction::Ingress => guest.call_ingress(&mut *store, bridge, &batch)?,
    };
    store.data_mut().sparkplug = SparkplugPayloads::default();
    Ok(answer.map_err(|mut error| {
        shorten(&mut error, MAX_ERROR_BYTES);
        error.replace(char::is_control, " ")
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_are_split_into_chunks() {
        let (small, large) = (&*vec![0; 100 << 10], &*vec![0; 1 << 20]);
        let chunk_sizes = |sizes: &[&[u8]]| {
            let batch = sizes.iter().map(|payload| BridgeMessage::new("a", payload));
            let batch: Vec<_> = batch.collect();
            let mut rest = batch.as_slice();
            let mut chunks = Vec::new();
            while !rest.is_empty() {
                let chunk =
                    messages_for_next_plugin_call(rest, MAX_CHUNK_MESSAGES, MAX_CHUNK_BYTES).len();
                chunks.push(chunk);
                rest = &rest[chunk..];
            }
            chunks
        };
        assert_eq!(chunk_sizes(&[small; 5]), [2, 2, 1]);
        assert_eq!(chunk_sizes(&[large, small, large]), [1, 1, 1]);
        assert_eq!(
            chunk_sizes(&[b"x".as_slice(); 1_500]),
            [MAX_CHUNK_MESSAGES, 476]
        );
    }

    #[test]
    fn large_messages_get_more_time() {
        for (bytes, expected) in [(0, 1), (100 << 10, 1), (256 << 10, 2), (1 << 20, 5)] {
            let payload = vec![0; bytes];
            assert_eq!(
                deadline_multiplier_for(&[BridgeMessage::new("a", &payload)]),
                expected,
                "{bytes}"
            );
        }
    }
}
