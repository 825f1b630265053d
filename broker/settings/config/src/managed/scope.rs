//! Parts of the configuration that can be managed, and what its reference says about their keys.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use crate::reference;

/// Lists whose entries have names, and are managed one by one.
pub const NAMED_LISTS: [&str; 6] = [
    "admin.tokens",
    "bridges",
    "connectors",
    "plugins",
    "tenants",
    "webhooks",
];
/// Tables whose keys are managed one by one, except those that need a restart.
pub const SECTIONS: [&str; 6] = ["audit", "backup", "bans", "limits", "presence", "scrub"];
/// Values that are managed as a whole: a provider with its secret, and a list whose entries have no names.
pub const WHOLE_VALUES: [&str; 2] = ["admin.oidc", "rate_limits"];

/// Description of the values of each key, by the key's form in the reference.
static KINDS: LazyLock<BTreeMap<String, String>> = LazyLock::new(|| {
    reference::rows()
        .into_iter()
        .map(|row| (row.key, row.kind))
        .collect()
});

/// Describes the values of a key such as `plugins[].path`. Returns an empty text for an undeclared key.
pub fn kind_of(declared: &str) -> &'static str {
    KINDS.get(declared).map_or("", String::as_str)
}

/// Returns whether a key such as `plugins[].key_sets` is a list of tables.
pub fn is_list_of_tables(declared: &str) -> bool {
    let entry = format!("{declared}[].");
    KINDS
        .range(entry.clone()..)
        .next()
        .is_some_and(|(key, _)| key.starts_with(&entry))
}

/// Returns the form in the reference of a key in the table `declared`.
pub fn key_in(declared: &str, key: &str) -> String {
    if declared.is_empty() {
        key.into()
    } else {
        format!("{declared}.{key}")
    }
}
