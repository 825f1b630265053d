//! Sources of keys: shared secrets, files and URLs.

use std::fs::{self, File};
use std::io;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use dunlin_text::decode::decode;
use parking_lot::Mutex;

use super::fetch::RemoteKeys;
use super::jwk::{self, MAX_SET_BYTES};
use super::key::{Key, KeySnapshot};
use super::pem;

/// Provides the current keys of a key set.
pub(super) enum KeyProvider {
    Fixed(Arc<KeySnapshot>),
    File(WatchedFile),
    Url(RemoteKeys),
}

impl KeyProvider {
    /// Returns the current keys, or the reason why there are none.
    pub(super) fn keys(&self) -> Result<Arc<KeySnapshot>, String> {
        match self {
            Self::Fixed(keys) => Ok(Arc::clone(keys)),
            Self::File(file) => Ok(file.keys()),
            Self::Url(fetched) => fetched.keys(),
        }
    }

    /// Returns the reason why the last fetch from a URL has failed.
    pub(super) fn fetch_failure(&self) -> Option<String> {
        match self {
            Self::Fixed(_) | Self::File(_) => None,
            Self::Url(fetched) => fetched.failure(),
        }
    }

    /// If the keys come from a URL, fetches them again unless this has just happened. Returns
    /// whether new keys may arrive soon.
    pub(super) fn request_refresh(&self) -> bool {
        match self {
            Self::Fixed(_) | Self::File(_) => false,
            Self::Url(fetched) => fetched.request_refresh(),
        }
    }
}

/// Key file that is reloaded when it changes.
pub(super) struct WatchedFile {
    path: PathBuf,
    /// The lock ensures that only one thread reloads the file. Otherwise, it is held only to
    /// compare fingerprints.
    state: Mutex<LoadedFile>,
}

struct LoadedFile {
    /// Fingerprint of the file when it was last read, successfully or not.
    fingerprint: Option<FileFingerprint>,
    keys: Arc<KeySnapshot>,
}

/// File metadata for detecting changes.
#[derive(Clone, Copy, PartialEq, Eq)]
struct FileFingerprint {
    modified: Option<SystemTime>,
    length: u64,
    id: dunlin_os::file::FileId,
}

impl WatchedFile {
    /// Reads a key file. Fails if it contains no keys.
    pub(super) fn open(path: &Path) -> Result<Self, String> {
        let fingerprint =
            fingerprint(path).map_err(|error| format!("{}: {error}", path.display()))?;
        let state = LoadedFile {
            fingerprint: Some(fingerprint),
            keys: Arc::new(KeySnapshot {
                generation: 0,
                keys: read(path)?,
            }),
        };
        Ok(Self {
            path: path.to_owned(),
            state: Mutex::new(state),
        })
    }

    /// Returns the keys and reloads the file if it has changed. If that fails, the previous keys
    /// stay in use.
    fn keys(&self) -> Arc<KeySnapshot> {
        let fingerprint = fingerprint(&self.path).ok();
        let mut state = self.state.lock();
        if state.fingerprint != fingerprint {
            state.fingerprint = fingerprint;
            match read(&self.path) {
                Ok(keys) => {
                    let generation = state.keys.generation + 1;
                    state.keys = Arc::new(KeySnapshot { generation, keys });
                    tracing::info!(path = %self.path.display(), "reloaded the file with the keys that verify tokens");
                }
                Err(error) => {
                    tracing::warn!(path = %self.path.display(), error, "cannot reload the keys that verify tokens, keeping the previous ones")
                }
            }
        }
        Arc::clone(&state.keys)
    }
}

fn fingerprint(path: &Path) -> io::Result<FileFingerprint> {
    let file = fs::metadata(path)?;
    Ok(FileFingerprint {
        modified: file.modified().ok(),
        length: file.len(),
        id: dunlin_os::file::id(path)?,
    })
}

/// Reads the keys in a JWK Set or PEM file.
fn read(path: &Path) -> Result<Vec<Key>, String> {
    let named = |error: String| format!("{}: {error}", path.display());
    let bytes = contents(path).map_err(|error| named(error.to_string()))?;
    let text = decode(&bytes).map_err(|error| named(error.to_string()))?;
    let keys = if text.trim_start().starts_with('{') {
        jwk::parse_set(text.as_bytes())
    } else {
        pem::parse(text.as_bytes())
    };
    keys.map_err(named)
}

fn contents(path: &Path) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    let mut bytes = Vec::new();
    let limit = MAX_SET_BYTES as u64 + 1;
    file.take(limit).read_to_end(&mut bytes)?;
    if bytes.len() > MAX_SET_BYTES {
        return Err(io::Error::other("more than 1 MiB"));
    }
    Ok(bytes)
}
