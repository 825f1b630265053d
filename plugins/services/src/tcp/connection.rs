//! Open TCP connection of a connector, with optional TLS.

use std::collections::VecDeque;
use std::io::{self, BufRead, Write};
use std::time::Instant;

use dunlin_net::client::Host;
use dunlin_os::socket::PollFlags;
use rustls::ClientConnection;

use super::socket::{Socket, if_ready};
use super::usage::Lease;
use crate::net::error::TcpError;
use crate::net::tls::ClientTls;

/// Maximum amount of data per read from the socket.
const CHUNK_BYTES: usize = 64 << 10;

/// TCP connection, closed when dropped. Operations block the thread until their deadline at most.
#[derive(Debug)]
pub struct TcpConnection {
    socket: Socket,
    host: Host,
    tls_config: ClientTls,
    tls: Option<Box<ClientConnection>>,
    /// Decrypted data that the plugin hasn't read. `lease` limits its size.
    incoming: VecDeque<u8>,
    /// Reason why no more data will arrive: `Ok` if the server has closed the connection, or the
    /// error. `None` while more data can arrive.
    end: Option<Result<(), TcpError>>,
    /// Whether a write has failed, so that the server may have received only a part of it.
    has_failed_write: bool,
    lease: Lease,
}

impl TcpConnection {
    pub(super) fn new(socket: Socket, host: Host, tls_config: ClientTls, lease: Lease) -> Self {
        Self {
            socket,
            host,
            tls_config,
            tls: None,
            incoming: VecDeque::new(),
            end: None,
            has_failed_write: false,
            lease,
        }
    }

    /// Performs a TLS handshake and encrypts all further data.
    ///
    /// # Errors
    /// If the handshake fails, or the server has sent data that hasn't been read. All further
    /// operations then fail too, so that no data is sent or accepted without encryption.
    pub fn start_tls(&mut self, deadline: Instant) -> Result<(), TcpError> {
        let result = self.handshake(deadline);
        if result.is_err() {
            self.incoming = VecDeque::new();
            self.lease.set_buffered(0);
            self.end = Some(Err(TcpError::failed("the TLS handshake has failed")));
        }
        result
    }

    /// Sends all bytes. Receives data while it waits, so that a server that answers before it
    /// continues to read doesn't block the write.
    ///
    /// # Errors
    /// If the connection fails or the deadline passes. Further writes then fail too, but data that
    /// the server has sent can still be read.
    pub fn write(&mut self, bytes: &[u8], deadline: Instant) -> Result<(), TcpError> {
        self.check_writable()?;
        let result = self.write_all(bytes, deadline);
        self.has_failed_write = result.is_err();
        match result {
            Err(TcpError::TimedOut) if !self.lease.has_room() => Err(TcpError::failed(
                "the write timed out with too much unread data; read the server's responses \
                 between writes",
            )),
            result => result,
        }
    }

    /// Waits for data and returns at most `max_bytes`, or no bytes if the server has closed the
    /// connection. Data that has already arrived is returned even after the deadline.
    ///
    /// # Errors
    /// If the connection fails or the deadline passes. After a timeout, it can still be used.
    pub fn read(&mut self, max_bytes: usize, deadline: Instant) -> Result<Vec<u8>, TcpError> {
        self.socket.check_cancellation()?;
        if max_bytes == 0 {
            return Err(TcpError::failed("a read must ask for at least one byte"));
        }
        if self.incoming.is_empty() {
            self.receive();
        }
        while self.incoming.is_empty() {
            if let Some(end) = &self.end {
                return end.clone().map(|()| Vec::new());
            }
            self.socket.wait(PollFlags::IN, deadline)?;
            self.receive();
        }
        Ok(self.take_incoming(max_bytes))
    }

    fn take_incoming(&mut self, max_bytes: usize) -> Vec<u8> {
        let bytes = if self.incoming.len() <= max_bytes {
            Vec::from(std::mem::take(&mut self.incoming))
        } else {
            let (front, _) = self.incoming.as_slices();
            let bytes = front[..front.len().min(max_bytes)].to_vec();
            self.incoming.consume(bytes.len());
            bytes
        };
        if self.incoming.capacity() > 4 * self.incoming.len().max(CHUNK_BYTES) {
            self.incoming.shrink_to_fit();
        }
        self.lease.set_buffered(self.incoming.len());
        bytes
    }

    fn check_writable(&self) -> Result<(), TcpError> {
        self.socket.check_cancellation()?;
        match &self.end {
            Some(Err(error)) => Err(error.clone()),
            _ if self.has_failed_write => Err(TcpError::failed("an earlier write has failed")),
            _ => Ok(()),
        }
    }

