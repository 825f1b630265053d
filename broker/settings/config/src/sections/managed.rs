//! Limits that a node places on managed settings.

use std::path::PathBuf;

use crate::schema::declare::section;

section! {
    /// Limits for the settings that are changed with `dunlin config`, the API or the dashboard.
    pub struct ManagedConfig {
        /// Whether this node uses managed settings. With `false`, it ignores them, including
        /// plugins that restrict access, and refuses changes. Managed users, access rules, queues
        /// and streams are not affected.
        pub enabled: bool = true,
        /// Hosts that managed bridges, webhooks, connectors, plugins and sign-ins may reach: names,
        /// IP addresses, `*.suffix`, or `*` for all.
        pub hosts: Vec<String> = vec!["*".into()],
        /// Directories whose files managed settings may name, such as mounted secrets. Every
        /// token with the role `admin` can get their contents.
        pub directories: Vec<PathBuf> = Vec::new(),
        /// Environment variables that managed settings may name with `from_env`.
        pub variables: Vec<String> = Vec::new(),
    }
}
