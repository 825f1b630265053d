//! Disk cache for compiled plugin code.
//!
//! wasmtime doesn't verify cached machine code, so only private files with a valid checksum are loaded. If others can
//! access the directory, it is made private, and the plugins are compiled again.

mod eviction;
mod turn;

use std::{
    fs::{self, File},
    hash::{Hash, Hasher},
    io::{self, Read, Write},
    path::{Path, PathBuf},
    time::Duration,
};

use data_encoding::HEXLOWER;
use dunlin_os::private::{self, REPAIR_ADVICE};
use sha2::{Digest, Sha256};
use tracing::warn;
use wasmtime::{Engine, component::Component};

pub(crate) use self::eviction::CodeInUse;
use self::turn::Turn;
use crate::{
    component::compiled::{self, TrustedCode},
    fault::error_chain,
};

/// Magic number at the start of each cache file. The last byte is the format version.
const MAGIC: &[u8; 8] = b"dunlin\x00\x01";
const CHECKSUM_BYTES: usize = 32;

/// Maximum number of bytes to read from a cache file.
const MAX_FILE_BYTES: u64 = 1 << 30;

/// Maximum time to wait for the compilation of another process, which may be suspended.
const TURN_TIMEOUT: Duration = Duration::from_secs(300);

/// Directory of compiled plugin code, accessible only to the broker's user (mode 0700).
///
/// File names consist of the component's SHA-256 and a hash of the compiler's version and settings.
/// Each file contains a checksum. Files that are damaged or accessible to other users are replaced
/// by a new compilation.
#[derive(Debug)]
pub(crate) struct CodeCache {
    directory: PathBuf,
}

/// Place of one component's code in a [`CodeCache`].
pub(crate) struct Entry<'c> {
    directory: &'c Path,
    path: PathBuf,
}

impl CodeCache {
    /// Opens the cache for compiled code, and creates the directory if it doesn't exist.
    ///
    /// # Errors
    /// If the directory cannot be created, or cannot be made private.
    pub(crate) fn open(directory: &Path) -> Result<Self, String> {
        let path_text = directory.display();
        match private::create_directory(directory) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(format!("{path_text}: cannot create directory: {error}")),
        }
        // `symlink_metadata` doesn't follow links, so a symbolic link is rejected as well.
        let metadata =
            fs::symlink_metadata(directory).map_err(|error| format!("{path_text}: {error}"))?;
        if !metadata.is_dir() {
            return Err(format!(
                "{path_text}: not a directory, but needed as cache for compiled plugins; remove it"
            ));
        }
        // Kubernetes gives a group access to all files of a volume. Such files are replaced when they are read.
        let is_private = private::check(directory).or_else(|error| {
            if has_only_cache_files(directory) {
                private::restrict_directory(directory)
            } else {
                Err(error)
            }
        });
        is_private.map_err(|error| {
            format!("{path_text}: cannot use directory as cache for compiled plugins: {error}; {REPAIR_ADVICE}")
        })?;
        Ok(CodeCache {
            directory: directory.into(),
        })
    }

    /// Returns the entry of the component with this SHA-256, which may have no code yet.
    pub(crate) fn entry(&self, engine: &Engine, sha256: &[u8; 32]) -> Entry<'_> {
        Entry {
            directory: &self.directory,
            path: self.directory.join(file_name(engine, sha256)),
        }
    }
}

