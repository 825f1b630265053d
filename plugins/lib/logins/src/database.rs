//! Interface to a kind of database.

use std::time::Duration;

use dunlin_sdk::Manifest;
use serde::de::DeserializeOwned;

use crate::rules::Filters;

/// Maximum size of the answer to one query or command.
pub const MAX_ANSWER_BYTES: usize = 256 << 10;

/// Settings and protocol of a kind of database. Deadlines are monotonic times, and errors are texts for the log.
pub trait Database: DeserializeOwned {
    type Connection;

    /// Returns the manifest of the plugin.
    fn describe() -> Manifest;

    /// Validates the settings beyond the schema.
    fn check(&self) -> Result<(), String>;

    /// Fails if a lookup can return other values than passwords. With the algorithm `plain`, each would be a login.
    fn check_plain_passwords(&self) -> Result<(), String> {
        Ok(())
    }

    /// Connects to a server, and logs in.
    fn connect(&self, address: &str, deadline: Duration) -> Result<Self::Connection, String>;

    /// Fails if the server is a replica that doesn't follow its primary. Its accounts may be outdated or missing.
    fn check_replica(
        &self,
        connection: &mut Self::Connection,
        deadline: Duration,
    ) -> Result<(), String>;

    /// Reads the account of a user, or `None` if the user is unknown. After an error, the connection is dropped.
    fn account(
        &self,
        connection: &mut Self::Connection,
        username: &str,
        deadline: Duration,
    ) -> Result<Option<Account>, String>;

    /// Ends a successful lookup. Returns the connection if it may stay open, possibly without ever being used again.
    fn keep_connection_if_reusable(
        &mut self,
        connection: Self::Connection,
    ) -> Option<Self::Connection> {
        Some(connection)
    }
}

/// Stored data of a user.
pub struct Account {
    /// Password hash. Its salt may be binary.
    pub hash: Vec<u8>,
    /// Salt that is stored next to the hash, as for EMQX. Empty if there is none.
    pub salt: Vec<u8>,
    /// Topic filters that the user may access. `None` if the user may use all topics.
    pub filters: Option<Filters>,
    pub tenant: Option<String>,
}
