//! Tests of the public API: encoding, rules, and equality of states.

mod access;
mod arbitrary;
mod bytes;
#[path = "../support/golden.rs"]
#[allow(dead_code, reason = "every test binary uses its part of it")]
mod golden;
mod replicas;
mod rules;
mod voters;
