//! Functions that the broker provides to plugins.
//!
//! Each submodule implements one interface of `host.wit`, and borrows only what the interface needs
//! from the state of the instance. TCP, HTTP, token verification and rate limits are implemented in
//! `dunlin-plugin-services`. The submodule `wasi` serves the standard libraries of languages.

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
    component::{Component, HasData, Linker},
};

use self::{
    broker::BrokerImport, client_certificate::CertificateImport, clock::ClockImport,
    crypto::CryptoImport, http::HttpImport, log::LogImport, metadata::MetadataImport,
    metrics::MetricsImport, random::RandomImport, sparkplug::SparkplugImport, tcp::TcpImport,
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
    contract::types::add_to_linker::<_, EmptyTypesImport>(linker, |_| EmptyTypesImport)?;
    contract::log::add_to_linker::<_, LogImport<'static>>(linker, |state| LogImport {
        plugin: &state.context.name,
        limit: &state.context.log_limit,
    })?;
    contract::metrics::add_to_linker::<_, MetricsImport<'static>>(linker, |state| MetricsImport {
        call: &state.call,
        metrics: &state.context.metrics,
    })?;
    contract::clock::add_to_linker::<_, ClockImport<'static>>(linker, |state| {
        ClockImport(&state.call)
    })?;
    contract::random::add_to_linker::<_, RandomImport<'static>>(linker, |state| {
        RandomImport(&state.call)
    })?;
    contract::crypto::add_to_linker::<_, CryptoImport<'static>>(linker, |state| CryptoImport {
        call: &state.call,
        hashing: &state.context.hashing,
        key_sets: &state.context.key_sets,
        token_refusal: &mut state.token_refusal,
    })?;
    contract::broker::add_to_linker::<_, BrokerImport<'static>>(linker, |state| BrokerImport {
        call: &state.call,
        limit: &state.context.broker_limit,
        effects: &mut state.effects,
        decision_cache_epoch: &state.context.decision_cache_epoch,
    })?;
    if class.may_import("http") {
        contract::http::add_to_linker::<_, HttpImport<'static>>(linker, |state| HttpImport {
            call: &state.call,
            client: state.context.http.as_ref(),
            recorded: state.recorded_responses.as_mut(),
            service_failure: (state.context.class == PluginClass::Auth)
                .then_some(&mut state.service_failure),
            network: state.network.as_mut(),
        })?;
    }
    if class.may_import("tcp") {
        contract::tcp::add_to_linker::<_, TcpImport<'static>>(linker, |state| TcpImport {
            call: &state.call,
            network: state.network.as_mut(),
        })?;
    }
    if class.may_import("client-certificate") {
        contract::client_certificate::add_to_linker::<_, CertificateImport<'static>>(
            linker,
            |state| CertificateImport {
                call: &state.call,
                details: state.certificate.as_deref(),
            },
        )?;
    }
    if class.may_import("metadata") {
        contract::metadata::add_to_linker::<_, MetadataImport<'static>>(linker, |state| {
            MetadataImport {
                call: &state.call,
                batch: &state.batch_metadata,
            }
        })?;
    }
    if class.may_import("sparkplug") {
        contract::sparkplug::add_to_linker::<_, SparkplugImport<'static>>(linker, |state| {
            SparkplugImport {
                call: &state.call,
                payloads: &state.sparkplug,
            }
        })?;
    }
    Ok(())
}

/// Interface `types`, which has no functions.
struct EmptyTypesImport;

impl HasData for EmptyTypesImport {
    type Data<'a> = EmptyTypesImport;
}

impl contract::types::Host for EmptyTypesImport {}
