//! A running listener: its sockets, and the settings that their connections share.

use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use dunlin_auth::AccessPolicy;
use dunlin_config::{ListenerConfig, Protocol};
use dunlin_connection::{
    ConnectionLimits, ListenerAdmissions, ListenerContext, NewConnection, PreAuthenticated,
};
use dunlin_net::{
    AcceptedConnection, ListenAddress, Listener as Socket, ListenerSettings, QuicPort,
    RevocationLists, Validity,
};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::acceptor::{AcceptError, Acceptor, AcceptorState};
use crate::error::ListenerError;
use crate::open_listener::OpenListener;

/// Maximum time that a reload waits for the connections of a QUIC listener to release its port.
const QUIC_RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

/// A configured listener, with one socket for each address that could be bound. A host name may resolve to several
/// addresses.
pub struct RunningListener {
    pub listener: ListenerConfig,
    sockets: Vec<OpenSocket>,
    /// Counts the connections of all sockets of the listener.
    connections: Arc<ListenerAdmissions>,
}

/// Settings of a socket to open, and the context that its connections share.
pub type SocketPlan = (ListenerSettings, Arc<ListenerContext>);

/// A listening socket. When this value is dropped, the socket closes as soon as the task that accepts connections has
/// been cancelled.
struct OpenSocket {
    /// Settings to reopen the socket, with the actual port if the system chose it.
    settings: ListenerSettings,
    context: Arc<ArcSwap<ListenerContext>>,
    /// Contexts (shared settings) from earlier configurations that open connections may still use.
    earlier: Vec<Weak<ListenerContext>>,
    /// Task that accepts connections. `None` while the socket is closed, and in a failover instance.
    task: Option<JoinHandle<()>>,
    /// UDP socket of a QUIC listener, which stays open as long as it has connections.
    quic_port: Option<QuicPort>,
}

/// A configured listener whose sockets are bound but don't accept connections yet. Dropping this value closes the
/// sockets at once.
pub struct BoundListener {
    listener: ListenerConfig,
    /// The socket is `None` in a failover instance.
    sockets: Vec<(Option<Socket>, Arc<ListenerContext>, ListenerSettings)>,
}

impl BoundListener {
    /// Returns the settings that the connections of the listener will share.
    pub fn context(&self) -> Option<Arc<ListenerContext>> {
        Some(self.sockets.first()?.1.clone())
    }

    /// Binds the sockets of a listener. If its host name has several addresses, one of them is enough. A failover
    /// instance binds none.
    ///
    /// # Errors
    /// No address can be bound.
    pub fn bind(
        listener: &ListenerConfig,
        plans: Vec<SocketPlan>,
        shared: &AcceptorState,
    ) -> Result<Self, ListenerError> {
        let mut sockets = Vec::new();
        let mut refused = None;
        for (mut settings, context) in plans {
            // A socket would let local clients avoid the listener's proxy, or the file mode of its unix socket.
            if is_only_for_forwarded_clients(listener) {
                sockets.push((None, context, settings));
                continue;
            }
            match shared.listen(&settings) {
                Ok(socket) => {
                    settings.address = socket.local_address().clone();
                    sockets.push((Some(socket), context, settings));
                }
                Err(error) => refused = Some(error),
            }
        }
        match refused {
            Some(error) if sockets.is_empty() => Err(error),
            _ => Ok(BoundListener {
                listener: listener.clone(),
                sockets,
            }),
        }
    }
}

impl RunningListener {
    /// Starts to accept connections on the sockets of a listener.
    pub fn start(bound: BoundListener, shared: &Arc<AcceptorState>) -> Self {
        let BoundListener { listener, sockets } = bound;
        let mut running = RunningListener {
            sockets: Vec::new(),
            connections: shared.admissions.for_listener(listener.max_connections),
            listener,
        };
        for (socket, context, settings) in sockets {
            let context = Arc::new(ArcSwap::new(context));
            let quic_port = socket.as_ref().and_then(Socket::quic_port);
            let task = socket.map(|socket| running.accept(socket, context.clone(), shared));
            running.sockets.push(OpenSocket {
                settings,
                context,
                earlier: Vec::new(),
                task,
                quic_port,
            });
        }
        running
    }

    /// Whether the listener has this key, which identifies it on all nodes of the cluster.
    pub fn has_key(&self, key: &str) -> bool {
        let mut sockets = self.sockets.iter();
        sockets.any(|socket| *socket.context.load().key == *key)
    }

    /// Returns the number of connections of all sockets of the listener.
    pub fn connections(&self) -> u32 {
        self.connections.connections()
    }

