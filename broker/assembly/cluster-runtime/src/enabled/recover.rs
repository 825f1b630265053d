//! Implements `dunlin cluster recover`: after the permanent loss of a majority, a remaining node creates a new cluster.
//!
//! The old metadata log is not carried over, because each node registers its own sessions and subscriptions. The new
//! cluster has its own certificate authority and therefore rejects nodes of the old one.

use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use dunlin_backup::{BackupPart, Locations, Merge, MergeSummary, Source, Staging};
use dunlin_config::{Config, StoreKind};
use dunlin_log::{Directory, Disk, EndState};
use dunlin_node::StoreId;
use dunlin_process::node_identity::directory;
use dunlin_text::timestamps::unix_millis;

use super::bootstrap::instructions;
use super::remains::{self, StoreCopy};
use super::stores::locations;
use crate::error::CommandError;
use crate::view::Recovery;

/// Turns a stopped node into the first node of a new cluster, or prepares it to join one. The node keeps all sessions
/// that have a copy on this node or on one of the nodes in [`Recovery::from`]. Returns the text to print. `start` is
/// the command that starts the node.
///
/// # Errors
/// A data directory belongs to no cluster or to another one, is in use, or has a damaged store.
pub fn recover(config: &Config, start: &str, recovery: &Recovery) -> Result<String, CommandError> {
    let data = &config.data_dir;
    let (me, mut state) = dunlin_node::saved_state(&directory(config))?;
    let mut survivors = vec![(me, data.as_path())];
    for other in &recovery.from {
        let (node, known) = dunlin_node::saved_state(&other.join("cluster"))?;
        if known.cluster() != state.cluster() || survivors.iter().any(|(it, _)| *it == node) {
            return Err(CommandError::NoOtherMember(other.clone()));
        }
        survivors.push((node, other.as_path()));
        // The longest metadata log has the latest record of which copies are current.
        if known.last_applied() > state.last_applied() {
            state = known;
        }
    }
    for (_, path) in &survivors {
        dunlin_migrate::files::convert(&Directory::open(*path)?)?;
    }
    let staging = Staging::begin(data)?;
    let found = remains::find(&survivors, &state)?;
    let is_unknown = |name: &&String| found.iter().skip(1).all(|copy| copy.name != **name);
    if let Some(name) = recovery.without.iter().find(is_unknown) {
        return Err(CommandError::NoCopy(name.clone()));
    }
    let mut copies = Vec::new();
    for (position, copy) in found.into_iter().enumerate() {
        if (position == 0 || !recovery.without.contains(&copy.name))
            && copy.truncate_to_complete_log()?
        {
            copies.push(copy);
        }
    }
    let mut text = String::new();
    if !recovery.is_confirmed {
        let others = state.members().filter(|member| member.node.id != me);
        let names: Vec<_> = others.map(|member| &*member.node.name).collect();
        text += &format!(
            "This node would leave its cluster. These nodes could not form a cluster with it and their current \
             data: {}.\n",
            names.join(", ")
        );
    }
    text += &describe(&copies);
    for (id, _) in state.stores() {
        if copies.iter().all(|copy| copy.store != Some(id)) {
            let name = state
                .preferred_owner(id)
                .map_or("a removed node", |it| &it.node.name);
            text += &format!(
                "  {name}: left out; its sessions and retained messages are lost unless a node with a copy rejoins\n"
            );
        }
    }
    // Skip rewriting the store if this node creates the new cluster and has only its own store. The rewrite would only
    // remove the message queues for the old cluster's nodes, which such a node deletes by itself.
    let is_unchanged = !recovery.rejoins && matches!(&copies[..], [own] if own.directory == *data);
    if config.store == StoreKind::Disk && !is_unchanged {
        let target = recovery.is_confirmed.then(|| staging.path());
        let merged = merge(data, &copies, &locations(&state), target.as_deref())?;
        text += &format!(
            "Sessions: {}. Queued messages: {}. Retained messages: {}. Lost messages that were queued for other \
             stores or are damaged: {}.\n",
            merged.sessions,
            merged.queued,
            merged.retained,
            merged.undeliverable + merged.damaged
        );
    }
    if !recovery.is_confirmed {
        return Ok(text
            + "If other nodes have survived, stop them and name copies of their data directories with --from, so that \
               their sessions and the messages between the nodes are kept.\nAdd --yes to continue.\n");
    }
    let new_cluster = || dunlin_node::bootstrap(&staging.path().join("cluster"), recovery.nodes);
    let token = (!recovery.rejoins).then(new_cluster).transpose()?;
    if let Some(replaced) = staging.commit()? {
        let replaced = replaced.display();
        text += &format!(
            "The previous files are in {replaced}. Delete them when the cluster works.\n\n"
        );
    }
    Ok(match token {
        Some(token) => format!(
            "{text}{}\nNodes that were named with --from join with empty data directories. Other surviving nodes keep \
             their sessions if you stop them and run `dunlin cluster recover --rejoin` there before they join, but not \
             the messages that they have queued for this node. Start them before clients connect.\n",
            instructions(config, start, &token, recovery.nodes)
        ),
        None => {
            text + "This node belongs to no cluster now. Let it join the new one like a new node.\n"
        }
    })
}

fn describe(copies: &[StoreCopy]) -> String {
    let mut text = String::from("Sessions that stay on this node, by the node that had them:\n");
    for copy in copies {
        let state = match copy.end {
            EndState::Lost => "damaged, so it lacks the latest messages and sessions",
            _ if !copy.is_current => "outdated, so it lacks the latest messages and sessions",
            EndState::Unknown => {
                "without an end mark, so it may lack the latest messages and sessions"
            }
            EndState::Complete => "up to date",
        };
        text += &format!(
            "  {}: from {}, {state}\n",
            copy.name,
            copy.directory.display()
        );
    }
    text
}

/// Merges the surviving copies of session stores into a new store in the directory `target`. If `target` is `None`,
/// this is a dry run that only reads the copies and returns the summary.
fn merge(
    data: &Path,
    copies: &[StoreCopy],
    locations: &Locations,
    target: Option<&Path>,
) -> Result<MergeSummary, CommandError> {
    let mut sources = Vec::new();
    for copy in copies {
        // The data directory is already locked.
        let log = if copy.directory == data {
            Directory::open_unlocked(data)?
        } else {
            Directory::open(&copy.directory)?
        };
        sources.push(Source {
            store: copy.store.map_or(0, StoreId::get),
            name: copy.name.clone(),
            log: Box::new(log),
            log_at_begin: None,
            is_outdated: !copy.is_complete(),
        });
    }
    let merge = Merge {
        sources: &sources,
        locations,
        part: BackupPart::WHOLE,
        keeps_tombstones: true,
        now_ms: unix_millis(SystemTime::now()),
    };
    let target = target.map(Directory::open).transpose()?;
    let target = target.map(|directory| Arc::new(directory) as Arc<dyn Disk>);
    Ok(merge.run(target, &mut |_| ())?)
}
