//! Checks the files with the managed users and the bans.

use std::io::ErrorKind;
use std::path::Path;

use dunlin_api::scrub::ScrubPass;
use dunlin_log::ProtectedFile;

use crate::bans::file as bans;
use crate::managed_access::file;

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
    let mut checked = ScrubPass::default();
    for file in files(data_dir) {
        let verified = if heals { file.heal() } else { file.verify() };
        let name = file.name();
        match verified {
            Ok(None) => {}
            Ok(Some(verified)) => {
                checked.files += 1;
                checked.bytes += verified.fingerprint.bytes;
                checked.repaired.extend(file.damaged_name(&verified));
            }
            Err(error) if error.kind() == ErrorKind::InvalidData => checked.errors.push(format!(
                "{name}: {error}; delete {name}.copy, and restore {name} from a backup"
            )),
            Err(error) => checked.errors.push(format!("{name}: {error}")),
        }
    }
    checked
}
