//! What a single broker needs from Linux, macOS and Windows, where the standard library, tokio and socket2 differ or have
//! nothing. Other crates use no interface of one system, except for clusters, `dunlin bench`, the migration of a Mosquitto
//! service, and optimizations for ext4, which exist only on Linux.
//!
//! ```text
//!  file  directory  lock  private  memory_file  runtime_directory    storage
//!  socket  listener  unix_socket  inherited                          network
//!  machine  process  clock                                           resources
//!  signal  supervisor  service  terminal  blocking                   control of the process
//!  linux  shared_memory  macos  windows                              calls that only one system has
//! ```
//!
//! Each function has the variants for all systems side by side. Decision 092 says which guarantees of each system they
//! rely on. Start reading at [`directory`] and [`file`](mod@file).
#![deny(unsafe_code)]

pub mod blocking;
pub mod clock;
pub mod directory;
pub mod file;
pub mod inherited;
#[cfg(target_os = "linux")]
pub mod linux;
pub mod listener;
pub mod lock;
pub mod machine;
#[cfg(target_os = "macos")]
mod macos;
pub mod memory_file;
pub mod private;
pub mod process;
pub mod runtime_directory;
#[cfg(windows)]
pub mod service;
#[cfg(target_os = "linux")]
pub mod shared_memory;
pub mod signal;
pub mod socket;
pub mod supervisor;
pub mod terminal;
pub mod unix_socket;
#[cfg(windows)]
mod windows;

#[cfg(not(any(target_os = "linux", target_os = "macos", windows)))]
compile_error!("Dunlin runs on Linux, macOS and Windows");
