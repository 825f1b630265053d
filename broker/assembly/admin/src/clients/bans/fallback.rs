//! Keeps and exchanges changes of bans while the catalog cannot take them: without a majority, and on a full disk.

use std::io;
use std::time::Duration;

use dunlin_api::bans::{ALL, Bans, LIST};
use dunlin_managed::bans::record::from_record;
use tokio::time::timeout;

use crate::context::Admin;
use crate::peers::replies::NodeReply;
use crate::peers::request::NodeRequest;

/// Time for which a request waits for the disk.
const SAVE_TIMEOUT: Duration = Duration::from_secs(3);

/// Takes over the changes that other nodes have, and the catalog lacks.
pub async fn fetch_from_nodes(admin: &Admin) {
    let request = NodeRequest::from_this_node(LIST.request().with(ALL.name, true));
    let (replies, _) = request.send_to_all(&admin.cluster).await;
    for part in replies.iter().filter_map(NodeReply::parse::<Bans>) {
        // Convert the times with the other node's clock, so that a ban keeps its remaining time if the clocks differ.
        let mut clock = admin.router.read_clock();
        clock.system_ms = part.now_at.unwrap_or(clock.system_ms);
        for (target, mut ban) in part.bans.into_iter().filter_map(from_record) {
            ban.shift(-clock.system_clock_offset_ms());
            admin.bans.merge(target, &ban);
        }
    }
}

/// Writes the pending changes to `bans.json`.
///
/// # Errors
/// A warning for the operator, if the disk has failed, is full or is too slow.
pub async fn save_on_this_node(admin: &Admin) -> Result<(), String> {
    let saved = timeout(SAVE_TIMEOUT, admin.bans.save_file()).await;
    let saved = saved.map_err(io::Error::from).flatten();
    saved.map_err(|error| format!("The change applies, but a restart may lose it: cannot write bans.json in data_dir: {error}."))
}
