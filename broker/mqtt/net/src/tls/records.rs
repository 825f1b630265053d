//! Encryption and decryption of TLS records, without I/O.
//!
//! Only this file uses the unbuffered API of rustls, which ends with version 0.23. Decision 056 describes the
//! replacement.

use std::io;
use std::sync::Arc;

use bytes::{Buf, BytesMut};
use rustls::pki_types::CertificateDer;
use rustls::server::{ServerConnectionData, UnbufferedServerConnection};
use rustls::unbuffered::{
    ConnectionState, EncodeError, EncodeTlsData, EncryptError, UnbufferedStatus, WriteTraffic,
};
use rustls::{ProtocolVersion, ServerConfig};
use tokio::io::ReadBuf;

/// Server side of a TLS connection. It works in the caller's buffers, and keeps only bytes that are left over.
pub(super) struct Records {
    connection: UnbufferedServerConnection,
    /// Received start of an incomplete TLS record or handshake message. Complete ones are processed as soon as they
    /// arrive. Smaller than the buffer that the caller passes to [`Records::decrypt`].
    incomplete: Vec<u8>,
    /// Decrypted bytes that didn't fit into the reader's buffer. They come from one call of [`Records::decrypt`].
    unread: BytesMut,
    /// Reason why no more records are decrypted.
    end: Option<InputEnd>,
}

enum InputEnd {
    CloseNotify,
    /// The connection has failed and must not be used anymore. The error is stored here, because rustls doesn't
    /// remember all errors.
    Failed(Box<rustls::Error>),
}

impl Records {
    pub fn new(config: Arc<ServerConfig>) -> io::Result<Self> {
        Ok(Records {
            connection: UnbufferedServerConnection::new(config).map_err(invalid_data)?,
            incomplete: Vec::new(),
            unread: BytesMut::new(),
            end: None,
        })
    }

    pub fn is_handshaking(&self) -> bool {
        self.connection.is_handshaking()
    }

    pub fn is_tls_1_3(&self) -> bool {
        self.connection.protocol_version() == Some(ProtocolVersion::TLSv1_3)
    }

    /// Returns the verified certificate of the client and its intermediate certificates. Empty if it has sent none.
    pub fn client_certificates(&self) -> &[CertificateDer<'static>] {
        self.connection.peer_certificates().unwrap_or_default()
    }

    /// Returns the number of bytes of incomplete TLS input that are left from earlier reads. The caller must leave this
    /// much free space at the start of the buffer for [`Records::decrypt`], which copies those bytes there.
    pub fn incomplete_bytes(&self) -> usize {
        self.incomplete.len()
    }

    /// Returns `Ok` if the client has sent close_notify, the error if the connection has failed, and otherwise `None`.
    pub fn end(&self) -> Option<io::Result<()>> {
        Some(match self.end.as_ref()? {
            InputEnd::CloseNotify => Ok(()),
            InputEnd::Failed(error) => Err(invalid_data((**error).clone())),
        })
    }

    /// Moves bytes that an earlier call of [`Records::decrypt`] has left over to `plaintext`.
    pub fn take_unread(&mut self, plaintext: &mut ReadBuf<'_>) {
        if self.unread.is_empty() {
            return;
        }
        let count = self.unread.len().min(plaintext.remaining());
        plaintext.put_slice(&self.unread[..count]);
        self.unread.advance(count);
        if self.unread.is_empty() {
            self.unread = BytesMut::new();
        }
    }

