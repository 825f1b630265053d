//! Filter plugins, which pass, change or drop published messages.
//!
//! If a filter fails, messages pass by default only on its `observed_topics`, and only if no acknowledgement would promise
//! derived messages. A filter with `configures_topics` describes itself again once it
//! is configured, because a new export would need new worlds.

use dunlin_auth::{FilterOutcome, Principal, PublishFilter, PublishedMessage, Replacement};
use dunlin_codec::Qos;
use dunlin_topic::TopicName;
use wasmtime::Store;

use crate::{
    Manifest, OnFailure, PluginSettings,
    bindings::exports::dunlin::plugin::filter::{
        self, Replacement as ContractReplacement, Verdict,
    },
    component::manifest::TopicSet,
    fault::{Fault, FaultKind, shorten},
    instance::{sparkplug_payloads::SparkplugPayloads, state::InstanceState, world},
    plugin::breakers::Caller,
    plugin::bridge_convert::check_texts,
    plugin::client::{ClientView, MAX_USER_PROPERTIES, user_properties},
    plugin::plugin_core::{GuestError, PluginCore, PluginError, TimeLimit},
    qos::contract_qos,
};

/// Plugin that passes, changes or drops published messages (WIT world `filter-plugin`).
///
/// Runs inline on the calling worker thread. The publishing client is charged for the CPU time.
pub struct FilterPlugin {
    pub(crate) core: PluginCore<FilterWorld>,
    on_failure: OnFailure,
    /// Topics for which the plugin is called.
    topics: TopicSet,
    /// Topics whose messages the plugin neither changes nor drops.
    observed_topics: TopicSet,
    /// Whether the plugin imports `sparkplug`.
    uses_births: bool,
    is_builtin: bool,
}

world!(FilterWorld, Filter, filter);

impl FilterPlugin {
    pub(crate) fn new(
        core: PluginCore<FilterWorld>,
        settings: &PluginSettings,
        uses_births: bool,
    ) -> Result<Self, String> {
        let manifest = &core.component.manifest;
        let topics = if manifest.configures_topics {
            let text = core
                .describe_configured()
                .map_err(|fault| format!("`describe` failed after `configure`: {fault}"))?;
            TopicSet::parse(&Manifest::from_json(&text)?.topics)?
        } else {
            TopicSet::parse(&manifest.topics)?
        };
        let observed_topics = TopicSet::parse(&manifest.observed_topics)?;
        Ok(FilterPlugin {
            core,
            on_failure: settings.on_failure,
            topics,
            observed_topics,
            uses_births,
            is_builtin: settings.builtin.is_some(),
        })
    }

    /// Passes a message to a plugin instance. The outcome includes the messages that the plugin has
    /// derived from it.
    pub(crate) fn call_guest(
        &self,
        store: &mut Store<InstanceState>,
        guest: &filter::Guest,
        client: &ClientView<'_>,
        message: filter::Message<'_>,
    ) -> Result<FilterOutcome, GuestError> {
        if self.derives_messages() {
            // Raises the size limit for data from the plugin, because a derived message may contain
            // the whole payload.
            store.set_hostcall_fuel(self.core.limits.answer_bytes + message.payload.len());
            store.data_mut().effects.derived = Some(Vec::new());
        }
        let verdict = guest.call_on_publish(&mut *store, client.client(), message)?;
        let derived = store.data_mut().effects.derived.take().unwrap_or_default();
        let changes = match check_verdict(verdict)? {
            FilterOutcome::Replace(changes) => changes,
            FilterOutcome::Pass if !derived.is_empty() => Replacement::default(),
            outcome => return Ok(outcome),
        };
        Ok(FilterOutcome::Replace(Replacement { derived, ..changes }))
    }

    /// Decides whether to accept a message for which the plugin has failed or is paused.
    fn failure_outcome(
        &self,
        message: &PublishedMessage<'_>,
        error: &PluginError,
    ) -> FilterOutcome {
        let is_observed = self.observed_topics.matches(message.topic);
        let is_oversized =
            matches!(error, PluginError::Fault(fault) if fault.kind == FaultKind::Oversized);
        let passes = match self.on_failure {
            // A refusal makes the publisher repeat the message. With QoS 0, it would only lose the original, too.
            OnFailure::Auto => {
                is_observed && (!self.derives_messages() || message.qos == Qos::AtMostOnce)
            }
            OnFailure::Refuse => false,
            // A message that is too large for the plugin only passes if the plugin never changes or
            // drops messages on its topic. Otherwise, a client could evade the filter plugin by
            // making its messages large.
            OnFailure::Pass => is_observed || !is_oversized,
        };
        if !passes {
            return FilterOutcome::Unavailable;
        }
        if let PluginError::BreakerOpen = error {
            self.core.count_skipped_call();
        }
        FilterOutcome::Pass
    }

