//! Import `log`: writes to the broker's log.

use std::time::Instant;

use crate::{
    bindings::dunlin::plugin::log::{Host, Level},
    instance::{output::log_line, state::InstanceState},
};

impl Host for InstanceState {
    fn write(&mut self, level: Level, line: String) -> wasmtime::Result<()> {
        if self.context.log_limit.try_acquire(Instant::now()) {
            log_line(&self.context.name, level, line);
        }
        Ok(())
    }
}
