//! Cache of the results of recent password verifications.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use foldhash::fast::RandomState;
use hashbrown::HashMap;
use hmac::{Hmac, KeyInit, Mac};
use parking_lot::Mutex;
use sha2::Sha256;

use super::hash::HashError;
use super::users::Candidate;

/// Caches the results of password verifications, so that a client that reconnects doesn't cost another slow hash.
///
/// Wrong passwords are cached like right ones. Otherwise, an attacker could disconnect before a wrong password counts towards
/// a ban, and learn from the speed of the next attempt whether it was right.
///
/// Stores no passwords: each entry is an HMAC with a random key that exists only in this cache. A full cache drops its
/// oldest entry.
pub(super) struct VerifiedCache {
    key: [u8; 32],
    max_entries: usize,
    lifetime: Duration,
    /// Cached credentials. All worker threads use them, so the lock is held only for a single lookup or insertion.
    entries: Mutex<Entries>,
}

/// HMAC of a user name, a password and the hash that verifies it.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct CredentialsTag([u8; 32]);

#[derive(Default)]
struct Entries {
    /// Whether the password was right.
    results: HashMap<CredentialsTag, bool, RandomState>,
    /// Cached credentials from oldest to newest, with their expiry times.
    by_age: VecDeque<(Instant, CredentialsTag)>,
}

/// Formats the cache without its HMAC key and entries, which are secret.
impl std::fmt::Debug for VerifiedCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("VerifiedCache").finish_non_exhaustive()
    }
}

impl VerifiedCache {
    pub(super) fn new(max_entries: usize, lifetime: Duration) -> Result<Self, HashError> {
        let mut key = [0; 32];
        getrandom::fill(&mut key).map_err(|_| HashError::NoRandomness)?;
        Ok(Self {
            key,
            max_entries,
            lifetime,
            entries: Mutex::default(),
        })
    }

    pub(super) fn tag(
        &self,
        user: &str,
        password: &[u8],
        candidate: &Candidate<'_>,
    ) -> CredentialsTag {
        let [salt, digest] = candidate.hash.identity();
        // An unknown user is checked against the hash of another user, which it may have shared before it was deleted.
        let exists = [u8::from(candidate.exists)];
        let mut mac =
            Hmac::<Sha256>::new_from_slice(&self.key).expect("HMAC takes keys of any length");
        for part in [user.as_bytes(), password, salt, digest, &exists] {
            // Includes the length of each part, so that different user names and passwords can't produce the same HMAC
            // input.
            mac.update(&(part.len() as u64).to_le_bytes());
            mac.update(part);
        }
        CredentialsTag(mac.finalize().into_bytes().into())
    }

    /// Returns whether the credentials are right, or `None` if they must be verified.
    pub(super) fn get(&self, tag: &CredentialsTag, now: Instant) -> Option<bool> {
        let mut entries = self.entries.lock();
        entries.expire(now);
        entries.results.get(tag).copied()
    }

    pub(super) fn insert(&self, tag: CredentialsTag, is_right: bool, now: Instant) {
        let mut entries = self.entries.lock();
        entries.expire(now);
        if self.max_entries == 0 || entries.results.insert(tag, is_right).is_some() {
            return;
        }
        if entries.results.len() > self.max_entries {
            entries.remove_oldest();
        }
        entries.by_age.push_back((now + self.lifetime, tag));
    }
}

impl Entries {
    fn expire(&mut self, now: Instant) {
        while self
            .by_age
            .front()
            .is_some_and(|&(expires, _)| expires <= now)
        {
            self.remove_oldest();
        }
    }

    fn remove_oldest(&mut self) {
        if let Some((_, tag)) = self.by_age.pop_front() {
            self.results.remove(&tag);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::hash::PasswordHash;
    use super::*;
    use std::borrow::Cow;

    const LIFETIME: Duration = Duration::from_secs(60);

    fn tag(cache: &VerifiedCache, user: &str, password: &str) -> CredentialsTag {
        let hash = &PasswordHash::dummy();
        cache.tag(
            user,
            password.as_bytes(),
            &Candidate {
                hash: Cow::Borrowed(hash),
                exists: true,
            },
        )
    }

    #[test]
    fn entry_expires_after_its_lifetime() {
        let cache = VerifiedCache::new(10, LIFETIME).unwrap();
        let start = Instant::now();
        let bob = tag(&cache, "bob", "pw");
        assert_eq!(cache.get(&bob, start), None);
        cache.insert(bob, true, start);
        // Inserting credentials that are already cached doesn't extend their lifetime.
        cache.insert(bob, true, start + LIFETIME / 2);
        assert_eq!(
            cache.get(&bob, start + LIFETIME - Duration::from_nanos(1)),
            Some(true)
        );
        assert_eq!(cache.get(&bob, start + LIFETIME), None);
        assert!(cache.entries.lock().results.is_empty());
    }

    #[test]
    fn full_cache_evicts_the_oldest_entry() {
        let cache = VerifiedCache::new(2, LIFETIME).unwrap();
        let now = Instant::now();
        let tags = ["a", "b", "c"].map(|user| tag(&cache, user, "pw"));
        for tag in tags {
            cache.insert(tag, true, now);
        }
        assert_eq!(
            tags.map(|tag| cache.get(&tag, now).is_some()),
            [false, true, true]
        );
        assert_eq!(cache.entries.lock().by_age.len(), 2);
    }

    #[test]
    fn cache_of_size_zero_stays_empty() {
        let cache = VerifiedCache::new(0, LIFETIME).unwrap();
        let now = Instant::now();
        let bob = tag(&cache, "bob", "pw");
        cache.insert(bob, true, now);
        assert_eq!(cache.get(&bob, now), None);
    }

    #[test]
    fn tags_depend_on_every_part_and_the_cache() {
        let cache = VerifiedCache::new(1, LIFETIME).unwrap();
        let other = VerifiedCache::new(1, LIFETIME).unwrap();
        let hash = &PasswordHash::parse(&crate::hash_password(b"pw").unwrap()).unwrap();
        let tags = [
            tag(&cache, "bob", "pw"),
            tag(&cache, "bobp", "w"),
            tag(&cache, "bo", "bpw"),
            tag(&other, "bob", "pw"),
            cache.tag(
                "bob",
                b"pw",
                &Candidate {
                    hash: Cow::Borrowed(hash),
                    exists: true,
                },
            ),
            cache.tag(
                "bob",
                b"pw",
                &Candidate {
                    hash: Cow::Borrowed(hash),
                    exists: false,
                },
            ),
        ];
        let distinct: std::collections::HashSet<_> = tags.iter().map(|tag| tag.0).collect();
        assert_eq!(distinct.len(), tags.len());
    }
}
