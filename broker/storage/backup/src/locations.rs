//! The store of each persistent session, according to the metadata log of a cluster.

use std::collections::BTreeMap;

use sha2::{Digest, Sha256};

/// Length of an encoded session: the hash of its client ID, and the ID of its store.
const SESSION_BYTES: usize = 18;

/// The store of each persistent session. Decides between copies of a session in several stores.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Locations {
    /// Key with which the cluster hashes client IDs.
    pub key: [u8; 16],
    /// ID of the store with each client's session. The map key is the first 16 bytes of the SHA-256 of
    /// [`Locations::key`] followed by the client ID.
    pub stores: BTreeMap<[u8; 16], u16>,
}

impl Locations {
    /// Returns the ID of the store with a client's session.
    pub fn store_of(&self, client_id: &str) -> Option<u16> {
        let hash = Sha256::new_with_prefix(self.key).chain_update(client_id);
        self.stores
            .get(hash.finalize().first_chunk::<16>()?)
            .copied()
    }

    /// Encodes the key, followed by the hash and the store of each session.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = self.key.to_vec();
        for (client, store) in &self.stores {
            bytes.extend(client);
            bytes.extend(store.to_le_bytes());
        }
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (&key, sessions) = bytes.split_first_chunk()?;
        let (sessions, []) = sessions.as_chunks::<SESSION_BYTES>() else {
            return None;
        };
        let stores = sessions.iter();
        let stores =
            stores.map(|&[client @ .., low, high]| (client, u16::from_le_bytes([low, high])));
        let stores = stores.collect();
        Some(Locations { key, stores })
    }
}
