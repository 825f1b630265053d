//! Tests of the connections between nodes, on loopback.

mod cluster;
mod links;
mod paths;
