//! Declares configuration sections, and converts untyped values to them.
//!
//! A section is a table of the configuration with its keys. One declaration provides its type,
//! defaults, parser, printer and documentation. The sections themselves are in
//! [`config`](crate) and [`remote_systems`](crate::remote_systems).
//!
//! ```text
//!  address  digest  freeform
//!  quantity  timestamp  versions           types of values
//!  declare                                 section! and choices!
//!  collection  scalar                      texts, numbers, lists and optional values
//!  setting                                 conversion between untyped and typed values
//!  checker                                 reports problems that involve several keys
//!  key_reference  raw_config
//!  diagnostic  json  text_file
//!  tree                                    untyped values with the places where they were written
//! ```
//!
//! Each module only uses those below it. Start reading at `declare.rs`.

pub(crate) mod address;
pub(crate) mod checker;
pub(crate) mod collection;
pub(crate) mod declare;
pub mod diagnostic;
pub(crate) mod digest;
pub(crate) mod freeform;
pub(crate) mod json;
pub(crate) mod key_reference;
pub(crate) mod links;
pub(crate) mod quantity;
pub(crate) mod raw_config;
pub mod scalar;
mod secrecy;
pub(crate) mod secret_source;
pub(crate) mod setting;
pub mod text_file;
pub(crate) mod timestamp;
pub mod tree;
pub(crate) mod versions;
