//! Frames on a stream between two nodes. Each frame follows its length, which is a big-endian `u32`.
//!
//! This crate defines no frames, and opens no streams. Start reading at [`FrameStream`]. Replication and the links of queues
//! and streams batch their frames, so they use [`Framing`] directly.
#![forbid(unsafe_code)]

mod bytes;
mod typed;

pub use bytes::{Framing, append_frame, with_timeout};
pub use typed::{Frame, FrameStream};
