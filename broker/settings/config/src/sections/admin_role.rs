//! Permissions for the HTTP API.

use crate::schema::declare::choices;

choices! {
    /// Permissions of an admin token. Each role includes the permissions of the previous one.
    pub enum AdminRole {
        /// Tokens with this role may only read metrics.
        Metrics = "metrics",
        /// Tokens with this role may read everything, including payloads.
        Read = "read",
        /// Tokens with this role may read everything, disconnect and ban clients, publish, reload
        /// and drain.
        Operate = "operate",
        /// Tokens with this role may do everything, including changes to the cluster.
        Admin = "admin",
    }
}
