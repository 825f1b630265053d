//! Encoder and decoder for MQTT 3.1, 3.1.1 and 5.0 packets.
//!
//! All versions share one packet model, which borrows from the input. [`decode`] converts MQTT 3.x packets to their
//! MQTT 5 equivalent. For example, a CONNACK return code becomes a [`ReasonCode`]. [`encode`] converts them back.
//! [`Version`] describes the remaining differences.
//!
//! The decoder is strict. It refuses malformed packets and all protocol errors that are visible in a single packet,
//! with the reason codes of the standard. [`Packet::check_sender`] also checks whether the sender was allowed to send
//! the packet. The crate doesn't validate topic names and filters (see `dunlin-topic`) or sequences of packets (see
//! `dunlin-session`). It does no I/O, uses no clock, and doesn't allocate while decoding.
//!
//! ```text
//!  decode  encode  sender            whole packets
//!     ╰──────┼───────╯
//!          packet/                   fields and encoding of each packet type
//!        properties/                 MQTT 5 properties
//!          wire/                     integers, strings and binary data
//!    error  reason                   why a packet is refused
//!  version  qos  fixed_header        names and numbers of the standard
//! ```
//!
//! Each module uses only those below it. Start reading at [`Packet`], then `decode.rs`, `encode.rs` and the module of
//! one packet type.
//!
//! ```
//! use dunlin_codec::{Decoded, Packet, Publish, Version, decode, encode};
//!
//! let publish = Packet::Publish(Publish { topic: "a/b", payload: b"hi", ..Publish::default() });
//! let mut bytes = Vec::new();
//! encode(&publish, Version::Mqtt311, &mut bytes)?;
//! assert_eq!(bytes, b"\x30\x07\x00\x03a/bhi");
//!
//! let Ok(Decoded::Packet { packet, length }) = decode(&bytes, Version::Mqtt311, 1024) else {
//!     unreachable!("the bytes just encoded")
//! };
//! assert_eq!((packet, length), (publish, 9));
//! # Ok::<(), dunlin_codec::EncodeError>(())
//! ```
#![forbid(unsafe_code)]

mod burst;
mod decode;
mod encode;
mod error;
mod fixed_header;
mod packet;
mod properties;
mod qos;
mod reason;
mod sender;
mod version;
mod wire;

pub use burst::{Burst, BurstLimits};
pub use decode::{Decoded, decode, decode_publish, packet_length};
pub use encode::{encode, encoded_len};
pub use error::{DecodeError, EncodeError};
pub use fixed_header::{MAX_PACKET_SIZE, MAX_REMAINING_LENGTH, PacketType};
pub use packet::{
    Ack, AckKind, Auth, Connack, Connect, Disconnect, MAX_CONNECT_SIZE, Packet, Publish,
    PublishParts, ReasonCodes, ReasonCodesBuf, RetainHandling, Suback, Subscribe, SubscribeFilters,
    SubscribeFiltersBuf, SubscriptionOptions, Unsubscribe, UnsubscribeFilters,
    UnsubscribeFiltersBuf, Will, decode_short_ack, encode_ack,
};
pub use properties::{Properties, PropertiesBuf, Property, PropertyContext, PublishSummary};
pub use qos::{PacketId, Qos};
pub use reason::ReasonCode;
pub use sender::Sender;
pub use version::Version;
