//! `wasi:io/streams`: an empty standard input, and output that goes to the log. No stream ever waits.

use std::time::Duration;

use wasmtime::{
    StoreContextMut,
    component::{Linker, LinkerInstance, Resource},
};

use super::types::{Absent, Pollable, Stdin, StreamError, interface, resource};
use crate::{
    fault::HostTrap,
    instance::{output::Stream, state::InstanceState},
};

/// Maximum number of bytes per write, as in WASI's definition of blocking writes. The host cannot
/// interrupt a plugin during a write.
const MAX_WRITE_BYTES: usize = 4_096;

type Input = Resource<Stdin>;
type Output = Resource<Stream>;

/// Result of an operation for the plugin, or a trap.
type Answer<T> = wasmtime::Result<(Result<T, StreamError>,)>;

pub(super) fn define(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    resource::<Absent>(&mut interface(linker, "io/error")?, "error")?;
    let mut streams = interface(linker, "io/streams")?;
    define_input(&mut streams)?;
    define_output(&mut streams)
}

fn define_input(streams: &mut LinkerInstance<'_, InstanceState>) -> wasmtime::Result<()> {
    let method = |name: &str| format!("[method]input-stream.{name}");
    resource::<Stdin>(streams, "input-stream")?;
    for name in ["read", "blocking-read"] {
        streams.func_wrap(&method(name), |_, _: (Input, u64)| closed::<Vec<u8>>())?;
    }
    for name in ["skip", "blocking-skip"] {
        streams.func_wrap(&method(name), |_, _: (Input, u64)| closed::<u64>())?;
    }
    streams.func_wrap(&method("subscribe"), |store, _: (Input,)| subscribe(store))
}

fn define_output(streams: &mut LinkerInstance<'_, InstanceState>) -> wasmtime::Result<()> {
    let method = |name: &str| format!("[method]output-stream.{name}");
    resource::<Stream>(streams, "output-stream")?;
    streams.func_wrap(&method("check-write"), |_, _: (Output,)| {
        success(MAX_WRITE_BYTES as u64)
    })?;
    for name in ["write", "blocking-write-and-flush"] {
        streams.func_wrap(&method(name), write)?;
    }
    // Runtimes flush after each part of a line, so a flush must not end the line.
    for name in ["flush", "blocking-flush"] {
        streams.func_wrap(&method(name), |_, _: (Output,)| success(()))?;
    }
    // Zeroes have no place in a log.
    for name in ["write-zeroes", "blocking-write-zeroes-and-flush"] {
        streams.func_wrap(&method(name), |_, _: (Output, u64)| success(()))?;
    }
    for name in ["splice", "blocking-splice"] {
        streams.func_wrap(&method(name), |_, _: (Output, Input, u64)| closed::<u64>())?;
    }
    streams.func_wrap(&method("subscribe"), |store, _: (Output,)| subscribe(store))
}

fn write(
    mut store: StoreContextMut<'_, InstanceState>,
    (handle, bytes): (Output, Vec<u8>),
) -> Answer<()> {
    if bytes.len() > MAX_WRITE_BYTES {
        let message = "the plugin wrote more than 4,096 bytes at once to a stream of WASI";
        return Err(HostTrap::Forbidden(message).into());
    }
    let state = store.data_mut();
    let stream = state.handles.get(&handle)?;
    state.output.write(&state.context, stream, &bytes);
    success(())
}

fn subscribe(
    mut store: StoreContextMut<'_, InstanceState>,
) -> wasmtime::Result<(Resource<Pollable>,)> {
    let ready_at = Duration::ZERO;
    Ok((store.data_mut().handles.open(Pollable { ready_at })?,))
}

fn success<T>(value: T) -> Answer<T> {
    Ok((Ok(value),))
}

fn closed<T>() -> Answer<T> {
    Ok((Err(StreamError::Closed),))
}
