//! WASI resources that an instance holds.

use wasmtime::component::{Resource, ResourceTable};

use crate::fault::HostTrap;

/// Maximum number of resources that an instance may hold. Language runtimes need fewer than ten.
pub(crate) const MAX_HANDLES: usize = 1_024;

/// Streams, timers and other WASI resources of an instance.
pub(crate) struct Handles(ResourceTable);

impl Handles {
    pub(crate) fn new() -> Self {
        let mut table = ResourceTable::new();
        table.set_max_capacity(MAX_HANDLES);
        Handles(table)
    }

    /// Stores a resource until the plugin drops its handle.
    ///
    /// # Errors
    /// If the instance holds too many resources.
    pub(crate) fn open<T: Send + 'static>(&mut self, value: T) -> Result<Resource<T>, HostTrap> {
        self.0.push(value).map_err(|_| {
            HostTrap::Forbidden(
                "the plugin holds more than 1,024 streams and timers of WASI; drop them after use",
            )
        })
    }

    pub(crate) fn get<T: Copy + 'static>(&self, handle: &Resource<T>) -> wasmtime::Result<T> {
        Ok(*self.0.get(handle)?)
    }

    pub(crate) fn close<T: 'static>(&mut self, handle: Resource<T>) -> wasmtime::Result<()> {
        self.0.delete(handle)?;
        Ok(())
    }
}
