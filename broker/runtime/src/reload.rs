//! Reloads the configuration on SIGHUP, on request of the API, and when one of its files changes.

use dunlin_admin::{Admin, ReloadError, ReloadRequest, Reloaded};
use dunlin_config::{AcceptedConfig, Config, LoadedConfig, SettingChange};
use dunlin_subsystems::feeds::wait_for_feeds;
use dunlin_subsystems::listeners::ReviewCompletion;
use dunlin_subsystems::logging::LogHandle;
use dunlin_subsystems::managed_access::leftovers;
use dunlin_subsystems::wiring::{configure_tenants, load_admin_tls};
use dunlin_subsystems::{bridges, partitions};
use tokio::task::spawn_local;

use crate::broker::{Broker, READY_STATUS};
use crate::error::Error;
use crate::fallback;

/// Applies a new configuration, and sends the result to the requester, if there is one. If the configuration is invalid
/// or cannot be applied, the current one stays in effect. Returns whether the new configuration was accepted.
///
/// With many sessions, this returns before the new access rules have reached all of them, so that a later reload or a
/// shutdown needn't wait. The result is sent and logged once they have.
pub async fn reload(
    broker: &mut Broker,
    wanted: Result<LoadedConfig, Error>,
    reply: Option<ReloadRequest>,
) -> bool {
    broker.supervisor.notify_reloading();
    // Log rotation also sends SIGHUP, and needs the file to be reopened even if the reload fails.
    broker.log.iter().for_each(LogHandle::reopen);
    let failover = broker.failover.as_ref().inspect(|it| it.reopen_logs());
    let configure_instances = failover.zip(wanted.as_ref().ok());
    let configure_instances = configure_instances.map(|(it, wanted)| it.stage_config(wanted));
    let accepted = wanted
        .as_ref()
        .ok()
        .and_then(|wanted| capture_for_fallback(broker, wanted));
    let outcome = apply(wanted, &broker.loaded, &broker.admin).await;
    let outcome = outcome.map_err(|error| error.to_string());
    if let Some(accepted) = accepted.filter(|_| outcome.is_ok()) {
        fallback::save(accepted).await;
    }
    let outcome = outcome.map(|(loaded, reloaded)| {
        if let Some(log) = &broker.log {
            log.set_level(loaded.config.logging.level);
        }
        report(&loaded, &reloaded);
        if let Some(configure) = configure_instances {
            configure();
        }
        broker.admin.cluster.publish_file_digests(&loaded.config);
        // Log repeated incidents again, so that operators see whether the change fixed them.
        let dispatch = broker.admin.dispatch.borrow();
        dispatch.counters().incidents().reset();
        broker.loaded = loaded;
        reloaded
    });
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
    finish(outcome, reply, review);
    is_accepted
}

/// Logs and sends the result of a reload. For an accepted reload, first waits until the new access rules apply to all
/// sessions.
fn finish(
    outcome: Result<Reloaded, String>,
    reply: Option<ReloadRequest>,
    review: ReviewCompletion,
) {
    let is_accepted = outcome.is_ok();
    let announce = move || {
        if is_accepted {
            tracing::info!("configuration reloaded");
        }
        if let Some(reply) = reply {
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
    new_configuration: Result<LoadedConfig, Error>,
    current: &LoadedConfig,
    admin: &Admin,
) -> Result<(LoadedConfig, Reloaded), Error> {
    let (listeners, bridges) = (&admin.listeners, &admin.bridges);
    let loaded = new_configuration?;
    if loaded.is_blank() && !current.is_blank() {
        return Err(Error::BlankConfig(loaded.files[0].clone()));
    }
    let changes = Config::diff(&current.config, &loaded.config);
    let config = &loaded.config;
    partitions::check_reload(&current.config, config, &admin.router)?;
    let admin_tls = load_admin_tls(config)?;
    let files = listeners.borrow().read_files(config);
    let files = files.await?;
    let (plugins, prepared, staged) = {
        let listeners = listeners.borrow();
        let plugins = listeners.plugins().load(config)?;
        let prepared = bridges::prepare(
            config,
            &plugins,
            &files,
            listeners.generation() + 1,
            Some(&admin.router),
        )?;
        let staged = listeners.prepare_listeners(config, &plugins, &files)?;
        (plugins, prepared, staged)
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
                admin.access.clone(),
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
    admin.set_configuration(&loaded);
    admin.tls.set(admin_tls);
    // Messages published after the reload must reach the new bridges, so wait until these have subscribed.
    starting.wait_until_subscribed().await;
    wait_for_feeds(&admin.feeds, &loaded).await;
    let lines = |changes: &[SettingChange]| changes.iter().map(describe_change).collect();
    let reloaded = Reloaded {
        live: lines(&changes.live),
        restart: lines(&changes.restart),
    };
    Ok((loaded, reloaded))
}

fn describe_change(SettingChange { key, old, new }: &SettingChange) -> String {
    format!("{key}: {old} -> {new}")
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
