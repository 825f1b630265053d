//! `access.json`, the file with the managed users, rules, queues and streams in the data directory.

use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use dunlin_auth::ManagedAccess;
use dunlin_config::{Config, InvalidConfig, LoadedConfig};
use dunlin_log::{Edits, FileReader, ProtectedFile, Verified};
use serde::{Deserialize, Serialize};

use super::document::Document;
use super::error::AccessError;
use crate::json_syntax::is_json;
use crate::uploads::Uploads;

/// Version of the file format.
const FORMAT: u32 = 1;
/// Format of a file with managed settings or bans. Older releases must refuse it, or they would start without them.
const FORMAT_WITH_SETTINGS_OR_BANS: u32 = 2;

#[derive(Deserialize, Serialize)]
struct Contents<D> {
    format: u32,
    document: D,
}

/// Returns the path of `access.json` in a data directory.
pub fn path(data_dir: &Path) -> PathBuf {
    data_dir.join("access.json")
}

/// Returns a handle for the `access.json` at `path` and its redundant copy.
pub fn file_with_redundant_copy(path: &Path) -> ProtectedFile {
    ProtectedFile::at(path).editable(Edits {
        is_well_formed: is_json,
        validate: |file| decode_from(file).map(drop),
        is_older: |file, copy| match (decode_from(file), decode_from(copy)) {
            (Ok(file), Ok(copy)) => {
                file.head.origin == copy.head.origin && file.version < copy.version
            }
            _ => false,
        },
    })
}

/// Reads the file or its copy, and changes neither. Returns an empty document if neither exists.
///
/// # Errors
/// The file cannot be read or is invalid.
pub fn read(path: &Path) -> io::Result<Document> {
    decode_if_present(file_with_redundant_copy(path).verify()?)
}

/// Reads `access.json` like [`read`], and also repairs the file or its copy if one is damaged.
pub(super) fn load(path: &Path) -> io::Result<Document> {
    decode_if_present(file_with_redundant_copy(path).load()?)
}

fn decode_if_present(content: Option<Verified>) -> io::Result<Document> {
    content.map_or_else(
        || Ok(Document::default()),
        |content| decode_from(content.reader()),
    )
}

fn decode_from(mut file: FileReader) -> io::Result<Document> {
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    decode(&bytes)
}

/// Parses the content of the file.
///
/// # Errors
/// The content is invalid, or has a newer format.
pub fn decode(bytes: &[u8]) -> io::Result<Document> {
    // The messages of the parser can quote values, which may be password hashes.
    let invalid =
        |error: serde_json::Error| invalid_data(format!("line {} is invalid", error.line()));
    let Contents::<serde::de::IgnoredAny> { format, .. } =
        serde_json::from_slice(bytes).map_err(invalid)?;
    if ![FORMAT, FORMAT_WITH_SETTINGS_OR_BANS].contains(&format) {
        let problem = format!("format {format} needs a newer version of Dunlin");
        return Err(invalid_data(problem));
    }
    let contents: Contents<Document> = serde_json::from_slice(bytes).map_err(invalid)?;
    Ok(contents.document)
}

/// Reads the users and rules for `dunlin check`. Returns no users and rules if the file cannot be opened, because the
/// command may run under another system user than the broker.
///
/// # Errors
/// The file is invalid.
pub fn check(config: &Config) -> Result<ManagedAccess, AccessError> {
    let path = path(&config.data_dir);
    // A node replaces an invalid file with the document of its cluster.
    let is_node = config.data_dir.join("cluster").is_dir();
    let compiled = match read(&path) {
        Ok(document) => document.check(),
        Err(error) if error.kind() == ErrorKind::InvalidData && !is_node => Err(error.into()),
        Err(_) => Ok(ManagedAccess::default()),
    };
    compiled.map_err(|error| AccessError::Check(path, error))
}

