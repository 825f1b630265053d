//! Encoding and decoding of Kafka's wire protocol, without I/O.
//!
//! Only versions without tagged fields are used. For each request, they include the newest version of Kafka 2.1,
//! which Kafka 4 still accepts (KIP-896).

pub mod api;
pub mod checksum;
pub mod code;
pub mod compression;
pub mod fetch;
pub mod metadata;
pub mod offsets;
pub mod produce;
pub mod records;
pub mod wire;
