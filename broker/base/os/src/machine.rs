//! Name, identity and memory of the machine.

/// Returns the host name.
pub fn hostname() -> String {
    cfg_select! {
        unix => rustix::system::uname().nodename().to_string_lossy().into_owned(),
        windows => crate::windows::machine::hostname(),
    }
}

/// Returns the random ID that the kernel has created at boot. All containers on a machine see the same one. Windows has
/// none.
pub fn boot_id() -> Option<String> {
    cfg_select! {
        target_os = "linux" => crate::linux::boot_id(),
        target_os = "macos" => crate::macos::boot_id(),
        windows => None,
    }
}

/// Returns the memory that this process can use: that of the machine, or a lower limit of its control group.
pub fn memory_bytes() -> Option<u64> {
    cfg_select! {
        target_os = "linux" => crate::linux::memory_bytes(),
        target_os = "macos" => crate::macos::memory_bytes(),
        windows => crate::windows::machine::memory_bytes(),
    }
}

/// Returns the size of a page of memory.
pub fn page_bytes() -> u64 {
    cfg_select! {
        unix => rustix::param::page_size() as u64,
        windows => 4096,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_machine_has_a_name_and_memory() {
        assert!(!hostname().is_empty());
        assert!(memory_bytes().unwrap() > 1 << 24);
        assert_eq!(boot_id().is_some(), cfg!(unix));
    }
}
