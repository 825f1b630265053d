//! Implements `dunlin cluster init`, which creates a cluster.

use dunlin_backup::PART_FILE;
use dunlin_config::Config;
use dunlin_node::JoinToken;
use dunlin_os::machine;
use dunlin_process::node_identity::directory;

use crate::error::CommandError;

/// Implements `dunlin cluster init`: creates a cluster in the data directory. Returns the instructions to print.
/// `start` is the command that starts the first node, and `nodes` the number of other nodes that may join with the
/// token.
///
/// # Errors
/// The data directory already belongs to a cluster, or cannot be written.
pub fn init(config: &Config, start: &str, nodes: u16) -> Result<String, CommandError> {
    let token = dunlin_node::bootstrap(&directory(config), nodes)?;
    Ok(instructions(config, start, &token, nodes))
}

/// Returns instructions to start the nodes of a new cluster. Scripts parse the token after `--token`.
pub fn instructions(config: &Config, start: &str, token: &JoinToken, nodes: u16) -> String {
    let others = match nodes {
        1 => "one other node".into(),
        _ => format!("{nodes} other nodes"),
    };
    let data = if config.data_dir.join(PART_FILE).exists() {
        "a restored part of the backup"
    } else {
        "an empty data directory"
    };
    let join = format!(
        "dunlin serve --join {}:{}",
        machine::hostname(),
        config.cluster.address.port()
    );
    format!(
        "Created a cluster in {}. Start its first node:\n\n  {start}\n\nWithin a day, {others} may join it with \
         {data} and this token:\n\n  DUNLIN__CLUSTER__TOKEN={token} {join}\n\nTo read the token \
         from a file, use --token-file FILE. `dunlin cluster token` creates a token for more nodes.\nOn a \
         machine without other users, you can also pass the token directly:\n\n  {join} --token {token}\n",
        config.data_dir.display(),
    )
}
