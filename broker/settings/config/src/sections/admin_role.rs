//! Permissions for the HTTP API.

use crate::schema::declare::choices;

choices! {
    /// Permissions of an admin token. From `metrics` on, each role includes the previous one. The scoped roles come
    /// first, so that no comparison ranks them above another role. Use [`includes`](Self::includes) to compare.
    pub enum AdminRole {
        /// Scoped role that may only publish, on the topics of its token.
        Publish = "publish",
        /// Scoped role that may only manage users, and their rules for the topics of its token.
        Users = "users",
        /// Scoped role that may only list, disconnect and ban clients.
        Clients = "clients",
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

impl AdminRole {
    /// Returns whether the role allows only a list of operations, and includes no other role.
    pub fn is_scoped(self) -> bool {
        matches!(self, Self::Publish | Self::Users | Self::Clients)
    }

    /// Returns whether a token with this role is limited to its `topics`.
    pub fn has_topics(self) -> bool {
        matches!(self, Self::Publish | Self::Users)
    }

    /// Returns whether this role allows everything that `other` allows.
    pub fn includes(self, other: AdminRole) -> bool {
        match other {
            _ if self == other => true,
            Self::Publish | Self::Clients => self >= Self::Operate,
            Self::Users => self == Self::Admin,
            Self::Metrics | Self::Read | Self::Operate | Self::Admin => self > other,
        }
    }
}
