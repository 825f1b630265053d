//! Opens the address of the dashboard, the metrics and the API.

use std::io::{self, ErrorKind, IsTerminal, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;

use dunlin_admin::{AdminTokens, Startup};
use dunlin_config::{Config, LoadedConfig};
use dunlin_process::{local_nodes, logging, node_identity};

use crate::broker::Broker;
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
            tracing::info!(url = %url(&loaded.config, address), "serving the dashboard, metrics and API");
            tracing::info!(
                "the dashboard and the API require a token: `dunlin dashboard` prints a login link"
            );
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

/// Prints a link that signs in to the dashboard, if the standard output is a terminal.
///
/// The link is never logged, because people who may read the log must not become admins. It also works only once and for a
/// short time, because a terminal can be recorded, as by `docker run --tty`.
pub fn print_sign_in_link(broker: &Broker) {
    let mut output = io::stdout();
    let Some(mut address) = broker.admin_address.filter(|_| output.is_terminal()) else {
        return;
    };
    if address.ip().is_unspecified() {
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    let secret = match broker.admin.tokens.create_link() {
        Ok(secret) => secret,
        Err(error) => {
            return tracing::warn!(%error, "cannot create a login link; run `dunlin dashboard`");
        }
    };
    let url = url(&broker.loaded.config, address);
    let minutes = AdminTokens::LINK_LIFETIME.as_secs() / 60;
    // The link is easiest to find below the log of the start.
    logging::flush();
    // A closed terminal is no reason to stop the broker.
    let _ = writeln!(
        output,
        "\nDashboard (the link works once, for {minutes} minutes): {url}#link={secret}\n"
    );
}

fn url(config: &Config, address: SocketAddr) -> String {
    let scheme = config.admin.tls.as_ref().map_or("http", |_| "https");
    format!("{scheme}://{address}/")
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
