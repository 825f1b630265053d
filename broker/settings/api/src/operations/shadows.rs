//! Results of shadow plugins, which run beside an active plugin without deciding.

use crate::operation::Operation;
use crate::parameter::NODE;

pub const LIST: Operation<(), Shadows> = Operation::get(
    "list_shadows",
    "plugins/shadows",
    "Requests that shadow plugins would treat differently",
)
.parameters(&[NODE])
.on_all_nodes();

/// Maximum number of listed differences of a shadow plugin, on a node and in a merged response.
pub const MAX_DIFFERENCES: usize = 500;

responses! {
    /// Shadow plugins, with the results of all nodes added up.
    pub struct Shadows {
        /// Shadow plugins, sorted by name.
        pub shadows: Vec<Shadow>,
        /// Nodes that didn't reply, are starting, or run a release without shadow plugins.
        pub missing: Vec<String>,
    }

    /// Comparison of a shadow plugin with the active plugin, since either of them was last loaded.
    pub struct Shadow {
        /// Name of the shadow plugin.
        pub name: String,
        /// Name of the active plugin.
        pub shadows: String,
        /// `auth` or `acl`.
        pub class: String,
        /// Nodes that run the shadow plugin.
        pub nodes: Vec<String> => concatenate,
        /// Earliest start of the comparison on a node, in milliseconds since 1970.
        pub since: u64 => min,
        /// Number of requests that were passed to both plugins.
        pub compared: u64 => sum,
        /// Number of compared requests with different outcomes.
        pub different: u64 => sum,
        /// Number of requests that were not compared, because the shadow plugin was too slow or a login had several steps.
        pub skipped: u64 => sum,
        /// Number of requests with different outcomes that `differences` has no room for.
        pub omitted: u64 => sum,
        /// Up to 500 differences, the most frequent first.
        pub differences: Vec<ShadowDifference> => concatenate,
    }

    /// Request that a shadow plugin would treat differently. Texts are cut off after 256 bytes.
    pub struct ShadowDifference {
        /// ID of the client.
        pub client_id: String,
        /// User name, unless the client is anonymous or its name may be a token.
        pub user: Option<String>,
        /// `connect`, `publish`, `subscribe` or `receive`.
        pub action: String,
        /// Topic or topic filter, without the prefix of the client's tenant. `null` for `connect`.
        pub topic: Option<String>,
        /// Outcome of the active plugin, such as `allow`, `deny`, `no decision`, `failure` or `allow (user ada)`.
        pub active: String,
        /// Outcome of the shadow plugin.
        pub shadow: String,
        /// Number of occurrences.
        pub count: u64 => sum,
        /// Latest occurrence, in milliseconds since 1970.
        pub at: u64 => max,
    }
}
