//! Cache of recently verified credentials.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use foldhash::fast::RandomState;
use hashbrown::HashSet;
use hmac::{Hmac, KeyInit, Mac};
use parking_lot::Mutex;
use sha2::Sha256;

use super::hash::{HashError, PasswordHash};

/// Caches successful password verifications, so that reconnecting clients don't cost a slow hash each time.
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
    exists: HashSet<CredentialsTag, RandomState>,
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

    pub(super) fn tag(&self, user: &str, password: &[u8], hash: &PasswordHash) -> CredentialsTag {
        let [salt, digest] = hash.identity();
        let mut mac =
            Hmac::<Sha256>::new_from_slice(&self.key).expect("HMAC takes keys of any length");
        for part in [user.as_bytes(), password, salt, digest] {
            // Includes the length of each part, so that different user names and passwords can't produce the same HMAC
            // input.
            mac.update(&(part.len() as u64).to_le_bytes());
            mac.update(part);
        }
        CredentialsTag(mac.finalize().into_bytes().into())
    }

    pub(super) fn contains(&self, tag: &CredentialsTag, now: Instant) -> bool {
        let mut entries = self.entries.lock();
        entries.expire(now);
        entries.exists.contains(tag)
    }

    pub(super) fn insert(&self, tag: CredentialsTag, now: Instant) {
        let mut entries = self.entries.lock();
        entries.expire(now);
        if self.max_entries == 0 || !entries.exists.insert(tag) {
            return;
        }
        if entries.exists.len() > self.max_entries {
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
            self.exists.remove(&tag);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIFETIME: Duration = Duration::from_secs(60);

    fn tag(cache: &VerifiedCache, user: &str, password: &str) -> CredentialsTag {
        cache.tag(user, password.as_bytes(), &PasswordHash::dummy())
    }

    #[test]
    fn entry_expires_after_its_lifetime() {
        let cache = VerifiedCache::new(10, LIFETIME).unwrap();
        let start = Instant::now();
        let bob = tag(&cache, "bob", "pw");
        assert!(!cache.contains(&bob, start));
        cache.insert(bob, start);
        // Inserting credentials that are already cached doesn't extend their lifetime.
        cache.insert(bob, start + LIFETIME / 2);
        assert!(cache.contains(&bob, start + LIFETIME - Duration::from_nanos(1)));
        assert!(!cache.contains(&bob, start + LIFETIME));
        assert!(cache.entries.lock().exists.is_empty());
    }

    #[test]
    fn full_cache_evicts_the_oldest_entry() {
        let cache = VerifiedCache::new(2, LIFETIME).unwrap();
        let now = Instant::now();
        let tags = ["a", "b", "c"].map(|user| tag(&cache, user, "pw"));
        for tag in tags {
            cache.insert(tag, now);
        }
        assert_eq!(
            tags.map(|tag| cache.contains(&tag, now)),
            [false, true, true]
        );
        assert_eq!(cache.entries.lock().by_age.len(), 2);
    }

    #[test]
    fn cache_of_size_zero_stays_empty() {
        let cache = VerifiedCache::new(0, LIFETIME).unwrap();
        let now = Instant::now();
        let bob = tag(&cache, "bob", "pw");
        cache.insert(bob, now);
        assert!(!cache.contains(&bob, now));
    }

    #[test]
    fn tags_depend_on_every_part_and_the_cache() {
        let cache = VerifiedCache::new(1, LIFETIME).unwrap();
        let other = VerifiedCache::new(1, LIFETIME).unwrap();
        let hash = PasswordHash::parse(&crate::hash_password(b"pw").unwrap()).unwrap();
        let tags = [
            tag(&cache, "bob", "pw"),
            tag(&cache, "bobp", "w"),
            tag(&cache, "bo", "bpw"),
            tag(&other, "bob", "pw"),
            cache.tag("bob", b"pw", &hash),
        ];
        let distinct: std::collections::HashSet<_> = tags.iter().map(|tag| tag.0).collect();
        assert_eq!(distinct.len(), tags.len());
    }
}
