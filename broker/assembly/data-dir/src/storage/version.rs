//! Records in the data directory which version of Dunlin wrote to it last.
//!
//! Each version reads the formats of all earlier versions, but not always those of later ones. If a store can't be
//! read, the recorded version tells the operator which version to start. The store works without this file.

use std::path::Path;
use std::{fs, io};

use dunlin_log::OpenError;
use dunlin_process::version;

const VERSION_FILE: &str = "version";
/// Maximum length in bytes of the recorded version.
const MAX_VERSION_BYTES: usize = 64;

/// Records that this version writes to the store.
pub fn record(data_dir: &Path) {
    let (path, new) = (data_dir.join(VERSION_FILE), data_dir.join("version.new"));
    if last_writer(data_dir).as_deref() == Some(version::TEXT) {
        return;
    }
    // The version file is not synced to disk. If a power failure leaves it empty, it is ignored.
    let written = fs::write(&new, format!("{}\n", version::TEXT));
    if let Err(error) = written.and_then(|()| fs::rename(new, &path)) {
        let file = path.display();
        tracing::debug!(%file, %error, "cannot record the version that writes to the store");
    }
}

/// Returns whether a store was opened in this directory before.
pub fn is_recorded(data_dir: &Path) -> bool {
    data_dir.join(VERSION_FILE).exists()
}

/// Explains why a store cannot be opened. If its format is too new, also names the version that wrote to it last.
pub fn explain(error: &OpenError, data_dir: &Path) -> String {
    let is_of_later_version = matches!(error, OpenError::Newer { .. } | OpenError::Refused { .. });
    let writer =
        last_writer(data_dir).filter(|writer| is_of_later_version && writer != version::TEXT);
    match writer {
        Some(writer) => format!(
            "{error}. Dunlin {writer} wrote to it last, and this is Dunlin {}",
            version::TEXT
        ),
        None => error.to_string(),
    }
}

/// Returns the version that wrote to the store last, if it is known.
fn last_writer(data_dir: &Path) -> Option<String> {
    let text = match fs::read_to_string(data_dir.join(VERSION_FILE)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            tracing::debug!(%error, "cannot read which version wrote the store");
            return None;
        }
        text => text.ok()?,
    };
    let text = text.trim();
    let is_version =
        text.starts_with(|it: char| it.is_ascii_digit()) && text.len() <= MAX_VERSION_BYTES;
    let is_printable = text.chars().all(|it| !it.is_control());
    (is_version && is_printable).then(|| text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_names_the_version_that_wrote_last() {
        let data = tempfile::tempdir().expect("a directory");
        let newer = || OpenError::Newer {
            file: "1.log".into(),
            version: 2,
        };
        let unknown = explain(&newer(), data.path());
        assert!(
            unknown.ends_with("start the newer program that wrote it"),
            "{unknown}"
        );
        record(data.path());
        assert_eq!(last_writer(data.path()).as_deref(), Some(version::TEXT));
        fs::write(data.path().join(VERSION_FILE), "0.9.0 (abc 2027-01-01)\n").expect("a file");
        let known = explain(&newer(), data.path());
        assert!(
            known.contains("Dunlin 0.9.0 (abc 2027-01-01) wrote to it last"),
            "{known}"
        );
        let missing = OpenError::Missing {
            file: "1.log".into(),
        };
        assert!(!explain(&missing, data.path()).contains("wrote to it last"));
        for nonsense in ["", "\n", "newest", "1\u{1b}[31m"] {
            fs::write(data.path().join(VERSION_FILE), nonsense).expect("a file");
            assert_eq!(last_writer(data.path()), None, "{nonsense:?}");
        }
    }
}
