//! Refuses to change the partitions of a queue, stream, connector or webhook. New messages of a key would go to another
//! partition, and overtake the stored ones.

use dunlin_config::remote_systems::local_client_id;
use dunlin_config::{Config, QueueConfig, StreamConfig};
use dunlin_queues::Definition;
use dunlin_router::{Partitioning, Router};

/// Difference between the declared and the stored partitions.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{kind} {name} keeps {stored}, because a change to {declared} would reorder its messages: add a {kind} with \
     another name, and remove this one when its messages are no longer needed"
)]
pub struct PartitioningChange {
    /// Kind of the owner, such as `queue`.
    pub kind: &'static str,
    pub name: String,
    stored: Partitioning,
    declared: Partitioning,
}

/// Returns the changes that a configuration asks for, and that don't take effect.
pub fn refused_changes(config: &Config, router: &Router) -> Vec<PartitioningChange> {
    let queues = config.queues.iter().flat_map(QueueConfig::definition);
    let streams = config.streams.iter().flat_map(StreamConfig::definition);
    let feeds = queues
        .chain(streams)
        .filter_map(|feed| refused_change(&feed, router));
    let systems = config.remote_systems.iter().filter_map(|(_, system)| {
        let stored = router.stored_partitioning(&local_client_id(system.name()))?;
        compare(
            system.kind(),
            system.name(),
            stored,
            system.partitioning().ok()?,
        )
    });
    feeds.chain(systems).collect()
}

/// Returns the change that the definition of a queue or stream asks for, if there is one.
pub fn refused_change(feed: &Definition, router: &Router) -> Option<PartitioningChange> {
    let stored = router.stored_partitioning(&feed.id.client_id())?;
    compare(
        feed.id.kind().as_str(),
        feed.id.name(),
        stored,
        feed.partitioning.clone(),
    )
}

/// Checks a new configuration. A difference that the running one already has doesn't block other changes.
///
/// # Errors
/// The new configuration changes partitions.
pub fn check_reload(
    running: &Config,
    new: &Config,
    router: &Router,
) -> Result<(), PartitioningChange> {
    let known = refused_changes(running, router);
    let mut changes = refused_changes(new, router).into_iter();
    changes
        .find(|change| !known.contains(change))
        .map_or(Ok(()), Err)
}

fn compare(
    kind: &'static str,
    name: &str,
    stored: Partitioning,
    declared: Partitioning,
) -> Option<PartitioningChange> {
    (stored != declared).then(|| PartitioningChange {
        kind,
        name: name.into(),
        stored,
        declared,
    })
}
