//! Atomics used by `index/generation.rs`. `tests/interleavings.rs` replaces them with loom's.

pub(crate) use std::sync::atomic::{AtomicU64, Ordering};
