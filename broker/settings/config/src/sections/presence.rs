//! Settings for events about clients that connect and disconnect.

use std::time::Duration;

use crate::schema::declare::section;

section! {
    /// Settings for events about clients that connect and disconnect.
    pub struct PresenceConfig {
        /// Whether to publish `$SYS/brokers/NODE/clients/ID/connected` and `/disconnected`, and to
        /// retain `$SYS/clients/ID/state`. Subscribers learn client IDs, user names and addresses.
        /// A change applies to new connections.
        pub enabled: bool = false,
        /// Time for which the state of an offline client is retained.
        pub lifetime: Duration = Duration::from_secs(7 * 86_400); 1_000..=31_536_000_000,
        /// Properties of CONNECT and DISCONNECT that events show in `conn_props` and `disconn_props`:
        /// names of User Properties, standard names such as `"Reason-String"`, or `"*"` for all.
        /// The list of clients and bans see the named ones of CONNECT, also while `enabled` is off; `"*"` doesn't count.
        /// Don't include User Properties in which clients send credentials.
        pub properties: Vec<String> = Vec::new(),
        /// Attributes from the client's login that events show in `client_attrs`, or `"*"` for all.
        /// The list of clients and bans see only the plugins' attributes that are named here; `"*"` doesn't count.
        /// Don't include attributes in which plugins keep secrets.
        pub attributes: Vec<String> = Vec::new(),
        /// Whether a takeover with Clean Start has the reason `discarded`, as in EMQX, instead of
        /// `takenover`.
        pub report_discarded: bool = false,
    }
}
