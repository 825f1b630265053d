//! `wasi:random`. Its insecure interfaces return secure numbers, too.

use wasmtime::component::Linker;

use super::types::interface;
use crate::{fault::HostTrap, instance::state::InstanceState};

/// Maximum number of bytes per call. The host cannot interrupt a plugin while it generates them.
const MAX_BYTES: u64 = 64 << 10;

pub(super) fn define(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    for (name, prefix) in [
        ("random/random", "get-random"),
        ("random/insecure", "get-insecure-random"),
    ] {
        let mut random = interface(linker, name)?;
        random.func_wrap(&format!("{prefix}-bytes"), |_, (count,): (u64,)| {
            Ok((bytes(count)?,))
        })?;
        random.func_wrap(&format!("{prefix}-u64"), |_, (): ()| Ok((number()?,)))?;
    }
    let mut seed = interface(linker, "random/insecure-seed")?;
    seed.func_wrap("insecure-seed", |_, (): ()| Ok(((number()?, number()?),)))
}

fn bytes(count: u64) -> wasmtime::Result<Vec<u8>> {
    if count > MAX_BYTES {
        let message = "the plugin asked WASI for more than 65,536 random bytes at once";
        return Err(HostTrap::Forbidden(message).into());
    }
    let mut bytes = vec![0; count as usize];
    getrandom::fill(&mut bytes)?;
    Ok(bytes)
}

fn number() -> wasmtime::Result<u64> {
    Ok(getrandom::u64()?)
}
