//! `wasi:cli`: a process with standard streams, but without arguments, variables and terminals.

use wasmtime::component::{Linker, Resource};

use super::types::{Absent, Stdin, interface, resource};
use crate::{
    fault::HostTrap,
    instance::{output::Stream, state::InstanceState},
};

pub(super) fn define(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    let mut environment = interface(linker, "cli/environment")?;
    environment.func_wrap("get-environment", |_, (): ()| {
        Ok((Vec::<(String, String)>::new(),))
    })?;
    environment.func_wrap("get-arguments", |_, (): ()| Ok((Vec::<String>::new(),)))?;
    environment.func_wrap("initial-cwd", |_, (): ()| Ok((None::<String>,)))?;

    let mut exit = interface(linker, "cli/exit")?;
    exit.func_wrap("exit", |_, _: (Result<(), ()>,)| end_call())?;
    exit.func_wrap("exit-with-code", |_, _: (u8,)| end_call())?;

    interface(linker, "cli/stdin")?.func_wrap("get-stdin", |mut store, (): ()| {
        Ok((store.data_mut().handles.open(Stdin)?,))
    })?;
    for (name, stream) in [("stdout", Stream::Stdout), ("stderr", Stream::Stderr)] {
        let mut output = interface(linker, &format!("cli/{name}"))?;
        output.func_wrap(&format!("get-{name}"), move |mut store, (): ()| {
            Ok((store.data_mut().handles.open(stream)?,))
        })?;
    }

    for name in ["terminal-input", "terminal-output"] {
        resource::<Absent>(&mut interface(linker, &format!("cli/{name}"))?, name)?;
    }
    for name in ["terminal-stdin", "terminal-stdout", "terminal-stderr"] {
        let mut terminal = interface(linker, &format!("cli/{name}"))?;
        terminal.func_wrap(&format!("get-{name}"), |_, (): ()| {
            Ok((None::<Resource<Absent>>,))
        })?;
    }
    Ok(())
}

fn end_call() -> wasmtime::Result<()> {
    Err(HostTrap::Exit.into())
}
