//! Import `log`: writes to the broker's log.

use std::time::Instant;

use dunlin_plugin_services::RateLimiter;
use wasmtime::component::HasData;

use crate::{
    bindings::dunlin::plugin::log::{Host, Level},
    instance::output::log_line,
};

pub(super) struct LogImport<'a> {
    pub(super) plugin: &'a str,
    pub(super) limit: &'a RateLimiter,
}

impl HasData for LogImport<'static> {
    type Data<'a> = LogImport<'a>;
}

impl Host for LogImport<'_> {
    fn write(&mut self, level: Level, line: String) -> wasmtime::Result<()> {
        if self.limit.try_acquire(Instant::now()) {
            log_line(self.plugin, level, line);
        }
        Ok(())
    }
}
