//! Tests of the connector against PostgreSQL, with `psql` to check the results. Each test has its own server.
#![allow(clippy::unwrap_used)]

mod ambiguous;
mod failures;
mod login;
mod server;
mod values;
