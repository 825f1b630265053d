//! Functions that the broker provides to plugins.
//!
//! Each submodule implements one interface of `host.wit` for the state of the instance. TCP, HTTP,
//! token verification and rate limits are implemented in `dunlin-plugin-services`. The submodule
//! `wasi` serves the standard libraries of languages.

mod broker;
mod client_certificate;
mod clock;
mod crypto;
mod http;
mod log;
mod metadata;
mod metrics;
mod random;
mod sparkplug;
mod tcp;
pub(crate) mod wasi;

use wasmtime::{
    Engine,
    component::{Component, HasSelf, Linker},
};

use crate::{
    PluginClass, bindings::dunlin::plugin as contract, fault::error_chain,
    instance::state::InstanceState,
};

/// Returns a linker with all interfaces that a component of a plugin class may import.
///
/// # Errors
/// Never in practice, because no name is defined twice.
pub(crate) fn linker(
    engine: &Engine,
    class: PluginClass,
    component: &Component,
) -> Result<Linker<InstanceState>, String> {
    let mut linker = Linker::new(engine);
    define(&mut linker, class).map_err(|error| error_chain(&error))?;
    wasi::define(&mut linker, engine, component).map_err(|error| error_chain(&error))?;
    Ok(linker)
}

fn define(linker: &mut Linker<InstanceState>, class: PluginClass) -> wasmtime::Result<()> {
    contract::types::add_to_linker::<_, HasSelf<_>>(linker, |state| state)?;
    contract::log::add_to_linker::<_, HasSelf<_>>(linker, |state| state)?;
    contract::metrics::add_to_linker::<_, HasSelf<_>>(linker, |state| state)?;
    contract::clock::add_to_linker::<_, HasSelf<_>>(linker, |state| state)?;
    contract::random::add_to_linker::<_, HasSelf<_>>(linker, |state| state)?;
    contract::crypto::add_to_linker::<_, HasSelf<_>>(linker, |state| state)?;
    contract::broker::add_to_linker::<_, HasSelf<_>>(linker, |state| state)?;
    if class.may_import("http") {
        contract::http::add_to_linker::<_, HasSelf<_>>(linker, |state| state)?;
    }
    if class.may_import("tcp") {
        contract::tcp::add_to_linker::<_, HasSelf<_>>(linker, |state| state)?;
    }
    if class.may_import("client-certificate") {
        contract::client_certificate::add_to_linker::<_, HasSelf<_>>(linker, |state| state)?;
    }
    if class.may_import("metadata") {
        contract::metadata::add_to_linker::<_, HasSelf<_>>(linker, |state| state)?;
    }
    if class.may_import("sparkplug") {
        contract::sparkplug::add_to_linker::<_, HasSelf<_>>(linker, |state| state)?;
    }
    Ok(())
}

/// Interface `types`, which has no functions.
impl contract::types::Host for InstanceState {}
