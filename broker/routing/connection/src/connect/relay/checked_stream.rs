//! Changes that the relaying node must judge: the address of a QUIC client, and the password of a user.
//!
//! Only the relaying node sees the new address, so it applies the limits, the bans and the loopback rule itself. The
//! node with the session keeps the address from which the client has connected.
//!
//! The node with the session ends the connection when it gets a new password. But if it has that password before the
//! relaying node does, it can't tell that a new client has used the old one.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use dunlin_auth::{AccessPolicy, Login, PasswordVersion};
use dunlin_codec::{Disconnect, Packet, ReasonCode, Version, encode};
use dunlin_metrics::Incident;
use dunlin_session::Failure;
use dunlin_topic::tenant;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Interval, MissedTickBehavior, interval};

use super::boundaries::PacketBoundaries;
use crate::address_change::{AddressChange, check_bans};
use crate::admission::bans::BanSubject;
use crate::connect::connecting::ConnectingClient;

/// Interval at which new bans are applied to a relayed client that has moved.
const BAN_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Identity of a relayed client.
pub(super) struct RelayedClient {
    pub client_id: String,
    pub user: Option<String>,
    pub login: Login,
    pub version: Version,
    pub password_version: Option<PasswordVersion>,
}

/// Wrapper of a relayed client's stream. Reading fails once the client has moved to an address that it may not use, or
/// its password has changed.
pub(super) struct CheckedStream<'a> {
    connection: &'a mut ConnectingClient,
    client: RelayedClient,
    /// Timer for periodic ban checks. Set once the client has moved to another IP address.
    ban_checks: Option<Interval>,
    /// Policy against which the password was last checked.
    checked_policy: Weak<AccessPolicy>,
    sent: PacketBoundaries,
    has_sent: bool,
    failure: Option<Failure>,
}

impl<'a> CheckedStream<'a> {
    pub fn new(connection: &'a mut ConnectingClient, client: RelayedClient) -> Self {
        CheckedStream {
            connection,
            client,
            ban_checks: None,
            checked_policy: Weak::new(),
            sent: PacketBoundaries::default(),
            has_sent: false,
            failure: None,
        }
    }

    /// Logs why the client was refused, and returns the DISCONNECT for it. The result is empty if the relay
    /// has ended for another reason, in the middle of a packet or after the other node's DISCONNECT, and for MQTT 3.
    pub fn finish(self) -> Vec<u8> {
        let mut out = Vec::new();
        let (connection, client) = (self.connection, self.client);
        let Some(failure) = self.failure else {
            return out;
        };
        let address = connection.peer.address.map(|address| address.ip());
        let incidents = connection.worker.counters.incidents();
        incidents.record(&client.client_id, address, || Incident {
            event: "connection closed",
            client_id: Some(client.client_id.clone()),
            user: client.user.clone(),
            address,
            listener: Some(connection.listener.name.to_string()),
            cause: failure.to_string(),
            ..Incident::default()
        });
        if client.version.has_server_disconnect() && self.sent.may_continue() {
            let disconnect = Packet::Disconnect(Disconnect {
                reason: failure.reason,
                ..Disconnect::default()
            });
            let encoded = encode(&disconnect, client.version, &mut out);
            debug_assert!(
                encoded.is_ok(),
                "DISCONNECT allows all reasons of these checks"
            );
        }
        out
    }

    /// Applies the client's new address, if it has one, and checks its password.
    ///
    /// # Errors
    /// The client may not use its current address, or its password has changed.
    fn check(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        self.check_password()?;
        self.check_address(context)
            .map_err(|failure| self.fail(failure))
    }

    fn fail(&mut self, failure: Failure) -> io::Error {
        self.failure = Some(failure);
        io::ErrorKind::PermissionDenied.into()
    }

    fn check_password(&mut self) -> io::Result<()> {
        let current = self.connection.listener.access.load();
        if std::ptr::eq(Arc::as_ptr(&current), self.checked_policy.as_ptr()) {
            return Ok(());
        }
        if current.has_changed_password(self.client.user.as_deref(), self.client.password_version) {
            let failure = Failure::new(ReasonCode::NotAuthorized, "the user has lost access");
            return Err(self.fail(failure));
        }
        self.checked_policy = Arc::downgrade(&current);
        Ok(())
    }

    fn check_address(&mut self, context: &mut Context<'_>) -> Result<(), Failure> {
        let ConnectingClient {
            stream,
            peer,
            admission,
            listener,
            worker,
            labels,
            ..
        } = &mut *self.connection;
        let client = &self.client;
        let labels = &*labels;
        let subject_at = |address: SocketAddr| BanSubject {
            tenant: tenant::of(&client.client_id),
            client_id: &client.client_id,
            user: client.user.as_deref(),
            login: client.login,
            address: Some(address.ip()),
            labels,
        };
        if let Poll::Ready(to) = stream.poll_address_change(context) {
            let change = AddressChange {
                client: subject_at(to),
                from: peer.address.replace(to),
                to,
                was_local: peer.is_loopback,
            };
            peer.is_loopback = change.is_local();
            change.apply(admission, listener, worker)?;
            if !change.is_same_host() {
                let checks = self.ban_checks.insert(interval(BAN_CHECK_INTERVAL));
                checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            }
        }
        if let (Some(checks), Some(address)) = (&mut self.ban_checks, peer.address) {
            while checks.poll_tick(context).is_ready() {
                check_bans(&subject_at(address), admission, listener, worker)?;
            }
        }
        Ok(())
    }
}

impl AsyncRead for CheckedStream<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check(context)?;
        Pin::new(&mut self.connection.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for CheckedStream<'_> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        // The first bytes contain CONNACK. No later ones may reach a client with an old password.
        if self.has_sent {
            self.check_password()?;
        }
        let stream = Pin::new(&mut self.connection.stream);
        let count = ready!(stream.poll_write(context, bytes))?;
        self.sent.advance(&bytes[..count]);
        self.has_sent = true;
        // Check only after the write whether the client has moved to an IP address that it may not use. That sends
        // DISCONNECT, which must not precede CONNACK. Packets that the client has sent ahead of CONNACK still wait for
        // the check.
        self.check(context)?;
        Poll::Ready(Ok(count))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection.stream).poll_shutdown(context)
    }
}
