//! Main loop of the broker: waits for signals, changed files and requests of the API.

use std::time::Duration;

use dunlin_admin::{Admin, ReloadReply, ReloadRequest, exchange_conditions};
use dunlin_bridge_runner::Bridges;
use dunlin_config::ConfigRequest;
use dunlin_data_dir::storage::clock;
use dunlin_process::signals::{SignalRequest, Signals};
use dunlin_router::Ticks;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};

use crate::broker::Broker;
use crate::error::Error;
use crate::file_watch::{FileWatch, until_valid};
use crate::housekeeping;
use crate::parent::Parent;
use crate::reload::{Trigger, apply_managed_settings, reload, reload_plugin};
use crate::shutdown::shut_down;

/// Time after which managed settings that could not be applied are tried again.
const SETTINGS_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// An event for the main loop of the broker.
enum Event {
    /// Reload the configuration.
    Reload(Trigger),
    /// Load the plugin with this name again.
    ReloadPlugin(String, ReloadReply),
    /// Apply the newest managed settings.
    SettingsChanged,
    /// Shut down the broker.
    Stop,
    /// Shut down the broker with this error, because this node was removed from its cluster.
    Removed(&'static str),
}

/// Runs the main loop until shutdown. Configuration files that have changed since `read` was recorded cause a reload. A
/// failover instance gets its configuration from `parent` instead.
///
/// # Errors
/// This node was removed from its cluster.
pub async fn run(
    mut broker: Broker,
    request: &ConfigRequest,
    read: &FileWatch,
    signals: &mut Signals,
    mut parent: Option<&mut Parent>,
) -> Result<(), Error> {
    spawn_housekeeping(&broker);
    if let Some(failover) = &broker.failover
        && let Some(tables) = parent.as_mut().and_then(|parent| parent.tables.take())
    {
        failover.use_tables_of_parent(tables);
    }
    let mut watch = FileWatch::new(&broker.loaded).with_baseline(read);
    let mut is_invalid = broker.admin.config.is_fallback();
    let failback_after = parent
        .as_ref()
        .map(|parent| Instant::now() + parent.start.min_run_time);
    let ticks = broker.admin.router.ticks().clone();
    let outcome = loop {
        let changed = config_changed(
            request,
            &mut watch,
            &ticks,
            is_invalid,
            parent.as_deref_mut(),
        );
        // Periodic tasks must notice both the start and the result of a reload or a shutdown.
        ticks.note_activity();
        let event = next_event(&mut broker, changed, signals, failback_after).await;
        ticks.note_activity();
        match event {
            Event::Reload(trigger) => {
                // New listeners only accept once this thread has yielded, and a hung disk can block the reading.
                tokio::task::yield_now().await;
                // Record the modification times before reading the files, so that a change during the read causes
                // another reload.
                let mut before = FileWatch::new(&broker.loaded);
                let wanted = match &mut parent {
                    Some(parent) => parent.config().map_err(Error::ParentConfig),
                    None => dunlin_config::load(request).map_err(Error::Config),
                };
                let was_valid = wanted.is_ok();
                if let Ok(wanted) = &wanted {
                    before = before.merge(FileWatch::new(wanted));
                }
                let is_accepted = tokio::select! {
                    is_accepted = reload(&mut broker, wanted, trigger) => is_accepted,
                    // Don't let a reload that waits for a bridge delay the shutdown.
                    () = signals.wait_for_stop() => break Ok(()),
                };
                watch = FileWatch::new(&broker.loaded).with_baseline(&before);
                if !is_accepted {
                    // Keep watching the files of the rejected configuration: one of them may be corrected.
                    watch = watch.merge(before);
                }
                is_invalid = !is_accepted && !was_valid;
            }
            Event::ReloadPlugin(name, reply) => tokio::select! {
                () = reload_plugin(&broker, &name, reply) => {}
                () = signals.wait_for_stop() => break Ok(()),
            },
            Event::SettingsChanged => {
                tokio::select! {
                    () = apply_managed_settings(&mut broker) => {}
                    () = signals.wait_for_stop() => break Ok(()),
                }
                watch = watch.merge(FileWatch::new(&broker.loaded));
            }
            Event::Stop => break Ok(()),
            Event::Removed(error) => break Err(Error::Removed(error)),
        }
    };
    shut_down(broker, signals).await;
    outcome
}

/// Waits until the configuration must be reloaded. `is_invalid` is set if the last configuration could not be loaded.
async fn config_changed(
    request: &ConfigRequest,
    watch: &mut FileWatch,
    ticks: &Ticks,
    is_invalid: bool,
    parent: Option<&mut Parent>,
) {
    match parent {
        Some(parent) => parent.config_changed().await,
        None => tokio::select! {
            () = watch.changed(ticks) => {}
            () = until_valid(request), if is_invalid => {}
        },
    }
}

/// Waits for the next event. Meanwhile, watches the memory use and publishes the `$SYS` topics, according to the
/// current configuration. A failover instance stops when its node is back, but not before `failback_after`.
async fn next_event(
    broker: &mut Broker,
    config_changed: impl Future<Output = ()>,
    signals: &mut Signals,
    failback_after: Option<Instant>,
) -> Event {
    let Admin {
        router,
        cluster,
        listeners,
        dispatch,
        bridges,
        catalog,
        ..
    } = &*broker.admin;
    let (config, restored) = (&broker.loaded.config, broker.restored_memory);
    // A failover instance gets the managed settings from its parent.
    let applies_settings = !broker.loaded.is_failover;
    let has_failed_reload = broker.admin.config.rejection().is_some();
    let topics = &mut broker.system_topics;
    let failback = async {
        cluster.wait_for_failback(router, failback_after?).await;
        tracing::info!("this failover instance is no longer needed, starting the failback");
        Some(())
    };
    tokio::select! {
        request = signals.next() => match request {
            SignalRequest::Reload => Event::Reload(Trigger::Signal),
            SignalRequest::Stop => Event::Stop,
        },
        () = config_changed => Event::Reload(Trigger::ChangedFile),
        () = catalog.settings.wait_for_change(), if applies_settings => Event::SettingsChanged,
        () = sleep(SETTINGS_RETRY_INTERVAL), if applies_settings && catalog.settings.is_pending() => Event::SettingsChanged,
        () = sleep(SETTINGS_RETRY_INTERVAL), if !applies_settings && has_failed_reload => Event::Reload(Trigger::Internal),
        error = cluster.wait_until_removed() => Event::Removed(error),
        Some(()) = failback => Event::Stop,
        Some(request) = broker.reloads.recv() => match request {
            ReloadRequest::Configuration(reply) => Event::Reload(Trigger::Request(reply)),
            ReloadRequest::Plugin(name, reply) => Event::ReloadPlugin(name, reply),
        },
        never = housekeeping::watch_memory(router, config, restored, dispatch) => match never {},
        () = Bridges::wait_for_restart(bridges) => Event::Reload(Trigger::Internal),
        never = Bridges::end_orphaned_sessions(bridges, &broker.loaded) => match never {},
        never = topics.run(router, config.sys.interval, listeners, dispatch) => match never {},
    }
}

/// Spawns the housekeeping tasks that run until the process exits, independent of reloads.
fn spawn_housekeeping(broker: &Broker) {
    let Admin {
        router,
        dispatch,
        storage,
        ..
    } = &*broker.admin;
    spawn_local(housekeeping::process_due_sessions(
        router.clone(),
        dispatch.clone(),
    ));
    spawn_local(exchange_conditions(
        broker.admin.clone(),
        broker.failover.clone(),
    ));
    spawn_local(housekeeping::expire_retained(router.clone()));
    spawn_local(housekeeping::report_clients_offline_after_crash(
        router.clone(),
        dispatch.clone(),
    ));
    let for_groups = dispatch.clone();
    spawn_local(async move { dunlin_router::balance_groups(&for_groups).await });
    spawn_local(housekeeping::summarize_incidents(dispatch.clone()));
    spawn_local(housekeeping::watch_disk_space(
        router.clone(),
        storage.clone(),
    ));
    spawn_local(clock::save(broker.clock, storage.clone()));
}
