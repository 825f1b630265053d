//! `wasi:io/poll`: waiting for timers, which is how plugins sleep.

use std::{
    thread,
    time::{Duration, Instant},
};

use dunlin_os::clock::monotonic;
use wasmtime::component::{Linker, Resource};

use super::types::{Pollable, interface, resource};
use crate::{
    fault::HostTrap,
    instance::{call::PluginCall, handles::MAX_HANDLES, state::InstanceState},
};

/// Longest sleep of an inline plugin that returns at once instead of failing the call. Go's runtime
/// sleeps for this time before it prints the message of a panic.
const MAX_SKIPPED_SLEEP: Duration = Duration::from_millis(1);

/// Interval at which a sleeping plugin notices that its call is cancelled.
const CANCELLATION_INTERVAL: Duration = Duration::from_millis(100);

type Handle = Resource<Pollable>;

pub(super) fn define(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    let mut io = interface(linker, "io/poll")?;
    resource::<Pollable>(&mut io, "pollable")?;
    io.func_wrap("[method]pollable.ready", |store, (handle,): (Handle,)| {
        let pollable = store.data().handles.get(&handle)?;
        Ok((pollable.ready_at <= monotonic(),))
    })?;
    io.func_wrap("[method]pollable.block", |store, (handle,): (Handle,)| {
        poll(store.data(), &[handle])?;
        Ok(())
    })?;
    io.func_wrap("poll", |store, (handles,): (Vec<Handle>,)| {
        Ok((poll(store.data(), &handles)?,))
    })
}

/// Waits for the first of some events, and returns the indexes of those that are ready.
fn poll(state: &InstanceState, handles: &[Handle]) -> wasmtime::Result<Vec<u32>> {
    if !(1..=MAX_HANDLES).contains(&handles.len()) {
        return Err(HostTrap::Forbidden("`poll` of WASI takes 1 to 1,024 pollables").into());
    }
    let mut times = Vec::with_capacity(handles.len());
    let mut first = Duration::MAX;
    for handle in handles {
        let ready_at = state.handles.get(handle)?.ready_at;
        first = first.min(ready_at);
        times.push(ready_at);
    }
    sleep(&state.call, first.saturating_sub(monotonic()))?;
    // The first event counts as ready even if the sleep was skipped.
    let now = monotonic().max(first);
    let ready = (0_u32..).zip(times).filter(|&(_, time)| time <= now);
    Ok(ready.map(|(index, _)| index).collect())
}

fn sleep(call: &PluginCall, duration: Duration) -> Result<(), HostTrap> {
    if duration.is_zero() {
        return Ok(());
    }
    if call.runs_on_calling_thread() {
        if duration <= MAX_SKIPPED_SLEEP {
            return Ok(());
        }
        return Err(HostTrap::Forbidden(
            "the plugin tried to sleep, which would delay other clients; only auth plugins and connectors may sleep",
        ));
    }
    let start = Instant::now();
    if duration >= call.deadline().saturating_duration_since(start) {
        return Err(HostTrap::Forbidden(
            "the plugin tried to sleep beyond its time limit; shorten the sleep, or raise limits.deadline",
        ));
    }
    while let Some(left) = duration.checked_sub(start.elapsed()) {
        thread::sleep(left.min(CANCELLATION_INTERVAL));
        call.check_deadline()?;
    }
    Ok(())
}
