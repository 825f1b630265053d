//! Import `random`: cryptographically secure random bytes.

use crate::{
    bindings::dunlin::plugin::random::Host, fault::HostTrap, instance::state::InstanceState,
};

const MAX_BYTES: u32 = 4_096;

impl Host for InstanceState {
    fn bytes(&mut self, count: u32) -> wasmtime::Result<Vec<u8>> {
        self.call.check_serving()?;
        if count > MAX_BYTES {
            return Err(
                HostTrap::Forbidden("`random.bytes` returns at most 4,096 bytes per call").into(),
            );
        }
        let mut bytes = vec![0; count as usize];
        getrandom::fill(&mut bytes)?;
        Ok(bytes)
    }
}
