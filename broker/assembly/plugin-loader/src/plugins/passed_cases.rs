//! Record of the plugin versions that have passed their test cases.
//!
//! A case can fail later although nothing has changed, for example when its token has expired. That must not keep a broker
//! from starting.

use std::fs;
use std::path::{Path, PathBuf};

use data_encoding::HEXLOWER;
use dunlin_log::replace_file;
use dunlin_plugins::{KeySource, PluginSettings};
use parking_lot::Mutex;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::digest::file_digest;

/// Name of the file in the data directory. It has one fingerprint per line, the newest last.
const FILE: &str = "passed-cases";
/// Number of versions that the file keeps.
const MAX_VERSIONS: usize = 256;

/// Held while the file is changed, because a check and a reload can load plugins at the same time.
static WRITING: Mutex<()> = Mutex::new(());

/// Entry of one plugin version in the record, which may not exist yet.
pub(super) struct PassedCases {
    path: PathBuf,
    fingerprint: String,
}

impl PassedCases {
    /// Returns the entry for a plugin with its settings and cases, or `None` if it has no readable cases.
    pub fn of(settings: &PluginSettings, data_dir: &Path) -> Option<Self> {
        let cases = file_digest(settings.cases.as_ref()?)?;
        // A built-in plugin counts as the same version in the next release.
        let code = match settings.builtin {
            Some(builtin) => json!(builtin.name),
            None => json!(file_digest(&settings.path)?),
        };
        let key_sets = settings.key_sets.iter().map(|set| {
            let source = match &set.source {
                KeySource::Url(url) => json!(url),
                KeySource::File(path) => json!(path.to_string_lossy()),
                KeySource::Secret(secret) => json!(secret),
            };
            json!([set.name, source, set.issuers, set.audiences, set.algorithms])
        });
        let grants = &settings.grants;
        let limits = &settings.limits;
        // Records of earlier releases contain the default, and must stay valid.
        let memory_bytes = limits.memory_bytes.unwrap_or(16 << 20);
        let version = json!({
            "code": code,
            "cases": cases,
            "config": settings.config,
            "key_sets": Value::from_iter(key_sets),
            "grants": [grants.random, grants.crypto, grants.broker, grants.http, grants.tcp],
            "memory_bytes": memory_bytes,
            "deadline_seconds": limits.deadline.map(|deadline| deadline.as_secs_f64()),
            "on_failure": settings.on_failure as u8,
            "is_mapper": settings.is_mapper,
        });
        Some(PassedCases {
            path: data_dir.join(FILE),
            fingerprint: HEXLOWER.encode(&Sha256::digest(version.to_string())),
        })
    }

    /// Returns whether this version has passed its cases before.
    pub fn exists(&self) -> bool {
        self.read().lines().any(|line| line == self.fingerprint)
    }

    /// Records that this version has passed its cases.
    pub fn store(&self) {
        let _turn = WRITING.lock();
        let text = self.read();
        let mut versions: Vec<_> = text.lines().collect();
        if versions.contains(&self.fingerprint.as_str()) {
            return;
        }
        versions.push(&self.fingerprint);
        let newest = &versions[versions.len().saturating_sub(MAX_VERSIONS)..];
        if let Err(error) = replace_file(&self.path, (newest.join("\n") + "\n").as_bytes()) {
            tracing::warn!(path = %self.path.display(), %error, "cannot record that a plugin has passed its test cases, so it must pass them at the next start too");
        }
    }

    /// Reads the file. Without it, plugins have to pass their cases again.
    fn read(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.path).unwrap_or_default()).into_owned()
    }
}
