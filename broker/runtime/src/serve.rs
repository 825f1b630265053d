//! `dunlin serve`: starts the broker, runs its main loop and shuts it down.

use std::rc::Rc;

use dunlin_cluster_runtime::{ClusterError, is_store_copier_process, run_store_copier_process};
use dunlin_config::{Config, ConfigRequest, FileCopies, machine, wiring};
use dunlin_listeners::InheritedSockets;
use dunlin_managed::catalog::file::with_stored_settings;
use dunlin_process::logging::{self, LogHandle};
use dunlin_process::signals::Signals;
use dunlin_process::supervisor::Supervisor;
use dunlin_store::Preload;
use tokio::runtime::{Builder, LocalOptions};

use crate::admin_address::print_sign_in_link;
use crate::error::Error;
use crate::fallback::InitialConfig;
use crate::file_watch::FileWatch;
use crate::housekeeping;
use crate::parent::Parent;

/// Runs a broker until it is stopped, usually by a signal.
///
/// # Errors
/// The configuration is invalid, or the system refused a resource. The error message names the cause and the fix.
pub fn run(request: ConfigRequest) -> Result<(), Error> {
    if request.is_failover {
        return run_failover_instance(&request);
    }
    let mut copies = FileCopies::default();
    let initial = InitialConfig::load(&request, &mut copies)?;
    // The start reports invalid managed settings later.
    let merged = with_stored_settings(&initial.loaded).ok();
    adapt_allocator(&merged.as_ref().unwrap_or(&initial.loaded).config);
    drop(merged);
    let log = logging::start(&initial.loaded.config.logging, None)?;
    if is_store_copier_process() {
        let outcome = run_store_copier_process(initial.loaded);
        logging::flush();
        return outcome.map_err(|error| ClusterError::CopyBack(error).into());
    }
    initial.log_problems();
    let outcome = run_broker(&request, initial, &log, None, Preload::default());
    logging::flush();
    outcome
}

fn adapt_allocator(config: &Config) {
    let systems = config.remote_systems.iter();
    let partitioned = systems.filter(|(_, system)| system.session_limits().is_some());
    let partitionings = partitioned.filter_map(|(_, system)| system.partitioning().ok());
    let partitions = partitionings.map(|partitioning| u64::from(partitioning.count()));
    let limit = wiring::effective_limits(config).memory_bytes;
    dunlin_allocator::adapt_to_limit(limit, partitions.sum());
}

/// Runs a process that serves the sessions of another node, with the configuration of the node that has started it.
fn run_failover_instance(request: &ConfigRequest) -> Result<(), Error> {
    let failed = Error::FailoverStart;
    let (mut parent, reader) = Parent::connect(request).map_err(failed)?;
    let config = parent.config().map_err(failed)?.config;
    adapt_allocator(&config);
    let log = logging::start(&config.logging, Some(&parent.start.name))?;
    drop(config);
    reader.spawn(log.clone()).map_err(failed)?;
    let outcome = parent.stand_by().and_then(|preload| {
        let loaded = parent.config().map_err(failed)?;
        run_broker(request, loaded.into(), &log, Some(parent), preload)
    });
    let outcome = outcome.or_else(end_failover_instance);
    logging::flush();
    outcome
}

/// Logs why a failover instance ends, so that the line has the name of the instance. Returns the result of the process.
fn end_failover_instance(error: Error) -> Result<(), Error> {
    // A failover instance normally ends by being removed from the cluster. That can already happen during its start, if
    // the store has moved to another process meanwhile.
    if matches!(
        error,
        Error::Removed(_) | Error::Cluster(ClusterError::Removed)
    ) {
        tracing::info!("this failover instance is no longer needed, exiting");
        return Ok(());
    }
    tracing::error!(
        error = error.to_string(),
        "this failover instance cannot serve the sessions that it took over from another node, so it exits; the node \
         that started it keeps running, but these sessions are unavailable until they are served again"
    );
    Err(Error::FailoverEnded)
}

fn run_broker(
    request: &ConfigRequest,
    initial: InitialConfig,
    log: &LogHandle,
    mut parent: Option<Parent>,
    preload: Preload,
) -> Result<(), Error> {
    let read = FileWatch::new(&initial.loaded);
    let inherited = InheritedSockets::from_env();
    dunlin_os::clock::request_precise_timers();
    machine::raise_file_limit(wiring::effective_limits(&initial.loaded.config).connections);
    let runtime = Builder::new_current_thread()
        .enable_all()
        .build_local(LocalOptions::default())
        .map_err(Error::Runtime)?;
    runtime.block_on(async {
        let mut signals = Signals::new().map_err(Error::Signals)?;
        let memory = wiring::effective_limits(&initial.loaded.config).memory_bytes;
        let large_pages = tokio::task::spawn_local(housekeeping::enable_large_pages(memory, None));
        let supervisor = Rc::new(Supervisor::from_env());
        let started = crate::start::start(
            request,
            initial,
            Some(log.clone()),
            supervisor.clone(),
            inherited,
            preload,
        );
        let broker = tokio::select! {
            broker = started => broker?,
            never = supervisor.extend_start_timeout() => match never {},
            () = signals.wait_for_stop() => {
                tracing::info!("stopped before startup was complete");
                return Ok(());
            }
        };
        print_sign_in_link(&broker);
        if !large_pages.is_finished() {
            // From now on, the check shares the wake-ups of the other periodic tasks.
            large_pages.abort();
            let ticks = broker.admin.router.ticks().clone();
            tokio::task::spawn_local(housekeeping::enable_large_pages(memory, Some(ticks)));
        }
        crate::main_loop::run(broker, request, &read, &mut signals, parent.as_mut()).await
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_removal_of_a_starting_failover_instance_is_no_error() {
        assert!(end_failover_instance(ClusterError::Removed.into()).is_ok());
        assert!(end_failover_instance(ClusterError::NoToken.into()).is_err());
    }
}
