//! Starts the parts of the broker in the order in which they depend on each other.

mod clients;
mod core;
mod nodes;
mod parts;
mod prepared;
mod settings;

use std::rc::Rc;

use dunlin_admin::{ActiveConfig, Admin, AdminTokens, Startup, StartupStage};
use dunlin_cluster_runtime::prepare_data_dir;
use dunlin_config::{Config, ConfigRequest};
use dunlin_data_dir::storage::restore::{load_remaining_sessions, prepare_files};
use dunlin_listeners::{InheritedSockets, load_admin_tls};
use dunlin_process::logging::LogHandle;
use dunlin_process::supervisor::Supervisor;
use dunlin_process::usage::resident_memory_bytes;
use dunlin_process::version;
use dunlin_reconciler::sessions::load_before_expiry;
use dunlin_store::Preload;
use tokio::sync::mpsc;
use tokio::task::spawn_local;

use self::clients::serve_clients;
use self::core::Core;
use self::parts::Parts;
use crate::admin_address::open_admin;
use crate::broker::{Broker, READY_STATUS};
use crate::error::Error;
use crate::fallback::{self, InitialConfig};
use crate::housekeeping::system_topics::SystemTopics;

/// Maximum number of reload requests from the API that are queued.
const MAX_QUEUED_RELOADS: usize = 4;

/// Starts a broker with this configuration. `preload` is the part of the store that was already read.
///
/// # Errors
/// The configuration cannot be applied, or the system refused a resource. The error message names the cause and the
/// fix.
pub async fn start(
    request: &ConfigRequest,
    initial: InitialConfig,
    log: Option<LogHandle>,
    supervisor: Rc<Supervisor>,
    inherited: InheritedSockets,
    preload: Preload,
) -> Result<Broker, Error> {
    let InitialConfig {
        loaded,
        accepted,
        rejection,
    } = initial;
    let config = &loaded.config;
    log_start(config);
    prepare_files(&loaded)?;
    let startup = Rc::new(Startup::new(config));
    startup.tls.set(load_admin_tls(config)?);
    let address = open_admin(&loaded, startup.clone()).await?;
    let mut loaded = settings::add_stored(loaded)?;
    let report_wait = |wait| startup.set_stage(StartupStage::Waiting(wait));
    let requests = &startup.store_copier_requests;
    let data = prepare_data_dir(&loaded, &inherited, requests, report_wait).await?;
    let preload = data.preload.unwrap_or(preload);

    let (core, workers) =
        Core::start(&loaded, &startup, preload, data.metadata, data.is_unchecked).await?;
    let mut parts = Parts::start(&loaded, core, workers, inherited, data.catalog).await?;
    let pid_file = serve_clients(&parts, &mut loaded, &startup).await?;
    let config = &loaded.config;

    // Take out the parts that `Broker` owns. All other parts move into `Admin`.
    let clock = parts.core.clock;
    let heartbeats = std::mem::take(&mut parts.core.heartbeats);
    let store_threads = parts.store_threads.take();
    let failover = parts.failover.take();
    let (sender, reloads) = mpsc::channel(MAX_QUEUED_RELOADS);
    let active = ActiveConfig::new(request.clone(), &loaded, sender);
    let tokens = AdminTokens::new(address);
    let admin = Rc::new(parts.into_admin(config, active, tokens, &startup));
    if let Some(errors) = rejection {
        admin.config.record_start_with_fallback_config(&errors);
    }
    if let Some(accepted) = accepted {
        fallback::save(accepted).await;
    }
    keep_admin_tokens_updated(&admin);
    // The managed settings may have changed since the parts were created.
    admin.set_configuration(&loaded);
    startup.finish(admin.clone());

    tracing::info!("ready for clients");
    supervisor.notify_ready(READY_STATUS);
    spawn_local(
        supervisor
            .clone()
            .run_watchdog(heartbeats, admin.router.ticks().clone()),
    );
    let router = admin.router.clone();
    let restored_memory = resident_memory_bytes().unwrap_or(0) + router.unloaded_memory_bytes();
    if loaded.is_failover {
        spawn_local(load_before_expiry(router));
    } else {
        spawn_local(load_remaining_sessions(router));
    }
    Ok(Broker {
        admin,
        loaded,
        failover,
        admin_address: address,
        log,
        clock,
        supervisor,
        store_threads,
        restored_memory,
        system_topics: SystemTopics::default(),
        reloads,
        _pid_file: pid_file,
    })
}

/// Applies the admin tokens, now and after each change of the catalog, which has users, tokens and sign-ins.
fn keep_admin_tokens_updated(admin: &Rc<Admin>) {
    let weak = Rc::downgrade(admin);
    admin.catalog.observe(move |_| {
        let Some(admin) = weak.upgrade() else { return };
        let loaded = &admin.config.running().current;
        admin.update_tokens(loaded);
        admin.listeners.borrow_mut().log_anonymous(&loaded.config);
    });
}

fn log_start(config: &Config) {
    let version = version::NUMBER;
    let commit = version::commit();
    match config.store {
        dunlin_config::StoreKind::Memory => tracing::info!(
            version,
            commit,
            "starting dunlin, sessions and retained messages are kept in memory only"
        ),
        dunlin_config::StoreKind::Disk => {
            let path = std::path::absolute(&config.data_dir);
            let path = path.unwrap_or_else(|_| config.data_dir.clone());
            tracing::info!(
                version,
                commit,
                data_dir = %path.display(),
                "starting dunlin, sessions and retained messages are kept on disk"
            );
        }
    }
}
