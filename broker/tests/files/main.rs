//! Commands that read configuration files.

mod acl_warnings;
mod default_data_dir;
mod encodings;
mod mosquitto_conf;
