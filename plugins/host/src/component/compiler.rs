//! Compiles each component once, however often and by whichever process of a node it is loaded.

use data_encoding::HEXLOWER;
use parking_lot::Mutex;
use tracing::{info, warn};
use wasmtime::{Engine, component::Component};

use crate::component::cache::{CodeCache, CodeInUse};

/// Size from which the compilation of a component takes long enough to be logged.
const LARGE_COMPONENT_BYTES: usize = 2 << 20;

/// Provides the machine code of components.
pub(crate) struct Compiler {
    cache: Option<CodeCache>,
    /// SHA-256 and code of the last component that could not be stored. A deployment loads its
    /// component at least twice: to check it, and to switch to it.
    unstored: Mutex<Option<([u8; 32], Component)>>,
}

/// Machine code of a component.
pub(crate) struct Code {
    pub(crate) component: Component,
    pub(crate) was_compiled: bool,
    /// `None` if the code is not in the cache.
    pub(crate) in_use: Option<CodeInUse>,
}

impl Compiler {
    pub(crate) fn new(cache: Option<CodeCache>) -> Self {
        Compiler {
            cache,
            unstored: Mutex::new(None),
        }
    }

    /// Returns the code of the component with this SHA-256. If another thread or process is
    /// compiling the component, waits for its result.
    ///
    /// # Errors
    /// If the component doesn't compile. A failure of the cache is only logged.
    pub(crate) fn load_or_compile(
        &self,
        engine: &Engine,
        sha256: &[u8; 32],
        bytes: &[u8],
    ) -> wasmtime::Result<Code> {
        let Some(cache) = &self.cache else {
            // Held during the compilation, so that other threads wait for its result.
            let mut unstored = self.unstored.lock();
            let code = reuse_or_compile(unstored.clone(), engine, sha256, bytes)?;
            *unstored = Some((*sha256, code.component.clone()));
            return Ok(code);
        };
        let entry = cache.entry(engine, sha256);
        if let Ok(Some(found)) = entry.load(engine) {
            return Ok(cached(found));
        }
        let _turn = entry.wait_for_turn();
        match entry.load(engine) {
            Ok(Some(found)) => return Ok(cached(found)),
            Ok(None) => {}
            Err(error) => {
                warn!(path = %entry.path().display(), error, "cannot load cached plugin code, compiling again");
            }
        }
        let unstored = self.unstored.lock().clone();
        let mut code = reuse_or_compile(unstored, engine, sha256, bytes)?;
        match entry.store(&code.component.serialize()?) {
            Ok(in_use) => {
                code.in_use = Some(in_use);
                self.unstored.lock().take_if(|(known, _)| known == sha256);
            }
            Err(error) => {
                warn!(path = %entry.path().display(), %error, "cannot update the cache of compiled plugin code, a start or failover has to compile the plugin again");
                *self.unstored.lock() = Some((*sha256, code.component.clone()));
            }
        }
        Ok(code)
    }
}

fn cached((component, in_use): (Component, CodeInUse)) -> Code {
    Code {
        component,
        was_compiled: false,
        in_use: Some(in_use),
    }
}

fn reuse_or_compile(
    unstored: Option<([u8; 32], Component)>,
    engine: &Engine,
    sha256: &[u8; 32],
    bytes: &[u8],
) -> wasmtime::Result<Code> {
    if let Some((known, component)) = unstored
        && known == *sha256
    {
        return Ok(Code {
            component,
            was_compiled: false,
            in_use: None,
        });
    }
    if bytes.len() >= LARGE_COMPONENT_BYTES {
        info!(
            sha256 = HEXLOWER.encode(sha256),
            bytes = bytes.len(),
            "compiling a large plugin, which can take a minute"
        );
    }
    Ok(Code {
        component: Component::from_binary(engine, bytes)?,
        was_compiled: true,
        in_use: None,
    })
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Barrier;
    use std::{fs, thread};

    use sha2::{Digest, Sha256};

    use super::*;

    fn with_cache(directory: &Path) -> Compiler {
        Compiler::new(Some(CodeCache::open(directory).expect("ours")))
    }

    /// Loads a component that exports `name`. Returns whether it was compiled.
    fn load(compiler: &Compiler, engine: &Engine, name: &str) -> bool {
        let text = format!(r#"(component (core module (func (export "{name}"))))"#);
        let bytes = wat::parse_str(text).expect("valid");
        let code = compiler.load_or_compile(engine, &Sha256::digest(&bytes).into(), &bytes);
        code.expect("it compiles").was_compiled
    }

    #[test]
    fn simultaneous_loads_of_several_hosts_compile_once() {
        let root = tempfile::tempdir().expect("a directory");
        let directory = root.path().join("cache");
        let engine = Engine::default();
        let compilers = [(); 4].map(|()| with_cache(&directory));
        let start = Barrier::new(compilers.len());
        let run = |compiler: &Compiler| {
            start.wait();
            load(compiler, &engine, "f")
        };
        let compiled = thread::scope(|scope| {
            let threads = compilers
                .each_ref()
                .map(|compiler| scope.spawn(move || run(compiler)));
            threads.map(|thread| thread.join().expect("no panic"))
        });
        assert_eq!(compiled.into_iter().filter(|was| *was).count(), 1);
        assert_eq!(fs::read_dir(&directory).expect("a directory").count(), 1);
    }

    #[test]
    fn without_a_cache_the_last_component_is_reused() {
        let compiler = Compiler::new(None);
        let engine = Engine::default();
        let compiled = ["a", "a", "b", "b"].map(|name| load(&compiler, &engine, name));
        assert_eq!(compiled, [true, false, true, false]);
    }

    #[test]
    fn code_that_could_not_be_stored_is_reused_and_stored_later() {
        let root = tempfile::tempdir().expect("a directory");
        let directory = root.path().join("cache");
        let engine = Engine::default();
        let compiler = with_cache(&directory);
        fs::remove_dir(&directory).expect("empty");
        assert!(load(&compiler, &engine, "f"));
        assert!(!load(&compiler, &engine, "f"));

        let other = with_cache(&directory);
        assert!(!load(&compiler, &engine, "f"));
        assert!(!load(&other, &engine, "f"));
    }
}
