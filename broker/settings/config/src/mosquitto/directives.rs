//! All directives of Mosquitto 2.0 and 2.1, with their equivalents in Dunlin.
//!
//! Each file contains the directives for one part of the configuration, with the functions for those
//! that need more than setting one key.

pub(super) mod access;
mod bridge;
mod broker;
mod directive;
mod listener;
mod logging;
pub(super) mod persistence;

pub use directive::{Directive, Treatment};

pub use super::translation::Scope;

/// Directives by the part of the configuration that they belong to.
const DIRECTIVE_GROUPS: [&[Directive]; 6] = [
    broker::DIRECTIVES,
    logging::DIRECTIVES,
    persistence::DIRECTIVES,
    access::DIRECTIVES,
    listener::DIRECTIVES,
    bridge::DIRECTIVES,
];

/// Returns all directives of Mosquitto: those from the manual page mosquitto.conf(5) of version 2.0,
/// undocumented ones, and those added in version 2.1.
pub fn all() -> impl Iterator<Item = &'static Directive> {
    DIRECTIVE_GROUPS.into_iter().flatten()
}

/// Returns the directive with the given name.
pub fn find(name: &str) -> Option<&'static Directive> {
    all().find(|directive| match directive.name.strip_suffix('*') {
        Some(start) => name.starts_with(start) && name.len() > start.len(),
        None => directive.name == name,
    })
}
