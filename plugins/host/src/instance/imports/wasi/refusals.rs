//! `wasi:filesystem` and `wasi:sockets`. Plugins get no directory, socket or address, and their
//! languages report that as an ordinary error.

use wasmtime::component::{Linker, Resource};

use super::types::{Absent, AddressFamily, Network, SocketError, interface, resource};
use crate::instance::state::InstanceState;

/// Resources that plugins never get, with their interfaces.
const ABSENT_RESOURCES: [(&str, &str); 7] = [
    ("filesystem/types", "descriptor"),
    ("filesystem/types", "directory-entry-stream"),
    ("sockets/ip-name-lookup", "resolve-address-stream"),
    ("sockets/tcp", "tcp-socket"),
    ("sockets/udp", "udp-socket"),
    ("sockets/udp", "incoming-datagram-stream"),
    ("sockets/udp", "outgoing-datagram-stream"),
];

pub(super) fn define(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    for (owner, name) in ABSENT_RESOURCES {
        resource::<Absent>(&mut interface(linker, owner)?, name)?;
    }
    interface(linker, "filesystem/preopens")?.func_wrap("get-directories", |_, (): ()| {
        Ok((Vec::<(Resource<Absent>, String)>::new(),))
    })?;

    resource::<Network>(&mut interface(linker, "sockets/network")?, "network")?;
    let mut network = interface(linker, "sockets/instance-network")?;
    network.func_wrap("instance-network", |mut store, (): ()| {
        Ok((store.data_mut().handles.open(Network)?,))
    })?;
    let mut lookup = interface(linker, "sockets/ip-name-lookup")?;
    lookup.func_wrap("resolve-addresses", |_, _: (Resource<Network>, String)| {
        Ok((access_denied(),))
    })?;
    for protocol in ["tcp", "udp"] {
        let function = format!("create-{protocol}-socket");
        let mut sockets = interface(linker, &format!("sockets/{protocol}-create-socket"))?;
        sockets.func_wrap(&function, |_, _: (AddressFamily,)| Ok((access_denied(),)))?;
    }
    Ok(())
}

fn access_denied() -> Result<Resource<Absent>, SocketError> {
    Err(SocketError::AccessDenied)
}
