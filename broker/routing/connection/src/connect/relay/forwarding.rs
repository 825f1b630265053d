//! Forwarding of bytes between a client and the node with its session, until one of them closes or the session moves.

use std::cell::Cell;
use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use dunlin_net::ByteStream;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, split};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::boundaries::PacketBoundaries;
use crate::relays::{ConnectionState, PausedRelay, Relays};

/// Maximum bytes that are read from either side at once.
const CHUNK_BYTES: usize = 8 * 1024;
/// Maximum time for which a relay pauses. Afterwards, the client is disconnected.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum time for receiving the other node's last output after the session has moved.
const LAST_OUTPUT_TIMEOUT: Duration = Duration::from_secs(2);

/// Stream to the node that has a client's session, after its first response to CONNECT.
pub(super) struct Forwarding {
    pub remote: Box<dyn ByteStream>,
    /// Bytes of the other node that the client hasn't got yet.
    pub unsent: Vec<u8>,
    /// Number of bytes that were written to `remote`.
    pub forwarded_bytes: u64,
    /// Lets the session move to this node during the relay. Only set for persistent sessions.
    pub registration: Option<MoveRegistration>,
}

/// Registration of a relay whose session may move to this node. This node then serves the connection itself.
pub(super) struct MoveRegistration {
    pub relays: Arc<Relays>,
    pub id: u64,
    pub client_id: Arc<str>,
}

/// State with which this node continues a connection that another node has accepted.
pub struct Continuation {
    /// Topic aliases that the client has set.
    pub aliases: Vec<(u16, String)>,
    /// Output of the other node that the client hasn't got yet. May begin within a packet.
    pub unsent: Vec<u8>,
    /// Notified when the connection has attached to the session.
    pub attached: oneshot::Sender<()>,
}

/// State that the two directions of a relay share.
#[derive(Default)]
struct Status {
    is_paused: Cell<bool>,
    has_remote_closed: Cell<bool>,
}

impl Forwarding {
    /// Relays bytes in both directions. Both before and after the call, `input` contains the client's bytes that aren't
    /// forwarded yet. Returns the state of the connection if the session has moved to this node.
    ///
    /// # Errors
    /// A stream has ended or failed, or the client hasn't accepted data within `read_timeout`.
    pub async fn run(
        self,
        mut client: impl AsyncRead + AsyncWrite + Unpin,
        input: &mut Vec<u8>,
        read_timeout: Duration,
    ) -> io::Result<Box<Continuation>> {
        let (mut unsent, status) = (self.unsent, Status::default());
        let mut received_bytes = unsent.len() as u64;
        ignore_closed_by_client(client.write_all(&unsent).await)?;
        unsent.clear();
        let (from_client, mut to_client) = split(client);
        let (mut from_remote, to_remote) = split(self.remote);
        let upstream = Upstream {
            from_client,
            to_remote,
            input,
            boundaries: PacketBoundaries::default(),
            forwarded_bytes: self.forwarded_bytes,
        };
        // This future can be cancelled at any `await` without losing bytes.
        let downstream = async {
            loop {
                ignore_closed_by_client(
                    timeout(read_timeout, write_out(&mut to_client, &mut unsent)).await?,
                )?;
                unsent.clear();
                unsent.reserve(CHUNK_BYTES);
                match from_remote.read_buf(&mut unsent).await {
                    Ok(0) => break,
                    Ok(count) => received_bytes += count as u64,
                    // The link has failed, so the other node may already have published the will. Even a paused relay
                    // ends now, or its client would keep sending to a connection that no longer exists.
                    Err(error) => return Err(error),
                }
            }
            status.has_remote_closed.set(true);
            // If the relay is paused to move the session to this node, the end of the stream isn't an error: the other
            // node closes it after the move. Wait here, so that the upstream half completes the move.
            if status.is_paused.get() {
                pending::<()>().await;
            }
            Err(io::Error::from(io::ErrorKind::UnexpectedEof))
        };
        let (state, attached) = tokio::select! {
            biased;
            moved = upstream.run(self.registration, &status) => moved?,
            ended = downstream => ended?,
        };
        let missing = state
            .sent_bytes
            .checked_sub(received_bytes)
            .filter(|_| !attached.is_closed());
        let missing = missing.ok_or(io::ErrorKind::ConnectionAborted)?;
        let mut rest = from_remote.take(missing);
        if timeout(LAST_OUTPUT_TIMEOUT, rest.read_to_end(&mut unsent)).await?? as u64 != missing {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(Box::new(Continuation {
            aliases: state.aliases,
            unsent,
            attached,
        }))
    }
}

/// Ignores that a write has failed because the client has closed its connection. Its last packets may still be unread, such
/// as acknowledgements or DISCONNECT.
fn ignore_closed_by_client(written: io::Result<()>) -> io::Result<()> {
    match written.as_ref().map_err(io::Error::kind) {
        Err(io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset) => Ok(()),
        _ => written,
    }
}

/// Writes all of `bytes` and removes them. If it is cancelled, `bytes` contains the rest.
async fn write_out(stream: &mut (impl AsyncWrite + Unpin), bytes: &mut Vec<u8>) -> io::Result<()> {
    while !bytes.is_empty() {
        match stream.write(bytes).await? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            count => drop(bytes.drain(..count)),
        }
    }
    stream.flush().await
}

/// Direction from the client to the other node.
struct Upstream<'a, R, W> {
    from_client: R,
    to_remote: W,
    input: &'a mut Vec<u8>,
    boundaries: PacketBoundaries,
    forwarded_bytes: u64,
}

