//! Memory limit of a plugin instance.

use std::sync::{Arc, atomic::Ordering};

use wasmtime::ResourceLimiter;

use crate::instance::{
    context::PluginContext,
    engine::{MAX_MEMORIES_PER_COMPONENT, MAX_TABLE_ELEMENTS, MAX_TABLES_PER_COMPONENT},
};

/// Limits the linear memory of an instance, summed over all its memories.
pub(crate) struct MemoryLimiter {
    /// Linear memory in use. Never decreases, because WebAssembly memory cannot shrink.
    pub(crate) used_bytes: usize,
    limit: usize,
    /// Whether the plugin was denied more memory during the current call.
    pub(crate) has_refused_growth: bool,
    shared: Arc<PluginContext>,
}

impl MemoryLimiter {
    pub(crate) fn new(shared: Arc<PluginContext>, limit: usize) -> Self {
        MemoryLimiter {
            used_bytes: 0,
            limit,
            has_refused_growth: false,
            shared,
        }
    }
}

impl ResourceLimiter for MemoryLimiter {
    fn memory_growing(
        &mut self,
        current: usize,
        desired: usize,
        _maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        let more = desired.saturating_sub(current);
        if self.used_bytes.saturating_add(more) > self.limit {
            self.has_refused_growth = true;
            return Ok(false);
        }
        self.used_bytes += more;
        self.shared.memory_bytes.fetch_add(more, Ordering::Relaxed);
        Ok(true)
    }

    fn table_growing(
        &mut self,
        _current: usize,
        desired: usize,
        _maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        Ok(desired <= MAX_TABLE_ELEMENTS)
    }

    // The instance pool has these limits too, but 32-bit systems have no pool.
    fn memories(&self) -> usize {
        MAX_MEMORIES_PER_COMPONENT
    }

    fn tables(&self) -> usize {
        MAX_TABLES_PER_COMPONENT
    }
}

impl Drop for MemoryLimiter {
    fn drop(&mut self) {
        self.shared
            .memory_bytes
            .fetch_sub(self.used_bytes, Ordering::Relaxed);
    }
}
