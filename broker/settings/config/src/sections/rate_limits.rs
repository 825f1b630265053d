//! Rate limits for users and listeners.

use crate::schema::collection::Override;
use crate::schema::declare::{choices, section};
use crate::schema::quantity::ByteSize;

section! {
    /// A rate limit for the clients of a user or listener. Of the matching entries with the same
    /// `per`, the first one that sets a limit applies.
    pub struct RateLimitConfig {
        /// User name of the clients. If it is empty, the entry applies to all users.
        pub user: String = String::new(),
        /// Name of the clients' listener, or its address if it has no name. If it is empty, the
        /// entry applies to all listeners.
        pub listener: String = String::new(),
        /// Scope of the limit on each node: each `"client"` (overriding the rates in `[limits]`),
        /// all clients of each `"user"`, or the `"total"` of all matching clients.
        pub per: RateScope = RateScope::Client,
        /// Maximum rate of published messages. Further messages wait.
        pub messages_per_second: Override<Option<u32>> = Override(None); 1..=4_294_967_295,
        /// Maximum rate of received bytes.
        pub bytes_per_second: Override<Option<ByteSize>> = Override(None); 1024..=u64::MAX,
    }
}

choices! {
    /// Group of clients that share one rate limit.
    pub enum RateScope {
        /// Each client alone.
        Client = "client",
        /// All clients with the same user name.
        User = "user",
        /// All matching clients.
        Total = "total",
    }
}
