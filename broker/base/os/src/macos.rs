//! Calls that only macOS has.
#![expect(unsafe_code, reason = "rustix has no safe interface for these calls")]

use std::ffi::CStr;
use std::fs::File;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::AsRawFd;
use std::ptr;

/// Allocates `bytes` after the allocated end of a file, without changing its length. rustix's `fallocate` would request the
/// whole new length there.
pub fn allocate_after_end(file: &File, bytes: u64) -> io::Result<()> {
    let mut request = libc::fstore_t {
        fst_flags: libc::F_ALLOCATEALL,
        fst_posmode: libc::F_PEOFPOSMODE,
        fst_offset: 0,
        fst_length: bytes.try_into().map_err(io::Error::other)?,
        fst_bytesalloc: 0,
    };
    // SAFETY: The descriptor is open, and this command takes a pointer to an `fstore_t`.
    check(unsafe { libc::fcntl(file.as_raw_fd(), libc::F_PREALLOCATE, &raw mut request) })
}

pub fn boot_id() -> Option<String> {
    let text: [u8; 64] = sysctl(c"kern.bootsessionuuid")?;
    let id = CStr::from_bytes_until_nul(&text).ok()?.to_str().ok()?;
    (!id.is_empty()).then(|| id.into())
}

pub fn memory_bytes() -> Option<u64> {
    sysctl(c"hw.memsize").map(u64::from_ne_bytes)
}

pub fn max_files_per_process() -> Option<u64> {
    sysctl(c"kern.maxfilesperproc").map(|bytes| u32::from_ne_bytes(bytes).into())
}

/// Returns the memory that Activity Monitor shows. Unlike the resident size, it omits what the allocator has released.
pub fn memory_footprint_bytes() -> Option<u64> {
    let mut usage = MaybeUninit::<libc::rusage_info_v2>::zeroed();
    // SAFETY: The buffer has the type that the version selects, and all zeroes are a valid value of it.
    let (result, usage) = unsafe {
        let buffer = usage.as_mut_ptr().cast();
        let result = libc::proc_pid_rusage(libc::getpid(), libc::RUSAGE_INFO_V2, buffer);
        (result, usage.assume_init())
    };
    check(result).ok().map(|()| usage.ri_phys_footprint)
}

pub fn switch_user(user: u32, group: u32) -> io::Result<()> {
    // SAFETY: The list has one group, and the other calls take only numbers.
    unsafe {
        // The user ID is changed last, because the other calls require root.
        check(libc::setgroups(1, &raw const group))?;
        check(libc::setgid(group))?;
        check(libc::setuid(user))
    }
}

/// Reads a value of the kernel. A shorter value is followed by zeros.
fn sysctl<const BYTES: usize>(name: &CStr) -> Option<[u8; BYTES]> {
    let mut value = [0; BYTES];
    let mut length = BYTES;
    let buffer = value.as_mut_ptr().cast();
    // SAFETY: The name ends with NUL, the buffer has `length` bytes, and no new value is passed.
    let result =
        unsafe { libc::sysctlbyname(name.as_ptr(), buffer, &raw mut length, ptr::null_mut(), 0) };
    check(result).ok().map(|()| value)
}

fn check(result: libc::c_int) -> io::Result<()> {
    if result == -1 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}
