//! Start of a connection between two nodes: opens a bidirectional stream and exchanges hellos, the first messages on
//! each connection.

use std::time::SystemTime;

use quinn::{Connection, RecvStream, SendStream};
use tokio::time::timeout;

use crate::endpoints::close_reason::{CloseReason, LinkError};
use crate::endpoints::connection::handshake_timeout;
use crate::link::hello::{Hello, MAX_HELLO_BYTES};

/// One of the QUIC connections that make up a link between two nodes.
pub(crate) struct LinkConnection {
    pub connection: Connection,
    pub send: SendStream,
    pub receive: RecvStream,
    /// First message that the peer sent on the connection.
    pub hello: Hello,
}

/// All QUIC connections of a link between two nodes, indexed by connection number.
pub(crate) type LinkConnections = Vec<LinkConnection>;

/// Returns the current time in milliseconds since 1970.
pub(crate) fn unix_time_ms() -> u64 {
    let since_1970 = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    since_1970.unwrap_or_default().as_millis() as u64
}

impl LinkConnection {
    /// Sends a hello on a connection opened by this node, and waits for the peer's hello.
    pub async fn initiate(connection: Connection, hello: &Hello) -> Result<Self, LinkError> {
        with_timeout(hello.connection, async {
            let opened = connection.open_bi().await;
            let (mut send, receive) =
                opened.map_err(|_| LinkError::from_connection(&connection))?;
            // A write error is ignored, because reading from the connection then fails as well and returns the reason.
            let _ = send.write_all(&hello.encode()).await;
            Self::read(connection, send, receive).await
        })
        .await
    }

    /// Waits for the peer's hello on a connection that the peer opened.
    pub async fn accept(connection: Connection, number: u8) -> Result<Self, LinkError> {
        with_timeout(number, async {
            let accepted = connection.accept_bi().await;
            let (send, receive) = accepted.map_err(|_| LinkError::from_connection(&connection))?;
            Self::read(connection, send, receive).await
        })
        .await
    }

    /// Accepts a connection that the peer opened, by sending this node's hello.
    pub async fn reply(&mut self, hello: &Hello) -> Result<(), LinkError> {
        let answered = self.send.write_all(&hello.encode()).await;
        answered.map_err(|_| LinkError::from_connection(&self.connection))
    }

    async fn read(
        connection: Connection,
        send: SendStream,
        mut receive: RecvStream,
    ) -> Result<Self, LinkError> {
        let mut length = [0; 2];
        let mut bytes = [0; MAX_HELLO_BYTES];
        let read = receive.read_exact(&mut length).await;
        read.map_err(|_| LinkError::from_connection(&connection))?;
        let hello = match bytes.get_mut(..usize::from(u16::from_be_bytes(length))) {
            Some(bytes) => {
                let read = receive.read_exact(bytes).await;
                read.map_err(|_| LinkError::from_connection(&connection))?;
                Hello::decode(bytes)
            }
            None => None,
        };
        let Some(hello) = hello else {
            CloseReason::ProtocolViolation.close(&connection);
            return Err("peer sent an invalid hello".into());
        };
        if hello.is_from_unsupported_release() {
            CloseReason::IncompatibleVersion.close(&connection);
            return Err(format!(
                "peer runs Dunlin {}, which can't be in a cluster with version {}: update all nodes to 0.5.0 first, \
                 or stop all nodes and update them together",
                hello.software,
                env!("CARGO_PKG_VERSION")
            )
            .into());
        }
        if !hello.is_compatible() {
            CloseReason::IncompatibleVersion.close(&connection);
            return Err(format!(
                "peer runs Dunlin {}, which is incompatible with version {}: update the older one",
                hello.software,
                env!("CARGO_PKG_VERSION")
            )
            .into());
        }
        Ok(Self {
            connection,
            send,
            receive,
            hello,
        })
    }
}

async fn with_timeout<T>(
    number: u8,
    work: impl Future<Output = Result<T, LinkError>>,
) -> Result<T, LinkError> {
    let work = timeout(handshake_timeout(number), work).await;
    work.unwrap_or_else(|_| Err("peer did not send a hello in time".into()))
}
