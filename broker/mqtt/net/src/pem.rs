//! Reads PEM files.

use std::fs::{DirEntry, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::{Error, PemObject};

/// Reason why a PEM file cannot be used. The message continues a sentence that begins with the file's name.
#[derive(Debug, thiserror::Error)]
pub enum PemError {
    #[error("cannot be read: {0}")]
    Read(#[from] io::Error),
    #[error("contains no {0} in PEM format")]
    Missing(&'static str),
    #[error("is not PEM: {0}")]
    Malformed(Error),
    #[error(
        "is encrypted with a passphrase, which is not supported; decrypt it with: openssl pkey -in {0} -out NEW.key"
    )]
    Encrypted(PathBuf),
}

/// Number of bytes after which a PEM file is cut off. Some certificate revocation lists have 128 MiB.
const MAX_FILE_BYTES: u64 = 256 << 20;

/// Reads all PEM sections of type `T` in a file, such as certificates. `kind` is the name of the type for error
/// messages.
///
/// # Errors
/// The file is unreadable or invalid, or has no such section. The message is phrased to follow the file name.
pub fn read_sections<T: PemObject>(path: &Path, kind: &'static str) -> Result<Vec<T>, PemError> {
    let text = read(path)?;
    let found: Result<Vec<T>, _> = T::pem_slice_iter(without_byte_order_mark(&text)).collect();
    match found {
        Ok(found) if !found.is_empty() => Ok(found),
        Ok(_) => Err(PemError::Missing(kind)),
        Err(error) => Err(explain(error, kind)),
    }
}

/// Reads a private key.
///
/// # Errors
/// The file is unreadable or has no valid private key, or the key is encrypted. The message is phrased to follow the
/// file name.
pub fn read_private_key(path: &Path) -> Result<PrivateKeyDer<'static>, PemError> {
    let text = read(path)?;
    // Finds encrypted keys: matches "BEGIN ENCRYPTED PRIVATE KEY" and the older "Proc-Type: 4,ENCRYPTED".
    if text.windows(9).any(|word| word == b"ENCRYPTED") {
        return Err(PemError::Encrypted(path.into()));
    }
    PrivateKeyDer::from_pem_slice(without_byte_order_mark(&text))
        .map_err(|error| explain(error, "private key"))
}

/// Returns the `.pem` and `.crt` files in a directory, sorted by name. If `path` is not a directory, returns only
/// `path`.
///
/// # Errors
/// The directory cannot be read. The error message is phrased to follow the name of the directory.
pub fn certificate_files(path: &Path) -> Result<Vec<PathBuf>, PemError> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let entries = path.read_dir().and_then(Iterator::collect);
    let entries: Vec<DirEntry> = entries?;
    let mut files: Vec<_> = entries.iter().map(DirEntry::path).collect();
    files.retain(|file| {
        let kind = file.extension();
        kind.is_some_and(|kind| kind == "pem" || kind == "crt")
    });
    files.sort();
    Ok(files)
}

fn read(path: &Path) -> Result<Vec<u8>, PemError> {
    let mut text = Vec::new();
    File::open(path).and_then(|file| file.take(MAX_FILE_BYTES).read_to_end(&mut text))?;
    Ok(text)
}

/// Removes the byte order mark that Windows editors add, because it would hide the first PEM section.
fn without_byte_order_mark(text: &[u8]) -> &[u8] {
    text.trim_prefix(b"\xEF\xBB\xBF")
}

fn explain(error: Error, kind: &'static str) -> PemError {
    match error {
        Error::NoItemsFound => PemError::Missing(kind),
        error => PemError::Malformed(error),
    }
}
