//! Managed settings: the part of the configuration that operators change through the admin API.
//!
//! They have the keys of the configuration file, and pass through the same parser and checks. The unit of ownership is an
//! *object*: an entry of a list such as `tenants.acme`, or a single value such as `limits.connections`. An object that a
//! node's own configuration defines belongs to that configuration.
//!
//! ```text
//!  merge                 adds managed settings to the configuration of a node
//!  destinations          secrets that a change would send to a new host
//!  changes  confinement  differences for display · files, variables and hosts that settings may name
//!  secrets  text  files  masks · TOML · references to files
//!  tokens                admin tokens as digests
//!  rollback              earlier settings without the access that was removed since
//!  concurrent            two changes of the same settings, combined
//!  settings              the values, and their edits
//!  index  key  scope     lookups · names of values · which of them can be managed
//! ```

mod changes;
mod concurrent;
mod confinement;
mod destinations;
pub(crate) mod files;
mod index;
mod key;
mod merge;
mod rollback;
pub(crate) mod scope;
mod secrets;
mod settings;
#[cfg(test)]
mod tests;
mod text;
mod tokens;

pub use concurrent::CombineError;
pub use confinement::is_url_allowed;
pub use files::{UPLOAD_PREFIX, for_each_file};
pub use index::SettingsIndex;
pub use key::SettingKey;
pub use merge::LocalObject;
pub use settings::ManagedSettings;
pub use text::{format_toml, format_value, parse_toml, parse_value};
