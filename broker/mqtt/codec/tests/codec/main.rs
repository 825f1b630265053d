//! Encoding and decoding of all packets, with tables of valid and invalid bytes and with property tests.
//!
//! Test names start with the clause that they check. `mqtt5_3_3_1_4_..` is [MQTT-3.3.1-4] of MQTT 5.0, and `mqtt311_..`
//! refers to MQTT 3.1.1. Tests for text without a numbered statement use the section number.

mod arbitrary;
mod corpus;
mod lengths;
mod mqtt3;
mod mqtt3_refused;
mod mqtt5;
mod mqtt5_refused;
mod mqtt5_refused_properties;
mod mutation;
mod properties;
mod roundtrip;
mod sender;
mod table;
