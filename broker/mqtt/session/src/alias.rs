use std::num::NonZeroU16;
use std::sync::Arc;

use dunlin_codec::ReasonCode;

use crate::Failure;

/// Topics for the topic aliases that the peer has set [MQTT-3.3.2-12]. Their number is limited by Topic Alias Maximum.
#[derive(Debug, Default)]
pub struct IncomingAliases {
    topics: Vec<Option<Arc<str>>>,
}

impl IncomingAliases {
    /// Returns the topic of a PUBLISH with a topic alias. Sets the alias if the packet contains a topic.
    ///
    /// # Errors
    /// Reason code 0x94 if the alias exceeds `maximum`, or 0x82 if the peer has never set it.
    pub fn resolve(
        &mut self,
        alias: NonZeroU16,
        topic: &str,
        maximum: u16,
    ) -> Result<Arc<str>, Failure> {
        if alias.get() > maximum {
            return Err(Failure::new(
                ReasonCode::TopicAliasInvalid,
                "topic alias above Topic Alias Maximum [MQTT-3.3.2-9]",
            ));
        }
        let at = usize::from(alias.get()) - 1;
        if at >= self.topics.len() {
            self.topics.resize(at + 1, None);
        }
        let slot = &mut self.topics[at];
        if !topic.is_empty() && slot.as_deref() != Some(topic) {
            *slot = Some(topic.into());
        }
        slot.clone()
            .ok_or_else(|| Failure::protocol("unknown topic alias"))
    }
}

impl IncomingAliases {
    /// Returns the topic that a topic alias stands for, or `None` if the alias isn't set.
    pub fn topic(&self, alias: NonZeroU16) -> Option<&str> {
        self.topics.get(usize::from(alias.get()) - 1)?.as_deref()
    }
}

/// Topic aliases for messages to the peer. A topic gets an unused alias with its first message. If all aliases are in
/// use, a topic must occur twice within a short time before it takes over the least recently used alias, so that
/// one-off topics don't evict frequent ones.
#[derive(Debug)]
pub struct OutgoingAliases {
    slots: Vec<Slot>,
    maximum: u16,
    uses: u32,
    /// Hashes of recent topics without an alias. Such a topic gets an alias with its next message.
    candidates: [u64; CANDIDATE_TOPIC_COUNT],
}

#[derive(Debug)]
struct Slot {
    hash: u64,
    last_use: u32,
    topic: Box<[u8]>,
}

/// Topic alias for a PUBLISH.
#[derive(Debug, PartialEq, Eq)]
pub struct OutgoingAlias {
    pub alias: NonZeroU16,
    /// Whether the peer knows the alias, so that the topic can be omitted.
    pub known: bool,
}

/// Maximum number of topic aliases for messages to one peer. Limited, because each PUBLISH searches all of them.
const MAX_ALIASES: u16 = 64;
const CANDIDATE_TOPIC_COUNT: usize = 64;

impl OutgoingAliases {
    /// Creates an empty table of topic aliases, or returns `None` if the peer accepts no aliases.
    pub fn new(topic_alias_maximum: u16) -> Option<Box<Self>> {
        (topic_alias_maximum > 0).then(|| {
            Box::new(OutgoingAliases {
                slots: Vec::new(),
                maximum: topic_alias_maximum.min(MAX_ALIASES),
                uses: 0,
                candidates: [0; CANDIDATE_TOPIC_COUNT],
            })
        })
    }

    /// Returns the topic that a topic alias stands for, or `None` if the alias isn't set.
    pub fn topic(&self, alias: NonZeroU16) -> Option<&str> {
        let slot = self.slots.get(usize::from(alias.get()) - 1)?;
        std::str::from_utf8(&slot.topic).ok()
    }

    /// Returns the topic alias for a message on this topic, and assigns one if the topic has none. If all aliases are
    /// in use, a topic that has occurred recently takes over the least recently used alias, and any other topic gets
    /// `None`.
    pub fn for_topic(&mut self, topic: &[u8]) -> Option<OutgoingAlias> {
        self.uses = self.uses.wrapping_add(1);
        let hash = hash(topic);
        let known = self
            .slots
            .iter()
            .position(|slot| slot.hash == hash && *slot.topic == *topic);
        if let Some(at) = known {
            self.slots[at].last_use = self.uses;
            return alias(at, true);
        }
        let is_free = self.slots.len() < self.maximum.into();
        let candidate = &mut self.candidates[hash as usize % CANDIDATE_TOPIC_COUNT];
        if !is_free && *candidate != hash {
            *candidate = hash;
            return None;
        }
        let slot = Slot {
            hash,
            last_use: self.uses,
            topic: topic.into(),
        };
        if is_free {
            self.slots.push(slot);
            return alias(self.slots.len() - 1, false);
        }
        let uses = self.uses;
        let (at, oldest) = self
            .slots
            .iter_mut()
            .enumerate()
            .max_by_key(|(_, slot)| uses.wrapping_sub(slot.last_use))?;
        *oldest = slot;
        alias(at, false)
    }
}

fn alias(at: usize, known: bool) -> Option<OutgoingAlias> {
    let alias = NonZeroU16::new(at as u16 + 1)?;
    Some(OutgoingAlias { alias, known })
}

/// FNV-1a hash. A collision only costs a comparison, or assigns an alias too early.
fn hash(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn n(alias: u16) -> NonZeroU16 {
        NonZeroU16::new(alias).unwrap()
    }

    #[test]
    fn an_incoming_alias_keeps_and_changes_its_topic() {
        let mut aliases = IncomingAliases::default();
        assert_eq!(&*aliases.resolve(n(2), "a", 5).unwrap(), "a");
        assert_eq!(&*aliases.resolve(n(2), "", 5).unwrap(), "a");
        assert_eq!(&*aliases.resolve(n(2), "b", 5).unwrap(), "b");
        assert_eq!(&*aliases.resolve(n(2), "", 5).unwrap(), "b");
    }

    #[test]
    fn mqtt_3_3_2_9_an_alias_above_the_maximum_is_refused() {
        let refused = IncomingAliases::default().resolve(n(6), "a", 5);
        assert_eq!(refused.unwrap_err().reason, ReasonCode::TopicAliasInvalid);
        let unknown = IncomingAliases::default().resolve(n(5), "", 5);
        assert_eq!(unknown.unwrap_err().reason, ReasonCode::ProtocolError);
    }

    #[test]
    fn outgoing_aliases_are_assigned_while_free_and_then_reused() {
        let mut aliases = OutgoingAliases::new(1).unwrap();
        let alias = |known| Some(OutgoingAlias { alias: n(1), known });
        assert_eq!(aliases.for_topic(b"a"), alias(false));
        assert_eq!(aliases.for_topic(b"a"), alias(true));
        assert_eq!(aliases.for_topic(b"b"), None);
        assert_eq!(aliases.for_topic(b"b"), alias(false));
        assert_eq!(aliases.for_topic(b"b"), alias(true));
        assert!(OutgoingAliases::new(0).is_none());
    }
}
