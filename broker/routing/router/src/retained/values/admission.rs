//! Checks of the limits for retained messages.
//!
//! While this process lacks messages, one for an unknown topic may be a replacement, so it is accepted until the
//! process is over `limits.memory`. If it is refused, the topic is only cleared at `limits.retained_bytes`, as on a
//! complete node. Such a topic can be cleared until the tombstones reach what clearing all topics would give.

use dunlin_session::{Message, MessageParts};
use dunlin_topic::TopicName;

use super::{RetainedMessages, is_local_sys_message};
use crate::presence::topics;
use crate::retained::limits::{MemoryRoom, RetainedLimit};
use crate::settings::RetainedLimits;
use crate::tenants::TenantAccount;

/// Number of tombstones for which there is room even if `limits.retained_messages` is lower.
const MIN_TOMBSTONES: usize = 100_000;
/// Size of the tombstones up to which a node with a low disk clears topics that only other nodes may have.
const MAX_TOMBSTONE_BYTES_ON_LOW_DISK: usize = 1 << 20;

impl RetainedMessages {
    /// Checks the limits for a retained message published on this node. The retained message of a topic may always be
    /// replaced by one that isn't larger.
    pub fn check(&self, message: &MessageParts<'_>, room: MemoryRoom) -> Result<(), RetainedLimit> {
        if is_local_sys_message(message) {
            return Ok(());
        }
        if message.payload.is_empty() {
            return self.check_tombstone(message.topic);
        }
        let count = self.states.count;
        let used_bytes = self.states.bytes;
        if topics::is_state(message.topic) {
            // Retained presence messages (a client is online or offline) are counted separately. Only "offline"
            // messages, which have an expiry, can be refused: the number of "online" messages is already bounded by the
            // number of connections.
            let limits =
                self.limits_for(message.topic, self.limits, (count, used_bytes), |account| {
                    (account.states.get(), account.state_bytes.get())
                });
            return match message.expires {
                Some(_) if count > limits.messages => Err(RetainedLimit::Messages),
                Some(_) if used_bytes > limits.bytes => Err(RetainedLimit::Bytes),
                _ => Ok(()),
            };
        }
        // An accepted topic can always be cleared, so only refusing new topics bounds the tombstones.
        let excess_tombstones = self
            .tombstones
            .len()
            .saturating_sub(self.room_for_tombstones());
        let count = self.len() - self.own_count - count + excess_tombstones;
        let used_bytes = self.bytes - used_bytes;
        let totals = (count, used_bytes + message.memory_bytes());
        let limits = self.limits_for(message.topic, self.limits, totals, |account| {
            (
                account.retained_messages.get()
                    + account.expired_messages.get()
                    + account.tombstones.get(),
                account.retained_bytes.get()
                    + account.expired_bytes.get()
                    + account.tombstone_bytes.get(),
            )
        });
        let has_cleared_too_much = self.tombstones_fill_quota(message.topic);
        // Below the limits, the message fits even if it replaces nothing, so the lookup of the old message is skipped.
        if room == MemoryRoom::NewTopics
            && !has_cleared_too_much
            && count < limits.messages
            && used_bytes + message.memory_bytes() <= limits.bytes
        {
            return Ok(());
        }
        let topic = TopicName::new_bounded(message.topic, usize::MAX).ok();
        let earlier = topic.and_then(|topic| self.find(topic));
        let is_new = earlier.is_none_or(|earlier| earlier.payload().is_empty());
        if is_new && count - excess_tombstones >= limits.messages {
            return Err(RetainedLimit::Messages);
        }
        if earlier.is_none() && count >= limits.messages {
            return Err(RetainedLimit::Tombstones);
        }
        if earlier.is_none() && has_cleared_too_much {
            return Err(RetainedLimit::TenantTombstones);
        }
        let replaced_bytes = earlier.map_or(0, Message::memory_bytes);
        let bytes = used_bytes - replaced_bytes + message.memory_bytes();
        if bytes > limits.bytes && bytes > used_bytes {
            return Err(RetainedLimit::Bytes);
        }
        match room {
            MemoryRoom::KnownTopics | MemoryRoom::None if is_new => Err(RetainedLimit::Memory),
            // A refusal can clear the topic, which is too harsh for a value that has only gained a digit.
            MemoryRoom::None if message.memory_bytes() > replaced_bytes + replaced_bytes / 4 => {
                Err(RetainedLimit::Memory)
            }
            _ => Ok(()),
        }
    }

