//! Tests clusters of several `dunlin` processes.

mod access;
mod api;
mod back_pressure;
mod bridges;
#[path = "../support/daemon.rs"]
#[allow(dead_code, reason = "every test binary uses its part of it")]
mod daemon;
mod error_messages;
mod failover;
mod failures;
#[path = "../support/families.rs"]
mod families;
#[path = "../support/flow.rs"]
mod flow;
mod full_disk;
mod handover;
mod history;
mod kill;
mod live;
mod load;
#[path = "../support/users.rs"]
mod managed;
mod members;
mod messages;
mod metrics;
mod mixed;
#[path = "../support/mosquitto_broker.rs"]
#[allow(dead_code, reason = "every test binary uses its part of it")]
mod mosquitto_broker;
mod mount_points;
mod moving_clients;
mod networks;
mod nodes;
mod one_machine;
#[path = "../faults/persistent.rs"]
mod persistent;
#[path = "../support/ports.rs"]
mod ports;
#[path = "../clients/program.rs"]
#[allow(dead_code, reason = "every test binary uses its part of it")]
mod program;
#[path = "../faults/publisher.rs"]
#[allow(dead_code, reason = "every test binary uses its part of it")]
mod publisher;
mod real_clients;
mod reference;
mod replication;
#[path = "../support/scale.rs"]
mod scale;
mod secret;
mod sessions;
mod slow_link;
mod status;
mod stored;
#[path = "../faults/subscriber.rs"]
#[allow(dead_code, reason = "every test binary uses its part of it")]
mod subscriber;
#[path = "../support/mod.rs"]
mod support;
mod suspended;
#[path = "../support/tenants.rs"]
mod tenants;
mod topics;
mod trust;
mod users;
mod voters;
mod wills;
