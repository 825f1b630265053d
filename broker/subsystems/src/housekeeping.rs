//! Periodic tasks of the broker, such as expiring sessions and watching the memory use.

mod incidents;
mod interval;
mod memory;
mod sessions;
mod storage;
pub mod system_topics;

pub use incidents::summarize_incidents;
pub use memory::{enable_large_pages, watch_memory};
pub use sessions::{expire_retained, process_due_sessions};
pub use storage::{save_clock, watch_disk_space};
