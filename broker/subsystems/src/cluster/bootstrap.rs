//! Implements `dunlin cluster init` and `dunlin cluster recover`, which create clusters.

use dunlin_config::Config;
use dunlin_node::JoinToken;

use super::error::CommandError;
use super::identity::directory;
use crate::process::machine;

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

/// Implements `dunlin cluster recover`: creates a new cluster from one surviving node. Returns the instructions to
/// print. If `is_confirmed` is not set, only returns a description of the consequences.
///
/// # Errors
/// The data directory belongs to no cluster, or is in use.
pub fn recover(
    config: &Config,
    start: &str,
    is_confirmed: bool,
    nodes: u16,
) -> Result<String, CommandError> {
    let directory = directory(config);
    let others = dunlin_node::other_members(&directory)?;
    let names: Vec<_> = others.into_iter().map(|node| node.name).collect();
    if !is_confirmed {
        return Ok(format!(
            "The cluster would continue with this node only. These nodes could not rejoin it with their current \
             data: {}.\nTheir sessions and queues are lost unless they join again. Add --yes to continue.\n",
            names.join(", ")
        ));
    }
    let token = dunlin_node::recover(&directory, nodes)?;
    Ok(format!(
        "{}\nOther surviving nodes can join in the same way and keep their sessions: stop them, and delete the \
         directory `cluster` in their data directories first.\n",
        instructions(config, start, &token, nodes)
    ))
}

/// Returns instructions to start the nodes of a new cluster. Scripts parse the token after `--token`.
fn instructions(config: &Config, start: &str, token: &JoinToken, nodes: u16) -> String {
    let others = match nodes {
        1 => "one other node".into(),
        _ => format!("{nodes} other nodes"),
    };
    let join = format!(
        "dunlin serve --join {}:{}",
        machine::hostname(),
        config.cluster.address.port()
    );
    format!(
        "Created a cluster in {}. Start its first node:\n\n  {start}\n\nWithin a day, {others} may join it with \
         an empty data directory and this token:\n\n  DUNLIN__CLUSTER__TOKEN={token} {join}\n\nTo read the token \
         from a file, use --token-file FILE. `dunlin cluster token` creates a token for more nodes.\nOn a \
         machine without other users, you can also pass the token directly:\n\n  {join} --token {token}\n",
        config.data_dir.display(),
    )
}
