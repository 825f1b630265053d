//! Tests of client connections over real sockets. Packets are encoded as MQTT 3.1.1, unless stated otherwise.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod abandoned;
mod access_unavailable;
mod bans;
mod broker;
mod budget;
mod bursts;
mod closing;
mod durable;
mod large_fan_outs;
mod latency;
mod lease;
mod mount_points;
mod node_refusals;
mod parking;
mod permission;
mod rate_limits;
mod reauthentication;
mod relayed_wills;
mod turns;
mod unknown_ids;
mod unread_input;
mod writes;
