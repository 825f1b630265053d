//! Connections to this broker that don't arrive at a listener: from remote systems, which run in this process, and from
//! other nodes of the cluster.

use std::io;
use std::sync::Arc;

use arc_swap::ArcSwap;
use dunlin_auth::{AccessPolicy, ManagedAccess};
use dunlin_config::{Config, ListenerConfig, wiring};
use dunlin_connection::{
    Admissions, ConnectionLimits, ListenerAdmissions, ListenerContext, NewConnection,
};
use dunlin_net::{AcceptedConnection, Transport};
use dunlin_os::socket::LocalStream;
use dunlin_process::workers::Workers;
use dunlin_router::MountPoints;
use dunlin_session::ServerOptions;
use dunlin_topic::MountPoint;

/// Creates a [`Connector`] for each remote system, and for the other nodes of the cluster.
pub struct ConnectorFactory {
    workers: Workers,
    connections: Arc<ListenerAdmissions>,
}

/// Opens connections to this broker that have the same access rules and limits.
pub struct Connector {
    workers: Workers,
    /// Number of the worker thread that serves the connections.
    number: usize,
    connections: Arc<ListenerAdmissions>,
    context: Arc<ListenerContext>,
    /// Mount points of the broker's listeners.
    mount_points: ArcSwap<Vec<MountPoint>>,
}

/// Settings of a remote system's connections that are not derived from the broker's general configuration.
pub struct RemoteSystemConnectionSettings {
    pub access: AccessPolicy,
    /// Bytes of unacknowledged messages that the broker may send to the remote system, instead of
    /// `limits.inflight_bytes`. Setting this also disables `limits.inflight_messages`, so that the number of
    /// unacknowledged messages is only limited by the Receive Maximum of the remote system.
    pub inflight_bytes: Option<u32>,
}

impl RemoteSystemConnectionSettings {
    fn server_options(&self, config: &Config) -> ServerOptions {
        let mut options = wiring::server_options(config, &ListenerConfig::default());
        options.allow_provenance = true;
        if let Some(bytes) = self.inflight_bytes {
            options.maximum_inflight = u16::MAX;
            options.maximum_inflight_bytes = bytes;
        }
        options
    }
}

impl ConnectorFactory {
    /// Creates a factory for connectors. The given worker threads serve their connections.
    pub fn new(workers: Workers, admissions: &Arc<Admissions>) -> Self {
        ConnectorFactory {
            workers,
            connections: admissions.for_listener(None),
        }
    }

    /// Creates the connector of a remote system. `number` selects the worker thread that serves its connections.
    pub fn create(
        &self,
        config: &Config,
        label: &str,
        number: usize,
        terms: RemoteSystemConnectionSettings,
    ) -> Arc<Connector> {
        let options = terms.server_options(config);
        let connector = self.connector_with(label, number, terms.access, options, limits(config));
        connector.set_mount_points(config);
        connector
    }

    /// Creates the connector for connections from other nodes of the cluster. `window` limits the messages in flight on
    /// each connection, separately for both directions.
    pub fn create_for_nodes(&self, label: &str, window: u16) -> Arc<Connector> {
        let terms = ServerOptions {
            receive_maximum: window,
            maximum_inflight: window,
            maximum_packet_size: u32::MAX,
            maximum_topic_levels: usize::MAX,
            maximum_topic_bytes: usize::MAX,
            maximum_payload_bytes: usize::MAX,
            allow_subscription_identifiers: true,
            allow_provenance: true,
            ..ServerOptions::default()
        };
        let limits = ConnectionLimits {
            log_connections: false,
            is_bridge: true,
            is_node: true,
            ..ConnectionLimits::default()
        };
        let access = AccessPolicy::new(dunlin_auth::AllowAnonymous::Yes);
        self.connector_with(label, 0, access, terms, limits)
    }

    fn connector_with(
        &self,
        label: &str,
        number: usize,
        access: AccessPolicy,
        terms: ServerOptions,
        limits: ConnectionLimits,
    ) -> Arc<Connector> {
        let context = ListenerContext {
            name: label.into(),
            key: label.into(),
            transport: Transport::plain(),
            options: ArcSwap::from_pointee(terms),
            access: ArcSwap::from_pointee(access),
            limits: ArcSwap::from_pointee(limits),
        };
        Arc::new(Connector {
            workers: self.workers.clone(),
            number,
            connections: self.connections.clone(),
            context: Arc::new(context),
            mount_points: ArcSwap::default(),
        })
    }
}

impl Connector {
    /// Opens a connection to this broker.
    ///
    /// # Errors
    /// The system has no sockets left, or the worker is overloaded.
    pub fn open(&self) -> io::Result<LocalStream> {
        let (near, far) = dunlin_os::socket::pair()?;
        self.accept(AcceptedConnection::try_from(far)?)?;
        Ok(near)
    }

    /// Passes an open connection to the worker thread, which serves it.
    ///
    /// # Errors
    /// The worker is overloaded.
    pub fn accept(&self, accepted: AcceptedConnection) -> io::Result<()> {
        let connection = NewConnection {
            listener: self.context.clone(),
            accepted,
            // Connection limits don't apply to bridges, because the configuration determines the number of bridges.
            admission: self.connections.admit_unchecked(),
            pre_authenticated: None,
        };
        self.workers.try_assign(self.number, connection)
    }

    /// Returns the MQTT options and limits of the connections.
    pub fn options(&self) -> Arc<ServerOptions> {
        self.context.options.load_full()
    }

    /// Returns the longest mount point of a listener that contains a topic, or an empty one.
    pub fn mount_point_of(&self, topic: &str) -> MountPoint {
        let all = self.mount_points.load();
        let containing = all
            .iter()
            .filter(|prefix| prefix.contains(topic.as_bytes()));
        let longest = containing.max_by_key(|prefix| prefix.len());
        longest.cloned().unwrap_or_default()
    }

    /// Replaces the access policy.
    pub fn set_access(&self, access: AccessPolicy) {
        self.context.access.store(Arc::new(access));
    }

    /// Replaces the managed rules in the access policy.
    pub fn set_managed(&self, managed: &ManagedAccess) {
        let access = &self.context.access;
        access.store(Arc::new(access.load().with_managed(managed)));
    }

    /// Applies a new configuration and access policy to the connections that this connector has opened.
    pub fn apply_config_to_connections(
        &self,
        config: &Config,
        terms: RemoteSystemConnectionSettings,
    ) {
        let context = &self.context;
        context
            .options
            .store(Arc::new(terms.server_options(config)));
        context.limits.store(Arc::new(limits(config)));
        // Store the access policy last: connections that notice a new policy then read the new limits, too.
        context.access.store(Arc::new(terms.access));
        self.set_mount_points(config);
    }

    fn set_mount_points(&self, config: &Config) {
        let listeners = config.listeners.iter();
        let all = listeners.map(|listener| MountPoint::new(&listener.mount_point));
        self.mount_points.store(Arc::new(all.collect()));
    }
}

/// Returns the connection limits for remote systems. Rate limits for single clients don't apply, because a remote
/// system carries messages of many clients.
fn limits(config: &Config) -> ConnectionLimits {
    ConnectionLimits {
        messages: None,
        bytes: None,
        rate_rules: Vec::new(),
        mount_points: MountPoints::default(),
        // A bridge keeps its session if its `local_username` changes. No other client can use its client ID.
        binds_sessions_to_users: false,
        is_bridge: true,
        ..wiring::connection_limits(config, &ListenerConfig::default())
    }
}