    fn time_limit(&self, payload: &[u8]) -> TimeLimit {
        let mut bytes = payload.len();
        if self.uses_births && dunlin_sdk::sparkplug::is_compressed(payload) {
            // A compressed payload may expand to a large one, so it always gets
            // `TimeLimit::LargeRequest`. If such a call exceeds a limit, the circuit breakers don't
            // count the fault, so the plugin isn't paused for other clients.
            bytes = bytes
                .saturating_mul(COMPRESSION_RATIO)
                .max(PAYLOAD_BYTES_PER_DEADLINE_EXTENSION);
        }
        let mut deadlines = 1 + bytes / PAYLOAD_BYTES_PER_DEADLINE_EXTENSION;
        if self.derives_messages() {
            deadlines += (bytes / PAYLOAD_BYTES_PER_EXTENSION_FOR_DERIVED_MESSAGES)
                .min(MAX_DEADLINE_EXTENSIONS_FOR_DERIVED_MESSAGES);
        }
        if self.is_builtin {
            let needed = 1 + bytes / PAYLOAD_BYTES_PER_BUILTIN_EXTENSION;
            deadlines = deadlines.max(needed.min(MAX_BUILTIN_DEADLINES));
        }
        // `deadlines` is the factor by which the configured deadline is multiplied. It is computed
        // from the payload size, which is at most 2^28 bytes, so it fits into 32 bits.
        if bytes < PAYLOAD_BYTES_PER_DEADLINE_EXTENSION {
            TimeLimit::Deadlines(deadlines as u32)
        } else {
            TimeLimit::LargeRequest(deadlines as u32)
        }
    }
}

impl PublishFilter for FilterPlugin {
    fn name(&self) -> &str {
        &self.core.context.name
    }

    fn applies_to(&self, topic: TopicName<'_>) -> bool {
        self.topics.matches(topic)
    }

    fn checks_payloads(&self) -> bool {
        self.core.component.manifest.checks_payloads
    }

    fn explains_drops(&self) -> bool {
        self.core.component.manifest.explains_drops
    }

    fn uses_client_topics(&self) -> bool {
        self.core.component.manifest.uses_client_topics
    }

    fn derives_messages(&self) -> bool {
        self.core.component.manifest.derives_messages
    }

    fn observes_client_events(&self) -> bool {
        self.observed_topics.has_sys_topics() && self.topics.has_sys_topics()
    }

    fn passes_will_on_failure(&self, topic: TopicName<'_>) -> bool {
        self.on_failure != OnFailure::Refuse && self.observed_topics.matches(topic)
    }

    fn on_publish(&self, principal: &Principal, message: &PublishedMessage<'_>) -> FilterOutcome {
        let wit_message = filter::Message {
            topic: message.topic.as_str(),
            payload: message.payload,
            qos: contract_qos(message.qos),
            retain: message.retain,
            user_properties: &user_properties(message.properties),
            content_type: message.properties.content_type(),
        };
        if let Some(fault) = oversized(&wit_message, self.core.limits.memory_bytes) {
            self.core.record_fault(&fault, Some(principal.client_id()));
            return self.failure_outcome(message, &PluginError::Fault(fault));
        }
        let client = ClientView::new(principal);
        let birth = self
            .uses_births
            .then(|| self.core.context.broker.birth(message.mounted_topic))
            .flatten();
        let time = self.time_limit(message.payload);
        let result = self.core.call(Caller::of(principal), time, |store, guest| {
            store.data_mut().sparkplug =
                SparkplugPayloads::new([(message.payload, birth.as_ref())]);
            let outcome = self.call_guest(store, guest, &client, wit_message);
            store.data_mut().sparkplug = SparkplugPayloads::default();
            outcome
        });
        principal.add_plugin_time(result.cpu_time);
        // Doesn't report the error, because `PluginCore::call` has already recorded the fault, if
        // any.
        result
            .answer
            .unwrap_or_else(|error| self.failure_outcome(message, &error))
    }
}

/// Payload size that a plugin can process within one deadline. Larger payloads get a multiple of
/// the deadline. Parsing 8 KiB of JSON takes half a millisecond.
const PAYLOAD_BYTES_PER_DEADLINE_EXTENSION: usize = 8 << 10;

/// For a plugin that derives new messages from a payload, the time limit grows by one
/// `limits.deadline` per this many payload bytes. The number is small, because each element of a
/// JSON array can become a message, and may take only two bytes.
const PAYLOAD_BYTES_PER_EXTENSION_FOR_DERIVED_MESSAGES: usize = 512;

/// Payload size for which a built-in filter gets one more deadline. With the default of 10 ms, that is more than twice
/// their time for the most expensive payload, an array of single digits.
const PAYLOAD_BYTES_PER_BUILTIN_EXTENSION: usize = 1 << 10;

