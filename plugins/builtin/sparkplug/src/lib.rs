//! Plugin that makes the broker a Sparkplug Aware MQTT Server, as defined by Sparkplug 3.0.
//!
//! The plugin retains each NBIRTH and DBIRTH below `$sparkplug/certificates/`. It doesn't decode payloads, and leaves
//! the timestamp of NDEATH unchanged, which `tck-id-conformance-mqtt-aware-ndeath-timestamp` allows.
#![forbid(unsafe_code)]

use dunlin_sdk::{
    Client, Filter, Import, Manifest, Message, Plugin, Verdict, broker, log, metrics,
};
use serde::Deserialize;

const CERTIFICATES: &str = "$sparkplug/certificates/";

/// Plugin, which has no configuration.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Sparkplug {}

impl Plugin for Sparkplug {
    fn describe() -> Manifest {
        Manifest::new("sparkplug", env!("CARGO_PKG_VERSION"))
            .topics([
                "spBv1.0/+/NBIRTH/+",
                "spBv1.0/+/DBIRTH/+/+",
                "$sparkplug/certificates/+/#",
            ])
            .observed_topics(["spBv1.0/#"])
            .needs([Import::Broker])
            .uses_client_topics()
            .derives_messages()
            .explains_drops()
            .schema(include_str!("../schema.json"))
    }
}

impl Filter for Sparkplug {
    fn on_publish(&mut self, _: &Client, message: &Message) -> Verdict {
        // An empty message is not a birth certificate. It may pass even below `$sparkplug/certificates/`, to delete the
        // retained certificate of a retired device.
        if message.payload.is_empty() {
            return Verdict::Pass;
        }
        if message.topic.starts_with(CERTIFICATES) {
            return Verdict::Drop(format!("only the broker publishes below {CERTIFICATES}"));
        }
        // Publishes a retained copy of the birth certificate, as Sparkplug requires of an aware MQTT server:
        // [tck-id-conformance-mqtt-aware-nbirth-mqtt-retain] [tck-id-conformance-mqtt-aware-dbirth-mqtt-retain]
        let topic = format!("{CERTIFICATES}{}", message.topic);
        if let Err(error) = broker::publish(&topic, &message.payload, message.qos, true) {
            metrics::add("failed", 1);
            log::warn(format!(
                "cannot keep the birth certificate {topic}: {error}"
            ));
        }
        Verdict::Pass
    }
}

dunlin_sdk::filter!(Sparkplug);

#[cfg(test)]
mod tests {
    #[test]
    fn recorded_cases_pass() {
        dunlin_sdk::cases::filter::<super::Sparkplug>("{}", include_str!("../cases.jsonl"));
    }
}
