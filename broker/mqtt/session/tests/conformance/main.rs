//! Conformance of the session to MQTT's normative statements, as tables of packets.
//!
//! Test names start with the statement that they prove: `mqtt5_3_3_1_1_..` is [MQTT-3.3.1-1] of MQTT 5, `mqtt311_..`
//! belongs to MQTT 3.1.1. If there is no numbered statement, the name contains the section. Rules that apply to the
//! encoding of a single packet are tested in `dunlin-codec`.

mod client;
mod connect;
mod flows;
mod mqtt311;
mod publish;
mod requests;
mod table;
