//! MQTT client for connections to the local broker and to remote brokers.

pub(crate) mod capabilities;
pub(crate) mod connection;
pub(crate) mod error;
pub(crate) mod handshake;
pub(crate) mod link;
pub(crate) mod oversized;
pub(crate) mod subscriptions;
