//! Replaces the `node_identity` module in builds without the feature `cluster`.

use std::borrow::Cow;

use dunlin_config::Config;

use dunlin_os::machine;

pub fn is_clustered(_: &Config) -> bool {
    false
}

pub fn node_name(_: &Config) -> String {
    machine::hostname()
}

pub fn name_of_node(_: &str) -> Option<String> {
    None
}

pub fn add_names_to_node_ids(text: &str) -> Cow<'_, str> {
    text.into()
}
