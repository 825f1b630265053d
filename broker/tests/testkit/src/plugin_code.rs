//! Machine code of the plugins in `plugins/dist`, shared by all tests so that each plugin is compiled once.
//!
//! A plugin host only accepts a cache directory of its own, so the files are linked or copied. It checks each file, and
//! compiles the plugin if the file is from another version of the compiler.

use std::fs::{self, DirBuilder};
use std::path::Path;

const SHARED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../target/plugin-code");
const CHECKSUMS: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../../plugins/dist/SHA256SUMS"
);

/// Creates the cache directory of a plugin host, with the code that other tests have compiled.
pub fn provide(cache: &Path) {
    // On Windows, only the host can create a directory that it accepts as private.
    if cfg!(unix) {
        add_missing(Path::new(SHARED), cache);
    }
}

/// Shares the code in the cache directory of a plugin host with later tests.
pub fn share(cache: &Path) {
    if cache.is_dir() {
        add_missing(cache, Path::new(SHARED));
    }
}

fn add_missing(from: &Path, to: &Path) {
    let mut directory = DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut directory, 0o700);
    directory.recursive(true).create(to).expect("a directory");
    let checksums = fs::read_to_string(CHECKSUMS).expect("plugins/dist/SHA256SUMS");
    for file in fs::read_dir(from).into_iter().flatten().flatten() {
        // The name of a file starts with the checksum of its component.
        let name = file.file_name().into_string().expect("a name in UTF-8");
        let checksum = name.split_once('-').map(|(checksum, _)| checksum);
        let is_included = checksum.is_some_and(|checksum| checksums.contains(checksum));
        let place = to.join(&name);
        if is_included && !place.exists() && fs::hard_link(file.path(), &place).is_err() {
            // Other tests must never see half of a file.
            let draft = tempfile::NamedTempFile::new_in(to).expect("a file");
            fs::copy(file.path(), &draft).expect("a copy");
            draft.persist(place).expect("a file");
        }
    }
}
