//! Calls that only Windows has.
#![expect(unsafe_code, reason = "windows-sys has no safe interfaces")]

pub mod access;
pub mod console;
pub mod event_log;
mod ffi;
pub mod files;
pub mod machine;