    /// Returns whether the tombstones are below what a node with all messages would reach by clearing each of them.
    pub fn has_room_to_clear_all_topics(&self) -> bool {
        let room = self
            .room_for_tombstones()
            .saturating_add(self.limits.messages);
        self.tombstones.len() < room && self.tombstone_bytes < self.limits.bytes
    }

    /// Returns whether a topic may be cleared although the disk is low. `may_lack` says whether other nodes may have a
    /// message for it that this node lacks.
    pub fn may_clear_on_low_disk(&self, topic: TopicName<'_>, may_lack: bool) -> bool {
        match self.find(topic) {
            Some(message) => !message.payload().is_empty(),
            None => may_lack && self.tombstone_bytes < MAX_TOMBSTONE_BYTES_ON_LOW_DISK,
        }
    }

    /// Checks the limits for a message that clears its topic. In a cluster, it stays as a tombstone even if the topic had
    /// no value on this node, because another node or a missing store may have one.
    fn check_tombstone(&self, topic: &str) -> Result<(), RetainedLimit> {
        let name = TopicName::new_bounded(topic, usize::MAX).ok();
        if self.synchronized_until.is_none() || name.is_some_and(|name| self.find(name).is_some()) {
            return Ok(());
        }
        if self.tombstones_fill_quota(topic) {
            return Err(RetainedLimit::TenantTombstones);
        }
        let room = RetainedLimits {
            messages: self.room_for_tombstones(),
            bytes: self.limits.bytes / 4,
        };
        // Others may have filled the room by clearing topics that had a value, which is never refused.
        let owners = self.tenants.configured_count() + 1;
        if let Some(account) = self.tenants.owner_of(topic)
            && account.tombstones.get() < (room.messages / owners) as u64
            && account.tombstone_bytes.get() < (room.bytes / owners) as u64
        {
            return Ok(());
        }
        let totals = (self.tombstones.len(), self.tombstone_bytes);
        let room = self.limits_for(topic, room, totals, |account| {
            (account.tombstones.get(), account.tombstone_bytes.get())
        });
        if self.tombstones.len() >= room.messages || self.tombstone_bytes >= room.bytes {
            return Err(RetainedLimit::Tombstones);
        }
        Ok(())
    }

    /// Returns the number of tombstones that don't count towards the maximum number of retained messages.
    fn room_for_tombstones(&self) -> usize {
        self.limits.messages.max(MIN_TOMBSTONES)
    }

    fn tombstones_fill_quota(&self, topic: &str) -> bool {
        let account = self.tenants.owner_of(topic);
        account.is_some_and(|account| account.is_full_of_tombstones())
    }

    /// Returns the part of `limits` that applies to a new message on `topic`. `count` and `bytes` are the
    /// node's totals, and `usage` returns those of one tenant. If the topic's tenant uses more than a limit divided by
    /// the number of tenants plus one, that limit is lowered by a tenth, which leaves room for the others.
    fn limits_for(
        &self,
        topic: &str,
        limits: RetainedLimits,
        (count, bytes): (usize, usize),
        usage: impl Fn(&TenantAccount) -> (u64, u64),
    ) -> RetainedLimits {
        let lowered = |limit: usize| limit - limit / 10;
        let is_near = count >= lowered(limits.messages) || bytes >= lowered(limits.bytes);
        if !is_near {
            return limits;
        }
        let Some(account) = self.tenants.owner_of(topic) else {
            return limits;
        };
        // One share is added for the clients that belong to no tenant.
        let owners = self.tenants.configured_count() + 1;
        let limit_with = |own: u64, limit: usize| {
            if own > (limit / owners) as u64 {
                lowered(limit)
            } else {
                limit
            }
        };
        let (own_count, own_bytes) = usage(&account);
        RetainedLimits {
            messages: limit_with(own_count, limits.messages),
            bytes: limit_with(own_bytes, limits.bytes),
        }
    }
}
