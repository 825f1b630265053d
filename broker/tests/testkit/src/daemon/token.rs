//! Finds the admin token that a test broker has created.

use std::fs::{self, File};
use std::path::Path;

use dunlin_os::{lock, runtime_directory};

use super::Daemon;

/// Runtime directory of a broker that is root only in its own user namespace.
const OF_MAPPED_ROOT: &str = "/tmp/dunlin-0";

impl Daemon {
    /// Returns the admin token that the broker has created, or `None` if it has none.
    pub fn admin_token(&self) -> Option<String> {
        let kept = self.file("dunlin-data/admin-token");
        let mut name = self.admin?.to_string();
        if cfg!(windows) {
            name = name.replace(':', "_");
        }
        // With another data directory or none, only the runtime directory has the token.
        let mut directories = runtime_directory::searched();
        directories.push(OF_MAPPED_ROOT.into());
        let mut paths = vec![kept.clone()];
        for directory in directories {
            paths.push(directory.join(&name));
            // The broker takes this name if the first file is locked, as by this search.
            paths.push(directory.join(format!("{name}-2")));
        }
        // A starting broker accepts the kept token before it locks the file.
        let path = paths.iter().find(|path| is_locked(path)).unwrap_or(&kept);
        let token = fs::read_to_string(path).ok()?;
        Some(token.trim_end().to_owned())
    }

    /// Returns a header line with the admin token that the broker has created, or an empty string if it has none.
    pub fn authorization(&self) -> String {
        let token = self.admin_token();
        let header = token.map(|token| format!("Authorization: Bearer {token}\r\n"));
        header.unwrap_or_default()
    }
}

fn is_locked(path: &Path) -> bool {
    File::open(path).is_ok_and(|file| lock::is_locked(&file))
}