    /// Returns the listener's name, the file of its certificate, and the dates of its chain. `None` without TLS.
    pub fn certificate(&self) -> Option<(String, PathBuf, Vec<Validity>)> {
        let file = self.listener.tls.as_ref()?.certificate.clone();
        let chain = self.context()?.transport.tls()?.validities().to_vec();
        Some((self.listener.label(), file, chain))
    }

    /// Returns the context of new connections: the settings that they share.
    pub fn context(&self) -> Option<Arc<ListenerContext>> {
        Some(self.sockets.first()?.context.load_full())
    }

    /// Returns the access policy of the listener.
    pub fn access(&self) -> Option<Arc<AccessPolicy>> {
        let socket = self.sockets.first()?;
        Some(socket.context.load().access.load_full())
    }

    /// Whether one of the listener's sockets has the TCP or UDP port that `other` needs.
    pub fn has_port_of(&self, other: &ListenerConfig) -> bool {
        let Some(port) = other.address.port() else {
            return false;
        };
        let is_its = |socket: &OpenSocket| match &socket.settings.address {
            ListenAddress::Tcp(address) | ListenAddress::Udp(address) => address.port() == port,
            ListenAddress::Name { port: its, .. } => *its == port,
            ListenAddress::Unix { .. } => false,
        };
        self.listener.is_quic() == other.is_quic() && self.sockets.iter().any(is_its)
    }

    /// Whether one of the listener's sockets has this address.
    pub fn has_address(&self, address: &ListenAddress) -> bool {
        let is_udp = matches!(address, ListenAddress::Udp(_));
        // Compare the addresses as text. `==` would also compare the file mode in the address of a unix socket, which
        // is unknown for a socket that was inherited from systemd.
        let is_its =
            |socket: &OpenSocket| socket.settings.address.to_string() == address.to_string();
        self.listener.is_quic() == is_udp && self.sockets.iter().any(is_its)
    }

    /// Returns the UDP sockets of a QUIC listener.
    pub fn quic_ports(&self) -> impl Iterator<Item = QuicPort> {
        self.sockets.iter().filter_map(|it| it.quic_port.clone())
    }

    /// Closes the listening sockets, so that another listener can bind their port when the returned tasks have ended.
    /// QUIC connections use the socket of their listener, so they are closed too.
    pub fn release_port(&mut self) -> Vec<JoinHandle<()>> {
        let mut tasks = self.close();
        for port in self.quic_ports() {
            let closed = port.close("the address of the listener has changed");
            tasks.push(tokio::spawn(async {
                // After a timeout, binding the port fails and reports the problem.
                let _ = timeout(QUIC_RELEASE_TIMEOUT, closed).await;
            }));
        }
        tasks
    }

    /// Closes the listening sockets, but keeps the open connections. The sockets are closed when the returned tasks
    /// have ended.
    pub fn close(&mut self) -> Vec<JoinHandle<()>> {
        let tasks = self
            .sockets
            .iter_mut()
            .filter_map(|socket| socket.task.take());
        tasks.inspect(JoinHandle::abort).collect()
    }

    /// Reopens the sockets that [`release_port`](RunningListener::release_port) has closed.
    ///
    /// # Errors
    /// A socket cannot be opened.
    pub fn reopen(&mut self, shared: &Arc<AcceptorState>) -> Result<(), ListenerError> {
        for index in 0..self.sockets.len() {
            let closed = &self.sockets[index];
            let socket = shared.listen(&closed.settings)?;
            let quic_port = socket.quic_port();
            let task = self.accept(socket, closed.context.clone(), shared);
            self.sockets[index].quic_port = quic_port;
            self.sockets[index].task = Some(task);
        }
        Ok(())
    }

    /// Applies a new configuration to the listener, without closing its sockets.
    pub fn reconfigure(&mut self, listener: &ListenerConfig, plans: Vec<SocketPlan>) {
        for (socket, (_, context)) in self.sockets.iter_mut().zip(plans) {
            socket.replace(context);
        }
        self.connections.set_limit(listener.max_connections);
        self.listener = listener.clone();
    }

    /// Replaces the access policy and limits of all connections of the listener.
    pub fn update_rules(&mut self, access: AccessPolicy, limits: ConnectionLimits) {
        let (access, limits) = (Arc::new(access), Arc::new(limits));
        for socket in &mut self.sockets {
            socket.update_access_and_limits(&access, &limits);
        }
    }

    /// Returns the access policies of this listener's connections, each with the name that the listener had when they
    /// were accepted. There can be several, because connections outlive reloads of the configuration.
    pub fn rules(&self) -> impl Iterator<Item = (Arc<str>, Arc<AccessPolicy>)> {
        self.contexts()
            .map(|context| (context.name.clone(), context.access.load_full()))
    }

