//! Import `metadata`: ID and publisher of the messages that a connector delivers.

use wasmtime::component::HasData;

use crate::{
    bindings::dunlin::plugin::metadata::{Field, Host},
    instance::{batch_metadata::BatchMetadata, call::PluginCall},
};

pub(super) struct MetadataImport<'a> {
    pub(super) call: &'a PluginCall,
    pub(super) batch: &'a BatchMetadata,
}

impl HasData for MetadataImport<'static> {
    type Data<'a> = MetadataImport<'a>;
}

impl Host for MetadataImport<'_> {
    fn get(&mut self, index: u32, field: Field) -> wasmtime::Result<Option<String>> {
        self.call.check_serving()?;
        let metadata = self.batch.get(index as usize);
        let value = match field {
            Field::MessageId => metadata.message_id,
            Field::ClientId => metadata.client_id,
            Field::Username => metadata.username,
        };
        Ok(value.map(str::to_owned))
    }
}
