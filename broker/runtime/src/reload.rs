//! Reloads the configuration on SIGHUP, on request of the API, and when one of its files or a managed setting changes.

use dunlin_admin::{Admin, ReloadError, ReloadReply, Reloaded};
use dunlin_config::managed::ManagedSettings;
use dunlin_config::wiring::configure_tenants;
use dunlin_config::{AcceptedConfig, LoadedConfig};
use dunlin_listeners::load_admin_tls;
use dunlin_managed::catalog::leftovers;
use dunlin_managed::feeds::wait_for_feeds;
use dunlin_os::blocking::in_background;
use dunlin_preflight::load_referenced_files;
use dunlin_process::logging::LogHandle;
use dunlin_reconciler::{ReviewCompletion, partitions};
use tokio::task::spawn_local;

use crate::broker::{Broker, READY_STATUS};
use crate::error::Error;
use crate::fallback;

/// Cause of a reload.
pub enum Trigger {
    /// Request of the API, whose sender gets the result.
    Request(ReloadReply),
    Signal,
    ChangedFile,
    /// The broker restarts a bridge, or repeats a failed reload.
    Internal,
}

/// Applies a new configuration, and sends the result to the requester, if there is one. If the configuration is invalid
/// or cannot be applied, the current one stays in effect. Returns whether the new configuration was accepted.
///
/// With many sessions, this returns before the new access rules have reached all of them, so that a later reload or a
/// shutdown needn't wait. The result is sent and logged once they have.
pub async fn reload(
    broker: &mut Broker,
    wanted: Result<LoadedConfig, Error>,
    trigger: Trigger,
) -> bool {
    broker.supervisor.notify_reloading();
    // Log rotation also sends SIGHUP, and needs the file to be reopened even if the reload fails.
    broker.log.iter().for_each(LogHandle::reopen);
    broker
        .failover
        .iter()
        .for_each(|failover| failover.reopen_logs());
    let accepted = wanted
        .as_ref()
        .ok()
        .and_then(|wanted| capture_for_fallback(broker, wanted));
    // Newer managed settings follow separately, so that their failure cannot block a revocation in a file.
    let settings = broker.loaded.managed.clone();
    let outcome = match wanted {
        Ok(local) => switch_to(broker, &local, &settings).await,
        Err(error) => Err(error),
    };
    let outcome = outcome.map_err(|error| error.to_string());
    if let Some(accepted) = accepted.filter(|_| outcome.is_ok()) {
        fallback::save(accepted).await;
    }
    if let Ok(reloaded) = &outcome {
        report(&broker.loaded, reloaded);
    }
    let review = broker.admin.listeners.borrow().access_change_completion();
    let error = outcome.as_ref().err();
    broker.admin.config.set_rejection(error.map(String::as_str));
    match &outcome {
        Ok(_) => broker.supervisor.notify_ready(READY_STATUS),
        Err(error) => {
            // Log one line for each problem of the configuration.
            for problem in error.lines() {
                tracing::error!("reload refused, keeping the current configuration: {problem}");
            }
            let status = format!("reload refused: {error}");
            broker.supervisor.notify_ready(&status);
        }
    }
    let is_accepted = outcome.is_ok();
    audit(broker, &trigger, outcome.as_ref().ok());
    finish(outcome, trigger, review);
    is_accepted
}

/// Applies the newest managed settings together with the last accepted configuration, so that an error in the
/// configuration file doesn't block them.
pub async fn apply_managed_settings(broker: &mut Broker) {
    let progress = broker.admin.catalog.settings.clone();
    let wanted = progress.wanted();
    let version = broker.admin.catalog.current().settings().version();
    let local = broker.loaded.local().clone();
    match switch_to(broker, &local, &wanted).await {
        Ok(_) => tracing::info!(version, "managed settings applied"),
        Err(error) => {
            let error = error.to_string();
            if progress.error().as_ref() != Some(&error) {
                tracing::error!(
                    version,
                    error,
                    "cannot apply the managed settings, retrying"
                );
            }
            progress.set_failed(&wanted, error);
        }
    }
}

