//! Settings for automatic bans of clients.

use std::time::Duration;

use dunlin_connection::BanRules;

use crate::schema::declare::section;

section! {
    /// Settings for automatic bans of clients. Clients that connect through a loopback address or a
    /// Unix socket are never banned automatically. Bans can also be added through the API.
    pub struct BansConfig {
        /// Number of different wrong passwords from one address within ten minutes that bans the
        /// address; 0 disables these bans. The first wrong passwords of all user names count as
        /// one, so that retired devices don't lock out others behind the same router. Wrong
        /// passwords for 40 times as many user names also ban the address. A login takes back the
        /// wrong passwords of its user from its address.
        pub failed_logins: u32 = 50; 0..=10_000,
        /// Number of connections of one client within a minute that end without DISCONNECT, after
        /// which its client ID is banned from its address; 0 disables these bans. Some devices
        /// connect for each message and then just close the connection, so set a higher number than
        /// they need.
        pub connects: u32 = 0; 0..=1_000_000,
        /// Duration of an automatic ban.
        pub time: Duration = Duration::from_secs(600); 1_000..=31_536_000_000,
    }
}

impl BansConfig {
    /// Converts the settings to the type that [`dunlin_connection`] uses.
    pub fn to_rules(&self) -> BanRules {
        BanRules {
            failed_logins: self.failed_logins,
            broken_connections: self.connects,
            duration: self.time,
        }
    }
}
