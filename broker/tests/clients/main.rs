//! Tests the built binary with widely used MQTT clients, over the loopback interface.
//!
//! `.ci/setup` installs the clients. A test fails if its client is missing. Most modules test one kind of client.
//! [`broker`] starts the broker.

mod bench;
mod broker;
mod browser;
mod dashboard;
mod dashboard_tour;
mod dunlin_tools;
mod feeds;
mod from_dynamic_security;
mod from_mosquitto;
mod hosted;
mod manual;
mod micropython;
mod migration;
mod mosquitto;
mod node;
mod node_red;
mod python;
mod queue_workers;
mod quic;
mod tls;
