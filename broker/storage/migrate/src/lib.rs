//! Converts the data of earlier releases when it is opened, so that other crates only know the current forms.
//!
//! A conversion can be interrupted at any point, and the next start completes it. Backlog pages are never converted.
//!
//! Start reading in [`store`], which converts stored sessions.
#![forbid(unsafe_code)]

pub mod store;
