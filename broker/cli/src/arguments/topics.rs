//! Options of `dunlin topics`.

use clap::Args;

/// Options with which `dunlin topics` prints a list once, instead of a live view.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
pub struct TopicListOptions {
    /// List retained and recently used topics with their rates and latest values, then exit
    #[arg(long)]
    pub list: bool,
    /// List the topics that contain this text
    #[arg(long, value_name = "TEXT")]
    pub search: Option<String>,
    /// List one level of the topic tree: the first one, or the one below PREFIX
    #[arg(
        long,
        value_name = "PREFIX",
        num_args = 0..=1,
        default_missing_value = "",
        conflicts_with_all = ["filter", "search"]
    )]
    pub tree: Option<String>,
    /// List topics in this order; messages and bytes show the busiest topics first
    #[arg(long, value_parser = ["topic", "messages", "bytes"])]
    pub sort: Option<String>,
    /// List at most this number of topics [default: 100]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    pub limit: Option<u32>,
}
