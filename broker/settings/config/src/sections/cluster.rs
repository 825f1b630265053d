//! Cluster settings.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use crate::schema::collection::Auto;
use crate::schema::declare::section;
use crate::schema::tree::Secret;

section! {
    /// Cluster settings. A node belongs to a cluster once it has joined one or `dunlin cluster
    /// init` has created one in its data directory.
    pub struct ClusterConfig {
        /// UDP address on which the node accepts connections from other nodes. With the default
        /// address, the node uses another port if 7883 is in use. It keeps the port with which it
        /// has joined.
        pub address: SocketAddr = (std::net::Ipv6Addr::UNSPECIFIED, 7883).into(),
        /// Addresses that other nodes use to reach this one, as `"host:port"`. Host names are
        /// resolved for each connection attempt. Set it if other nodes cannot reach the addresses
        /// of the network interfaces.
        pub advertise: Vec<String> = Vec::new(),
        /// Name of the node. Defaults to the host name. If `data_dir` is a relative path other than
        /// the default, its last part is appended.
        pub name: Option<String> = None,
        /// Availability zone, such as a data centre. Replicas are placed in another zone if
        /// possible.
        pub zone: String = String::new(),
        /// Name of the machine that runs this node. Replicas are placed on another machine if
        /// possible. Defaults to the kernel's boot ID, which all containers on a machine share. Set
        /// it if several virtual machines run on the same hardware.
        pub machine: Option<String> = None,
        /// Number of nodes that store each message and session, if the cluster has that many. One of
        /// them takes over the sessions of a node that fails. With 2, acknowledgements wait for
        /// seconds whenever the node with the replica fails or restarts.
        pub copies: u16 = 3; 1..=3,
        /// Minimum number of up-to-date copies; with fewer, acknowledgements are delayed. `"auto"`
        /// is 2 from three nodes on, and 1 in smaller clusters. With 1, a node continues with its
        /// own disk alone while its replicas are unreachable or catching up.
        pub min_copies: Auto<u16> = Auto(None); 1..=3,
        /// Maximum time for which a node waits for the return of another node that has an outdated
        /// replica of its store, before it copies the whole store to a third node. The actual wait
        /// is one second per 4 MiB of the store, up to this maximum.
        pub rebuild_after: Duration = Duration::from_secs(60); 0..=86_400_000,
        /// Time since the last contact after which another node takes over the sessions of a node
        /// that is down. A node that restarts within this time keeps its sessions.
        pub takeover: Duration = Duration::from_secs(1); 1_000..=86_400_000,
        /// Time for which this node serves clients without contact to a majority of the cluster. If
        /// its machine is lost, the other nodes wait slightly longer before they replace it. Raise
        /// it if the network, the disk or the machine can stall for several seconds. Nodes may have
        /// different values.
        pub lease: Duration = Duration::from_secs(5); 3_000..=60_000,
        /// Time after which a persistent session moves to this node, if its client is connected
        /// here and another node has the session. With `"0s"`, sessions, queues, streams and
        /// partitions only move after `dunlin cluster rebalance` and `dunlin cluster remove`.
        pub move_after: Duration = Duration::from_secs(60); 0..=86_400_000,
        /// Address that clients are redirected to when they must leave this node, for example
        /// because it stops, such as `"mqtt.example:1883"`. Use a name that resolves to all nodes.
        pub server_reference: Option<String> = None,
        /// Nodes of the cluster to join, as `"host:port"`, starting with the node that created it.
        /// Only a node with a new data directory joins.
        pub join: Vec<String> = Vec::new(),
        /// Shared secret of all nodes, with at least 32 random characters. It replaces join tokens:
        /// once all nodes in `join` respond and none belongs to a cluster, they create one
        /// together, and every node with the secret may join it. Nodes are then identified by name,
        /// so a node that lost its disk takes its previous place.
        pub secret: Option<Secret> = None,
        /// Identifier that changes when this node is recreated on its old disk, such as the UID of
        /// a pod. A node that was removed from a cluster with a `secret` joins again only if this
        /// value has changed.
        pub instance: Option<String> = None,
        /// Join token, printed by `dunlin cluster init` or `dunlin cluster token`. It admits one
        /// node, or more with the option `--nodes`, and expires after a day. Use `token_file` or
        /// the variable DUNLIN__CLUSTER__TOKEN to keep it out of the configuration file.
        pub token: Option<Secret> = None,
        /// File that contains the join token. Use it instead of `token`. It is read again while the
        /// node waits for admission, and not needed afterwards.
        pub token_file: Option<PathBuf> = None,
        /// Settings that differ between nodes on purpose and raise no alarm, such as `"bridges"` or
        /// `"limits.connections"`. Use the same list on all nodes.
        pub per_node_keys: Vec<String> = Vec::new(),
    }
}
