//! Cache of authentication results.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use dunlin_sdk::{Denial, Outcome};
use serde::Deserialize;
use sha2::{Digest, Sha256};

/// Cached results and their configured lifetimes.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Cache {
    granted: Option<u32>,
    refused: u32,
    /// Maximum number of entries in `results` and `order`.
    entries: usize,
    #[serde(skip)]
    results: BTreeMap<Key, Entry>,
    /// Keys and insertion times, starting with the oldest.
    #[serde(skip)]
    order: VecDeque<(Key, Duration)>,
}

/// SHA-256 hash of the request. The cache doesn't store passwords.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key([u8; 32]);

struct Entry {
    inserted_at: Duration,
    expires_at: Duration,
    outcome: Outcome,
}

impl Key {
    /// Creates a key from the claimed user name and all other data on which the result depends.
    pub fn new(username: Option<&str>, data: &[u8]) -> Self {
        let mut hash = Sha256::new();
        match username {
            None => hash.update([0]),
            Some(name) => {
                hash.update([1]);
                hash.update((name.len() as u64).to_be_bytes());
                hash.update(name);
            }
        }
        hash.update(data);
        Key(hash.finalize().into())
    }
}

impl Default for Cache {
    fn default() -> Self {
        Cache {
            granted: None,
            refused: 0,
            entries: 1000,
            results: BTreeMap::new(),
            order: VecDeque::new(),
        }
    }
}

impl Cache {
    /// Sets how many seconds successful logins stay cached, unless the configuration sets that time.
    pub fn set_default_successful_login_ttl(&mut self, seconds: u32) {
        self.granted.get_or_insert(seconds);
    }

    /// Returns a cached result that is still valid. Reduces the remaining time of a grant by the age of the entry.
    pub fn get(&self, key: &Key, now: Duration) -> Option<Outcome> {
        let entry = self.results.get(key)?;
        if now >= entry.expires_at {
            return None;
        }
        let mut outcome = entry.outcome.clone();
        if let Outcome::Granted(grant) = &mut outcome
            && let Some(remaining) = &mut grant.expires_in
        {
            let age = (now - entry.inserted_at).as_secs();
            *remaining = remaining.saturating_sub(u32::try_from(age).unwrap_or(u32::MAX));
            if *remaining == 0 {
                return None;
            }
        }
        Some(outcome)
    }

    /// Caches a result for the configured time.
    pub fn insert(&mut self, key: Key, now: Duration, outcome: &Outcome) {
        let seconds = match outcome {
            Outcome::Granted(_) => self.granted.unwrap_or(0),
            Outcome::Denied(Denial::Unavailable(_)) | Outcome::Continue(_) => 0,
            Outcome::Denied(_) | Outcome::Next => self.refused,
        };
        if seconds == 0 {
            self.results.remove(&key);
            return;
        }
        while self.order.len() >= self.entries {
            let Some((oldest, inserted_at)) = self.order.pop_front() else {
                break;
            };
            // Compares the insertion times, because a newer result may have replaced the entry for this key.
            if self
                .results
                .get(&oldest)
                .is_some_and(|entry| entry.inserted_at == inserted_at)
            {
                self.results.remove(&oldest);
            }
        }
        self.order.push_back((key, now));
        let entry = Entry {
            inserted_at: now,
            expires_at: now + Duration::from_secs(seconds.into()),
            outcome: outcome.clone(),
        };
        self.results.insert(key, entry);
    }
}

#[cfg(test)]
mod tests {
    use dunlin_sdk::Grant;

    use super::*;

    fn cache(entries: usize) -> Cache {
        Cache {
            granted: Some(10),
            refused: 5,
            entries,
            ..Cache::default()
        }
    }

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn responses_expire() {
        let mut cache = cache(10);
        let (yes, no) = (Key::new(None, b"yes"), Key::new(None, b"no"));
        let granted = Outcome::Granted(Grant::to("a"));
        cache.insert(yes, at(0), &granted);
        cache.insert(no, at(0), &Outcome::Denied(Denial::BadCredentials));
        assert_eq!(cache.get(&yes, at(9)), Some(granted));
        assert_eq!(cache.get(&yes, at(10)), None);
        assert!(cache.get(&no, at(4)).is_some());
        assert_eq!(cache.get(&no, at(5)), None);
    }

    #[test]
    fn cache_does_not_extend_a_grant() {
        let mut cache = cache(10);
        let key = Key::new(None, b"yes");
        cache.insert(key, at(0), &Outcome::Granted(Grant::to("a").expires_in(7)));
        let Some(Outcome::Granted(grant)) = cache.get(&key, at(4)) else {
            panic!("must be kept");
        };
        assert_eq!(grant.expires_in, Some(3));
        assert_eq!(cache.get(&key, at(7)), None);
    }

    #[test]
    fn failed_requests_are_not_cached() {
        let mut cache = cache(10);
        let key = Key::new(None, b"yes");
        let unavailable = Outcome::Denied(Denial::Unavailable("down".into()));
        cache.insert(key, at(0), &unavailable);
        assert_eq!(cache.get(&key, at(0)), None);
    }

    #[test]
    fn full_cache_evicts_the_oldest_entry() {
        let mut cache = cache(3);
        let keys: Vec<Key> = (0..100_u8).map(|at| Key::new(None, &[at])).collect();
        cache.insert(keys[0], at(0), &Outcome::Next);
        cache.insert(keys[1], at(0), &Outcome::Next);
        cache.insert(keys[0], at(1), &Outcome::Next);
        cache.insert(keys[2], at(1), &Outcome::Next);
        assert!(cache.get(&keys[0], at(2)).is_some());
        for key in &keys {
            cache.insert(*key, at(2), &Outcome::Next);
            assert!(cache.results.len() <= 3 && cache.order.len() <= 3);
        }
    }

    #[test]
    fn cache_key_includes_all_request_data() {
        assert_ne!(Key::new(Some("a"), b"b"), Key::new(None, b"b"));
        assert_ne!(Key::new(Some("a"), b"b"), Key::new(Some("ab"), b""));
    }
}
