//! Tests of configuration files, in TOML and in Mosquitto's format.

mod corpus;
mod mosquitto_conf;
mod toml;
