//! The limit of open files, which also limits the number of connections.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Number of files reserved for listeners, logs, the store and admin requests.
const RESERVED_FILES: u64 = 256;

/// Raises the soft limit of open files to the hard limit. Warns if the hard limit is too low for `limits.connections`.
pub fn raise_limit(connections: Option<u32>) {
    let limit = getrlimit(Resource::Nofile);
    let wanted = Rlimit {
        current: limit.maximum,
        maximum: limit.maximum,
    };
    if let Err(error) = setrlimit(Resource::Nofile, wanted) {
        tracing::warn!(%error, "cannot raise the limit of open files, which limits the number of connections");
    }
    let (Some(files), Some(connections)) = (getrlimit(Resource::Nofile).current, connections)
    else {
        return;
    };
    if files < u64::from(connections) + RESERVED_FILES {
        tracing::warn!(
            "limits.connections is {connections} and the broker needs {RESERVED_FILES} more files, but the process can open only \
             {files} files; raise LimitNOFILE or ulimit -n, or lower limits.connections"
        );
    }
}
