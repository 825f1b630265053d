//! Eviction and invalidation of cached lookups in the subscription index.

use std::sync::Arc;

use dunlin_topic::{CacheLimits, MatchCache, SubscriptionIndex, Target, TopicFilter, TopicName};

/// Subscriber that counts how many copies of itself the index and the cache contain.
#[derive(Clone)]
struct Counted(Arc<()>);

impl Target for Counted {
    type Key = usize;

    fn key(&self) -> usize {
        Arc::as_ptr(&self.0) as usize
    }
}

/// Creates an index, and a cache that still contains a subscriber after its removal from the index.
fn outdated(limits: CacheLimits) -> (SubscriptionIndex<Counted>, MatchCache<Counted>, Arc<()>) {
    let (index, mut cache) = (SubscriptionIndex::new(), MatchCache::new(limits));
    let counted = Arc::new(());
    let filter = TopicFilter::new("a/+").expect("a valid filter");
    let topic = TopicName::new("a/b").expect("a valid name");
    let target = Counted(Arc::clone(&counted));
    let key = target.key();
    index.insert(filter, target);
    assert_eq!(index.lookup(topic, &mut cache).len(), 1);
    assert!(index.remove(filter, &key).is_some());
    (index, cache, counted)
}

#[test]
fn full_sweep_removes_stale_entries() {
    let limits = CacheLimits::default();
    let (index, mut cache, counted) = outdated(limits);
    assert!(Arc::strong_count(&counted) > 1);
    for _ in 0..limits.entries / 64 {
        index.sweep(&mut cache, 64);
    }
    assert_eq!(Arc::strong_count(&counted), 1);
}

#[test]
fn next_sweep_removes_oversized_result() {
    let (index, mut cache, counted) = outdated(CacheLimits {
        entries: 64,
        bytes: 0,
    });
    index.sweep(&mut cache, 1);
    assert_eq!(Arc::strong_count(&counted), 1);
}

#[test]
fn new_result_replaces_old_one_of_same_topic() {
    let (index, mut cache, counted) = outdated(CacheLimits::default());
    let topic = TopicName::new("a/b").expect("a valid name");
    assert!(index.lookup(topic, &mut cache).is_empty());
    assert_eq!(Arc::strong_count(&counted), 1);
}

#[test]
fn sweep_keeps_current_entries() {
    let (index, mut cache, counted) = outdated(CacheLimits::default());
    let topic = TopicName::new("a/b").expect("a valid name");
    let filter = TopicFilter::new("+/b").expect("a valid filter");
    index.insert(filter, Counted(Arc::clone(&counted)));
    index.lookup(topic, &mut cache);
    let copies = Arc::strong_count(&counted);
    index.sweep(&mut cache, CacheLimits::default().entries);
    assert_eq!(Arc::strong_count(&counted), copies);
}

#[test]
fn byte_limit_evicts_entries() {
    let (index, counted) = (SubscriptionIndex::new(), Arc::new(()));
    let filter = TopicFilter::new("+").expect("a valid filter");
    index.insert(filter, Counted(Arc::clone(&counted)));
    // A cached topic with its subscriber takes 16 bytes. This is an eighth of the limit, so it is just small enough to
    // cache.
    let mut cache = MatchCache::new(CacheLimits {
        entries: 4096,
        bytes: 128,
    });
    for n in 0..1000 {
        let topic = format!("topic{n:03}");
        index.lookup(TopicName::new(&topic).expect("a valid name"), &mut cache);
    }
    let held = Arc::strong_count(&counted) - 2;
    assert_eq!(held, 8);
}

#[test]
fn cache_fills_up_to_its_limit() {
    let (index, counted) = (SubscriptionIndex::new(), Arc::new(()));
    let filter = TopicFilter::new("+").expect("a valid filter");
    index.insert(filter, Counted(Arc::clone(&counted)));
    let mut cache = MatchCache::new(CacheLimits::default());
    for n in 0..30 {
        let topic = format!("topic{n:03}");
        index.lookup(TopicName::new(&topic).expect("a valid name"), &mut cache);
    }
    assert_eq!(Arc::strong_count(&counted) - 2, 30);
}

#[test]
fn full_cache_evicts_one_entry_per_insert() {
    let (index, counted) = (SubscriptionIndex::new(), Arc::new(()));
    let filter = TopicFilter::new("+").expect("a valid filter");
    index.insert(filter, Counted(Arc::clone(&counted)));
    let mut cache = MatchCache::new(CacheLimits {
        entries: 4,
        bytes: 128,
    });
    for n in 0..100 {
        let topic = format!("topic{n:03}");
        index.lookup(TopicName::new(&topic).expect("a valid name"), &mut cache);
        assert_eq!(Arc::strong_count(&counted) - 2, 4.min(n + 1));
    }
}

#[test]
fn current_result_is_reused() {
    let (index, mut cache) = (
        SubscriptionIndex::new(),
        MatchCache::new(CacheLimits::default()),
    );
    for filter in ["a/+", "+/b"] {
        let filter = TopicFilter::new(filter).expect("a valid filter");
        index.insert(filter, Counted(Arc::default()));
    }
    let topic = TopicName::new("a/b").expect("a valid name");
    let mut lookup = || {
        index
            .lookup(topic, &mut cache)
            .wildcard
            .clone()
            .expect("two")
    };
    let (first, second) = (lookup(), lookup());
    assert!(Arc::ptr_eq(&first, &second));
}

#[test]
fn unrelated_changes_keep_results_valid() {
    let (index, mut cache) = (
        SubscriptionIndex::new(),
        MatchCache::new(CacheLimits::default()),
    );
    let insert = |filter: &str| {
        let filter = TopicFilter::new(filter).expect("a valid filter");
        index.insert(filter, Counted(Arc::default()));
    };
    insert("a/+");
    insert("+/b");
    let topic = TopicName::new("a/b").expect("a valid name");
    let mut lookup = || {
        index
            .lookup(topic, &mut cache)
            .wildcard
            .clone()
            .expect("two")
    };
    for below in ["+/c", "c/+", "c"] {
        let kept = (0..20).filter(|n| {
            let before = lookup();
            insert(&format!("elsewhere{n}/{below}"));
            Arc::ptr_eq(&before, &lookup())
        });
        // Cached results stay valid unless the changed filter happens to share a change counter with the topic, which
        // is rare.
        assert!(kept.count() > 15, "{below}");
    }
}
