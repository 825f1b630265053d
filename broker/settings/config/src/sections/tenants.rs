//! Tenants and their quotas.

use crate::schema::declare::section;
use crate::schema::quantity::ByteSize;

section! {
    /// A tenant, with its own topics, client IDs, users and retained messages.
    pub struct TenantConfig {
        /// Name of the tenant: up to 64 letters, digits, `-` and `_`. Its clients are those of
        /// users named `USER@NAME`, those of listeners with this `tenant`, and those to which a
        /// plugin gives the attribute `tenant` with this value.
        pub name: String = String::new(),
        /// Further users of the tenant, whose names don't end in `@NAME`.
        pub users: Vec<String> = Vec::new(),
        /// Maximum number of connected clients in the cluster.
        pub max_connections: Option<u32> = None,
        /// Maximum number of persistent sessions in the cluster, connected or offline.
        pub max_sessions: Option<u32> = None,
        /// Maximum size of the tenant's retained messages, queued messages, jobs and dead letters
        /// in the cluster. At this size, retained, QoS 1 and QoS 2 messages are refused.
        pub max_stored_bytes: Option<ByteSize> = None; 1024..=u64::MAX,
        /// Maximum rate of messages from all clients of the tenant together, on each node. Further
        /// messages wait.
        pub messages_per_second: Option<u32> = None; 1..=4_294_967_295,
        /// Maximum rate of bytes from all clients of the tenant together, on each node.
        pub bytes_per_second: Option<ByteSize> = None; 1024..=u64::MAX,
    }
}
