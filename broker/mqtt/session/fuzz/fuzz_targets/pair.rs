//! Fuzz target: client and server on an unreliable connection. No message above QoS 0 may be lost, and no QoS 2 message
//! duplicated.
#![no_main]

#[path = "../../tests/pair/ledger.rs"]
mod ledger;
#[path = "../../tests/pair/scenario.rs"]
mod scenario;
#[path = "../../tests/pair/world.rs"]
mod world;

use libfuzzer_sys::fuzz_target;

fuzz_target!(|scenario: scenario::Scenario| world::play(&scenario));
