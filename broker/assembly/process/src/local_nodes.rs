//! Admin addresses of cluster nodes that share a machine, and how commands on that machine find them.
//!
//! A node without a configured `admin.address` takes the first free port from the default on. While it runs, it holds
//! a lock on a file in the runtime directory that is named after this address.

use std::fs::{self, File, TryLockError};
use std::io;
use std::net::SocketAddr;

use dunlin_os::runtime_directory;

use crate::local_token::lock_unused_file;

/// Number of consecutive ports that a node tries for its admin address, including the default port.
const CANDIDATE_PORTS: u16 = 16;
/// Subdirectory of the runtime directory with a file for each node.
const DIRECTORY: &str = "nodes";

/// Returns the admin addresses that a node tries to bind, in order: `default`, then the following ports.
pub fn candidates(default: SocketAddr) -> impl Iterator<Item = SocketAddr> {
    let ports = (0..CANDIDATE_PORTS).filter_map(move |offset| default.port().checked_add(offset));
    ports.map(move |port| SocketAddr::new(default.ip(), port))
}

/// Tells commands of the same user that a node listens on this address, until the returned file is closed.
///
/// # Errors
/// The runtime directory cannot be written.
pub fn register(address: SocketAddr) -> io::Result<File> {
    let directory = runtime_directory::own()?.join(DIRECTORY);
    fs::create_dir_all(&directory)?;
    lock_unused_file(&directory, address)
}

/// Returns the addresses of this user's running nodes that couldn't use the default address.
pub fn non_default_admin_addresses(default: SocketAddr) -> Vec<SocketAddr> {
    let Ok(directory) = runtime_directory::own() else {
        return Vec::new();
    };
    let is_running = |address: &SocketAddr| {
        let file = File::open(directory.join(DIRECTORY).join(address.to_string()));
        file.is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
    };
    candidates(default).skip(1).filter(is_running).collect()
}
