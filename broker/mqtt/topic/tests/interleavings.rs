//! loom model of concurrent changes and cached lookup results.
//!
//! Compiles `src/index/generation.rs` a second time with loom's atomics.

#[path = "../src/index/generation.rs"]
mod generation;

mod sync {
    pub(crate) use loom::sync::atomic::{AtomicU64, Ordering};
}

use generation::{Generation, Stamped};
use loom::sync::Arc;
use loom::thread;
use sync::{AtomicU64, Ordering};

/// Part of the subscription index. Its data uses relaxed ordering, so that only the generation (change counter)
/// synchronizes readers with writers.
#[derive(Default)]
struct Part {
    data: AtomicU64,
    generation: Generation,
}

impl Part {
    fn insert(&self) {
        self.data.store(1, Ordering::Relaxed);
        self.generation.advance();
    }
}

type Parts = [Part; 3];

fn generations(parts: &Parts) -> [&Generation; 3] {
    parts.each_ref().map(|part| &part.generation)
}

fn read(parts: &Parts) -> Stamped<[u64; 3]> {
    Stamped::compute_and_stamp(generations(parts), || {
        parts
            .each_ref()
            .map(|part| part.data.load(Ordering::Relaxed))
    })
}

/// Models `SubscriptionIndex::lookup`.
fn lookup(parts: &Parts, cached: &mut Stamped<[u64; 3]>) -> [u64; 3] {
    if !cached.is_current(generations(parts)) {
        *cached = read(parts);
    }
    *cached.value()
}

/// Checks all interleavings with up to three preemptions. Without this limit, models with two writers take minutes.
fn explore(scenario: impl Fn() + Sync + Send + 'static) {
    let mut model = loom::model::Builder::new();
    model.preemption_bound = Some(3);
    model.check(scenario);
}

#[test]
fn lookup_sees_completed_insert() {
    explore(|| {
        let parts = Arc::new(Parts::default());
        let writer = thread::spawn({
            let parts = Arc::clone(&parts);
            move || parts[1].insert()
        });
        // This read may happen before, during or after the concurrent insert.
        let mut cached = read(&parts);
        writer.join().expect("the writer returns");
        assert_eq!(lookup(&parts, &mut cached), [0, 1, 0]);
    });
}

#[test]
fn concurrent_lookups_are_monotonic() {
    explore(|| {
        let parts = Arc::new(Parts::default());
        let writers = [0, 2].map(|part| {
            let parts = Arc::clone(&parts);
            thread::spawn(move || parts[part].insert())
        });
        let mut cached = read(&parts);
        let before = lookup(&parts, &mut cached);
        let after = lookup(&parts, &mut cached);
        assert!(
            before
                .iter()
                .zip(&after)
                .all(|(before, after)| before <= after)
        );
        for writer in writers {
            writer.join().expect("the writer returns");
        }
        assert_eq!(lookup(&parts, &mut cached), [1, 0, 1]);
    });
}

/// Two concurrent inserts into the same part of the index must both be visible.
#[test]
fn lookup_sees_both_inserts_into_one_shard() {
    explore(|| {
        let parts = Arc::new(Parts::default());
        let other = Arc::new(AtomicU64::new(0));
        let writer = thread::spawn({
            let (parts, other) = (Arc::clone(&parts), Arc::clone(&other));
            move || {
                other.store(1, Ordering::Relaxed);
                parts[0].generation.advance();
            }
        });
        let second = thread::spawn({
            let parts = Arc::clone(&parts);
            move || parts[0].insert()
        });
        let read = || {
            Stamped::compute_and_stamp(generations(&parts), || {
                (
                    other.load(Ordering::Relaxed),
                    parts[0].data.load(Ordering::Relaxed),
                )
            })
        };
        let mut cached = read();
        writer.join().expect("the writer returns");
        second.join().expect("the writer returns");
        if !cached.is_current(generations(&parts)) {
            cached = read();
        }
        assert_eq!(*cached.value(), (1, 1));
    });
}
