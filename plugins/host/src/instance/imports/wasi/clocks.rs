//! `wasi:clocks`: the clocks of the import `clock`, and timers.

use std::time::Duration;

use dunlin_os::clock::monotonic;
use wasmtime::component::Linker;

use super::types::{Datetime, Pollable, interface};
use crate::instance::{imports::clock::unix_time, state::InstanceState};

/// Resolution that both clocks report. All supported systems have at least this one.
const RESOLUTION: Duration = Duration::from_micros(1);

pub(super) fn define(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    let mut wall = interface(linker, "clocks/wall-clock")?;
    wall.func_wrap("now", |_, (): ()| Ok((datetime(unix_time()),)))?;
    wall.func_wrap("resolution", |_, (): ()| Ok((datetime(RESOLUTION),)))?;

    let mut clock = interface(linker, "clocks/monotonic-clock")?;
    clock.func_wrap("now", |_, (): ()| Ok((monotonic().as_nanos() as u64,)))?;
    clock.func_wrap("resolution", |_, (): ()| {
        Ok((RESOLUTION.as_nanos() as u64,))
    })?;
    clock.func_wrap("subscribe-instant", |mut store, (nanoseconds,): (u64,)| {
        let ready_at = Duration::from_nanos(nanoseconds);
        Ok((store.data_mut().handles.open(Pollable { ready_at })?,))
    })?;
    clock.func_wrap("subscribe-duration", |mut store, (nanoseconds,): (u64,)| {
        let ready_at = monotonic() + Duration::from_nanos(nanoseconds);
        Ok((store.data_mut().handles.open(Pollable { ready_at })?,))
    })
}

fn datetime(time: Duration) -> Datetime {
    Datetime {
        seconds: time.as_secs(),
        nanoseconds: time.subsec_nanos(),
    }
}
