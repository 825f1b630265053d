//! Name, memory and clocks of the machine and of this process.

use std::time::Duration;

use windows_sys::Win32::Foundation::FILETIME;
use windows_sys::Win32::Media::timeBeginPeriod;
use windows_sys::Win32::System::ProcessStatus::{K32GetProcessMemoryInfo, PROCESS_MEMORY_COUNTERS};
use windows_sys::Win32::System::SystemInformation::{
    ComputerNamePhysicalDnsHostname, GetComputerNameExW, GetTickCount64, GlobalMemoryStatusEx,
    MEMORYSTATUSEX,
};
use windows_sys::Win32::System::Threading::{
    GetCurrentProcess, GetCurrentThread, GetProcessTimes, GetThreadTimes,
};

use super::ffi::check;

pub fn hostname() -> String {
    let mut name = [0; 256];
    let mut length = name.len() as u32;
    // SAFETY: The buffer has `length` units.
    let found = unsafe {
        GetComputerNameExW(
            ComputerNamePhysicalDnsHostname,
            name.as_mut_ptr(),
            &raw mut length,
        )
    };
    check(found).expect("a host name has at most 63 characters");
    String::from_utf16_lossy(&name[..length as usize])
}

pub fn memory_bytes() -> Option<u64> {
    let mut status = MEMORYSTATUSEX {
        dwLength: size_of::<MEMORYSTATUSEX>() as u32,
        ..MEMORYSTATUSEX::default()
    };
    // SAFETY: The pointer is valid, and the structure states its size.
    check(unsafe { GlobalMemoryStatusEx(&raw mut status) }).ok()?;
    Some(status.ullTotalPhys)
}

pub fn working_set_bytes() -> Option<u64> {
    let mut counters = PROCESS_MEMORY_COUNTERS::default();
    let bytes = size_of_val(&counters) as u32;
    // SAFETY: The structure has `bytes` bytes.
    check(unsafe { K32GetProcessMemoryInfo(GetCurrentProcess(), &raw mut counters, bytes) })
        .ok()?;
    Some(counters.WorkingSetSize as u64)
}

pub fn time_since_boot() -> Duration {
    // SAFETY: The call has no arguments.
    Duration::from_millis(unsafe { GetTickCount64() })
}

pub fn process_cpu_time() -> Duration {
    // SAFETY: The four pointers are valid.
    cpu_time(|[start, end, kernel, user]| unsafe {
        GetProcessTimes(GetCurrentProcess(), start, end, kernel, user)
    })
}

pub fn thread_cpu_time() -> Duration {
    // SAFETY: The four pointers are valid.
    cpu_time(|[start, end, kernel, user]| unsafe {
        GetThreadTimes(GetCurrentThread(), start, end, kernel, user)
    })
}

pub fn request_precise_timers() {
    // SAFETY: The call takes only a number of milliseconds.
    unsafe { timeBeginPeriod(1) };
}

fn cpu_time(read: impl FnOnce(&mut [FILETIME; 4]) -> windows_sys::core::BOOL) -> Duration {
    const NANOSECONDS_PER_UNIT: u64 = 100;
    let mut times = [FILETIME::default(); 4];
    let succeeded = read(&mut times);
    debug_assert_ne!(succeeded, 0, "a process may read its own times");
    let [_, _, kernel, user] =
        times.map(|time| u64::from(time.dwHighDateTime) << 32 | u64::from(time.dwLowDateTime));
    Duration::from_nanos((kernel + user) * NANOSECONDS_PER_UNIT)
}