impl<R: AsyncRead + Unpin, W: AsyncWrite + Unpin> Upstream<'_, R, W> {
    /// Passes on the client's bytes until the session has moved.
    async fn run(
        mut self,
        registration: Option<MoveRegistration>,
        status: &Status,
    ) -> io::Result<(ConnectionState, oneshot::Sender<()>)> {
        let mut is_retry = false;
        while let Some(MoveRegistration {
            relays,
            id,
            client_id,
        }) = &registration
        {
            let request = relays.register_for_session_move(client_id.clone(), is_retry);
            is_retry = true;
            let Ok(reply) = self.forward_until(request).await? else {
                continue;
            };
            self.finish_packet().await?;
            // The session can't move after a re-authentication, because only the other node knows its result.
            if self.boundaries.has_auth {
                break;
            }
            let (outcome, moved) = oneshot::channel();
            // If the request was withdrawn, `outcome` is dropped and the relay continues.
            let _ = reply.send(PausedRelay {
                id: *id,
                forwarded_bytes: self.forwarded_bytes,
                outcome,
            });
            status.is_paused.set(true);
            match timeout(PAUSE_TIMEOUT, moved).await? {
                Ok(moved) => return Ok(moved),
                Err(_) if status.has_remote_closed.get() => {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                Err(_) => status.is_paused.set(false),
            }
        }
        self.forward_until(pending()).await
    }

    async fn forward_until<T>(&mut self, event: impl Future<Output = T>) -> io::Result<T> {
        let mut event = std::pin::pin!(event);
        loop {
            self.boundaries.advance(self.input);
            self.forward(self.input.len()).await?;
            self.input.reserve(CHUNK_BYTES);
            tokio::select! {
                biased;
                event = &mut event => return Ok(event),
                count = self.from_client.read_buf(self.input) => self.shut_down_at_eof(count?).await?,
            }
        }
    }

    /// Passes on the rest of the client's current packet, if there is one.
    async fn finish_packet(&mut self) -> io::Result<()> {
        while !self.boundaries.is_between_packets() {
            let count = self.from_client.read_buf(self.input).await?;
            self.shut_down_at_eof(count).await?;
            let count = self.boundaries.advance_one_packet(self.input);
            self.forward(count).await?;
        }
        Ok(())
    }

    async fn forward(&mut self, count: usize) -> io::Result<()> {
        self.to_remote.write_all(&self.input[..count]).await?;
        self.input.drain(..count);
        self.forwarded_bytes += count as u64;
        self.to_remote.flush().await
    }

    /// If `read_bytes` is 0 (end of the client's stream), shuts down the stream to the other node and never returns.
    /// That node then handles the client's last packets and closes the stream.
    async fn shut_down_at_eof(&mut self, read_bytes: usize) -> io::Result<()> {
        if read_bytes > 0 {
            return Ok(());
        }
        self.to_remote.shutdown().await?;
        pending().await
    }
}

#[cfg(test)]
mod tests {
    use std::pin::{Pin, pin};
    use std::task::{Context, Poll};

    use tokio::io::{ReadBuf, duplex, join, sink};

    use super::*;

    /// End of a stream from another node: an error if the link has failed, and a regular end otherwise.
    struct StreamEnd {
        has_link_failed: bool,
    }

    impl AsyncRead for StreamEnd {
        fn poll_read(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
            _: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            if self.has_link_failed {
                Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()))
            } else {
                Poll::Ready(Ok(()))
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_paused_relay_outlasts_the_end_of_its_stream_but_not_a_failed_link() {
        const STEP: Duration = Duration::from_millis(10);
        for has_link_failed in [true, false] {
            let relays = Arc::new(Relays::new(0));
            let (from_owner, owner) = duplex(64);
            let from_owner = from_owner.chain(StreamEnd { has_link_failed });
            let (stream, _client) = duplex(64);
            let forwarding = Forwarding {
                remote: Box::new(join(from_owner, sink())),
                unsent: Vec::new(),
                forwarded_bytes: 0,
                registration: Some(MoveRegistration {
                    relays: relays.clone(),
                    id: 0,
                    client_id: "meter".into(),
                }),
            };
            let mut input = Vec::new();
            let mut relay = pin!(forwarding.run(stream, &mut input, PAUSE_TIMEOUT));
            assert!(timeout(STEP, &mut relay).await.is_err());
            let open = relays.take_waiting(Duration::ZERO, 1).pop();
            let pausing = open.expect("the relay has registered").pause();
            assert!(timeout(STEP, &mut relay).await.is_err());
            let _paused = pausing.await.expect("the relay has paused");

            drop(owner);
            let ended = timeout(STEP, &mut relay).await;
            assert_eq!(matches!(ended, Ok(Err(_))), has_link_failed);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_packets_of_a_client_are_forwarded_after_a_write_to_it_has_failed() {
        const DISCONNECT: [u8; 2] = [0xe0, 0];
        let (remote, mut owner) = duplex(64);
        let (mut sent_by_client, from_client) = duplex(64);
        let (closed, to_client) = duplex(64);
        drop(closed);
        let forwarding = Forwarding {
            remote: Box::new(remote),
            unsent: Vec::new(),
            forwarded_bytes: 0,
            registration: None,
        };
        let mut input = Vec::new();
        let relay = forwarding.run(join(from_client, to_client), &mut input, PAUSE_TIMEOUT);
        let peers = async move {
            owner.write_all(b"output").await?;
            tokio::time::sleep(Duration::from_secs(1)).await;
            sent_by_client.write_all(&DISCONNECT).await?;
            drop(sent_by_client);
            let mut received = Vec::new();
            owner.read_to_end(&mut received).await.map(|_| received)
        };
        let (ended, received) = tokio::join!(relay, peers);
        assert!(ended.is_err());
        assert_eq!(received.expect("the relay still runs"), DISCONNECT);
    }
}
