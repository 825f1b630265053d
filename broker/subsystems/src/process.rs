//! The broker's process: its worker threads, memory, open files and signals, and the supervisor that runs it.

pub mod accept_thread;
pub mod blocking;
pub mod instance_channel;
pub mod machine;
pub mod pid_file;
pub mod signals;
#[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
pub mod static_resolver;
pub mod supervisor;
pub mod usage;
pub mod workers;

pub use dunlin_allocator as allocator;