/// Adds the managed settings in the data directory to a configuration. Adds none if the file is unreadable, which opening
/// or [checking](check) it reports.
///
/// # Errors
/// The settings are invalid together with this configuration.
pub fn with_stored_settings(loaded: &LoadedConfig) -> Result<LoadedConfig, InvalidConfig> {
    let data_dir = &loaded.config.data_dir;
    let document = read(&path(data_dir)).unwrap_or_default();
    loaded.with_managed(
        &document.settings.current(),
        Uploads::new(data_dir).directory(),
    )
}

/// Replaces the file atomically. Only its owner can read it.
///
/// # Errors
/// The file cannot be written.
pub fn write(path: &Path, document: &Document) -> io::Result<()> {
    ProtectedFile::at(path)
        .write(|out| out.write_all(&encode(document)))
        .map(drop)
}

/// Returns the content of the file for a document.
pub fn encode(document: &Document) -> Vec<u8> {
    let format = if document.settings.is_empty() && document.bans.active.is_empty() {
        FORMAT
    } else {
        FORMAT_WITH_SETTINGS_OR_BANS
    };
    serde_json::to_vec_pretty(&Contents { format, document })
        .expect("strings and numbers are valid JSON")
}

/// Returns the content of the file without sign-ins, so that a restore cannot undo a sign-out.
pub fn encode_for_backup(document: &Document) -> Vec<u8> {
    let mut document = document.clone();
    document.sign_ins.0.clear();
    encode(&document)
}

fn invalid_data(problem: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, problem.into())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::super::document::tests::example;
    use super::*;

    const FORMAT_1: &str = concat!(
        r#"{"format":1,"document":{"version":3,"head":{"origin":"1f","requires_logins":true,"last_rule":2},"#,
        r#""users":{"ada":"HASH"},"rules":{"2":{"clients":"user","user":"ada","access":"read","topic":"a/#"}}}}"#
    );

    #[test]
    fn the_file_has_the_bytes_of_format_1() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = path(directory.path());
        assert!(read(&path).expect("no file") == Document::default());
        write(&path, &example()).expect("it is written");
        let text = fs::read_to_string(&path).expect("a file");
        assert_eq!(text.split_whitespace().collect::<String>(), FORMAT_1);
        assert!(read(&path).expect("a valid file") == example());
    }

    #[test]
    fn a_file_with_settings_has_format_2() {
        let settings = r#""settings":[{"version":1,"at":2,"by":"ci","changes":["x"],"settings":{"tenants":[{"name":"a"}]}}]"#;
        let start = FORMAT_1
            .strip_suffix("}}")
            .expect("two objects")
            .replace(r#""format":1"#, r#""format":2"#);
        let text = format!("{start},{settings}}}}}");
        let encoded = encode(&decode(text.as_bytes()).expect("a valid file"));
        assert_eq!(
            String::from_utf8_lossy(&encoded)
                .split_whitespace()
                .collect::<String>(),
            text
        );
    }

    #[test]
    fn invalid_and_newer_files_are_refused() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        for (text, expected) in [
            ("", "line 1 is invalid"),
            (r#"{"format":1,"document":"HASH"}"#, "line 1 is invalid"),
            (
                r#"{"format":3,"document":[]}"#,
                "format 3 needs a newer version of Dunlin",
            ),
        ] {
            fs::write(&file, text).expect("it is written");
            let error = read(file.path()).err().expect("an error");
            assert_eq!(error.to_string(), expected);
        }
    }

    #[test]
    fn an_older_file_is_damage_unless_its_copy_is_deleted() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = path(directory.path());
        let mut newer = example();
        newer.version += 1;
        newer.users = Document::default().users;
        write(&path, &newer).expect("it is written");
        fs::write(&path, FORMAT_1).expect("it is written");
        assert!(load(&path).expect("a copy") == newer);
        fs::rename(path.with_extension("json.damaged"), &path).expect("it was kept");
        fs::remove_file(path.with_extension("json.copy")).expect("a copy");
        assert!(load(&path).expect("a file") == example());
    }
}