    fn handshake(&mut self, deadline: Instant) -> Result<(), TcpError> {
        self.check_writable()?;
        if self.tls.is_some() {
            return Err(TcpError::failed("the connection already uses TLS"));
        }
        // Checks for data that arrived before the handshake. Anyone on the network could have sent
        // it, and the plugin would mistake it for encrypted data from the server.
        self.receive();
        if !self.incoming.is_empty() {
            return Err(TcpError::failed(
                "the server has sent unexpected data before the TLS handshake",
            ));
        }
        self.tls = Some(Box::new(self.tls_config.session(&self.host)?));
        loop {
            self.flush_tls(deadline)?;
            if !self.tls.as_ref().is_some_and(|tls| tls.is_handshaking()) {
                return Ok(());
            }
            if let Some(end) = &self.end {
                end.clone()?;
                return Err(TcpError::failed(
                    "the server closed the connection during the TLS handshake",
                ));
            }
            self.socket.wait(PollFlags::IN, deadline)?;
            self.receive();
        }
    }

    fn write_all(&mut self, mut bytes: &[u8], deadline: Instant) -> Result<(), TcpError> {
        while !bytes.is_empty() {
            let written = match &mut self.tls {
                Some(tls) => Some(tls.writer().write(bytes)?),
                None => self.socket.try_write(bytes)?,
            };
            match written {
                Some(count @ 1..) => bytes = &bytes[count..],
                _ => self.wait_writable(deadline)?,
            }
            self.flush_tls(deadline)?;
        }
        Ok(())
    }

    /// Sends all pending TLS records, if there are any.
    fn flush_tls(&mut self, deadline: Instant) -> Result<(), TcpError> {
        while let Some(tls) = self.tls.as_mut().filter(|tls| tls.wants_write()) {
            if if_ready(tls.write_tls(&mut self.socket.stream()))?.is_none() {
                self.wait_writable(deadline)?;
            }
        }
        Ok(())
    }

    /// Waits until the socket is writable, or until it has received more data.
    fn wait_writable(&mut self, deadline: Instant) -> Result<(), TcpError> {
        if self.end.is_some() || !self.lease.has_room() {
            return Ok(self.socket.wait(PollFlags::OUT, deadline)?);
        }
        self.socket.wait(PollFlags::OUT | PollFlags::IN, deadline)?;
        self.receive();
        self.check_writable()
    }

    /// Moves a chunk of data that has already arrived to `incoming`, or sets `end`.
    fn receive(&mut self) {
        if self.end.is_some() {
            return;
        }
        let mut chunk = [0; CHUNK_BYTES];
        self.end = match (self.socket.try_read(&mut chunk), &mut self.tls) {
            (Ok(None), _) => None,
            // Many servers close TLS connections without `close_notify`. Their protocols delimit
            // messages, so plugins notice truncated ones.
            (Ok(Some(0)), _) => Some(Ok(())),
            (Ok(Some(count)), None) => {
                self.incoming.extend(&chunk[..count]);
                None
            }
            (Ok(Some(count)), Some(tls)) => match decrypt(tls, &chunk[..count], &mut self.incoming)
            {
                Ok(is_closed) => is_closed.then_some(Ok(())),
                Err(error) => {
                    let error = self.tls_config.explain(error);
                    Some(Err(TcpError::Failed(format!("TLS: {error}"))))
                }
            },
            (Err(error), _) => Some(Err(error.into())),
        };
        self.lease.set_buffered(self.incoming.len());
    }
}

/// Appends the content of TLS records to `incoming`. Returns whether the server has closed the
/// session.
fn decrypt(
    tls: &mut ClientConnection,
    mut records: &[u8],
    incoming: &mut VecDeque<u8>,
) -> io::Result<bool> {
    while !records.is_empty() {
        tls.read_tls(&mut records)?;
        let state = tls.process_new_packets();
        // Data before an invalid record or an alert is valid, and often explains the failure.
        let mut reader = tls.reader();
        while let Ok(plaintext @ [_, ..]) = reader.fill_buf() {
            incoming.extend(plaintext);
            let count = plaintext.len();
            reader.consume(count);
        }
        if state.map_err(io::Error::other)?.peer_has_closed() {
            return Ok(true);
        }
    }
    Ok(false)
}

impl Drop for TcpConnection {
    fn drop(&mut self) {
        if let Some(tls) = &mut self.tls
            && !self.has_failed_write
        {
            tls.send_close_notify();
            // The connection is closed whether or not the server receives the alert.
            let _ = tls.write_tls(&mut self.socket.stream());
        }
    }
}