    /// Returns the contexts (shared settings) of new and existing connections of the listener.
    pub fn contexts(&self) -> impl Iterator<Item = Arc<ListenerContext>> {
        self.sockets.iter().flat_map(OpenSocket::contexts)
    }

    /// Replaces the revocation lists of all connections of the listener.
    pub fn set_revocation_lists(&self, lists: &Arc<RevocationLists>) {
        for context in self.contexts() {
            if let Some(tls) = context.transport.tls() {
                tls.set_revocation_lists(lists.clone());
            }
        }
    }

    /// Accepts a client that another node has forwarded, as if the client had connected to this listener. A worker
    /// thread serves the connection.
    ///
    /// # Errors
    /// A connection limit is reached, or the listener is closed.
    pub fn accept_forwarded(
        &self,
        accepted: AcceptedConnection,
        pre_authenticated: PreAuthenticated,
        shared: &AcceptorState,
    ) -> Result<(), AcceptError> {
        let address = pre_authenticated
            .client_address_and_is_local()
            .0
            .map(|address| address.ip());
        let socket = self.sockets.first().ok_or(AcceptError::Closed)?;
        let admission = shared.admit(&self.connections, address, &shared.main_thread_cells);
        let connection = NewConnection {
            listener: socket.context.load_full(),
            accepted,
            admission: admission.ok_or(AcceptError::Full)?,
            pre_authenticated: Some(Box::new(pre_authenticated)),
        };
        let worker = self.connections.connections() as usize;
        shared.workers.assign_to(worker, connection);
        Ok(())
    }

    /// Describes each socket of the listener. A failover instance has none.
    pub fn describe(&self) -> impl Iterator<Item = OpenListener> {
        let listener = &self.listener;
        let paths = &listener.websocket.paths;
        let path = paths.iter().find(|path| *path == "/mqtt").or(paths.first());
        let path = match path.map(String::as_str) {
            Some("*") => "/mqtt",
            Some(path) => path,
            None => "/",
        };
        let is_websocket = listener.protocol == Protocol::WebSockets;
        let has_sockets = !is_only_for_forwarded_clients(listener);
        let sockets = self.sockets.iter().filter(move |_| has_sockets);
        sockets.map(move |socket| OpenListener {
            name: listener.label(),
            address: socket.settings.address.to_string(),
            socket: match socket.settings.address {
                ListenAddress::Tcp(address) | ListenAddress::Udp(address) => Some(address),
                ListenAddress::Unix { .. } | ListenAddress::Name { .. } => None,
            },
            protocol: listener.protocol.as_str(),
            tls: listener.tls.is_some(),
            path: is_websocket.then(|| path.to_owned()),
            connections: self.connections.connections(),
        })
    }

    fn accept(
        &self,
        socket: Socket,
        context: Arc<ArcSwap<ListenerContext>>,
        shared: &Arc<AcceptorState>,
    ) -> JoinHandle<()> {
        let acceptor = Acceptor {
            socket,
            context,
            shared: shared.clone(),
            connections: self.connections.clone(),
        };
        // Accept only once the calling thread yields, because it is still applying the rest of the configuration.
        let yielded = tokio::spawn(async {});
        shared.thread.spawn(async move {
            if yielded.await.is_ok() {
                acceptor.run().await;
            }
        })
    }
}

impl OpenSocket {
    fn replace(&mut self, context: Arc<ListenerContext>) {
        let (access, limits) = (context.access.load_full(), context.limits.load_full());
        let before = self.context.swap(context);
        self.earlier.push(Arc::downgrade(&before));
        drop(before);
        self.update_access_and_limits(&access, &limits);
    }

    /// Returns the contexts (shared settings) of new and existing connections of the socket.
    fn contexts(&self) -> impl Iterator<Item = Arc<ListenerContext>> {
        let earlier = self.earlier.iter().filter_map(Weak::upgrade);
        earlier.chain([self.context.load_full()])
    }

    /// Updates the access policy and limits of existing connections. Their transport and server options don't change.
    fn update_access_and_limits(
        &mut self,
        access: &Arc<AccessPolicy>,
        limits: &Arc<ConnectionLimits>,
    ) {
        for context in self.contexts() {
            // Store the access policy last: connections that notice a new policy then read the new limits, too.
            context.limits.store(limits.clone());
            context.access.store(access.clone());
        }
        self.earlier.retain(|earlier| earlier.strong_count() > 0);
    }
}

impl Drop for OpenSocket {
    fn drop(&mut self) {
        if let Some(task) = &self.task {
            task.abort();
        }
    }
}

/// Returns whether a listener belongs to a failover instance, which only serves clients that nodes forward to it.
fn is_only_for_forwarded_clients(listener: &ListenerConfig) -> bool {
    matches!(listener.address, dunlin_config::ListenAddress::OfParent(_))
}
