//! Import `tcp`: connections to the hosts and ports in a plugin's grants.

use std::time::Instant;

use dunlin_plugin_services::TcpError;
use wasmtime::component::Resource;

use crate::{
    bindings::dunlin::plugin::tcp::{Connection, Error, Host, HostConnection},
    instance::{
        network::{NO_NETWORK, Network},
        service_failure::Contact,
        state::InstanceState,
    },
};

/// Result of an operation for the plugin, or a trap.
type ImportResult<T> = wasmtime::Result<Result<T, Error>>;

impl Host for InstanceState {}

impl HostConnection for InstanceState {
    fn connect(
        &mut self,
        host: String,
        port: u16,
        timeout_ms: u32,
    ) -> ImportResult<Resource<Connection>> {
        self.run_network_operation(timeout_ms, |network, deadline| {
            network
                .connect(&host, port, deadline)
                .map(Resource::new_own)
        })
    }

    fn start_tls(&mut self, connection: Resource<Connection>, timeout_ms: u32) -> ImportResult<()> {
        self.run_network_operation(timeout_ms, |network, deadline| {
            network.start_tls(connection.rep(), deadline)
        })
    }

    fn write(
        &mut self,
        connection: Resource<Connection>,
        bytes: Vec<u8>,
        timeout_ms: u32,
    ) -> ImportResult<()> {
        self.run_network_operation(timeout_ms, |network, deadline| {
            network.write(connection.rep(), &bytes, deadline)
        })
    }

    fn read(
        &mut self,
        connection: Resource<Connection>,
        max_bytes: u32,
        timeout_ms: u32,
    ) -> ImportResult<Vec<u8>> {
        self.run_network_operation(timeout_ms, |network, deadline| {
            network.read(connection.rep(), max_bytes as usize, deadline)
        })
    }

    fn drop(&mut self, connection: Resource<Connection>) -> wasmtime::Result<()> {
        if let Some(network) = &mut self.network {
            network.close(connection.rep());
        }
        Ok(())
    }
}

impl InstanceState {
    fn run_network_operation<T>(
        &mut self,
        timeout_ms: u32,
        operation: impl FnOnce(&mut Network, Instant) -> Result<T, TcpError>,
    ) -> ImportResult<T> {
        self.call.check_serving()?;
        let network = self.network.as_mut().ok_or(NO_NETWORK)?;
        let result = operation(network, self.call.network_deadline(timeout_ms));
        self.call.check_deadline()?;
        if self.call.is_auth() {
            self.contact = match &result {
                Ok(_) => Contact::Made,
                Err(error) => Contact::Failed(error.to_string()),
            };
        }
        Ok(result.map_err(|error| match error {
            TcpError::NotGranted(what) => Error::NotGranted(what),
            TcpError::TimedOut => Error::TimedOut,
            TcpError::Failed(why) => Error::Failed(why),
        }))
    }
}
