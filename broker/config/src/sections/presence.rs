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
    }
}
