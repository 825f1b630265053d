//! The kernel's boot clock. Unlike the monotonic clock, it continues while the machine is suspended.
#![expect(unsafe_code, reason = "the standard library has no boot clock")]

use std::mem::MaybeUninit;

/// Returns the milliseconds since the machine was booted, including the time in which it was suspended.
pub(crate) fn boot_time_ms() -> u64 {
    let mut time = MaybeUninit::<libc::timespec>::zeroed();
    // SAFETY: the pointer is valid for writing one `timespec`, and all zeroes are a valid value of this type.
    let (result, time) = unsafe {
        let result = libc::clock_gettime(libc::CLOCK_BOOTTIME, time.as_mut_ptr());
        (result, time.assume_init())
    };
    debug_assert_eq!(result, 0, "Linux has CLOCK_BOOTTIME since 2.6.39");
    time.tv_sec as u64 * 1_000 + time.tv_nsec as u64 / 1_000_000
}
