//! Restricts glibc to its built-in resolvers for `/etc/hosts` and DNS in statically linked binaries.
//!
//! Otherwise, glibc would load the libraries that `/etc/nsswitch.conf` lists, and crash if they belong to another
//! version of glibc.
#![allow(unsafe_code, reason = "glibc has no safe interface for this")]

use std::ffi::{c_char, c_int};

unsafe extern "C" {
    fn __nss_configure_lookup(database: *const c_char, sources: *const c_char) -> c_int;
}

/// Restricts name resolution to `/etc/hosts` and DNS. Call it before any name is resolved.
pub fn use_builtin_resolvers() {
    // SAFETY: both arguments are static C strings, and no other thread resolves names yet. The call fails only if
    // memory is exhausted, and then changes nothing.
    unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
}
