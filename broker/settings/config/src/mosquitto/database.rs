//! Parser for `mosquitto.db`, the persistence file of Mosquitto. Supports the versions 5 (Mosquitto
//! 1.6) and 6 (2.0 and later).
//!
//! The file consists of a header and chunks, each with its type and length. Lengths and MQTT fields
//! are big-endian. Message IDs and times use the byte order of the machine that wrote the file,
//! which is assumed to be little-endian.

use std::collections::BTreeMap;

/// First bytes of every `mosquitto.db`.
pub const MAGIC: &[u8; 15] = b"\x00\xb5\x00mosquitto db";

/// First bytes of every SQLite database, such as the `mosquitto.sqlite3` of Mosquitto 2.1.
const SQLITE_MAGIC: &[u8] = b"SQLite format 3\0";

/// Reason why a mosquitto.db cannot be read. The message continues a sentence that begins with the file's name.
#[derive(Debug, thiserror::Error)]
pub enum DatabaseError {
    #[error("is not a mosquitto.db")]
    Format,
    #[error(
        "is an SQLite database, and Mosquitto's SQLite store can't be imported; see start/migrate-from-mosquitto.md#versions in the manual"
    )]
    Sqlite,
    #[error(
        "has the unsupported version {0}; start and stop Mosquitto 2.0 with it to convert it to version 6"
    )]
    Version(u32),
    #[error("is damaged or truncated at byte {0}; use a backup")]
    Damaged(usize),
}

/// Contents of a `mosquitto.db`.
#[derive(Debug, Default)]
pub struct Database<'a> {
    /// Messages by ID. IDs increase over time.
    pub messages: BTreeMap<u64, Message<'a>>,
    /// IDs of retained messages.
    pub retained: Vec<u64>,
    pub sessions: Vec<Session<'a>>,
    pub subscriptions: Vec<Subscription<'a>>,
    /// Messages that wait for delivery to a client or are being delivered.
    pub queued: Vec<QueuedMessage<'a>>,
    /// Whether Mosquitto wrote the file during its shutdown. Otherwise the latest changes may be
    /// missing.
    pub was_shut_down: bool,
}

/// Message in a `mosquitto.db`. Stored once, even if several clients have it in their queues.
#[derive(Debug)]
pub struct Message<'a> {
    pub topic: &'a str,
    pub payload: &'a [u8],
    /// Encoded MQTT properties, without their length.
    pub properties: &'a [u8],
    pub qos: u8,
    pub retain: bool,
    /// Seconds since 1970, or 0 if the message does not expire.
    pub expires_at_secs: u64,
}

/// Persistent session in a `mosquitto.db`.
#[derive(Debug)]
pub struct Session<'a> {
    pub client_id: &'a str,
    /// Session expiry interval in seconds. `u32::MAX` means that the session does not expire.
    pub expiry_secs: u32,
    /// Expiry time in seconds since 1970, or 0 if none was set, for example because the client was connected.
    pub expires_at_secs: u64,
}

#[derive(Debug)]
pub struct Subscription<'a> {
    pub client_id: &'a str,
    pub filter: &'a str,
    pub qos: u8,
    /// Subscription options, encoded as in SUBSCRIBE.
    pub options: u8,
    pub identifier: u32,
}

#[derive(Debug)]
pub struct QueuedMessage<'a> {
    pub client_id: &'a str,
    pub message_id: u64,
    pub packet_id: u16,
    pub qos: u8,
    pub retain: bool,
    pub state: DeliveryState,
}

/// Delivery state of a queued message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveryState {
    Queued,
    /// Mosquitto sent the message to the client, which has not acknowledged it.
    Sent,
    /// The client received the QoS 2 message, and Mosquitto sent a PUBREL.
    AwaitingPubcomp,
    /// Mosquitto received the QoS 2 message from the client, and delivers it to subscribers after
    /// the client's PUBREL.
    AwaitingPubrel,
}

