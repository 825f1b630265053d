//! JSON payload of client events and states.

use dunlin_topic::tenant;
use serde::{Deserialize, Serialize};

use crate::presence::details::EventDetails;

/// Reason of a disconnect that the connection's own process could not report.
pub(crate) const NODE_DOWN: &str = "node_down";

/// Factor from the time of a connect, in milliseconds, to the lowest `seq` that it can have.
pub(crate) const SEQS_PER_MILLISECOND: u64 = 1000;

/// Description of one connection. The fields up to `ts` match the payload of EMQX's connect and disconnect events.
/// Times are milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PresenceRecord {
    /// Client ID without the tenant.
    pub clientid: String,
    pub username: Option<String>,
    pub ipaddress: Option<String>,
    /// Port of the listener.
    pub sockport: Option<u16>,
    pub protocol: String,
    pub proto_name: String,
    pub proto_ver: u8,
    pub keepalive: u16,
    pub clean_start: bool,
    /// Session Expiry Interval in seconds.
    pub expiry_interval: u32,
    pub receive_maximum: u16,
    /// Properties of CONNECT. Only set if the operator has selected any, like `client_attrs` and `disconn_props`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub conn_props: Option<EventDetails>,
    /// Attributes that the client got at its login.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_attrs: Option<EventDetails>,
    pub connected_at: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disconnected_at: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Properties of the client's DISCONNECT.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disconn_props: Option<EventDetails>,
    pub ts: u64,
    pub connected: bool,
    /// Sequence number that grows with each event of the client ID. A disconnect has the number of its connect plus
    /// one.
    pub seq: u64,
    /// Only set if the node of this connection may have lacked states of the client. It knew all states up to this `seq`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous_seq: Option<u64>,
    pub node: String,
    pub listener: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// Whether subscribers may not have received the connect event yet. Never set in a published event or state.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_connect_pending: bool,
}

impl PresenceRecord {
    pub(crate) fn decode(payload: &[u8]) -> Option<Self> {
        serde_json::from_slice(payload).ok()
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("texts and numbers are valid JSON")
    }

    /// Returns the record in the state `earlier` if its connection is still open, and the connection in the state `later`
    /// began without knowing of it. No node has then published the disconnect event of the earlier connection.
    pub(crate) fn overlooked_connection(earlier: &[u8], later: &[u8]) -> Option<Self> {
        // Few states have this field, and searching for it is much cheaper than decoding.
        if !str::from_utf8(later).ok()?.contains("\"previous_seq\"") {
            return None;
        }
        let earlier = Self::decode(earlier).filter(|earlier| earlier.connected)?;
        let is_overlooked = Self::decode(later)?.may_have_overlooked(&earlier);
        is_overlooked.then_some(earlier)
    }

    /// Returns whether this connection may have begun without knowing of an earlier one.
    pub(crate) fn may_have_overlooked(&self, earlier: &Self) -> bool {
        let earlier = earlier.connect_seq();
        self.previous_seq.is_some_and(|known| known < earlier) && earlier < self.connect_seq()
    }

    fn connect_seq(&self) -> u64 {
        self.seq.saturating_sub(u64::from(!self.connected))
    }

    /// Returns the client ID under which the broker knows the client.
    pub fn client_id(&self) -> String {
        match &self.tenant {
            Some(name) => tenant::client_id(name, &self.clientid),
            None => self.clientid.clone(),
        }
    }

    /// Returns the record for the start of the connection.
    pub(crate) fn to_connect_record(&self) -> Self {
        PresenceRecord {
            disconnected_at: None,
            reason: None,
            disconn_props: None,
            ts: self.connected_at,
            connected: true,
            seq: self.connect_seq(),
            is_connect_pending: false,
            ..self.clone()
        }
    }

    /// Returns the record for the end of the connection.
    pub(crate) fn ended(self, reason: &str, now_ms: u64) -> Self {
        let ts = self.timestamp_for_next_event(now_ms);
        PresenceRecord {
            disconnected_at: Some(ts),
            reason: Some(reason.into()),
            disconn_props: self
                .conn_props
                .is_some()
                .then(EventDetails::without_properties),
            ts,
            connected: false,
            seq: self.seq.saturating_add(1),
            ..self
        }
    }

    /// Returns the timestamp to give to the client's next connect or disconnect event: `now_ms`, but no earlier than
    /// this record's timestamp, unless that is more than a minute in the future.
    pub(crate) fn timestamp_for_next_event(&self, now_ms: u64) -> u64 {
        /// Largest clock difference between nodes that is compensated, so that the timestamps of a client's connect and
        /// disconnect events don't go backwards. A larger difference means that a clock is wrong.
        const MAX_SKEW_MS: u64 = 60_000;
        if self.ts.saturating_sub(now_ms) > MAX_SKEW_MS {
            now_ms
        } else {
            now_ms.max(self.ts)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stores and other nodes keep records, so later releases must read these bytes.
    #[test]
    fn the_format_matches_release_0_3_0() {
        let fields = concat!(
            r#""clientid":"pump","username":null,"ipaddress":"::1","sockport":1883,"protocol":"mqtt","proto_name":"MQTT","#,
            r#""proto_ver":5,"keepalive":60,"clean_start":true,"expiry_interval":0,"receive_maximum":9,"connected_at":7"#
        );
        let json = |state: &str| {
            format!(r#"{{{fields},{state},"node":"n","listener":"l","tenant":"a"}}"#).into_bytes()
        };
        let online = json(r#""ts":7,"connected":true,"seq":7000"#);
        let record = PresenceRecord::decode(&online).expect("a record");
        assert_eq!(
            (record.encode(), &*record.client_id()),
            (online, "$tenant/a/pump")
        );
        let offline =
            json(r#""disconnected_at":8,"reason":"normal","ts":8,"connected":false,"seq":7001"#);
        assert_eq!(record.ended("normal", 8).encode(), offline);
    }

    #[test]
    fn details_have_fixed_bytes_and_outlast_the_node_of_the_connection() {
        let names = ["*".to_owned()];
        let connect = PresenceRecord {
            connected: true,
            conn_props: Some(EventDetails::without_properties()),
            client_attrs: EventDetails::from_attributes(&[("a".into(), "b".into())], &names),
            ..PresenceRecord::default()
        };
        let stored = PresenceRecord::decode(&connect.encode()).expect("a record");
        let disconnect = stored.ended(NODE_DOWN, 8);
        let json = String::from_utf8(disconnect.encode()).expect("JSON is UTF-8");
        let expected = concat!(
            r#""conn_props":{"User-Property":{}},"client_attrs":{"a":"b"},"connected_at":0,"disconnected_at":8,"#,
            r#""reason":"node_down","disconn_props":{"User-Property":{}},"ts":8"#
        );
        assert!(json.contains(expected), "{json}");
        assert_eq!(disconnect.to_connect_record(), connect);
    }

    #[test]
    fn previous_seq_has_fixed_bytes_and_stays_in_the_disconnect() {
        let connect = PresenceRecord {
            connected: true,
            seq: 7000,
            previous_seq: Some(11),
            ..PresenceRecord::default()
        };
        let disconnect = connect.ended("normal", 8);
        let json = String::from_utf8(disconnect.encode()).expect("JSON is UTF-8");
        assert!(
            json.contains(r#""seq":7001,"previous_seq":11,"node":"#),
            "{json}"
        );
        assert_eq!(PresenceRecord::decode(json.as_bytes()), Some(disconnect));
    }
}
