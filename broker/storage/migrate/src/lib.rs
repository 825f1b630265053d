//! Converts the data of earlier releases when it is opened, so that no other crate has to know an older form.
//!
//! A conversion can be interrupted at any point, and the next start completes it. Backlog pages are never converted,
//! and neither are entries of the metadata log, which all nodes must replay alike.
//!
//! [`store`] converts stored sessions, and [`files`] the files outside the store's log.
#![forbid(unsafe_code)]

pub mod files;
pub mod store;