/// Checks that a file is not Mosquitto's SQLite store.
///
/// # Errors
/// The file is an SQLite database.
pub fn refuse_sqlite(file: &[u8]) -> Result<(), DatabaseError> {
    if file.starts_with(SQLITE_MAGIC) {
        return Err(DatabaseError::Sqlite);
    }
    Ok(())
}

/// Parses a `mosquitto.db`.
///
/// # Errors
/// The file is damaged or has an unsupported version. The error suggests a fix.
pub fn read(file: &[u8]) -> Result<Database<'_>, DatabaseError> {
    refuse_sqlite(file)?;
    let header = file.strip_prefix(MAGIC).ok_or(DatabaseError::Format)?;
    let mut rest = ByteReader(header);
    let version = rest.skip(4).and_then(|()| rest.u32());
    if !matches!(version, Some(5 | 6)) {
        return Err(DatabaseError::Version(version.unwrap_or_default()));
    }
    let mut database = Database::default();
    while !rest.0.is_empty() {
        let at = file.len() - rest.0.len();
        let chunk = |rest: &mut ByteReader<'_>| Some((rest.u32()?, rest.u32()? as usize));
        let read = chunk(&mut rest)
            .and_then(|(kind, length)| Some((kind, ByteReader(rest.take(length)?))))
            .and_then(|(kind, body)| database.add(kind, body, version == Some(6)));
        read.ok_or(DatabaseError::Damaged(at))?;
    }
    Ok(database)
}

impl<'a> Database<'a> {
    fn add(&mut self, kind: u32, mut body: ByteReader<'a>, has_users: bool) -> Option<()> {
        match kind {
            1 => {
                body.skip(8)?;
                self.was_shut_down = body.u8()? != 0;
            }
            2 => {
                let (number, message) = message(body)?;
                self.messages.insert(number, message);
            }
            3 => self.queued.push(queued(body)?),
            4 => self.retained.push(body.u64_native()?),
            5 => self.subscriptions.push(subscription(body)?),
            6 => self.sessions.push(session(body, has_users)?),
            // Chunks of unknown types are from later versions. Mosquitto ignores them, too.
            _ => {}
        }
        Some(())
    }
}

fn message(mut body: ByteReader<'_>) -> Option<(u64, Message<'_>)> {
    let (number, expires) = (body.u64_native()?, body.u64_native()?);
    let payload = body.u32()? as usize;
    body.skip(2)?;
    let (source, user, topic) = (body.u16()?, body.u16()?, body.u16()?);
    body.skip(2)?;
    let (qos, retain) = (body.u8()?, body.u8()? != 0);
    body.skip(usize::from(source) + usize::from(user))?;
    let message = Message {
        topic: body.text(topic)?,
        payload: body.take(payload)?,
        properties: if body.0.is_empty() {
            &[]
        } else {
            body.length_prefixed()?
        },
        qos,
        retain,
        expires_at_secs: expires,
    };
    Some((number, message))
}

