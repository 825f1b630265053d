//! Tests the broker against the normative statements of MQTT 3.1.1 and MQTT 5, over real sockets.
//!
//! A comment such as `// proves: MQTT311 [MQTT-3.1.0-1] MQTT5 [MQTT-3.1.0-1]` before a test lists the statements that
//! it proves. `table.rs` generates the tables in `README.md` from these comments. The name of a test starts with
//! `mqtt311_`, `mqtt5_` or, for both versions, `mqtt_`, followed by the section of the standard.

mod broker;
mod connack;
mod connect;
mod connection;
mod message_properties;
mod publish;
mod qos;
mod retain;
mod session;
mod shared;
mod subscribe;
mod table;
mod websocket;
mod will;
