//! Finds the retained messages in which two nodes differ, by comparing digests of buckets (decision 087).
//!
//! A bucket contains the messages of one store in a short range of topics. The requesting node sends the digests of its
//! buckets. The source responds with the digests that it has too, and with the messages of all its other buckets.
//!
//! A digest covers everything that a merge depends on, so merging an equal bucket would change nothing. The limits of
//! buckets only affect the cost: a message outside of an equal bucket is always transferred.
//!
//! A bucket has at most 64 messages and 8 KiB. Digests are computed on demand, so each comparison reads all messages on
//! both nodes. If nodes name different stores for a message, its bucket is transferred at each start.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::num::NonZeroU16;

use dunlin_meta::StoreId;
use dunlin_router::RetainedCopy;
use dunlin_session::Message;
use dunlin_topic::compare_names;
use foldhash::{HashMap, HashSet};
use sha2::{Digest, Sha256};

use crate::frames::control::{BucketDigest, RetainedDigests};

/// Approximate size of the messages that a node compares in one step of the metadata thread, in bytes.
const WINDOW_BYTES: usize = 128 << 10;
/// Maximum number of the requesting node's messages in a range. Each store has its own bucket in the range.
const RANGE_MESSAGES: usize = 64;
/// Maximum size of the requesting node's messages in a range with more than one. Buckets only match if the range fits into
/// the window of the source, which also has the messages of all other stores.
const RANGE_BYTES: usize = WINDOW_BYTES / 16;

/// Consecutive retained messages of this node.
pub(super) struct Window {
    copies: Vec<RetainedCopy>,
    /// Topic of the last message, or `None` if no messages follow.
    last: Option<String>,
}

impl Window {
    /// Reads the messages after the topic `after`. `page_after` works like [`dunlin_router::Router::retained_after`].
    pub fn read(after: &str, page_after: impl Fn(&str, usize) -> Vec<RetainedCopy>) -> Self {
        let copies = page_after(after, WINDOW_BYTES);
        let last = last_topic(&copies).filter(|last| !page_after(last.as_str(), 0).is_empty());
        Window { copies, last }
    }

    pub fn topics(&self) -> Vec<String> {
        let topics = self.copies.iter().map(|copy| copy.message.topic());
        topics.map(String::from).collect()
    }

    /// Removes the messages that the failover instance of `store` doesn't need. It has messages for `topics`.
    pub fn restrict_to_instance(&mut self, store: StoreId, topics: &[String]) {
        keep_for_instance(&mut self.copies, store, topics.iter().map(String::as_str));
    }
}

/// Keeps the messages that the failover instance of `store` must have: those that replace its messages for `topics`, those
/// that belong on its disk, and those below `$`, whose readers can't wait for a fetch.
pub(super) fn keep_for_instance<'t>(
    copies: &mut Vec<RetainedCopy>,
    store: StoreId,
    topics: impl Iterator<Item = &'t str>,
) {
    let topics: HashSet<&str> = topics.collect();
    copies.retain(|copy| {
        let topic = copy.message.topic();
        copy.stored_in == Some(NonZeroU16::from(store))
            || copy.is_recorded_by_all_nodes()
            || topic.starts_with('$')
            || topics.contains(topic)
    });
}

/// Buckets whose digests this node has sent. A message that arrives afterwards counts as arriving after the comparison.
pub(super) struct Comparison {
    /// Number of the request.
    pub number: u64,
    buckets: Vec<Bucket>,
}

impl Comparison {
    /// Returns a comparison of the window that follows the topic `after`, and its request for the source.
    pub fn start(
        number: u64,
        after: String,
        window: Window,
        own_store: Option<NonZeroU16>,
        cache: &mut DigestCache,
    ) -> (Self, RetainedDigests) {
        let range_ends = range_ends_of(&window.copies);
        let buckets = into_buckets(window.copies, &range_ends, own_store, |store, copies| {
            cache.digest_of(store, copies)
        });
        let request = RetainedDigests {
            number,
            after,
            range_ends,
            last: window.last,
            digests: buckets.iter().map(|bucket| bucket.digest).collect(),
        };
        (Comparison { number, buckets }, request)
    }

    /// Returns the messages that are missing or outdated on the source, which has responded with `differences`.
    pub fn into_missing(self, differences: &Differences) -> Vec<RetainedCopy> {
        let remote: HashMap<&[u8], &RetainedCopy> = differences
            .copies
            .iter()
            .map(|copy| (copy.message.topic_bytes(), copy))
            .collect();
        let is_missing = |local: &RetainedCopy| {
            let counterpart = remote.get(local.message.topic_bytes());
            counterpart.is_none_or(|remote| remote.order_key() < local.order_key())
        };
        self.buckets
            .into_iter()
            .filter(|bucket| !differences.equal.contains(&bucket.digest))
            .flat_map(|bucket| bucket.copies)
            .filter(|copy| is_within(copy, differences.last.as_deref()))
            .filter(is_missing)
            .collect()
    }
}

/// Result of a comparison on the source.
pub(super) struct Differences {
    /// Topic up to which the messages were compared, or `None` if neither node has more.
    pub last: Option<String>,
    /// Digests of the buckets that both nodes have.
    pub equal: Vec<BucketDigest>,
    /// Messages of the source in all its other buckets.
    pub copies: Vec<RetainedCopy>,
}