impl Entry<'_> {
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Loads the stored code. Returns `None` if there is none.
    ///
    /// # Errors
    /// If the file is damaged, accessible to other users, or not made for this engine.
    pub(crate) fn load(&self, engine: &Engine) -> Result<Option<(Component, CodeInUse)>, String> {
        let Some((code, in_use)) = read(&self.path).map_err(|error| error.to_string())? else {
            return Ok(None);
        };
        let component = compiled::load(engine, &code).map_err(|error| error_chain(&error))?;
        Ok(Some((component, in_use)))
    }

    /// Waits until no other thread or process compiles the component, and makes others wait until
    /// the result is dropped. Logs a failure, which only risks a second compilation.
    pub(crate) fn wait_for_turn(&self) -> Option<Turn> {
        let path = self.path.with_extension("lock");
        match Turn::wait(path.clone(), TURN_TIMEOUT) {
            Ok(turn) => Some(turn),
            Err(error) => {
                warn!(path = %path.display(), %error, "cannot lock the cache of compiled plugin code, compiling without the lock");
                None
            }
        }
    }

    /// Stores compiled code in a temporary file and renames it, so that readers never see a partial
    /// file. Then deletes old files.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub(crate) fn store(&self, code: &[u8]) -> io::Result<CodeInUse> {
        let mut unique = [0; 8];
        getrandom::fill(&mut unique).map_err(io::Error::other)?;
        let temporary = self
            .directory
            .join(format!("{}.tmp", HEXLOWER.encode(&unique)));
        let written = write(&temporary, code)
            .and_then(|in_use| fs::rename(&temporary, &self.path).map(|()| in_use));
        if written.is_err() {
            // Ignores errors, because the temporary file may not exist.
            let _ = fs::remove_file(&temporary);
        }
        let in_use = written?;
        if let Err(error) = eviction::evict(self.directory) {
            warn!(path = %self.directory.display(), %error, "cannot delete old files in the cache of compiled plugin code, trying again at the next compilation");
        }
        Ok(in_use)
    }
}

/// Returns whether a directory is a cache, and not a place where the operator keeps other files.
fn has_only_cache_files(directory: &Path) -> bool {
    let is_cache_file = |entry: io::Result<fs::DirEntry>| {
        let name = entry
            .ok()
            .and_then(|entry| entry.file_name().into_string().ok());
        name.is_some_and(|name| {
            let name = name.trim_end_matches(".lock");
            let mut stem = name.trim_end_matches(".tmp").bytes();
            stem.len() >= 16 && stem.all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
        })
    };
    fs::read_dir(directory).is_ok_and(|mut entries| entries.all(is_cache_file))
}

/// Creates a cache file.
fn write(path: &Path, code: &[u8]) -> io::Result<CodeInUse> {
    let mut file = private::create_new(path)?;
    file.write_all(MAGIC)?;
    file.write_all(&Sha256::digest(code))?;
    file.write_all(code)?;
    CodeInUse::new(file)
}

/// Reads a cache file. Returns `None` if it doesn't exist.
///
/// # Errors
/// If the file is damaged or accessible to other users.
fn read(path: &Path) -> io::Result<Option<(TrustedCode, CodeInUse)>> {
    let mut file = match dunlin_os::file::open_without_following(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    private::check_file(&file)?;
    if metadata.len() > MAX_FILE_BYTES {
        return Err(io::Error::other("too large"));
    }
    let code = read_code(&mut file, metadata.len())?;
    Ok(Some((code, CodeInUse::new(file)?)))
}

/// Reads the compiled code from a cache file and verifies its checksum.
fn read_code(file: &mut File, file_bytes: u64) -> io::Result<TrustedCode> {
    let mut head = [0; MAGIC.len() + CHECKSUM_BYTES];
    file.read_exact(&mut head)?;
    // A growing buffer would need a multiple of the memory.
    let mut code = Vec::with_capacity(file_bytes as usize);
    file.take(MAX_FILE_BYTES).read_to_end(&mut code)?;
    let (magic, checksum) = head.split_at(MAGIC.len());
    if magic == MAGIC && checksum == Sha256::digest(&code).as_slice() {
        Ok(TrustedCode(code))
    } else {
        Err(io::Error::other("damaged"))
    }
}

fn file_name(engine: &Engine, sha256: &[u8; 32]) -> String {
    let mut hasher = Sha256Hasher(Sha256::new());
    engine.precompile_compatibility_hash().hash(&mut hasher);
    format!(
        "{}-{}",
        HEXLOWER.encode(sha256),
        HEXLOWER.encode(&hasher.0.finalize()[..16])
    )
}

/// Hasher whose results don't change between builds, unlike those of the standard library.
struct Sha256Hasher(Sha256);

impl Hasher for Sha256Hasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    fn finish(&self) -> u64 {
        let digest = self.0.clone().finalize();
        u64::from_le_bytes(std::array::from_fn(|at| digest[at]))
    }
}

#[cfg(test)]
mod tests;
