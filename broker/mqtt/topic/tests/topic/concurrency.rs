//! Index access from several threads: a lookup must see every completed change.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use dunlin_topic::{CacheLimits, MatchCache, SubscriptionIndex, Target, TopicFilter, TopicName};

#[derive(Clone)]
struct Client(u32);

impl Target for Client {
    type Key = u32;

    fn key(&self) -> u32 {
        self.0
    }
}

const ROUNDS: u32 = 2_000;

fn filter(text: &str) -> TopicFilter<'_> {
    TopicFilter::new(text).expect("a valid filter")
}

fn finds(
    index: &SubscriptionIndex<Client>,
    cache: &mut MatchCache<Client>,
    topic: &str,
    id: u32,
) -> bool {
    let topic = TopicName::new(topic).expect("a valid name");
    index
        .lookup(topic, cache)
        .iter()
        .any(|client| client.0 == id)
}

/// Each thread changes various filters and immediately looks up its own changes.
#[test]
fn threads_see_their_own_changes() {
    let index = SubscriptionIndex::new();
    let filters = [
        "device/+/state",
        "device/7/#",
        "device/7/state",
        "#",
        "+/7/state",
        "device/#",
    ];
    thread::scope(|scope| {
        for id in 0..4 {
            let index = &index;
            scope.spawn(move || {
                let mut cache = MatchCache::new(CacheLimits::default());
                for round in 0..ROUNDS {
                    let filter = filter(filters[(round + id) as usize % filters.len()]);
                    assert!(!finds(index, &mut cache, "device/7/state", id));
                    assert!(index.insert(filter, Client(id)).is_none());
                    assert!(finds(index, &mut cache, "device/7/state", id), "{filter}");
                    assert!(index.remove(filter, &id).is_some());
                }
            });
        }
    });
    assert!(index.is_empty());
}

/// Some filters remain while other threads add and remove filters in the same trie nodes.
#[test]
fn unchanged_filter_is_always_found() {
    let index = SubscriptionIndex::new();
    let staying = ["a/b/+/d", "a/b/c/#", "a/b/c/d"];
    for text in staying {
        index.insert(filter(text), Client(0));
    }
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        for id in 1..3 {
            let (index, stop) = (&index, &stop);
            scope.spawn(move || {
                for round in 0..ROUNDS {
                    for text in [
                        "a/b/+",
                        "a/b/+/d/e",
                        "a/b/c/+/e",
                        "a/b/#",
                        "a/b/c/d",
                        "a/b/+/d",
                    ] {
                        index.insert(filter(text), Client(id));
                    }
                    for text in [
                        "a/b/+/d/e",
                        "a/b/+",
                        "a/b/c/d",
                        "a/b/#",
                        "a/b/c/+/e",
                        "a/b/+/d",
                    ] {
                        assert!(index.remove(filter(text), &id).is_some(), "{text} {round}");
                    }
                }
                stop.store(true, Ordering::Relaxed);
            });
        }
        let mut cache = MatchCache::new(CacheLimits::default());
        let topic = TopicName::new("a/b/c/d").expect("a valid name");
        while !stop.load(Ordering::Relaxed) {
            let matches = index.lookup(topic, &mut cache);
            assert_eq!(
                matches.iter().filter(|client| client.0 == 0).count(),
                staying.len()
            );
        }
    });
    assert_eq!(index.len(), staying.len());
}

/// Adds and removes enough subscribers of a filter during lookups to change their storage format.
#[test]
fn targets_grow_and_shrink_during_reads() {
    let index = SubscriptionIndex::new();
    index.insert(filter("news/#"), Client(0));
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            for _ in 0..ROUNDS / 40 {
                (1..40)
                    .for_each(|id| assert!(index.insert(filter("news/#"), Client(id)).is_none()));
                (1..40).for_each(|id| assert!(index.remove(filter("news/#"), &id).is_some()));
            }
            stop.store(true, Ordering::Relaxed);
        });
        let mut cache = MatchCache::new(CacheLimits::default());
        while !stop.load(Ordering::Relaxed) {
            assert!(finds(&index, &mut cache, "news/today", 0));
        }
    });
    assert_eq!(index.len(), 1);
}
