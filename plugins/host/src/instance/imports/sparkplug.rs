//! Import `sparkplug`: payloads with the names and types from their birth certificates.

use crate::{bindings::dunlin::plugin::sparkplug::Host, instance::state::InstanceState};

impl Host for InstanceState {
    fn decode(&mut self, index: u32) -> wasmtime::Result<Option<Result<String, ()>>> {
        self.call.check_serving()?;
        let json = self.sparkplug.decode(index as usize);
        self.call.check_deadline()?;
        Ok(json.map(|it| it.map_err(drop)))
    }
}
