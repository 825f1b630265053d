//! The earlier release with which this one must be compatible: this release can read its data directories, and nodes of
//! both releases can form a cluster.

use std::path::PathBuf;

use dunlin_testkit::binary;

/// The commit of the earlier release that compatibility tests use. `.ci/reference` builds its binary from the history.
/// After each release, set this to the commit of that release.
pub const REFERENCE: &str = "6606df2f";

/// Returns the path of the earlier release's binary. `DUNLIN_TEST_OLD` overrides it.
pub fn reference_binary() -> PathBuf {
    let binary = std::env::var_os("DUNLIN_TEST_OLD").map_or_else(built, PathBuf::from);
    let path = binary.display();
    assert!(
        binary.exists(),
        "{path}: no such binary; run .ci/reference, which builds it"
    );
    binary
}

fn built() -> PathBuf {
    let target = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/reference");
    PathBuf::from(target).join(REFERENCE).join("dunlin")
}

/// Returns the path of the tested binary. `DUNLIN_TEST_NEW` overrides it, for example with a release build.
pub fn current_binary() -> PathBuf {
    std::env::var_os("DUNLIN_TEST_NEW").map_or_else(|| binary().into(), PathBuf::from)
}
