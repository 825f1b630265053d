//! Join token printed by `dunlin cluster init`.

use std::io;
use std::path::Path;
use std::sync::Arc;

use dunlin_log::ProtectedFile;
use dunlin_peer::JoinToken;

use crate::joining::administration::activate_token;
use crate::joining::authority::NodeCredentials;
use crate::metadata::handle::MetadataHandle;

/// Join token printed by `dunlin cluster init`. Kept in the data directory until the first node has
/// started and added it to the metadata log.
pub(crate) struct FirstToken {
    pub token: JoinToken,
    /// Number of nodes that the join token admits.
    pub nodes: u16,
}

impl FirstToken {
    pub const FILES: [&str; 2] = [Self::TOKEN_FILE, Self::NODE_COUNT_FILE];
    const TOKEN_FILE: &str = "token";
    /// File with the number of nodes that the token admits.
    const NODE_COUNT_FILE: &str = "token-nodes";

    /// Reads the cluster's first join token from the directory. Returns `None` if there is none,
    /// for example because it is already in the metadata log.
    pub fn load(directory: &Path) -> io::Result<Option<Self>> {
        let read = |file: &str| {
            let text = ProtectedFile::at(directory.join(file))
                .read_bytes()?
                .map(String::from_utf8);
            text.transpose().map_err(io::Error::other)
        };
        let Some(token) = read(Self::TOKEN_FILE)? else {
            return Ok(None);
        };
        let nodes = read(Self::NODE_COUNT_FILE)?.ok_or(io::ErrorKind::NotFound)?;
        Ok(Some(FirstToken {
            token: token.parse().map_err(io::Error::other)?,
            nodes: nodes.trim().parse().map_err(io::Error::other)?,
        }))
    }

    pub fn save(&self, directory: &Path) -> io::Result<()> {
        ProtectedFile::at(directory.join(Self::NODE_COUNT_FILE))
            .write_bytes(self.nodes.to_string().as_bytes())?;
        ProtectedFile::at(directory.join(Self::TOKEN_FILE))
            .write_bytes(self.token.to_string().as_bytes())
    }

    /// Adds the cluster's first join token to the metadata log and deletes its files. If the files
    /// remained, each start would extend the token by another day.
    pub async fn add(self, metadata: MetadataHandle, credentials: Arc<NodeCredentials>) {
        let added = activate_token(&credentials, &metadata, &self.token, self.nodes).await;
        // After an error, for example because the node is stopping, the token is added at the next
        // start.
        if added.is_err() {
            return;
        }
        let directory = credentials.directory();
        for file in Self::FILES {
            if let Err(error) = ProtectedFile::at(directory.join(file)).remove() {
                let file = directory.join(file);
                let file = file.display();
                tracing::warn!(path = %file, %error, "cannot delete a file with the join token that `dunlin cluster init` printed, delete it by hand: each start of this node activates the token in the file, which may make it valid for another day");
            }
        }
    }
}
