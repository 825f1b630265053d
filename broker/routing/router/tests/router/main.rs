//! Tests of the router's public API.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod restored;
mod sessions;
