//! Fatal errors of the metadata log.

use std::io;

use dunlin_meta::{DecodeError, NodeInfo};

/// Advice in error messages for a node that has lost its identity, or all knowledge of the other members.
pub(crate) const REJOIN_ADVICE: &str = "restore the file, or let the other nodes take over this node's sessions, and \
     start it with an empty data_dir. Without cluster.secret, first run `dunlin cluster remove` and get a new token. If \
     there are no other nodes, delete only the directory `cluster` in data_dir";

/// Error after which the process must exit, because this node cannot follow the metadata log any
/// further.
#[derive(Debug, thiserror::Error)]
pub enum MetadataError {
    /// The disk failed, so new data is no longer durable.
    #[error("cannot write the metadata log: {0}")]
    Disk(#[from] io::Error),
    /// This version cannot decode data of a newer version.
    #[error("{0}")]
    Unreadable(Unreadable),
    /// The cluster's version is too old for this release, and nodes of the previous release still use it.
    #[error(
        "the cluster has version {version}, which this release can't serve, and {node} runs release 0.5.0: install \
         0.5.0 on this node and on all older ones, and remove the nodes that won't return. Then update again. Or stop \
         all nodes, and start them with this release"
    )]
    OldCluster {
        /// The cluster version.
        version: u16,
        /// Name of a node that runs the previous release.
        node: String,
    },
    /// This node has committed entries that the leader's log lacks.
    #[error(
        "the metadata log of this node has entries that the cluster's log lacks, because a majority of the nodes was \
         restored from older copies of their data directories: this node must discard its metadata log, and \
         fetches the cluster's log when it restarts"
    )]
    Diverged {
        /// Term of the leader.
        term: u64,
        /// The other members of the cluster, as far as this node knows them.
        others: Vec<NodeInfo>,
    },
}

/// Part of the metadata log that this version cannot decode.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "cannot read {part} of the metadata log ({}), which a newer version wrote. This node has version {}: update \
     it to the version of the other nodes{}, and restart it. Its data is kept",
    .cause.0,
    env!("CARGO_PKG_VERSION"),
    .others.iter().map(|other| format!(", {other}")).collect::<String>()
)]
pub struct Unreadable {
    /// Name of the unreadable part, such as "entry 17".
    pub part: String,
    /// Error that occurred while decoding.
    pub cause: DecodeError,
    /// Other nodes with their versions, such as "dunlin-1 (1.2.0)".
    pub others: Vec<String>,
}

/// Exit code after a disk error (`EX_IOERR`).
const DISK_ERROR_CODE: i32 = 74;
/// Exit code if this version or the data directory is too old for the cluster, so that a restart
/// does not help (`EX_CONFIG`).
const OUTDATED_CODE: i32 = 78;

impl MetadataError {
    /// Returns the exit code of the process.
    pub fn exit_code(&self) -> i32 {
        match self {
            MetadataError::Disk(_) => DISK_ERROR_CODE,
            MetadataError::Unreadable(_)
            | MetadataError::OldCluster { .. }
            | MetadataError::Diverged { .. } => OUTDATED_CODE,
        }
    }
}

impl From<MetadataError> for io::Error {
    fn from(error: MetadataError) -> Self {
        match error {
            MetadataError::Disk(error) => error,
            unreadable => io::Error::other(unreadable),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_names_the_required_version() {
        let error = MetadataError::Unreadable(Unreadable {
            part: "entry 17".into(),
            cause: DecodeError("unknown kind of Command"),
            others: vec!["dunlin-1 (9.0.0)".into()],
        });
        let (text, own) = (error.to_string(), env!("CARGO_PKG_VERSION"));
        for words in [
            "entry 17",
            "unknown kind of Command",
            &format!("this node has version {own}: update it").replacen('t', "T", 1),
            "dunlin-1 (9.0.0)",
            "Its data is kept",
        ] {
            assert!(text.contains(words), "{words}: {text}");
        }
        assert_ne!(error.exit_code(), 0);
    }
}
