//! Reads PEM files.

use std::fs::DirEntry;
use std::io;
use std::path::{Path, PathBuf};

use dunlin_text::decode::{DecodeError, decode};
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::{Error, PemObject};

/// Reason why a PEM file cannot be used. The message continues a sentence that begins with the file's name.
#[derive(Debug, thiserror::Error)]
pub enum PemError {
    #[error("cannot be read: {0}")]
    Read(#[from] io::Error),
    #[error("is not text in PEM format: {0}")]
    NotText(#[from] DecodeError),
    #[error("was joined from files in UTF-16 and UTF-8; save each as UTF-8, and join them again")]
    MixedEncodings,
    #[error("contains no {0} in PEM format")]
    Missing(&'static str),
    #[error("is not PEM: {0}")]
    Malformed(Error),
    #[error("has a PEM section without its BEGIN or END line")]
    Incomplete,
    #[error(
        "is encrypted with a passphrase, which is not supported; decrypt it with: openssl pkey -in {0} -out NEW.key"
    )]
    Encrypted(PathBuf),
}

/// Maximum size of a PEM file. Some certificate revocation lists have 128 MiB.
const MAX_FILE_BYTES: u64 = 256 << 20;

/// The dashes of a `BEGIN` line in UTF-8, if they are read as UTF-16.
const MISREAD_DASHES: &str = "\u{2D2D}\u{2D2D}";

/// Reads all PEM sections of type `T` in a file, such as certificates. `kind` is the name of the type for error
/// messages.
///
/// # Errors
/// The file is unreadable or invalid, or has no such section. The message is phrased to follow the file name.
pub fn read_sections<T: PemObject>(path: &Path, kind: &'static str) -> Result<Vec<T>, PemError> {
    let found = parse_sections(&read(path)?)?;
    if found.is_empty() {
        return Err(PemError::Missing(kind));
    }
    Ok(found)
}

/// Parses all PEM sections of type `T` in the content of a file, which may have been joined from several.
///
/// The parser of rustls alone would silently skip each section whose `BEGIN` doesn't start a line.
///
/// # Errors
/// The bytes are not text, or a section of any type is incomplete or invalid. The message is phrased to follow the file
/// name.
pub fn parse_sections<T: PemObject>(bytes: &[u8]) -> Result<Vec<T>, PemError> {
    let text = decode(bytes)?;
    if text.contains(MISREAD_DASHES) {
        return Err(PemError::MixedEncodings);
    }
    let mut found = Vec::new();
    let mut section = String::new();
    for line in text.lines() {
        for line in repair_line(line).lines().map(str::trim) {
            let is_begin = line.starts_with("-----BEGIN ");
            let is_end = line.starts_with("-----END ");
            let is_open = !section.is_empty();
            if (is_begin && is_open) || (is_end && !is_open) {
                return Err(PemError::Incomplete);
            }
            if is_begin || is_open {
                section.push_str(line);
                section.push('\n');
            }
            if is_end {
                let parsed = T::pem_slice_iter(section.as_bytes()).next();
                found.extend(parsed.transpose().map_err(PemError::Malformed)?);
                section.clear();
            }
        }
    }
    if !section.is_empty() {
        return Err(PemError::Incomplete);
    }
    Ok(found)
}

/// Reads a private key.
///
/// # Errors
/// The file is unreadable or has no valid private key, or the key is encrypted. The message is phrased to follow the
/// file name.
pub fn read_private_key(path: &Path) -> Result<PrivateKeyDer<'static>, PemError> {
    let bytes = read(path)?;
    // Finds encrypted keys: matches "BEGIN ENCRYPTED PRIVATE KEY" and the older "Proc-Type: 4,ENCRYPTED".
    if decode(&bytes)?.contains("ENCRYPTED") {
        return Err(PemError::Encrypted(path.into()));
    }
    let keys: Vec<PrivateKeyDer<'static>> = parse_sections(&bytes)?;
    keys.into_iter()
        .next()
        .ok_or(PemError::Missing("private key"))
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
    Ok(dunlin_os::file::read(path, MAX_FILE_BYTES)?)
}

/// Removes what editors add to a line, and splits it where a file without a final line break was joined to the next.
fn repair_line(line: &str) -> String {
    // PEM is printable ASCII, so the other characters belong to no section.
    let line = line.replace(|character: char| !(' '..='~').contains(&character), "");
    if line.trim_start().starts_with("-----END ") {
        return line.replace("-----BEGIN ", "\n-----BEGIN ");
    }
    line
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::CertificateDer;

    use super::*;

    const FIRST: &str = "-----BEGIN CERTIFICATE-----\nAQ==\n-----END CERTIFICATE-----";
    const SECOND: &str = "-----BEGIN CERTIFICATE-----\nAg==\n-----END CERTIFICATE-----";

    /// Returns the joined contents of all certificates.
    fn contents(text: &[u8]) -> Result<Vec<u8>, PemError> {
        let found: Vec<CertificateDer<'static>> = parse_sections(text)?;
        Ok(found.iter().flat_map(|der| der.to_vec()).collect())
    }

    #[test]
    fn joined_files_lose_no_section() {
        for joint in [
            "\n",
            "",
            " ",
            "\n  ",
            "\r\n\u{FEFF}",
            "\u{FEFF}",
            "\n\u{1A}",
            "\nsubject=b\n",
        ] {
            let text = format!("\u{FEFF}{FIRST}{joint}{SECOND}");
            let little_endian = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big_endian = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [text.into_bytes(), little_endian, big_endian] {
                assert_eq!(contents(&bytes).unwrap(), [1, 2], "{joint:?}");
            }
        }
    }

    #[test]
    fn files_joined_from_different_encodings_are_errors() {
        let marked = format!("\u{FEFF}{FIRST}\n");
        let utf_16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for end in ["", "\n"] {
            let utf_8 = format!("{SECOND}{end}").into_bytes();
            for parts in [[&utf_16[..], &utf_8[..]], [&utf_8[..], &utf_16[..]]] {
                let error = contents(&parts.concat()).unwrap_err();
                assert!(error.to_string().contains("as UTF-8"), "{error}");
            }
        }
    }

    #[test]
    fn incomplete_sections_are_errors() {
        for text in [
            format!("-----BEGIN X509 CRL-----\nAQ==\n{SECOND}"),
            format!("{FIRST}\n-----BEGIN CERTIFICATE-----\nAg=="),
            format!("{FIRST}\ncomment{SECOND}"),
        ] {
            let result = contents(text.as_bytes());
            assert!(matches!(result, Err(PemError::Incomplete)), "{text}");
        }
    }

    #[test]
    fn comments_and_other_types_are_skipped() {
        let comment = format!("# {}", FIRST.replace('\n', "\n# "));
        let list = FIRST.replace("CERTIFICATE", "X509 CRL");
        let text = format!("{comment}\n{list}\n{SECOND}");
        assert_eq!(contents(text.as_bytes()).unwrap(), [2]);
    }
}