/// Loads a marked plugin again. Replies when it applies to all sessions.
pub async fn reload_plugin(broker: &Broker, name: &str, reply: ReloadReply) {
    let outcome = replace_plugin(broker, name).await;
    let outcome = outcome.map(|()| Reloaded::default());
    let outcome = outcome.map_err(|error| ReloadError::Refused(error.to_string()));
    let review = broker.admin.listeners.borrow().access_change_completion();
    spawn_local(async move {
        review.wait().await;
        // Sending fails if the requester has disconnected.
        let _ = reply.send(outcome);
    });
}

/// Puts the files of one plugin into effect. Users, access rules, listeners, other plugins, and remote systems that
/// don't use the plugin stay as they were loaded.
async fn replace_plugin(broker: &Broker, name: &str) -> Result<(), Error> {
    let admin = &broker.admin;
    let config = &broker.loaded.config;
    let configure_instances = broker
        .failover
        .as_ref()
        .map(|failover| failover.stage_plugin(config, name));
    let load = {
        let running = admin.listeners.borrow().plugins().clone();
        let config = config.clone();
        let name = name.to_owned();
        move || running.load_one(&config, &name)
    };
    let plugins = in_background(load).await?;
    let starting = {
        let mut listeners = admin.listeners.borrow_mut();
        let change = dunlin_bridge_runner::prepare_for_plugin(
            name,
            config,
            &plugins,
            listeners.files(),
            listeners.generation() + 1,
            &admin.router,
        )?;
        listeners.replace_plugins(config, plugins)?;
        let mut bridges = admin.bridges.borrow_mut();
        bridges.apply_plugin(config, listeners.plugins(), change)
    };
    if let Some(configure) = configure_instances {
        configure();
    }
    admin.cluster.publish_plugin_digest(&broker.loaded, name);
    starting.wait_until_subscribed().await;
    Ok(())
}

/// Puts a configuration into effect, together with managed settings.
async fn switch_to(
    broker: &mut Broker,
    local: &LoadedConfig,
    settings: &ManagedSettings,
) -> Result<Reloaded, Error> {
    let admin = &broker.admin;
    if local.is_blank() && !broker.loaded.local().is_blank() {
        return Err(Error::BlankConfig(local.files[0].clone()));
    }
    let loaded = admin
        .add_managed_settings(local, settings)
        .await
        .map_err(Error::ManagedSettings)?;
    let configure_instances = broker
        .failover
        .as_ref()
        .map(|failover| failover.stage_config(&loaded));
    let reloaded = apply(&loaded, &broker.loaded, admin, configure_instances).await?;
    if let Some(log) = &broker.log {
        log.set_level(loaded.config.logging.level);
    }
    admin.catalog.settings.set_running(loaded.managed.clone());
    admin.cluster.publish_file_digests(&loaded);
    // Log repeated incidents again, so that operators see whether the change fixed them.
    admin.dispatch.borrow().counters().incidents().reset();
    broker.loaded = loaded;
    Ok(reloaded)
}

/// Adds a reload to the audit trail, unless it has the entry of a request. `reloaded` is `None` if it was refused.
fn audit(broker: &Broker, trigger: &Trigger, reloaded: Option<&Reloaded>) {
    let has_changes = reloaded.is_some_and(|reloaded| {
        [&reloaded.live, &reloaded.restart, &reloaded.plugins]
            .iter()
            .any(|changes| !changes.is_empty())
    });
    let cause = match trigger {
        // The node of a failover instance records the same reload.
        _ if broker.loaded.is_failover => return,
        Trigger::Signal => "signal",
        Trigger::ChangedFile => "changed file",
        Trigger::Internal if has_changes => "changed file",
        Trigger::Internal | Trigger::Request(_) => return,
    };
    let changes = reloaded.map(Reloaded::summary);
    broker.admin.audit.record_reload(cause, changes.as_deref());
}

