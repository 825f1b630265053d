//! Checks the files with the managed users and the bans.

use std::io::ErrorKind;
use std::path::Path;

use dunlin_api::scrub::ScrubPass;

use crate::bans::file as bans;
use crate::managed_access::file;
use crate::protected_file::ProtectedFile;

/// Returns the files with the managed users and the bans in a data directory. The files may not exist.
pub fn files(data_dir: &Path) -> [ProtectedFile; 2] {
    [
        file::file_with_redundant_copy(&file::path(data_dir)),
        bans::file_with_redundant_copy(&bans::path(data_dir)),
    ]
}

/// Verifies the files with the managed users and the bans. The result lists a damaged file as repaired if its copy can
/// repair it, but the repair only happens if `heals` is set. Blocks on the disk.
pub fn verify_access_and_ban_files(data_dir: &Path, heals: bool) -> ScrubPass {
    let name = |path: &Path| path.file_name().unwrap_or_default().display().to_string();
    let mut checked = ScrubPass::default();
    for file in files(data_dir) {
        let verified = if heals { file.heal() } else { file.verify() };
        let file = name(&file.path);
        match verified {
            Ok(verified) => {
                checked.files += u64::from(verified.content.is_some());
                checked.bytes += verified.content.map_or(0, |content| content.len() as u64);
                checked
                    .repaired
                    .extend(verified.damaged.as_deref().map(name));
            }
            Err(error) if error.kind() == ErrorKind::InvalidData => checked.errors.push(format!(
                "{file}: {error}; delete {file}.copy, and restore {file} from a backup"
            )),
            Err(error) => checked.errors.push(format!("{file}: {error}")),
        }
    }
    checked
}
