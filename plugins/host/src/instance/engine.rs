//! Configuration of the WebAssembly engine: compilation, address space and instance pool.

use tracing::warn;
use wasmtime::{Config, Engine, InstanceAllocationStrategy, PoolingAllocationConfig};

use crate::error::HostError;
use crate::fault::error_chain;

/// Maximum number of component instances of all plugins. Each of them contains several core
/// instances, usually three: the plugin's code and two adapters for its imports.
const MAX_COMPONENT_INSTANCES: u32 = 512;

/// Maximum number of core instances in a component. Python components have 38, and more with each
/// native module. The pool only counts core instances, so the limit costs no memory.
const MAX_CORE_INSTANCES_PER_COMPONENT: u32 = 128;

/// Maximum number of linear memories in a component.
pub(crate) const MAX_MEMORIES_PER_COMPONENT: usize = 4;

/// Maximum number of WebAssembly tables in a component.
pub(crate) const MAX_TABLES_PER_COMPONENT: usize = 32;

/// Maximum number of WebAssembly tables of all plugins.
const MAX_TABLES: u32 = 4 * MAX_COMPONENT_INSTANCES;

/// Maximum memory of a plugin instance, and thus of the setting `limits.memory`.
const MAX_MEMORY_BYTES: usize = 256 << 20;

/// Maximum number of entries in a WebAssembly table, which holds the guest's function pointers. The
/// plugins that ship with the broker use a few hundred.
pub(crate) const MAX_TABLE_ELEMENTS: usize = 20_000;

/// Stack size of a plugin. It is part of the stack of the calling thread, and worker threads have 2
/// MiB.
const STACK_BYTES: usize = 256 << 10;

/// Part of an instance's memory that stays allocated for the next instance when the instance is
/// dropped. It is small because new instances are rare.
const KEEP_RESIDENT: usize = 16 << 10;

/// Address space reserved for each linear memory. With 4 GiB, plugins need no bounds checks. With
/// less, they do and run slower.
const FULL_RESERVATION: u64 = 4 << 30;

/// Address space reserved for each linear memory if the system refuses [`FULL_RESERVATION`].
const SMALL_RESERVATION: u64 = MAX_MEMORY_BYTES as u64;

/// Creates the WebAssembly engine. Reserves less address space if the system refuses the full
/// amount.
///
/// # Errors
/// If the system refuses the smaller amount of address space, too.
pub(crate) fn new_engine() -> Result<Engine, HostError> {
    let engine = if cfg!(target_pointer_width = "64") {
        Engine::new(&pooled_config(FULL_RESERVATION)).or_else(|error| {
            warn!(
                error = error_chain(&error),
                "cannot reserve 2 TiB of address space for plugins (see ulimit -v), using slower \
                 bounds checks"
            );
            Engine::new(&pooled_config(SMALL_RESERVATION))
                // Valgrind, for example, has no room for any pool. Each instance then reserves its own memory.
                .or_else(|_| Engine::new(&unpooled_config(SMALL_RESERVATION)))
        })
    } else {
        // The pool doesn't fit into a 32-bit address space, so each instance allocates its own
        // memory. Wasmtime has no compiler for these processors, and uses its interpreter, Pulley.
        Engine::new(&base_config())
    };
    engine.map_err(|error| HostError::Engine(error_chain(&error)))
}

fn base_config() -> Config {
    let mut config = Config::new();
    config
        // Concurrency support would triple the duration of a call, and the plugin API has no
        // asynchronous functions.
        .concurrency_support(false)
        .epoch_interruption(true)
        .max_wasm_stack(STACK_BYTES)
        .wasm_backtrace_max_frames(None);
    config
}

/// Returns a configuration in which each new instance reserves `reservation` bytes of address space.
fn unpooled_config(reservation: u64) -> Config {
    let mut config = base_config();
    config
        .memory_reservation(reservation)
        .memory_guard_size(match reservation {
            FULL_RESERVATION => 32 << 20,
            _ => 64 << 10,
        });
    config
}

/// Returns a configuration that takes instances from a pool, with `reservation` bytes of address
/// space for each.
fn pooled_config(reservation: u64) -> Config {
    let mut config = unpooled_config(reservation);
    config.allocation_strategy(InstanceAllocationStrategy::Pooling(pool()));
    config
}

fn pool() -> PoolingAllocationConfig {
    let mut pool = PoolingAllocationConfig::new();
    pool.total_component_instances(MAX_COMPONENT_INSTANCES)
        .total_core_instances(MAX_CORE_INSTANCES_PER_COMPONENT * MAX_COMPONENT_INSTANCES)
        .total_memories(MAX_COMPONENT_INSTANCES)
        .total_tables(MAX_TABLES)
        .max_core_instances_per_component(MAX_CORE_INSTANCES_PER_COMPONENT)
        .max_memories_per_component(MAX_MEMORIES_PER_COMPONENT as u32)
        .max_tables_per_component(MAX_TABLES_PER_COMPONENT as u32)
        .max_memories_per_module(1)
        .table_elements(MAX_TABLE_ELEMENTS)
        .max_memory_size(MAX_MEMORY_BYTES)
        .max_component_instance_size(1 << 20)
        .max_core_instance_size(1 << 20)
        .max_unused_warm_slots(16)
        .linear_memory_keep_resident(KEEP_RESIDENT)
        .table_keep_resident(KEEP_RESIDENT);
    pool
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_reservations_work() {
        for reservation in [FULL_RESERVATION, SMALL_RESERVATION] {
            Engine::new(&pooled_config(reservation)).expect("a valid configuration");
            Engine::new(&unpooled_config(reservation)).expect("a valid configuration");
        }
    }
}
