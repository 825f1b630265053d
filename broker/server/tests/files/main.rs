//! Commands that read configuration files.

mod encodings;
mod mosquitto_conf;
