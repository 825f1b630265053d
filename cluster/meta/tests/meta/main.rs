//! Tests of the public API: encoding, rules, and equality of states.

mod access;
mod arbitrary;
mod bytes;
#[allow(dead_code, reason = "the tests of dunlin-node use the rest")]
mod golden;
mod leases;
mod leaving;
mod own_copies;
mod replicas;
mod rules;
mod streams;
mod voters;
