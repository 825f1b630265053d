//! Types of the WASI interfaces, and their registration with the linker.
#![allow(
    unsafe_code,
    reason = "derived code; types are checked when a component is linked"
)]
#![allow(
    dead_code,
    reason = "a type must have all cases of its WIT definition, even unused ones"
)]

use std::time::Duration;

use wasmtime::component::{
    ComponentType, Lift, Linker, LinkerInstance, Lower, Resource, ResourceType,
};

use crate::instance::state::InstanceState;

/// Opens the definition of an interface, such as `io/poll`. The linker uses it for all versions 0.2.x.
pub(super) fn interface<'l>(
    linker: &'l mut Linker<InstanceState>,
    name: &str,
) -> wasmtime::Result<LinkerInstance<'l, InstanceState>> {
    linker.instance(&format!("wasi:{name}@0.2.0"))
}

/// Defines a resource whose values have the type `T`. Interfaces that only `use` the resource need no
/// definition.
pub(super) fn resource<T: 'static>(
    interface: &mut LinkerInstance<'_, InstanceState>,
    name: &str,
) -> wasmtime::Result<()> {
    interface.resource(name, ResourceType::host::<T>(), |mut store, index| {
        let handle = Resource::<T>::new_own(index);
        store.data_mut().handles.close(handle)
    })
}

/// Any resource that plugins never get, such as a file, a socket or a terminal.
pub(super) struct Absent;

/// Standard input, which is always at its end.
pub(super) struct Stdin;

/// Network in which nothing is permitted.
pub(super) struct Network;

/// Event for which a plugin can wait.
#[derive(Clone, Copy)]
pub(super) struct Pollable {
    /// Time of the monotonic clock from which the event is ready.
    pub(super) ready_at: Duration,
}

#[derive(ComponentType, Lower)]
#[component(record)]
pub(super) struct Datetime {
    pub(super) seconds: u64,
    pub(super) nanoseconds: u32,
}

#[derive(ComponentType, Lower)]
#[component(variant)]
pub(super) enum StreamError {
    #[component(name = "last-operation-failed")]
    LastOperationFailed(Resource<Absent>),
    #[component(name = "closed")]
    Closed,
}

#[derive(Clone, Copy, ComponentType, Lift)]
#[component(enum)]
#[repr(u8)]
pub(super) enum AddressFamily {
    #[component(name = "ipv4")]
    Ipv4,
    #[component(name = "ipv6")]
    Ipv6,
}

#[derive(Clone, Copy, ComponentType, Lower)]
#[component(enum)]
#[repr(u8)]
pub(super) enum SocketError {
    #[component(name = "unknown")]
    Unknown,
    #[component(name = "access-denied")]
    AccessDenied,
    #[component(name = "not-supported")]
    NotSupported,
    #[component(name = "invalid-argument")]
    InvalidArgument,
    #[component(name = "out-of-memory")]
    OutOfMemory,
    #[component(name = "timeout")]
    Timeout,
    #[component(name = "concurrency-conflict")]
    ConcurrencyConflict,
    #[component(name = "not-in-progress")]
    NotInProgress,
    #[component(name = "would-block")]
    WouldBlock,
    #[component(name = "invalid-state")]
    InvalidState,
    #[component(name = "new-socket-limit")]
    NewSocketLimit,
    #[component(name = "address-not-bindable")]
    AddressNotBindable,
    #[component(name = "address-in-use")]
    AddressInUse,
    #[component(name = "remote-unreachable")]
    RemoteUnreachable,
    #[component(name = "connection-refused")]
    ConnectionRefused,
    #[component(name = "connection-reset")]
    ConnectionReset,
    #[component(name = "connection-aborted")]
    ConnectionAborted,
    #[component(name = "datagram-too-large")]
    DatagramTooLarge,
    #[component(name = "name-unresolvable")]
    NameUnresolvable,
    #[component(name = "temporary-resolver-failure")]
    TemporaryResolverFailure,
    #[component(name = "permanent-resolver-failure")]
    PermanentResolverFailure,
}
