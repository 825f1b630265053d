//! Last accepted configuration, with which a broker with `--fallback-config` starts if the current one is invalid.
//!
//! The copy in the data directory has the values of the configuration file and the files that they refer to. The
//! environment and the command line are not part of it: they describe the current process, such as the ID of its pod.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::load::{LoadedConfig, load_leniently};
use crate::request::ConfigRequest;
use crate::snapshot::{ConfigSnapshot, FileCopies};

/// Name of the file in the data directory.
const FILE_NAME: &str = "accepted-config";

/// First line of the file, which names its format.
const FORMAT: &[u8] = b"dunlin accepted configuration 1\n";

/// Copy of the last configuration that the broker accepted, with its path in the data directory.
#[derive(PartialEq, Eq)]
pub struct AcceptedConfig {
    path: PathBuf,
    snapshot: ConfigSnapshot,
}

impl AcceptedConfig {
    /// Copies a configuration and the files that it refers to.
    pub fn capture(loaded: &LoadedConfig, data_dir: &Path) -> Self {
        AcceptedConfig {
            path: data_dir.join(FILE_NAME),
            snapshot: ConfigSnapshot::capture_file_values(loaded.local()),
        }
    }

    /// Reads the copy from the data directory that a configuration names, even if the configuration is invalid.
    ///
    /// # Errors
    /// There is no copy, or it cannot be read. The error names the file.
    pub fn find(request: &ConfigRequest) -> Result<Self, FallbackError> {
        Self::read(load_leniently(request).0.data_dir.join(FILE_NAME))
    }

    fn read(path: PathBuf) -> Result<Self, FallbackError> {
        let bytes = fs::read(&path).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => FallbackError::Missing(path.clone()),
            _ => FallbackError::Read(path.clone(), error),
        })?;
        let Some(snapshot) = bytes.strip_prefix(FORMAT) else {
            return Err(FallbackError::Format(path));
        };
        let snapshot = ConfigSnapshot(snapshot.to_vec());
        Ok(AcceptedConfig { path, snapshot })
    }

    /// Returns the path of the copy.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Writes the copy of the configuration, unless an identical one is already saved. Only its owner can read it,
    /// because it contains secrets.
    ///
    /// # Errors
    /// The data directory cannot be written.
    pub fn save(&self) -> io::Result<()> {
        if Self::read(self.path.clone()).is_ok_and(|saved| saved == *self) {
            return Ok(());
        }
        if let Some(data_dir) = self.path.parent() {
            dunlin_os::private::create_directories(data_dir)?;
        }
        dunlin_log::replace_file(&self.path, &[FORMAT, &self.snapshot.0].concat())
    }

    /// Loads the saved configuration, and applies the current environment and command line. Its file paths point to the
    /// in-memory files in `copies`.
    ///
    /// # Errors
    /// The copy is damaged, or is invalid together with the environment or the command line.
    pub fn load(
        &self,
        request: &ConfigRequest,
        copies: &mut FileCopies,
    ) -> Result<LoadedConfig, FallbackError> {
        let loaded = copies.load_with(&self.snapshot, request, &self.path);
        loaded.map_err(|error| FallbackError::Invalid(self.path.clone(), error))
    }
}

/// Reason why there is no accepted configuration to fall back to.
#[derive(Debug, thiserror::Error)]
pub enum FallbackError {
    #[error("{0} does not exist")]
    Missing(PathBuf),
    #[error("cannot read {0}: {1}")]
    Read(PathBuf, io::Error),
    #[error("{0} has an unknown format")]
    Format(PathBuf),
    #[error("cannot use {0}: {1}")]
    Invalid(PathBuf, io::Error),
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ByteSize, ConfigSource};

    #[test]
    fn format_1_is_read() {
        let directory = tempfile::tempdir().expect("a directory");
        let saved = concat!(
            "dunlin accepted configuration 1\n",
            r#"{"values":{"Table":[["limits",{"Table":[["packet_size",{"Text":"2 KiB"}]]}],"#,
            r#"["access",{"Table":[["acl_file",{"Text":"/gone/acl"}]]}]]},"files":[["/gone/acl",8]]}"#,
            "\ntopic a\n"
        );
        fs::write(directory.path().join(FILE_NAME), saved).expect("written");
        let data_dir = directory.path().display().to_string();
        let request = ConfigRequest {
            source: ConfigSource::Toml("/gone/dunlin.toml".into()),
            variables: vec![("DUNLIN__DATA_DIR".into(), data_dir.into())],
            ..ConfigRequest::default()
        };
        let mut copies = FileCopies::default();
        let accepted = AcceptedConfig::find(&request).expect("found");
        let config = accepted.load(&request, &mut copies).expect("valid").config;
        assert_eq!(config.limits.packet_size, ByteSize(2048));
        assert_eq!(config.data_dir, directory.path());
        let acl = config.access.acl_file.expect("configured");
        assert_eq!(fs::read_to_string(acl).expect("a copy"), "topic a\n");
    }
}
