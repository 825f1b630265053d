//! Tests of the plugin host. They share one binary, because each binary has to link Wasmtime.

mod acl;
mod auth;
mod bridge;
mod client_certificate;
mod common;
mod connector;
mod filter;
mod hostile;
mod imports;
mod loading;
mod log_recorder;
mod refused;
mod versions;
mod wasi;