impl Differences {
    /// Compares another node's request with the window of this node that starts at the same topic.
    pub fn find(request: &RetainedDigests, window: Window, own_store: Option<NonZeroU16>) -> Self {
        let last = match window.last {
            None => request.last.clone(),
            Some(own_last) => {
                // The buckets of a partial range would differ, so the next request covers that range if possible.
                let mut ends = request.range_ends.iter().chain(&request.last);
                let end = ends.rfind(|end| !precedes(own_last.as_bytes(), end.as_bytes()));
                Some(end.cloned().unwrap_or(own_last))
            }
        };
        let mut own = window.copies;
        own.truncate(own.partition_point(|copy| is_within(copy, last.as_deref())));
        let mut equal = Vec::new();
        let mut copies = Vec::new();
        for bucket in into_buckets(own, &request.range_ends, own_store, digest_of) {
            if request.digests.contains(&bucket.digest) {
                equal.push(bucket.digest);
            } else {
                copies.extend(bucket.copies);
            }
        }
        Differences {
            last,
            equal,
            copies,
        }
    }
}

/// Digest of the latest bucket with a single message.
///
/// A message that exceeds [`WINDOW_BYTES`] has a window of its own. That window is part of every request until the source
/// has sent all topics that precede the message.
#[derive(Default)]
pub(super) struct DigestCache(Option<CachedDigest>);

impl DigestCache {
    fn digest_of(&mut self, store: u16, copies: &[RetainedCopy]) -> BucketDigest {
        let [copy] = copies else {
            return digest_of(store, copies);
        };
        // The cache keeps its message allocated, so no other message can have the same address.
        if let Some(cached) = &self.0
            && std::ptr::eq(cached.message.topic_bytes(), copy.message.topic_bytes())
            && cached.store == store
        {
            return cached.digest;
        }
        let digest = digest_of(store, copies);
        self.0 = Some(CachedDigest {
            message: copy.message.clone(),
            store,
            digest,
        });
        digest
    }
}

struct CachedDigest {
    message: Message,
    store: u16,
    digest: BucketDigest,
}

struct Bucket {
    digest: BucketDigest,
    copies: Vec<RetainedCopy>,
}

/// Divides sorted messages into ranges. Returns the last topic of each, except for the range that ends with the window.
fn range_ends_of(copies: &[RetainedCopy]) -> Vec<String> {
    let mut ends = Vec::new();
    let mut start = 0;
    let mut bytes = 0;
    for (index, copy) in copies.iter().enumerate() {
        let range = &copies[start..index];
        let size = copy.message.memory_bytes();
        if range.len() == RANGE_MESSAGES || bytes + size > RANGE_BYTES {
            ends.extend(last_topic(range));
            start = index;
            bytes = 0;
        }
        bytes += size;
    }
    ends
}

/// Divides sorted messages by range and store. A starting node has only the messages of its own store, so buckets with
/// several stores would all differ.
fn into_buckets(
    copies: Vec<RetainedCopy>,
    range_ends: &[String],
    own_store: Option<NonZeroU16>,
    mut digest_of: impl FnMut(u16, &[RetainedCopy]) -> BucketDigest,
) -> Vec<Bucket> {
    let mut groups: BTreeMap<(usize, u16), Vec<RetainedCopy>> = BTreeMap::new();
    let mut range = 0;
    for copy in copies {
        while !is_within(&copy, range_ends.get(range).map(String::as_str)) {
            range += 1;
        }
        let store = store_of(&copy, own_store).map_or(0, NonZeroU16::get);
        groups.entry((range, store)).or_default().push(copy);
    }
    groups
        .into_iter()
        .map(|((_, store), copies)| Bucket {
            digest: digest_of(store, &copies),
            copies,
        })
        .collect()
}

/// Returns the store that a page would name for a message, or `None` if the receiver would record it in any case.
fn store_of(copy: &RetainedCopy, own_store: Option<NonZeroU16>) -> Option<NonZeroU16> {
    if copy.is_recorded_by_all_nodes() {
        copy.stored_in
    } else {
        copy.stored_in.or(own_store)
    }
}

/// Returns the digest of a bucket. It includes the store, because a merge also moves equal messages to another store.
fn digest_of(store: u16, copies: &[RetainedCopy]) -> BucketDigest {
    let mut hash = Sha256::new_with_prefix(store.to_le_bytes());
    for copy in copies {
        let (stamp, payload, properties) = copy.order_key();
        hash.update(stamp.to_le_bytes());
        for part in [copy.message.topic_bytes(), payload, &properties[..]] {
            hash.update((part.len() as u32).to_le_bytes());
            hash.update(part);
        }
    }
    let hash = hash.finalize();
    std::array::from_fn(|index| hash[index])
}

fn last_topic(copies: &[RetainedCopy]) -> Option<String> {
    copies.last().map(|copy| copy.message.topic().to_owned())
}

/// Returns whether a message is in a range that ends with the topic `last`, or has no end.
fn is_within(copy: &RetainedCopy, last: Option<&str>) -> bool {
    last.is_none_or(|last| !precedes(last.as_bytes(), copy.message.topic_bytes()))
}

/// Returns whether the topic `first` precedes `second` in the router's order, which compares level by level.
fn precedes(first: &[u8], second: &[u8]) -> bool {
    compare_names(first, second).is_lt()
}
