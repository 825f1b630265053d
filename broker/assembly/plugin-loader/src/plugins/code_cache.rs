//! Location of the compiled plugins, which all processes of a node share.

use std::path::{Path, PathBuf};

use dunlin_os::private;

/// Private file that the broker creates in its data directory.
const LOCK_FILE: &str = "lock";

/// Returns the directory in which a node keeps compiled plugins.
pub fn of_node(data_dir: &Path) -> PathBuf {
    data_dir.join("plugins")
}

/// Returns the cache of the node that runs a failover instance, because compiling a large plugin would delay its clients
/// by seconds. The data directory of the instance is two levels below that of its node.
pub fn of_failover_instance(data_dir: &Path) -> Option<PathBuf> {
    data_dir.ancestors().nth(2).map(of_node)
}

/// Returns the cache for a check of the configuration, which may run as another user. Only the broker's user may create
/// the cache, or the broker could never use it.
pub fn for_check(data_dir: &Path) -> Option<PathBuf> {
    let cache = of_node(data_dir);
    let is_user_of_broker = private::check(&data_dir.join(LOCK_FILE)).is_ok();
    (is_user_of_broker || cache.exists()).then_some(cache)
}

#[cfg(test)]
mod tests {
    use dunlin_log::Directory;

    use super::*;

    #[test]
    fn a_check_only_creates_the_cache_of_a_broker_of_its_user() {
        let root = tempfile::tempdir().expect("a directory");
        let data_dir = root.path();
        assert_eq!(for_check(data_dir), None);
        let _broker = Directory::open(data_dir).expect("ours");
        assert_eq!(for_check(data_dir), Some(of_node(data_dir)));
    }
}
