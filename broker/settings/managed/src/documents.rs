//! Checks the files with the catalog and the bans.

use std::io::{self, ErrorKind};
use std::path::Path;

use dunlin_api::scrub::ScrubPass;
use dunlin_catalog::files::{CatalogFiles, FILE, LOG};
use dunlin_log::ProtectedFile;

use crate::bans::file as bans;
use crate::catalog::file as catalog;

/// Size of a file that exists, and the name of it or its copy if one is damaged.
type Checked = io::Result<Option<(u64, Option<String>)>>;

/// Verifies the files with the catalog and the bans. The result lists a damaged file as repaired if its copy can repair
/// it, but the repair only happens if `heals` is set. Blocks on the disk.
pub fn verify_access_and_ban_files(data_dir: &Path, heals: bool) -> ScrubPass {
    let mut pass = ScrubPass::default();
    let mut add = |name: &str, checked: Checked| match checked {
        Ok(None) => {}
        Ok(Some((bytes, damaged))) => {
            pass.files += 1;
            pass.bytes += bytes;
            pass.repaired.extend(damaged);
        }
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) if error.kind() == ErrorKind::InvalidData => {
            let fix = match name {
                LOG => format!("delete both, and restore {FILE} from a backup"),
                _ => format!(
                    "if this names a line or record, correct it in {name}; otherwise, delete {name}.copy, and restore {name} from a backup"
                ),
            };
            pass.errors.push(format!("{name}: {error}; {fix}"));
        }
        Err(error) => pass.errors.push(format!("{name}: {error}")),
    };
    match catalog::files(data_dir) {
        Ok(files) => {
            add(FILE, check_file(&files.file(), heals));
            add(LOG, check_log(&files, heals));
        }
        Err(error) => add(FILE, Err(error)),
    }
    let bans = bans::file_with_redundant_copy(&bans::path(data_dir));
    add(bans.name(), check_file(&bans, heals));
    pass
}

fn check_file(file: &ProtectedFile, heals: bool) -> Checked {
    let found = if heals { file.heal()? } else { file.verify()? };
    Ok(found.map(|found| (found.fingerprint.bytes, file.damaged_name(&found))))
}

fn check_log(files: &CatalogFiles, heals: bool) -> Checked {
    let log = files.log();
    let found = if heals { log.heal()? } else { log.verify()? };
    Ok(found.map(|found| (found.bytes, files.damaged_log_name(&found))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_advice_for_a_typo_is_to_correct_it() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join(FILE), "{,").unwrap();
        let errors = verify_access_and_ban_files(directory.path(), false).errors;
        let expected = "line 1 is invalid; if this names a line or record, correct it";
        assert!(errors[0].contains(expected), "{errors:?}");
    }
}
