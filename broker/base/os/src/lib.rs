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
//! Each function has the variants for all systems side by side. Start reading at [`directory`] and [`file`](mod@file).
//!
//! # What the variants rely on
//!
//! **Syncs.** On macOS, `fsync` leaves data in the drive's cache. The standard library uses `F_FULLFSYNC`, and fails
//! where that isn't supported. On Windows, `FlushFileBuffers` needs write access. A name is synced by the same call on
//! its directory, which Windows opens with backup semantics and the right to add entries. Any failure is an error.
//!
//! **Replacing a file.** `rename` is atomic on macOS. Windows uses `MoveFileEx`, followed by the sync of the directory.
//! If the target is open, that call fails, and the standard library renames with POSIX semantics, which Wine 8 lacks.
//! The broker only needs this if a small file is replaced while it is being read. A directory with open files can't be
//! renamed, so a restore closes them first.
//!
//! **Open files** can be renamed and removed, on Windows because all are opened with `FILE_SHARE_DELETE`. Other
//! programs may omit it, and a removed file may block its name until it is closed. No name of a user, queue or plugin
//! becomes a file name, so case-insensitive file systems need no care.
//!
//! **Locks** use `flock` on macOS. On Windows, they are mandatory, so they cover one byte far beyond the content. After
//! a crash, their release may be delayed.
//!
//! **Allocation.** `F_PREALLOCATE` on macOS counts from the end of the allocated space. On Windows, setting the length
//! allocates.
//!
//! **Permissions** are modes on macOS. On Windows, a file gets a protected access control list at its creation. It
//! includes the fixed SID of the service, so files need no change of owner.
//!
//! **Sockets.** macOS listens with `SO_REUSEADDR`, with which two programs could share a port on Windows. Connections
//! within the process are socket pairs, or on Windows loopback TCP with a check of the peer's address.
//!
//! **Clocks.** While macOS sleeps, the clock of `Instant` (`CLOCK_UPTIME_RAW`) stops. `CLOCK_MONOTONIC` continues, and
//! is the boot clock. On Windows, the clock of `Instant` and `GetTickCount64` both continue. The boot ID of macOS is
//! `kern.bootsessionuuid`. Windows has none, so each restart is treated like a power failure.
//!
//! # Sources
//!
//! These statements and the Windows service rest on the source of Rust's standard library, and on these documents:
//!
//! For macOS, the manual pages `fcntl(2)`, `fsync(2)`, `rename(2)` and `clock_gettime(3)`.
//!
//! For syncs on Windows, *FlushFileBuffers*, *NtFlushBuffersFileEx*, *Server Requests Flushing Cached Data* (MS-FSA)
//! and *Receiving an SMB2 FLUSH Request* (MS-SMB2).
//!
//! For names and locks, *MoveFileExW*, *FILE_RENAME_INFORMATION*, *FileRenameInformationEx* (MS-FSCC), *DeleteFileW*
//! and *LockFileEx*.
//!
//! For permissions, *DACL for a New Object*, *Security Descriptor String Format*, *CreateServiceW* and *Configurable
//! Translation Database and Corresponding View* (MS-LSAT).
//!
//! For sockets and time, *Using SO_REUSEADDR and SO_EXCLUSIVEADDRUSE*, *Windows Time*, *Acquiring high-resolution time
//! stamps* and *timeBeginPeriod*.
//!
//! For the service and console, *SERVICE_FAILURE_ACTIONSW*, *SERVICE_FAILURE_ACTIONS_FLAG*, *SERVICE_PRESHUTDOWN_INFO*,
//! *Event Sources* and *HandlerRoutine*.
//!
//! # Assumptions that no source confirms
//!
//! On macOS, `F_FULLFSYNC` on a directory makes its names durable, and APFS keeps preallocated space for later writes.
//! `kern.bootsessionuuid`, which only the kernel's source defines, changes with each boot. `flock` and `SO_REUSEADDR`
//! behave as on other BSD systems.
//!
//! On Windows, `FlushFileBuffers` accepts a directory: only the two protocol specifications describe the sync of one,
//! and the rights that it needs. A rename on NTFS is atomic across a power failure. Setting the length allocates space
//! that reads as zeros, although *SetEndOfFile* calls that content undefined. A program can listen on a port on which
//! connections of an earlier process linger.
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
