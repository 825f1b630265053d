//! Runs the tests of the templates for `dunlin plugin new`.
// In native builds, the exported plugins are unused.
#![allow(dead_code)]

#[path = "../../templates/acl/src/lib.rs"]
mod acl;
#[path = "../../templates/auth/src/lib.rs"]
mod auth;
#[path = "../../templates/bridge/src/lib.rs"]
mod bridge;
#[path = "../../templates/connector/src/lib.rs"]
mod connector;
#[path = "../../templates/filter/src/lib.rs"]
mod filter;
