//! The order in which a node gets ready for clients.
//!
//! A node takes nothing from other nodes until it knows that it can serve, and serves no client without the users, rules and
//! settings of its cluster.

use std::rc::Rc;
use std::time::Duration;

use dunlin_catalog::CatalogStore;
use dunlin_config::managed::ManagedSettings;

use crate::client_gate::ClientGate;

/// Time in [`StartSteps::wait_until_ready`] after which a node lets operators remove lost nodes. All nodes may be waiting for
/// the store of one.
pub const LOST_NODES_DELAY: Duration = Duration::from_secs(5);

/// The steps of a start. [`start_node`] decides their order.
pub trait StartSteps {
    /// Compiled plugins and other loaded files of a configuration.
    type Prepared;
    type Error;

    /// Returns the managed settings that were loaded last.
    fn settings(&self) -> &ManagedSettings;

    /// Loads the configuration with the managed settings in the data directory, which may be outdated.
    async fn load_stored_settings(&mut self) -> Result<Self::Prepared, Self::Error>;

    /// Loads the configuration with the newest managed settings that the node knows.
    async fn load_newest_settings(&mut self) -> Result<Self::Prepared, Self::Error>;

    /// Waits until the current users and rules apply to all loaded sessions. The others get them when they are loaded.
    async fn wait_until_access_applied(&self);

    /// Compares the store with its copies on other nodes.
    async fn check_store(&mut self) -> Result<(), Self::Error>;

    /// Tells the cluster that the node is up, and lets it write to its checked store.
    fn announce_node_as_up(&mut self) -> Result<(), Self::Error>;

    /// Waits until the node has caught up with the metadata log, and has a lease.
    async fn wait_until_ready(&mut self) -> Result<(), Self::Error>;

    /// Waits for the nodes that have restored the other parts of a split backup.
    async fn wait_for_rest_of_backup(&mut self) -> Result<(), Self::Error>;

    /// Applies the tenants and limits of the configuration, and checks the restored sessions against the current users.
    fn apply(&mut self, prepared: &Self::Prepared);

    /// Starts to store the replicas that other nodes send.
    fn serve_replicas(&self);

    /// Starts bridges, queues and streams, and then opens the listeners.
    async fn open(&mut self, prepared: Self::Prepared) -> Result<(), Self::Error>;

    /// Starts to serve all other calls of other nodes, and to accept sessions that move to this node.
    fn serve_nodes(&self);
}

/// The state in which a node begins its start.
pub struct StartOptions<'a, E> {
    pub catalog: &'a Rc<CatalogStore>,
    /// Reason why the node has no stored catalog. It fails the start, unless the cluster has one.
    pub catalog_error: Option<E>,
    /// `None` if the broker belongs to no cluster.
    pub gate: Option<&'a ClientGate>,
    /// Whether the node stays down until its store is checked.
    pub checks_store: bool,
    /// Whether this process is a failover instance, which gets the managed settings from its parent.
    pub is_failover: bool,
}

/// Returns when the node serves clients and other nodes.
///
/// # Errors
/// A step has failed.
pub async fn start_node<S: StartSteps>(
    steps: &mut S,
    options: StartOptions<'_, S::Error>,
) -> Result<(), S::Error> {
    let catalog = options.catalog;
    let mut prepared = steps.load_stored_settings().await?;
    // Restored sessions need their read permissions before bridges and other nodes publish to them.
    steps.wait_until_access_applied().await;
    if options.checks_store {
        steps.check_store().await?;
        // While the node is down, an error doesn't keep others from taking over its sessions.
        use_newest_settings(steps, &options, &mut prepared).await?;
        steps.announce_node_as_up()?;
    }
    steps.wait_until_ready().await?;
    // Other nodes can only join when the cluster has this node's users and rules, which this call imports.
    catalog.catch_up();
    if catalog.current().version == 0
        && let Some(error) = options.catalog_error
    {
        return Err(error);
    }
    steps.wait_for_rest_of_backup().await?;
    use_newest_settings(steps, &options, &mut prepared).await?;
    catalog.settings.set_running(steps.settings().clone());
    steps.apply(&prepared);
    steps.wait_until_access_applied().await;
    // A new queue or stream on another node may need a replica here before it can take messages.
    steps.serve_replicas();
    steps.open(prepared).await?;
    if let Some(gate) = options.gate {
        gate.open(catalog.waiter());
    }
    steps.serve_nodes();
    Ok(())
}

/// Repeats the load until `prepared` has the newest managed settings, which can change meanwhile.
async fn use_newest_settings<S: StartSteps>(
    steps: &mut S,
    options: &StartOptions<'_, S::Error>,
    prepared: &mut S::Prepared,
) -> Result<(), S::Error> {
    while !options.is_failover && options.catalog.settings.wanted() != *steps.settings() {
        let newest = || options.catalog.current().newest_settings();
        let load = async || steps.load_newest_settings().await;
        *prepared = retry_if_replaced(newest, load).await?;
    }
    Ok(())
}

/// Returns the result of `load`, unless it is an error about settings that an operator has replaced during the load.
///
/// Any other error ends the start. A node that stayed up would refuse all clients, and keep its sessions from a failover.
async fn retry_if_replaced<R: PartialEq, T, E>(
    newest: impl Fn() -> R,
    mut load: impl AsyncFnMut() -> Result<T, E>,
) -> Result<T, E> {
    loop {
        let tried = newest();
        let loaded = load().await;
        if loaded.is_ok() || newest() == tried {
            return loaded;
        }
        // This also follows a rollback to the loaded settings, because the failed load may have changed the listeners.
        tracing::warn!(
            "cannot start with managed settings that have been replaced meanwhile, loading the newest ones"
        );
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::ready;

    use super::*;

    /// Loads version 1 of the settings. Each load is followed by another version, up to `last`.
    async fn load_during_changes(last: u64, valid: u64) -> Result<u64, u64> {
        let newest = Cell::new(1_u64);
        let load = || {
            let version = newest.replace(last.min(newest.get() + 1));
            ready(if version == valid {
                Ok(version)
            } else {
                Err(version)
            })
        };
        retry_if_replaced(|| newest.get(), load).await
    }

    #[tokio::test]
    async fn only_an_error_of_the_newest_settings_ends_the_start() {
        assert_eq!(load_during_changes(3, 3).await, Ok(3));
        assert_eq!(load_during_changes(3, 0).await, Err(3));
        assert_eq!(load_during_changes(1, 0).await, Err(1));
    }
}
