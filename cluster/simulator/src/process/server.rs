//! The listeners of a simulated process.

use std::rc::Rc;
use std::sync::Arc;

use dunlin_auth::AccessPolicy;
use dunlin_connection::{
    AdmissionLimits, Admissions, ConnectionLimits, ListenerAdmissions, ListenerContext,
    NewConnection, PreAuthenticated, Worker,
};
use dunlin_net::{AcceptedConnection, ByteStream};
use dunlin_node::{NODE_LISTENER, PEER_RECEIVE_MAXIMUM};
use dunlin_session::ServerOptions;

/// Number of bytes that a connection to the simulated broker buffers in each direction.
pub const PIPE_BYTES: usize = 64 * 1024;

/// Accepts connections from clients and from other nodes.
pub struct Server {
    pub worker: Rc<Worker>,
    pub admissions: Arc<ListenerAdmissions>,
    clients: Arc<ListenerContext>,
    nodes: Arc<ListenerContext>,
}

impl Server {
    pub fn new(worker: Rc<Worker>) -> Self {
        Server {
            worker,
            admissions: Admissions::new(AdmissionLimits::default()).for_listener(None),
            clients: listener(
                "simulated",
                ConnectionLimits::default(),
                ServerOptions::default(),
            ),
            nodes: nodes_listener(),
        }
    }

    /// Creates a client connection. `pre_authenticated` is set if another node relays the connection.
    pub fn connection(
        &self,
        stream: Box<dyn ByteStream>,
        pre_authenticated: Option<Box<PreAuthenticated>>,
    ) -> NewConnection {
        NewConnection {
            listener: self.clients.clone(),
            accepted: AcceptedConnection::from_stream(stream),
            admission: self.admissions.admit_unchecked(),
            pre_authenticated,
        }
    }

    pub fn connection_of_node(&self, stream: Box<dyn ByteStream>) -> NewConnection {
        NewConnection {
            listener: self.nodes.clone(),
            ..self.connection(stream, None)
        }
    }
}

fn nodes_listener() -> Arc<ListenerContext> {
    let options = ServerOptions {
        receive_maximum: PEER_RECEIVE_MAXIMUM.get(),
        maximum_inflight: PEER_RECEIVE_MAXIMUM.get(),
        allow_subscription_identifiers: true,
        allow_provenance: true,
        ..ServerOptions::default()
    };
    let limits = ConnectionLimits {
        is_bridge: true,
        is_node: true,
        ..ConnectionLimits::default()
    };
    listener(NODE_LISTENER, limits, options)
}

fn listener(name: &str, limits: ConnectionLimits, options: ServerOptions) -> Arc<ListenerContext> {
    let limits = ConnectionLimits {
        log_connections: false,
        ..limits
    };
    Arc::new(ListenerContext {
        name: name.into(),
        key: name.into(),
        transport: dunlin_net::Transport::plain(),
        options: Arc::new(options).into(),
        access: Arc::new(AccessPolicy::allow_all()).into(),
        limits: Arc::new(limits).into(),
    })
}
