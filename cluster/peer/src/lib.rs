//! Links to the other nodes of a cluster, over QUIC.
//!
//! ```text
//!  Transport::send ─▶ outbox ─▶ writer ══ control ═══▶ reader ─▶ LinkHandler::frame_received
//!                     outbox ─▶ writer ══ messages ══▶ reader      (two of these)
//!                     outbox ─▶ writer ══ bulk ══════▶ reader
//!  Transport::open ◀═══════════════════ streams ═════════════════▶ LinkHandler::stream_opened
//!  Transport::send_on_path ─▶ outbox ══ one per worker, large ══▶ PathHandler::frame_received
//! ```
//!
//! A *link* between two nodes consists of five QUIC connections that are opened and closed together. Each [`Channel`]
//! has its own connections, sockets and threads, so heartbeats don't wait behind messages, and messages don't wait
//! behind snapshots. All sockets share one UDP port (`endpoints/socket.rs`).
//!
//! Each node also opens a connection for each [`MessagePath`]: one per worker thread, which that worker drives on its own
//! runtime, and one for large messages (`link/paths.rs`).
//!
//! Frames accepted by [`Transport::send`] arrive in order within their channel and stream. None is lost or duplicated
//! while the link is up, but frames in flight can be lost when it ends. Either node may initiate a link. If both do at
//! the same time, only one attempt is kept (`link/establish.rs`).
//!
//! **Authentication.** All links use mutual TLS 1.3. Each cluster has its own certificate authority ([`Authority`]),
//! which issues a certificate to each node ([`Identity`]). Only nodes added by [`Transport::set_peer`] may connect,
//! until [`Transport::remove_peer`]. The only exceptions are nodes that request a certificate: a new node presents a
//! [`JoinToken`] ([`join`]), a member its current certificate, which may have expired ([`renew`]). The
//! [`CertificateIssuer`] of the member that receives such a request decides about it.
//!
//! This crate doesn't interpret frames, and doesn't decide who is a member, which tokens are valid or when to renew
//! certificates. To simulate a network, implement [`Transport`] and call a [`LinkHandler`]; this also replaces all
//! clocks and randomness of the crate.
//!
//! Each module uses only those below it:
//!
//! ```text
//!  quic.rs                        QuicTransport, the implementation of Transport
//!  accept.rs                      incoming connections
//!  link.rs     registration.rs    links to other nodes         certificate requests
//!        endpoints.rs             sockets, TLS and QUIC connections
//!        resolver.rs              DNS lookups
//!        identity.rs              certificates, certificate authorities and join tokens
//!        transport.rs             interface to the node
//! ```
//!
//! Start reading at [`Transport`], then `link.rs`, and `link/establish.rs` for how links are set up. `link/hello.rs`
//! documents the first bytes of each connection of a link.

mod accept;
mod endpoints;
pub mod exit_notice;
#[cfg(test)]
mod formats;
mod frames;
mod identity;
mod link;
mod quic;
mod registration;
mod resolver;
mod transport;

pub use dunlin_meta::NodeId;
pub use endpoints::close_reason::{PeerRefusal, REMOVED_MESSAGE};
pub use endpoints::connection::IDLE_TIMEOUT;
pub use identity::Identity;
pub use identity::authority::{
    AUTHORITY_LIFETIME, Authority, CERTIFICATE_LIFETIME, MAX_CLOCK_SKEW, PublicKey,
};
pub use identity::certificate::{ClusterId, valid_until};
pub use identity::clock::ClusterClock;
pub use identity::private_file::write as write_private;
pub use identity::secret::{MIN_SECRET_BYTES, derive_authority};
pub use identity::token::{JoinToken, TokenError};
pub use identity::trust::TrustBundle;
pub use quic::QuicTransport;
pub use registration::{
    Applicant, CertificateIssuer, CertificateRequest, CertificateResponse, IssueError,
    RegistrationError, join, renew,
};
pub use resolver::order_for_connecting;
pub use transport::{
    BoxFuture, Channel, ChannelCounts, FramePermit, LinkHandler, LinkStream, MAX_FRAME_BYTES,
    MessagePath, PathHandler, PathHandlers, PeerStatus, ReadWrite, ReturnPath, SendError,
    Transport,
};
