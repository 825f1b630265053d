//! Stream between the node that collects a backup and a store, since cluster version 4.
//!
//! Requests are single bytes. A reply is JSON, preceded by its length as a big-endian `u32`. After [`SEND`], the content
//! of the segments follows without any framing.

use std::io;

use dunlin_connection::PreAuthenticated;
use dunlin_framing::Framing;
use dunlin_net::ByteStream;
use serde::{Deserialize, Serialize};
use tokio::io::AsyncWriteExt;

/// Listener name that identifies requests for a store among the connections of other nodes.
const LISTENER: &str = "$backup";
/// Framing of replies. The size limit leaves room for a million segments.
const FRAMING: Framing = Framing {
    max_bytes: 32 << 20,
    stall_timeout: None,
};

/// Request to fix the log position at which the backup ends.
pub(super) const END_BACKUP_HERE: u8 = 1;
/// Request to send the segments.
pub(super) const SEND: u8 = 2;

/// Reply of a store. Segments are given by their number and length.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Reply {
    /// The log is pinned. Contains the number and length of its newest segment.
    Pinned((u64, u64)),
    /// Reply to [`END_BACKUP_HERE`]: the number and the length in bytes of each log segment that the backup contains.
    Cut(Vec<(u64, u64)>),
    /// The store cannot be sent, for this reason.
    Refused(String),
}

impl Reply {
    pub async fn write(&self, stream: &mut dyn ByteStream) -> io::Result<()> {
        let json = serde_json::to_vec(self)?;
        FRAMING.write(stream, |out| out.extend(json)).await?;
        stream.flush().await
    }

    pub async fn read(stream: &mut dyn ByteStream) -> io::Result<Self> {
        let json = FRAMING.read(stream).await?;
        Ok(serde_json::from_slice(&json)?)
    }
}

/// Returns the header with which this node opens a stream to fetch another node's store for a backup. Streams between
/// nodes normally relay MQTT clients, so the header describes a client. Its reserved listener name marks the stream as
/// a backup request.
pub(super) fn backup_stream_header() -> PreAuthenticated {
    PreAuthenticated {
        listener: LISTENER.into(),
        ..PreAuthenticated::default()
    }
}

/// Returns whether a stream from another node requests this process's store for a backup, instead of relaying an MQTT
/// client. `client` is the header of the stream.
pub fn is_backup_request(client: &PreAuthenticated) -> bool {
    *client.listener == *LISTENER
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    #[tokio::test]
    async fn replies_have_the_bytes_of_cluster_version_4() {
        assert_eq!((LISTENER, END_BACKUP_HERE, SEND), ("$backup", 1, 2));
        let cases: [(Reply, &[u8]); 3] = [
            (Reply::Pinned((2, 48)), b"\0\0\0\x11{\"pinned\":[2,48]}"),
            (Reply::Cut(vec![(1, 9)]), b"\0\0\0\x0f{\"cut\":[[1,9]]}"),
            (
                Reply::Refused("no".into()),
                b"\0\0\0\x10{\"refused\":\"no\"}",
            ),
        ];
        for (reply, expected) in cases {
            let (mut near, mut far) = tokio::io::duplex(1024);
            reply.write(&mut near).await.expect("there is room");
            let mut bytes = vec![0; expected.len()];
            far.read_exact(&mut bytes).await.expect("it was written");
            assert_eq!(bytes, expected);
            far.write_all(expected).await.expect("there is room");
            assert_eq!(Reply::read(&mut near).await.expect("a reply"), reply);
        }
    }
}
