//! Reads files that belong to the configuration.

use std::collections::HashMap;
use std::env::VarError;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dunlin_auth::{describe_invisible, find_invisible};
use dunlin_text::decode::{DecodeError, UTF_8, decode, decode_verbatim};

use super::diagnostic::Diagnostic;
use super::tree::Origin;

/// Maximum size of a configuration file in bytes.
pub const FILE_BYTES_MAX: u64 = 1 << 20;

/// Reason why a text file cannot be read. The message does not contain the file's name.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("{}", describe_read_error(.0))]
    Io(#[from] io::Error),
    #[error(transparent)]
    NotText(#[from] DecodeError),
    #[error("is longer than {0} bytes; is it a configuration file?")]
    TooLong(u64),
}

/// Reason why a secret that the configuration refers to is not available.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    #[error("{0}: {1}")]
    File(PathBuf, ReadError),
    #[error("environment variable {0}: {1}; set it, or correct its name")]
    Variable(String, VarError),
    /// Error of a `from_file` or `from_env` reference, with the configuration key that contains the reference.
    #[error("{0}: {1}")]
    Key(String, Box<SecretError>),
}

/// Reads the text of a configuration file, in any form that [`decode`] accepts.
///
/// # Errors
/// The file cannot be read, is longer than [`FILE_BYTES_MAX`], or is not text.
pub fn read_text(path: &Path) -> Result<String, ReadError> {
    read_text_up_to(path, FILE_BYTES_MAX)
}

/// Reads a file like [`read_text`], but with another limit.
///
/// # Errors
/// The file cannot be read, is longer than `max_bytes`, or is not text.
pub fn read_text_up_to(path: &Path, max_bytes: u64) -> Result<String, ReadError> {
    Ok(decode(&read_bytes(path, max_bytes)?)?)
}

/// Returns a warning about the first invisible character in the text of a file.
pub(crate) fn invisible_character_warning(file: &Arc<Path>, text: &str) -> Option<Diagnostic> {
    let (line, text) = find_invisible(text)?;
    let origin = Origin::Line {
        file: file.clone(),
        line: line.try_into().unwrap_or(u32::MAX),
    };
    Some(Diagnostic::at(origin, text))
}

/// Extends each error with the name of an invisible character in its line, if there is one, because the line looks
/// correct to the user.
pub(crate) fn name_invisible_characters(errors: &mut [Diagnostic]) {
    let mut files: HashMap<Arc<Path>, Vec<Option<String>>> = HashMap::new();
    for error in errors {
        let (Origin::Line { file, line } | Origin::Directive { file, line, .. }) = &error.origin
        else {
            continue;
        };
        let hints = files.entry(file.clone()).or_insert_with(|| {
            // The configuration file was already read once for parsing. Read it again only if it is a regular file,
            // because a named pipe would block. If it can't be read, its errors get no hint about invisible characters.
            let text = file.is_file().then(|| read_text(file).ok()).flatten();
            text.unwrap_or_default()
                .lines()
                .map(describe_invisible)
                .collect()
        });
        if let Some(Some(hint)) = hints.get((*line as usize).wrapping_sub(1)) {
            error.text = format!("{}; {hint}", error.text);
        }
    }
}

/// Describes a syntax error in a JSON text, with the invisible character in its line, if any.
pub fn describe_json_error(text: &str, error: &serde_json::Error) -> String {
    let line = text.lines().nth(error.line().saturating_sub(1));
    match line.and_then(describe_invisible) {
        Some(hint) => format!("{error}; {hint}"),
        None => error.to_string(),
    }
}

fn read_bytes(path: &Path, max_bytes: u64) -> Result<Vec<u8>, ReadError> {
    dunlin_os::file::read(path, max_bytes).map_err(|error| match error.kind() {
        io::ErrorKind::FileTooLarge => ReadError::TooLong(max_bytes),
        _ => ReadError::Io(error),
    })
}

/// Describes why a file cannot be read. For common errors, also suggests a fix.
pub fn describe_read_error(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::NotFound => {
            "file not found; relative paths start at the working directory".into()
        }
        io::ErrorKind::PermissionDenied => {
            "permission denied; change the owner or mode of the file".into()
        }
        io::ErrorKind::IsADirectory => "is a directory, not a file".into(),
        _ => format!("cannot be read: {error}"),
    }
}

/// Reads a secret from a file, without trailing newlines. Line breaks within the secret stay as they are.
///
/// # Errors
/// The file cannot be read. The error suggests a fix.
pub fn read_secret_file(path: &Path) -> Result<String, SecretError> {
    let text =
        read_bytes(path, FILE_BYTES_MAX).and_then(|bytes| Ok(decode_verbatim(&bytes, UTF_8)?));
    let text = text.map_err(|error| SecretError::File(path.into(), error))?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}