/// Logs and sends the result of a reload. For an accepted reload, first waits until the new access rules apply to all
/// sessions.
fn finish(outcome: Result<Reloaded, String>, trigger: Trigger, review: ReviewCompletion) {
    let is_accepted = outcome.is_ok();
    let announce = move || {
        if is_accepted {
            tracing::info!("configuration reloaded");
        }
        if let Trigger::Request(reply) = trigger {
            // Sending fails if the requester has disconnected.
            let _ = reply.send(outcome.map_err(ReloadError::Refused));
        }
    };
    if is_accepted && !review.is_complete() {
        spawn_local(async move {
            review.wait().await;
            announce();
        });
    } else {
        announce();
    }
}

/// With `--fallback-config`, takes an in-memory snapshot of a reloaded configuration. The caller saves it, so that the
/// next start can use it if the configuration files are invalid then.
fn capture_for_fallback(broker: &Broker, wanted: &LoadedConfig) -> Option<AcceptedConfig> {
    let is_needed = broker.admin.config.request.allows_fallback && !wanted.is_failover;
    // The data directory of the new configuration is only used after a restart.
    let data_dir = &broker.admin.config.running().at_start.config.data_dir;
    is_needed.then(|| AcceptedConfig::capture(wanted, data_dir))
}

async fn apply(
    loaded: &LoadedConfig,
    current: &LoadedConfig,
    admin: &Admin,
    configure_instances: Option<impl FnOnce()>,
) -> Result<Reloaded, Error> {
    let (listeners, bridges) = (&admin.listeners, &admin.bridges);
    let config = &loaded.config;
    partitions::check_reload(&current.config, config, &admin.router)?;
    let admin_tls = load_admin_tls(config)?;
    let (plugins, files) = load_referenced_files(config, listeners).await?;
    let reloaded = Reloaded::new(
        &admin.config.running(),
        &loaded.local().config,
        [listeners.borrow().plugins(), &plugins],
    );
    let (prepared, staged) = {
        let listeners = listeners.borrow();
        let prepared = dunlin_bridge_runner::prepare(
            config,
            &plugins,
            &files,
            listeners.generation() + 1,
            Some(&admin.router),
        )?;
        let staged = listeners.prepare_listeners(config, &plugins, &files)?;
        (prepared, staged)
    };
    let closing = listeners.borrow_mut().release_ports(&staged);
    for closed in closing {
        // Ignore the result, which only says that the task was cancelled.
        let _ = closed.await;
    }
    let starting = {
        let mut listeners = listeners.borrow_mut();
        let deleted = listeners.deleted_users(&files);
        listeners.apply(config, staged, plugins, files)?;
        listeners.plugins().set_limits(config);
        if !deleted.is_empty() && !loaded.is_failover {
            // A cluster without a majority must not delay the reload.
            spawn_local(leftovers::clean_up(
                admin.catalog.clone(),
                listeners.policies(),
                deleted,
            ));
        }
        listeners.log_anonymous(config);
        let mut bridges = bridges.borrow_mut();
        bridges.apply(config, listeners.plugins(), prepared)
    };
    // Apply the tenants and the admin API's tokens and TLS settings now. They control access, so they must not wait for
    // the bridges to subscribe, which can take seconds.
    configure_tenants(&admin.router, config);
    admin.set_configuration(loaded);
    admin.tls.set(admin_tls);
    if let Some(configure) = configure_instances {
        configure();
    }
    // Messages published after the reload must reach the new bridges, so wait until these have subscribed.
    starting.wait_until_subscribed().await;
    wait_for_feeds(&admin.feeds, loaded).await;
    Ok(reloaded)
}

fn report(loaded: &LoadedConfig, reloaded: &Reloaded) {
    for warning in &loaded.warnings {
        tracing::warn!("{warning}");
    }
    for change in &reloaded.live {
        tracing::info!("setting changed: {change}");
    }
    for change in &reloaded.restart {
        tracing::warn!("setting changed: {change}; restart the broker to apply it");
    }
}
