//! Certificates and keys of a node. Voters also have the key of the cluster's certificate
//! authority, so that they can admit nodes. They get it from each other or derive it from
//! `cluster.secret`.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use arc_swap::{ArcSwap, ArcSwapOption};
use dunlin_log::{Disk, FileRange};
use dunlin_meta::TokenHash;
use dunlin_peer::{
    Authority, ClusterClock, Identity, JoinToken, TrustBundle, derive_authority, valid_until,
    write_private,
};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::joining::token_ages::CreatedTokens;
use crate::metadata::handle::ProposeError;

/// Certificate and trusted certificate authorities of this node, and the key of the cluster's
/// authority if the node has it.
pub struct NodeCredentials {
    directory: PathBuf,
    /// Certificate of this node. `certificate.rs` renews it and keeps its trusted authorities up to
    /// date.
    identity: ArcSwap<Identity>,
    trust: ArcSwap<TrustBundle>,
    authority_with_key: ArcSwapOption<Authority>,
    /// Value of `cluster.secret`, if configured.
    secret: Option<Vec<u8>>,
    pub(crate) clock: Arc<ClusterClock>,
    pub(crate) created_tokens: CreatedTokens,
    changes: Notify,
    /// Lock that is held while the files of the identity or the authority are written, and may thus differ from memory.
    saving: Mutex<()>,
}

