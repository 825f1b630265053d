//! Decoder for the payloads of Sparkplug B, version 3.0.
//!
//! [`to_json`] returns the value of the placeholder `{sparkplug}`, which `reference/templates.md` in
//! Dunlin's manual describes. Data messages may leave out the names and types of their metrics. A
//! [`Birth`] supplies them. Both kinds of messages may be compressed.
//!
//! ```
//! use dunlin_sdk::sparkplug::{self, Birth};
//!
//! // The metric `t` has the alias 7 and the type Int8.
//! let birth = Birth::decode(b"\x12\x07\x0a\x01t\x10\x07\x20\x01")?;
//! let json = sparkplug::to_json(b"\x12\x05\x10\x07\x50\xfb\x01", Some(&birth))?;
//! assert!(json.ends_with(r#""values":{"t":-5}}"#));
//! # Ok::<(), sparkplug::Error>(())
//! ```

mod birth;
mod compression;
mod error;
mod lazy_birth;
mod primitive;
mod schema;
mod view;
mod wire;
mod writer;

pub use birth::Birth;
pub use compression::{decompress, decompress_prefix, is_compressed};
pub use error::Error;
pub use lazy_birth::LazyBirth;
pub use view::{to_json, to_json_with_latest};
pub use wire::complete_prefix;
