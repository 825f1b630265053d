//! Memory management for arguments and results of component functions.
//!
//! Replaces the runtime of the `wit-bindgen` crate, so that plugins don't depend on it.

use std::{
    alloc::{Layout, alloc, dealloc, handle_alloc_error, realloc},
    ptr::{self, NonNull},
};

/// Declares imports of the bindings. They need no stubs for other targets, where this module isn't compiled.
macro_rules! extern_wasm {
    ($imports:item) => {
        $imports
    };
}
pub(crate) use extern_wasm;

/// Allocates or resizes memory for the broker (`realloc` of the canonical ABI).
///
/// # Safety
/// As defined by the canonical ABI, `old` must have been returned by this function for `old_length`
/// and the same `align`, or `old_length` must be 0. `align` must be a power of two.
#[unsafe(export_name = "cabi_realloc")]
pub unsafe extern "C" fn cabi_realloc(
    old: *mut u8,
    old_length: usize,
    align: usize,
    new_length: usize,
) -> *mut u8 {
    if new_length == 0 {
        return align as *mut u8;
    }
    // SAFETY: the broker follows the canonical ABI, and the length is not 0.
    unsafe {
        let new = match old_length {
            0 => alloc(Layout::from_size_align_unchecked(new_length, align)),
            _ => {
                let layout = Layout::from_size_align_unchecked(old_length, align);
                realloc(old, layout, new_length)
            }
        };
        if new.is_null() {
            std::arch::wasm32::unreachable();
        }
        new
    }
}

/// Memory that is freed when dropped.
pub struct Cleanup {
    memory: NonNull<u8>,
    layout: Layout,
}

impl Cleanup {
    /// Allocates memory with this layout. Returns a null pointer and `None` if its size is 0.
    pub fn new(layout: Layout) -> (*mut u8, Option<Cleanup>) {
        if layout.size() == 0 {
            return (ptr::null_mut(), None);
        }
        // SAFETY: the size of the layout is not 0.
        let memory = unsafe { alloc(layout) };
        let Some(memory) = NonNull::new(memory) else {
            handle_alloc_error(layout);
        };
        (memory.as_ptr(), Some(Cleanup { memory, layout }))
    }

    /// Transfers ownership of the memory to the holder of the pointer.
    pub fn forget(self) {
        std::mem::forget(self);
    }
}

impl Drop for Cleanup {
    fn drop(&mut self) {
        // SAFETY: the memory was allocated with this layout and is freed only here.
        unsafe { dealloc(self.memory.as_ptr(), self.layout) }
    }
}
