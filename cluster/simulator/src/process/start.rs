//! The steps of a start in a simulated process, and the checks before a failback. Their order is that of the server.

use std::convert::Infallible;
use std::error::Error;
use std::future::pending;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_catalog::Catalog;
use dunlin_catalog::files::{CatalogFiles, Selection};
use dunlin_config::managed::ManagedSettings;
use dunlin_failover::{
    AfterCheck, CheckDepth, await_store_check, fail_back_unless_ready, unless_removed,
};
use dunlin_reconciler::{LOST_NODES_DELAY, ReadinessChecks, StartOptions, StartSteps, start_node};
use tokio::time::{Instant, sleep};

use super::broker::{Broker, Exit, Role, Stage};
use super::peers::serve_other_nodes;
use super::repair::check_store;
use super::{feeds, plugins, uploads};
use crate::bug::Bug;
use crate::machine::receiving::receive_replica;

/// Time for which a starting node looks for a node that has an uploaded file, as in the server.
const FETCH_TIMEOUT: Duration = Duration::from_secs(60);
const FETCH_INTERVAL: Duration = Duration::from_millis(250);

/// The way in which a process ends before it has started.
type Abort = io::Result<Exit>;

/// Returns when the process serves clients.
pub async fn start(broker: &Rc<Broker>) -> Result<(), Abort> {
    let mut steps = Steps {
        broker,
        settings: broker.catalog.settings.wanted(),
    };
    broker
        .access
        .clone()
        .follow(&broker.catalog, &broker.machine);
    broker.catalog.start_following();
    let options = StartOptions {
        catalog: &broker.catalog,
        catalog_error: None,
        gate: Some(&*broker.gate),
        checks_store: broker.stage.get() == Stage::CheckingStore,
        is_failover: broker.role != Role::Node,
    };
    start_node(&mut steps, options).await
}

struct Steps<'a> {
    broker: &'a Rc<Broker>,
    settings: ManagedSettings,
}

impl Steps<'_> {
    async fn load(&self, settings: &ManagedSettings) -> Result<u64, String> {
        self.broker.is_loading_plugins.set(true);
        let loaded = plugins::load(self.broker, settings).await;
        self.broker.is_loading_plugins.set(false);
        loaded
    }
}

impl StartSteps for Steps<'_> {
    /// The number of the plugin.
    type Prepared = u64;
    type Error = Abort;

    fn settings(&self) -> &ManagedSettings {
        &self.settings
    }

    async fn load_stored_settings(&mut self) -> Result<u64, Abort> {
        if self.broker.role != Role::Node {
            // A failover instance gets the settings that its parent runs.
            self.settings = self.broker.machine.running_settings.borrow().clone();
            return self.load(&self.settings).await.map_err(fail);
        }
        let loaded = self.load(&self.settings).await;
        if loaded.is_err() {
            // The cluster may have newer settings, or the missing file.
            self.settings = ManagedSettings::default();
        }
        Ok(loaded.unwrap_or(0))
    }

    async fn load_newest_settings(&mut self) -> Result<u64, Abort> {
        let deadline = Instant::now() + FETCH_TIMEOUT;
        self.broker.is_loading_plugins.set(true);
        loop {
            self.settings = self.broker.catalog.settings.wanted();
            match uploads::fetch(self.broker, &self.settings).await {
                Ok(()) => return self.load(&self.settings).await.map_err(fail),
                Err(error) if Instant::now() > deadline => return Err(fail(error)),
                Err(_) => sleep(FETCH_INTERVAL).await,
            }
        }
    }

    /// With few sessions, each change applies at once.
    async fn wait_until_access_applied(&self) {}

    async fn check_store(&mut self) -> Result<(), Abort> {
        let broker = self.broker;
        let check = check_store(broker, CheckDepth::End);
        match await_store_check(&broker.node, broker.role != Role::Node, check).await {
            Ok(AfterCheck::Continue) => Ok(()),
            Ok(AfterCheck::Restart) => Err(Ok(Exit::Restart(None))),
            Ok(AfterCheck::Removed | AfterCheck::Stopped) => Err(Ok(Exit::Stopped)),
            Err(error) => Err(Err(error)),
        }
    }

    fn announce_node_as_up(&mut self) -> Result<(), Abort> {
        self.broker.enter(Stage::Starting);
        self.broker.node.announce_node_as_up();
        Ok(())
    }

    async fn wait_until_ready(&mut self) -> Result<(), Abort> {
        let Broker { node, router, .. } = &**self.broker;
        let accept_removals = async {
            sleep(LOST_NODES_DELAY).await;
            self.broker.enter(Stage::Overdue);
            pending().await
        };
        let ready = async {
            tokio::select! {
                biased;
                ready = unless_removed(node, node.wait_until_ready()) => ready,
                never = accept_removals => never,
            }
        };
        let outcome = if self.broker.role == Role::Node {
            ready.await
        } else {
            fail_back_unless_ready(node, router, ready).await.flatten()
        };
        if self.broker.stage.get() == Stage::Overdue {
            self.broker.enter(Stage::Starting);
        }
        match outcome {
            Some(Ok(())) => Ok(()),
            Some(Err(_)) | None => Err(Ok(Exit::Stopped)),
        }
    }

    /// No run restores a backup in several parts.
    async fn wait_for_rest_of_backup(&mut self) -> Result<(), Abort> {
        Ok(())
    }

    fn apply(&mut self, plugin: &u64) {
        self.broker.use_plugin(*plugin, &self.settings);
        self.broker.access.review_restored_logins();
    }

    fn serve_replicas(&self) {
        serve_replicas(self.broker);
    }

    async fn open(&mut self, _: u64) -> Result<(), Abort> {
        feeds::start(self.broker).await;
        Ok(())
    }

    fn serve_nodes(&self) {
        serve_other_nodes(self.broker);
    }
}

impl ReadinessChecks for &Broker {
    type Error = Infallible;

    async fn is_log_current(&self) -> bool {
        self.node.view().await.is_some_and(|view| view.is_current)
    }

    async fn read_stored_catalog(&self) -> Result<Catalog, Box<dyn Error>> {
        let disk = self.machine.data.borrow().catalog.clone();
        Ok(CatalogFiles::new(Arc::new(disk)).read(Selection::WithoutUsers)?)
    }

    async fn check_settings(&self, settings: &ManagedSettings) -> Result<(), Box<dyn Error>> {
        if !self.has_bug(Bug::ReadinessNotChecked) {
            plugins::fetch_and_load(self, settings).await?;
        }
        // The failover instances of a copier get the settings that have passed the check.
        self.machine.running_settings.replace(settings.clone());
        Ok(())
    }

    async fn check_own_configuration(&self) -> Result<(), Infallible> {
        Ok(())
    }
}

fn serve_replicas(broker: &Broker) {
    let machine = broker.machine.clone();
    let node = broker.node.clone();
    let dispatcher = broker.node.dispatcher();
    dispatcher.replica.serve(async move |call, ()| {
        receive_replica(machine.clone(), node.clone(), call.into_stream(), None).await;
        Ok(())
    });
}

fn fail(error: String) -> Abort {
    tracing::error!(error, "cannot start with the managed settings");
    Ok(Exit::Failed)
}