fn queued(mut body: ByteReader<'_>) -> Option<QueuedMessage<'_>> {
    let message = body.u64_native()?;
    let (packet_id, length) = (body.u16()?, body.u16()?);
    let (qos, state, flags, direction) = (body.u8()?, body.u8()?, body.u8()?, body.u8()?);
    Some(QueuedMessage {
        client_id: body.text(length)?,
        message_id: message,
        packet_id,
        qos,
        // The upper four bits of the flags contain RETAIN, the lower four contain DUP.
        retain: flags & 0xf0 != 0,
        state: match (direction, state) {
            (0, _) => DeliveryState::AwaitingPubrel,
            (_, 3 | 5) => DeliveryState::Sent,
            (_, 6 | 9) => DeliveryState::AwaitingPubcomp,
            _ => DeliveryState::Queued,
        },
    })
}

fn subscription(mut body: ByteReader<'_>) -> Option<Subscription<'_>> {
    let identifier = body.u32()?;
    let (client_id, filter) = (body.u16()?, body.u16()?);
    let (qos, options) = (body.u8()?, body.u8()?);
    body.skip(2)?;
    Some(Subscription {
        client_id: body.text(client_id)?,
        filter: body.text(filter)?,
        qos,
        options,
        identifier,
    })
}

fn session(mut body: ByteReader<'_>, has_user: bool) -> Option<Session<'_>> {
    let (expires, expiry) = (body.u64_native()?, body.u32()?);
    body.skip(2)?;
    let length = body.u16()?;
    // Skips the port of the listener and the length of the user name, which only version 6
    // contains.
    body.skip(if has_user { 8 } else { 0 })?;
    Some(Session {
        client_id: body.text(length)?,
        expiry_secs: expiry,
        expires_at_secs: expires,
    })
}

/// Reader for a chunk of a `mosquitto.db`. Its methods return `None` if the remaining data is too
/// short or invalid.
#[derive(Clone, Copy)]
struct ByteReader<'a>(&'a [u8]);

impl<'a> ByteReader<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    fn skip(&mut self, length: usize) -> Option<()> {
        self.take(length).map(drop)
    }

    fn u8(&mut self) -> Option<u8> {
        self.array().map(u8::from_be_bytes)
    }

    fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_be_bytes)
    }

    fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_be_bytes)
    }

    /// Reads a `u64` that Mosquitto has written in the byte order of its machine, which is assumed to be little-endian.
    fn u64_native(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    fn text(&mut self, length: u16) -> Option<&'a str> {
        str::from_utf8(self.take(length.into())?).ok()
    }

    /// Reads data that is preceded by its length as a variable byte integer.
    fn length_prefixed(&mut self) -> Option<&'a [u8]> {
        let mut length = 0;
        for index in 0..4 {
            let byte = self.u8()?;
            length |= usize::from(byte & 0x7f) << (7 * index);
            if byte & 0x80 == 0 {
                return self.take(length);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates a `mosquitto.db` with a header and the given chunks.
    fn file(version: u8, chunks: &[(u8, &[u8])]) -> Vec<u8> {
        let mut file = [&MAGIC[..], &[0; 7], &[version]].concat();
        for (kind, body) in chunks {
            file.extend([0, 0, 0, *kind, 0, 0, 0, body.len() as u8]);
            file.extend(*body);
        }
        file
    }

    /// Session chunk written by Mosquitto 2.0.11.
    const SESSION: &[u8] =
        b"\xc6\xc6\x25\x6b\0\0\0\0\0\x01\x51\x80\0\x03\0\x07\xc5\xd9\0\0\0\0\0\0sleeper";

    #[test]
    fn sessions_are_read_and_unknown_chunks_ignored() {
        let file = file(6, &[(6, SESSION), (99, b"?")]);
        let database = read(&file).expect("valid file");
        let session = &database.sessions[0];
        assert_eq!(
            (session.client_id, session.expiry_secs),
            ("sleeper", 86_400)
        );
        assert_eq!(session.expires_at_secs, 0x6b25_c6c6);
    }

    #[test]
    fn truncated_files_are_rejected() {
        let whole = file(6, &[(6, SESSION)]);
        let begin = MAGIC.len() + 8;
        for end in begin + 1..whole.len() {
            let error = read(&whole[..end]).expect_err("truncated file").to_string();
            assert!(error.contains("at byte 23"), "{end}: {error}");
        }
        let error = read(&file(3, &[]))
            .expect_err("unsupported version")
            .to_string();
        assert!(error.contains("version 3; start and stop"), "{error}");
        assert!(read(b"# mosquitto.conf").is_err());
    }

    #[test]
    fn an_sqlite_store_is_recognized() {
        let error = read(b"SQLite format 3\0\x10\0").expect_err("not a mosquitto.db");
        assert!(matches!(error, DatabaseError::Sqlite), "{error}");
    }
}