    /// Processes all complete records. The new bytes in `input` start at [`Records::incomplete_bytes`]. Appends
    /// handshake messages and alerts for the client to `replies`. [`Records::end`] reports errors, because the records
    /// before an error are valid.
    pub fn decrypt(
        &mut self,
        mut input: &mut [u8],
        plaintext: &mut ReadBuf<'_>,
        replies: &mut BytesMut,
    ) {
        debug_assert!(self.end.is_none() && self.unread.is_empty());
        let incomplete = std::mem::take(&mut self.incomplete);
        input[..incomplete.len()].copy_from_slice(&incomplete);
        loop {
            let UnbufferedStatus { mut discard, state } =
                self.connection.process_tls_records(input);
            let progress = state.and_then(|state| match state {
                ConnectionState::ReadTraffic(mut traffic) => {
                    while let Some(record) = traffic.next_record().transpose()? {
                        discard += record.discard;
                        let fitting = record.payload.len().min(plaintext.remaining());
                        plaintext.put_slice(&record.payload[..fitting]);
                        self.unread.extend_from_slice(&record.payload[fitting..]);
                    }
                    Ok(true)
                }
                ConnectionState::EncodeTlsData(data) => append(data, replies).map(|()| true),
                ConnectionState::TransmitTlsData(data) => {
                    data.done();
                    Ok(true)
                }
                ConnectionState::PeerClosed | ConnectionState::Closed => {
                    self.end = Some(InputEnd::CloseNotify);
                    Ok(false)
                }
                ConnectionState::BlockedHandshake | ConnectionState::WriteTraffic(_) => Ok(false),
                // The remaining states, such as reading early data, can't occur with this configuration.
                other => Err(rustls::Error::General(format!("unexpected {other:?}"))),
            });
            input = &mut input[discard..];
            match progress {
                Ok(true) => {}
                Ok(false) => break,
                Err(error) => return self.fail(error, input, replies),
            }
        }
        // Data after close_notify is ignored (RFC 8446, 6.1).
        if self.end.is_none() {
            self.incomplete = input.to_vec();
        }
    }

    /// Encrypts `plaintext` into `records`, after a key update if one is due. Returns the length of the records.
    pub fn encrypt(&mut self, plaintext: &[u8], records: &mut [u8]) -> io::Result<usize> {
        self.write(|mut traffic| traffic.encrypt(plaintext, records))
    }

    /// Encrypts the alert close_notify into `records`. Returns the length of the records.
    pub fn close(&mut self, records: &mut [u8]) -> io::Result<usize> {
        self.write(|mut traffic| traffic.queue_close_notify(records))
    }

    fn write(
        &mut self,
        encrypt: impl FnOnce(WriteTraffic<'_, ServerConnectionData>) -> Result<usize, EncryptError>,
    ) -> io::Result<usize> {
        self.end().transpose()?;
        // Passes the buffered input even for a write, because rustls refers to the fragments of an incomplete handshake
        // message by their position in it.
        let status = self.connection.process_tls_records(&mut self.incomplete);
        debug_assert_eq!(status.discard, 0, "complete records were processed");
        let error = match status.state {
            Ok(ConnectionState::WriteTraffic(traffic)) => match encrypt(traffic) {
                Ok(length) => return Ok(length),
                Err(error) => rustls::Error::General(error.to_string()),
            },
            Ok(other) => rustls::Error::General(format!("cannot send in state {other:?}")),
            Err(error) => error,
        };
        self.end = Some(InputEnd::Failed(Box::new(error.clone())));
        Err(invalid_data(error))
    }

    /// Marks the connection as failed, and appends the TLS alert for `error` to `replies`.
    fn fail(&mut self, error: rustls::Error, input: &mut [u8], replies: &mut BytesMut) {
        self.end = Some(InputEnd::Failed(Box::new(error)));
        // While rustls has records to send, it returns them without looking at the input.
        while self.connection.wants_write()
            && let Ok(ConnectionState::EncodeTlsData(data)) =
                self.connection.process_tls_records(input).state
            && append(data, replies).is_ok()
        {}
    }
}

/// Appends a handshake message or an alert to `replies`.
fn append(
    mut data: EncodeTlsData<'_, ServerConnectionData>,
    replies: &mut BytesMut,
) -> Result<(), rustls::Error> {
    let start = replies.len();
    // Encodes into an empty buffer first, because rustls reports the required length only in the resulting error.
    let mut encoded = data.encode(&mut []);
    if let Err(EncodeError::InsufficientSize(size)) = encoded {
        replies.resize(start + size.required_size, 0);
        encoded = data.encode(&mut replies[start..]);
    }
    encoded
        .map(drop)
        .map_err(|error| rustls::Error::General(error.to_string()))
}

fn invalid_data(error: rustls::Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
