//! Commands that read configuration files.

mod acl_warnings;
mod encodings;
mod mosquitto_conf;
