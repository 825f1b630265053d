//! Reports problems that involve several configuration keys or the file system.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use dunlin_os::directory::check_writable;

use super::diagnostic::Diagnostic;
use super::text_file::{describe_read_error, read_text};
use super::tree::Origin;

/// Whether the files named in a configuration must exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileChecks {
    /// Files must exist, because the broker will run on this machine.
    Required,
    /// Files need not exist, because the configuration may be for another machine.
    Skipped,
}

/// Collects the errors and warnings of checks. Adds the place where each questionable key was
/// written.
#[derive(Debug)]
pub struct Checker<'a> {
    origins: &'a BTreeMap<String, Origin>,
    files: FileChecks,
    /// Whether the configuration file is a mosquitto.conf, so that advice must name directives.
    pub is_mosquitto_conf: bool,
    /// Configuration errors found so far.
    pub errors: Vec<Diagnostic>,
    /// Warnings for the operator.
    pub warnings: Vec<Diagnostic>,
}

impl<'a> Checker<'a> {
    /// Creates a checker. `origins` maps keys to the places where they were written.
    pub fn new(origins: &'a BTreeMap<String, Origin>, files: FileChecks) -> Self {
        Checker {
            origins,
            files,
            is_mosquitto_conf: false,
            errors: Vec::new(),
            warnings: Vec::new(),
        }
    }

    /// Reports that the value of `key` is invalid.
    pub fn report_error(&mut self, key: &str, text: &str) {
        let error = self.diagnostic(key, text);
        self.errors.push(error);
    }

    /// Reports that the value of `key` is questionable.
    pub fn report_warning(&mut self, key: &str, text: &str) {
        let warning = self.diagnostic(key, text);
        self.warnings.push(warning);
    }

    /// Returns `directive` if a Mosquitto directive set `key`, or else `toml`, for advice in
    /// errors.
    pub fn choose_toml_or_mosquitto_advice<'t>(
        &self,
        key: &str,
        toml: &'t str,
        directive: &'t str,
    ) -> &'t str {
        match self.origin(key) {
            Origin::Directive { .. } => directive,
            _ => toml,
        }
    }

    /// Reports an error if the duration has fractions of a second.
    pub fn check_whole_seconds(&mut self, key: &str, duration: Duration) {
        if duration.subsec_nanos() != 0 {
            self.report_error(key, "must be in whole seconds");
        }
    }

    /// Returns whether the configuration sets a key, even if to its default.
    pub fn is_written(&self, key: &str) -> bool {
        self.origins.contains_key(key)
    }

    /// Returns whether the configuration is for this machine, so that checks may look at its files.
    pub fn checks_files(&self) -> bool {
        self.files == FileChecks::Required
    }

    /// Returns whether a file must exist, but doesn't.
    pub fn is_missing(&self, path: &Path) -> bool {
        self.files == FileChecks::Required && path.try_exists().is_ok_and(|exists| !exists)
    }

    /// Reports an error unless `path` is a readable file or `None`.
    pub fn check_file(&mut self, key: &str, path: Option<&Path>) {
        let Some(path) = path.filter(|_| self.files == FileChecks::Required) else {
            return;
        };
        let result = fs::File::open(path).and_then(|file| file.metadata());
        let text = match result {
            Ok(found) if found.is_dir() => "is a directory, not a file".into(),
            Ok(_) => return,
            Err(error) => describe_read_error(&error),
        };
        self.report_error(key, &format!("{}: {text}", path.display()));
    }

    /// Reports an error unless `path` is a readable file with text.
    pub fn check_text_file(&mut self, key: &str, path: &Path) {
        if self.checks_files()
            && let Err(error) = read_text(path)
        {
            self.report_error(key, &format!("{}: {error}", path.display()));
        }
    }

    /// Reports an error for each entry of the list `key` that is neither a directory nor a readable file.
    pub fn check_files_or_directories(&mut self, key: &str, paths: &[PathBuf]) {
        for (index, path) in paths.iter().enumerate() {
            if self.checks_files() && !path.is_dir() {
                self.check_file(&format!("{key}[{index}]"), Some(path));
            }
        }
    }

    /// Returns the reason if `file` cannot be created because its directory is missing and cannot
    /// be created either.
    pub fn creation_error(&self, file: &Path) -> Option<String> {
        let directory = file.parent()?;
        if directory.as_os_str().is_empty() || directory.is_dir() {
            None
        } else {
            self.reason_directory_is_unwritable(directory)
        }
    }

    /// Returns the reason if a directory can neither be written to nor created. Only checks
    /// permissions, without creating or locking anything, because a broker may be using the
    /// directory.
    pub fn reason_directory_is_unwritable(&self, path: &Path) -> Option<String> {
        if self.files == FileChecks::Skipped {
            return None;
        }
        let is_there = |path: &&Path| path.symlink_metadata().is_ok();
        // If no part of a relative path exists, the directory would be created in the working
        // directory.
        let nearest = path.ancestors().find(is_there).unwrap_or(Path::new("."));
        let shown = nearest.display();
        Some(match check_writable(nearest) {
            _ if !nearest.is_dir() => {
                format!("{shown} is not a directory; remove it or use another path")
            }
            Ok(()) => return None,
            Err(error) if error.kind() == ErrorKind::ReadOnlyFilesystem => {
                format!("{shown} is mounted read-only; remount it or use another path")
            }
            Err(error) => format!(
                "{shown} is not writable: {error}; change its owner to the user of dunlin, or use \
                 another path"
            ),
        })
    }

    fn diagnostic(&self, key: &str, text: &str) -> Diagnostic {
        Diagnostic {
            origin: self.origin(key),
            key: key.into(),
            text: text.into(),
        }
    }

    /// Returns the place where the configuration key, or else the innermost table around it, was
    /// written.
    pub fn origin(&self, key: &str) -> Origin {
        let mut around = key;
        loop {
            if let Some(origin) = self.origins.get(around) {
                return origin.clone();
            }
            match around.rfind(['.', '[']) {
                Some(end) => around = &around[..end],
                None => return Origin::Default,
            }
        }
    }
}
