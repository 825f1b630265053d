//! Checks of the stored files.

use crate::operation::Operation;
use crate::parameter::NODE;

pub const STATUS: Operation<(), Scrubs> = Operation::get(
    "get_scrub",
    "store/scrub",
    "Results of the scrub, and damaged files",
)
.parameters(&[NODE])
.on_all_nodes();

pub const START: Operation<(), Scrubs> = Operation::post(
    "start_scrub",
    "store/scrub",
    "Start to check and repair all stored files; done when `requested` is false",
)
.parameters(&[NODE])
.on_all_nodes();

responses! {
    /// State of the scrub on all nodes.
    pub struct Scrubs {
        /// One entry for each node and failover instance.
        pub nodes: Vec<NodeScrub>,
        /// Nodes that didn't respond, are starting, or run a release without scrubs.
        pub missing: Vec<String>,
    }

    /// State of the scrub on one node.
    pub struct NodeScrub {
        /// Name of the node.
        pub node: String,
        /// Whether a scrub that an operator has requested is not complete yet.
        pub requested: bool,
        /// Results so far of the running scrub.
        pub running: Option<ScrubPass>,
        /// Results of the last complete scrub since the node has started.
        pub last: Option<ScrubPass>,
        /// Files that are damaged now, relative to `data_dir`.
        pub damaged: Vec<String>,
        /// Nodes that a pending repair waits for, because they have a replica of the damaged data.
        pub waiting_for: Vec<String>,
    }

    /// Results of reading all files once.
    pub struct ScrubPass {
        /// Start, in milliseconds since 1970.
        pub started_at: u64,
        /// Number of checked files.
        pub files: u64,
        /// Number of checked bytes.
        pub bytes: u64,
        /// Files that were repaired or replaced, relative to `data_dir`.
        pub repaired: Vec<String>,
        /// Reasons why files could not be checked or repaired.
        pub errors: Vec<String>,
    }
}