/// Reason why this node cannot use or replace the cluster's certificate authority.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    /// This node does not have the key of the current authority, because it is not a voter.
    #[error(
        "this node is not a voter and does not have the key of the certificate authority: run the command on a voter"
    )]
    NoKey,
    /// The authority is derived from `cluster.secret`, which has not changed.
    #[error(
        "cannot replace the certificate authority, because it is derived from cluster.secret: first change the secret on all nodes and \
         restart them one after another, then repeat this command"
    )]
    SameSecret,
    /// The new authority or join token could not be created or stored.
    #[error("{0}")]
    Failed(#[from] io::Error),
    /// The join token could not be added to the metadata log.
    #[error("{0}")]
    Propose(#[from] ProposeError),
}

impl NodeCredentials {
    pub fn new(
        directory: PathBuf,
        identity: Identity,
        authority_with_key: Option<Authority>,
    ) -> Self {
        let trust = identity.trust().clone();
        let authority = NodeCredentials {
            directory,
            identity: ArcSwap::from_pointee(identity),
            trust: ArcSwap::from_pointee(trust),
            authority_with_key: ArcSwapOption::empty(),
            secret: None,
            clock: Arc::default(),
            created_tokens: CreatedTokens::default(),
            changes: Notify::new(),
            saving: Mutex::default(),
        };
        if let Some(authority_with_key) = authority_with_key {
            // After a crash, the file with the authority may be newer than the list of trusted
            // authorities in the file with the node's identity.
            authority.update_trust(authority_with_key.trust());
            authority.set_authority_in_memory(authority_with_key);
        }
        authority
    }

    /// Sets `cluster.secret`. If the cluster's certificate authority is derived from it, this node
    /// can admit others even if all voters have lost their disks. Returns the join token that is
    /// derived from the secret, or `None` if the cluster uses another authority.
    ///
    /// # Errors
    /// Returns an error if the secret is too short.
    pub fn set_secret(&mut self, secret: Vec<u8>) -> io::Result<Option<JoinToken>> {
        let (authority, token) = derive_authority(&secret)?;
        self.secret = Some(secret);
        if authority.certificate() != self.trust.load().newest() {
            tracing::warn!(
                "the cluster's certificate authority is not derived from this node's cluster.secret: once all nodes have the same secret, run \
                 `dunlin cluster rotate-ca`"
            );
            return Ok(None);
        }
        if self.authority().is_none() {
            self.set_authority_in_memory(authority);
        }
        Ok(Some(token))
    }

    fn set_authority_in_memory(&self, authority: Authority) {
        let authority = authority.with_cluster(self.identity.load().cluster());
        self.authority_with_key.store(Some(Arc::new(authority)));
    }

    /// Replaces the certificate authority of the cluster. If `cluster.secret` is set, the new authority is derived from
    /// it, and the join token derived from the same secret is returned.
    ///
    /// `permanent` lists the join tokens without expiry in the metadata log, each derived from a value of
    /// `cluster.secret`. There are several if an earlier call was interrupted before it revoked the old secret's token.
    ///
    /// # Errors
    /// Returns an error if this node does not have the key of the current authority, if the
    /// authority is derived from a secret and this node has no new secret, or if the new authority
    /// cannot be stored.
    pub fn replace_authority(
        &self,
        overlap: Duration,
        permanent: &[TokenHash],
    ) -> Result<Option<JoinToken>, AuthorityError> {
        let now = self.renewal_time();
        let newest = self.authority().ok_or(AuthorityError::NoKey)?;
        let (next, token) = match &self.secret {
            None if !permanent.is_empty() => return Err(AuthorityError::SameSecret),
            None => (newest.rotate(now, overlap), None),
            Some(secret) => {
                let (next, token) = derive_authority(secret)?;
                if next.certificate() == newest.certificate() {
                    let own = TokenHash(token.hash());
                    return if permanent.iter().any(|known| *known != own) {
                        Ok(Some(token))
                    } else {
                        Err(AuthorityError::SameSecret)
                    };
                }
                (newest.rotate_to(next, now, overlap), Some(token))
            }
        };
        self.store_authority(next?)?;
        Ok(token)
    }

    pub fn identity(&self) -> Arc<Identity> {
        self.identity.load_full()
    }

    /// Saves and uses another certificate of this node.
    pub(crate) fn store_identity(&self, identity: Identity) -> io::Result<()> {
        let _guard = self.saving.lock();
        identity.save(&self.directory)?;
        self.identity.store(Arc::new(identity));
        Ok(())
    }

    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Rewrites the files that differ from the identity and the authority in memory, and returns their names. `disk` is
    /// the node's directory.
    pub(crate) fn repair_files(&self, disk: &dyn Disk) -> io::Result<Vec<String>> {
        let _guard = self.saving.lock();
        let mut expected = vec![(Identity::FILES, self.identity().to_pem())];
        // A key that is derived from the secret needs no file.
        let exists = |name: &&str| self.directory.join(name).exists();
        let is_stored = self.secret.is_none() || Authority::FILES.iter().any(exists);
        if is_stored && let Some(authority) = self.authority() {
            expected.push((Authority::FILES, authority.to_pem()));
        }
        let mut repaired = Vec::new();
        for (names, pem) in expected {
            for name in names {
                if !has_content(disk, name, &pem) {
                    write_private(&self.directory, name, &pem)?;
                    repaired.push(name.to_owned());
                }
            }
        }
        Ok(repaired)
    }

    /// Returns the time that the clocks of most reachable members show.
    pub(crate) fn majority_clock_time(&self) -> SystemTime {
        self.clock.time(&self.identity(), SystemTime::now())
    }

    /// Returns the time that this node uses as the current time when it replaces its own certificate or the authority.
    pub(crate) fn renewal_time(&self) -> SystemTime {
        let now = self.majority_clock_time();
        let identity = self.identity();
        // A clock that was never set must not be used: with its own certificate dated 1970, the node would accept every
        // expired certificate.
        if now < ClusterClock::earliest_plausible_time()
            && identity.valid_until() > ClusterClock::earliest_plausible_time()
        {
            identity.time_for_certificate_checks(now)
        } else {
            now
        }
    }

    /// Returns the time that this node uses as the current time when it issues certificates to other nodes, and when it
    /// ends the trust in replaced authorities.
    pub(crate) fn issue_time(&self) -> SystemTime {
        self.identity()
            .time_for_certificate_checks(self.majority_clock_time())
    }

    /// Returns the certificate authorities that this node trusts.
    pub fn trusted_authorities(&self) -> TrustBundle {
        self.trust.load().without_expired(self.issue_time())
    }

    /// Returns the expiry of this node's certificate and of the cluster's current certificate
    /// authority.
    pub fn expiries(&self) -> (SystemTime, Option<SystemTime>) {
        let end = valid_until(self.trust.load().newest());
        (self.identity.load().valid_until(), end)
    }

    /// Returns the cluster's current certificate authority if this node has its key.
    pub fn authority(&self) -> Option<Arc<Authority>> {
        let authority_with_key = self.authority_with_key.load_full();
        authority_with_key.filter(|authority_with_key| {
            authority_with_key.certificate() == self.trust.load().newest()
        })
    }

    /// Adopts another node's list of trusted certificate authorities if it is newer than the own
    /// list, and returns whether it was. The list needs no further check, because members of the
    /// cluster are trusted.
    pub fn update_trust(&self, trust: &TrustBundle) -> bool {
        let is_news = self.trust.load().is_superseded_by(trust);
        if is_news {
            self.trust.store(Arc::new(trust.clone()));
            self.changes.notify_one();
        }
        is_news
    }

    /// Waits until the list of trusted certificate authorities changes or this node gets the key of
    /// the current authority.
    pub async fn changed(&self) {
        self.changes.notified().await;
    }

    /// Stores a certificate authority with its key, received from another voter or created by a
    /// rotation.
    ///
    /// # Errors
    /// Returns an error if the authority is not trusted or the key cannot be written.
    pub fn store_authority(&self, authority: Authority) -> io::Result<()> {
        let trust = self.trust.load_full();
        let is_newest = authority.certificate() == trust.newest();
        if !is_newest && !trust.is_superseded_by(authority.trust()) {
            return Err(io::Error::other(
                "the certificate authority is not among those that this node trusts",
            ));
        }
        let _guard = self.saving.lock();
        authority.save(&self.directory)?;
        self.update_trust(authority.trust());
        self.set_authority_in_memory(authority);
        self.changes.notify_one();
        Ok(())
    }
}

/// Returns whether a file has this content on the device, and not only in the page cache.
fn has_content(disk: &dyn Disk, name: &str, content: &str) -> bool {
    let found = disk.open(name).and_then(|file| {
        file.evict();
        io::read_to_string(FileRange::new(file.into(), 0..content.len() as u64 + 1))
    });
    found.is_ok_and(|found| found == content)
}

#[cfg(test)]
mod tests {
    use dunlin_meta::NodeId;

    use super::*;

    #[test]
    fn an_interrupted_change_of_the_secret_is_completed() {
        let (secret, overlap) = (b"0123456789abcdef0123456789abcdef", Duration::ZERO);
        let (authority, token) = derive_authority(secret).expect("a valid secret");
        let node = NodeId(std::num::NonZeroU64::MIN);
        let identity = Identity::generate(&authority, node, SystemTime::now());
        let identity = identity.expect("an identity");
        let mut authority_with_key =
            NodeCredentials::new(PathBuf::new(), identity, Some(authority));
        authority_with_key
            .set_secret(secret.to_vec())
            .expect("a valid secret");
        let (own, learned) = (TokenHash(token.hash()), TokenHash([0; 32]));
        let unchanged = authority_with_key.replace_authority(overlap, &[own]);
        assert!(matches!(unchanged, Err(AuthorityError::SameSecret)));
        for permanent in [&[learned][..], &[learned, own]] {
            let token = authority_with_key
                .replace_authority(overlap, permanent)
                .expect("the change is completed");
            assert_eq!(token.map(|token| TokenHash(token.hash())), Some(own));
        }
    }
}
