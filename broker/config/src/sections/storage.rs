//! Storage location and durability of sessions and messages.

use crate::schema::declare::choices;

choices! {
    /// Storage location of sessions and retained messages.
    pub enum StoreKind {
        /// Files in `data_dir`, which survive restarts.
        Disk = "disk",
        /// Memory only. A restart deletes all sessions and messages.
        Memory = "memory",
    }
}

choices! {
    /// Condition under which a message counts as stored.
    pub enum Durability {
        /// Data counts as stored after it has been synced to disk.
        Fsync = "fsync",
        /// Data counts as stored after it has been written to the operating system, before it is
        /// synced to disk.
        Os = "os",
    }
}
