//! Import `metrics`: counters and gauges of a plugin.

use crate::{bindings::dunlin::plugin::metrics::Host, instance::state::InstanceState};

impl Host for InstanceState {
    fn add(&mut self, name: String, amount: u64) -> wasmtime::Result<()> {
        self.call.check_serving()?;
        self.context.metrics.add(&name, amount);
        Ok(())
    }

    fn set(&mut self, name: String, value: f64) -> wasmtime::Result<()> {
        self.call.check_serving()?;
        self.context.metrics.set(&name, value);
        Ok(())
    }
}