/// Multiple of `limits.deadline` up to which [`PAYLOAD_BYTES_PER_BUILTIN_EXTENSION`] applies. A built-in filter runs out
/// of its default memory before it needs more time.
const MAX_BUILTIN_DEADLINES: usize = 100;

/// Assumed ratio of a Sparkplug payload's decompressed size to its compressed size.
const COMPRESSION_RATIO: usize = 8;

/// Maximum extra time that a plugin gets for deriving new messages from a payload, as a multiple of
/// `limits.deadline`. A fixed limit is enough, because the number of derived messages is limited.
const MAX_DEADLINE_EXTENSIONS_FOR_DERIVED_MESSAGES: usize = 32;

/// Returns a fault if a message is too large for the plugin.
///
/// Without this check, a client could make a plugin fail by publishing large messages.
fn oversized(message: &filter::Message<'_>, memory_bytes: usize) -> Option<Fault> {
    let properties = message.user_properties.iter();
    let properties = properties.map(|(name, value)| name.len() + value.len() + 16);
    let bytes = message.payload.len() + properties.sum::<usize>();
    let count = message.user_properties.len();
    (count > MAX_USER_PROPERTIES || bytes > memory_bytes / 4).then(|| {
        let description =
            format!("message too large for the plugin: {bytes} bytes with {count} user properties, but at most \
             a quarter of limits.memory and {MAX_USER_PROPERTIES} user properties are allowed");
        Fault::new(FaultKind::Oversized, description)
    })
}

/// Maximum length of the reason for dropping a message. Longer reasons are truncated.
const MAX_REASON_BYTES: usize = 1_024;

/// Returns whether a client may close its connection if a string contains this character (MQTT 5,
/// 1.5.4).
fn is_disallowed(character: char) -> bool {
    let code = u32::from(character);
    character.is_control() || (0xfdd0..=0xfdef).contains(&code) || code & 0xfffe == 0xfffe
}

fn check_verdict(verdict: Verdict) -> Result<FilterOutcome, GuestError> {
    match verdict {
        Verdict::Pass => Ok(FilterOutcome::Pass),
        Verdict::Drop(mut reason) => {
            shorten(&mut reason, MAX_REASON_BYTES);
            Ok(FilterOutcome::Drop(reason.replace(is_disallowed, " ")))
        }
        Verdict::Replace(replacement) => {
            check(&replacement).map_err(GuestError::InvalidAnswer)?;
            Ok(FilterOutcome::Replace(Replacement {
                topic: replacement.topic,
                payload: replacement.payload,
                user_properties: replacement.user_properties,
                content_type: replacement.content_type,
                derived: Vec::new(),
            }))
        }
    }
}

/// Checks that the changed parts of a message are valid in an MQTT packet.
fn check(replacement: &ContractReplacement) -> Result<(), String> {
    if let Some(topic) = &replacement.topic {
        TopicName::new(topic).map_err(|error| format!("invalid topic: {error}"))?;
    }
    let user_properties = replacement.user_properties.as_deref().unwrap_or_default();
    check_texts(user_properties, replacement.content_type.as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plugin::bridge_convert::MAX_STRING_BYTES;

    fn replacement() -> ContractReplacement {
        ContractReplacement {
            topic: None,
            payload: None,
            user_properties: None,
            content_type: None,
        }
    }

    #[test]
    fn invalid_replacements_are_rejected() {
        let long = "x".repeat(MAX_STRING_BYTES + 1);
        for bad in [
            ContractReplacement {
                topic: Some("a/#".into()),
                ..replacement()
            },
            ContractReplacement {
                topic: Some(String::new()),
                ..replacement()
            },
            ContractReplacement {
                content_type: Some("a\0".into()),
                ..replacement()
            },
            ContractReplacement {
                user_properties: Some(vec![("a".into(), long)]),
                ..replacement()
            },
        ] {
            assert!(check_verdict(Verdict::Replace(bad)).is_err());
        }
        let good = ContractReplacement {
            topic: Some("a/b".into()),
            payload: Some(vec![0xff]),
            user_properties: Some(vec![("a".into(), String::new())]),
            content_type: Some("text/plain".into()),
        };
        assert!(matches!(
            check_verdict(Verdict::Replace(good)),
            Ok(FilterOutcome::Replace(_))
        ));
    }

    #[test]
    fn long_reasons_are_truncated() {
        let reason = "ü".repeat(MAX_REASON_BYTES);
        let Ok(FilterOutcome::Drop(kept)) = check_verdict(Verdict::Drop(reason)) else {
            panic!("dropped");
        };
        assert_eq!(kept.len(), MAX_REASON_BYTES);
    }
}
