//! Encoding and decoding of Kafka's wire protocol, without I/O.
//!
//! `kafka-protocol` encodes and decodes the messages. For each request, the versions include the newest one of
//! Kafka 2.1, which Kafka 4 still accepts (KIP-896).
//!
//! Record batches have their own code in `records`, because `kafka-protocol` keeps only one header of each name, and
//! drops the last offset and the append time of a batch.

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
