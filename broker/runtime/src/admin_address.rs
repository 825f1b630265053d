//! Opens the address of the dashboard, the metrics and the API.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::rc::Rc;

use dunlin_admin::Startup;
use dunlin_config::LoadedConfig;
use dunlin_process::{local_nodes, node_identity};

use crate::error::Error;

/// Starts to listen on the admin address, and returns the address. Fails only if the address was configured explicitly.
pub async fn open_admin(
    loaded: &LoadedConfig,
    startup: Rc<Startup>,
) -> Result<Option<SocketAddr>, Error> {
    let Some(address) = loaded.config.admin.address else {
        return Ok(None);
    };
    let is_configured = loaded.origins.contains_key("admin.address");
    let listening = if !is_configured && node_identity::is_clustered(&loaded.config) {
        listen_on_free_port(address, &startup).await
    } else {
        dunlin_admin::listen(address, startup).await
    };
    match listening {
        Ok(address) => {
            let scheme = loaded.config.admin.tls.as_ref().map_or("http", |_| "https");
            tracing::info!(url = %format_args!("{scheme}://{address}/"), "serving the dashboard, metrics and API");
            Ok(Some(address))
        }
        Err(error) if is_configured => Err(Error::AdminAddress(address, error)),
        Err(error) => {
            tracing::warn!(
                %address,
                %error,
                "cannot listen on the admin address, continuing without dashboard, metrics and API; set admin.address"
            );
            Ok(None)
        }
    }
}

/// Starts the admin server of a cluster node on the first free port from the default on, because nodes may share a
/// machine.
async fn listen_on_free_port(default: SocketAddr, startup: &Rc<Startup>) -> io::Result<SocketAddr> {
    for candidate in local_nodes::candidates(default) {
        let address = match dunlin_admin::listen(candidate, startup.clone()).await {
            Err(error) if error.kind() == ErrorKind::AddrInUse => continue,
            listening => listening?,
        };
        if address != default {
            match local_nodes::register(address) {
                // Never drop the registration file, because the admin server listens until the process ends.
                Ok(file) => std::mem::forget(file),
                Err(error) => {
                    tracing::warn!(
                        %error,
                        %address,
                        "cannot record this node's admin address in the runtime directory, so `dunlin` commands on \
                         this machine won't find the node; run them with --admin and this address"
                    )
                }
            }
        }
        return Ok(address);
    }
    Err(ErrorKind::AddrInUse.into())
}
