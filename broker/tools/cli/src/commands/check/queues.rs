//! Checks that the queues of connectors and webhooks fit into memory, if there is no store on disk.

use dunlin_config::wiring::system_queue_limits;
use dunlin_config::{Config, MachineResources, StoreKind};
use dunlin_text::display::format_bytes;

/// Factor by which the memory use of a queue of small messages exceeds its `queued_bytes`.
const MEMORY_FACTOR: u64 = 2;

/// Returns a warning if the broker runs out of memory before the configured `queued_bytes` are reached.
pub fn memory_warning(config: &Config, machine: &MachineResources) -> Option<String> {
    if config.store == StoreKind::Disk {
        return None;
    }
    let (memory, name) = match config.limits.resolve(machine).memory_bytes {
        Some(limit) => (limit, "limits.memory"),
        None => (machine.memory_bytes, "the memory of this machine"),
    };
    let (mut total, mut keys) = (0_u64, Vec::new());
    for (path, system) in config.remote_systems.iter() {
        let mut connectors = config.remote_systems.connectors.iter();
        let only_receives = connectors.any(|it| it.name == system.name() && it.topics.is_empty());
        let Some(limits) = system.session_limits().filter(|_| !only_receives) else {
            continue;
        };
        keys.extend(limits.queued_bytes.map(|_| format!("{path}.queued_bytes")));
        let bytes = system_queue_limits(config, system).bytes;
        if bytes < usize::MAX {
            total = total.saturating_add(bytes as u64);
        }
    }
    (!keys.is_empty() && total.saturating_mul(MEMORY_FACTOR) >= memory).then(|| {
        format!(
            "{}: the queues of connectors and webhooks may grow to {} and need up to twice as much memory, but {name} \
             is {}, so a long outage makes the broker refuse clients and messages; lower the queues to {} in total, or \
             add memory",
            keys.join(", "),
            format_bytes(total),
            format_bytes(memory),
            format_bytes(memory / 4),
        )
    })
}
