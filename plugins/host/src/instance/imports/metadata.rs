//! Import `metadata`: ID and publisher of the messages that a connector delivers.

use crate::{
    bindings::dunlin::plugin::metadata::{Field, Host},
    instance::state::InstanceState,
};

impl Host for InstanceState {
    fn get(&mut self, index: u32, field: Field) -> wasmtime::Result<Option<String>> {
        self.call.check_serving()?;
        let metadata = self.batch_metadata.get(index as usize);
        let value = match field {
            Field::MessageId => metadata.message_id,
            Field::ClientId => metadata.client_id,
            Field::Username => metadata.username,
        };
        Ok(value.map(str::to_owned))
    }
}
