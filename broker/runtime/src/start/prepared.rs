//! Parts of a configuration that a starting node loads before it serves clients with them.

use dunlin_bridge_runner::PreparedSystem;
use dunlin_config::Config;
use dunlin_listeners::{AccessFiles, StagedListeners};
use dunlin_plugin_loader::plugins::Plugins;
use dunlin_preflight::load_referenced_files;
use dunlin_process::pid_file::PidFile;
use tokio::time::Instant;

use super::parts::Parts;
use crate::error::Error;

/// Plugins, files and remote systems of a configuration.
pub struct Prepared {
    pub plugins: Plugins,
    files: AccessFiles,
    pub systems: Vec<PreparedSystem>,
}

impl Prepared {
    pub async fn load(parts: &Parts, config: &Config) -> Result<Self, Error> {
        let (plugins, files) = load_referenced_files(config, &parts.listeners).await?;
        let generation = parts.listeners.borrow().generation() + 1;
        let systems = dunlin_bridge_runner::prepare(
            config,
            &plugins,
            &files,
            generation,
            Some(&parts.core.router),
        )?;
        Ok(Prepared {
            plugins,
            files,
            systems,
        })
    }
}

/// Listeners that open as late as possible, because clients that connect meanwhile wait instead of being refused.
pub struct StartingListeners<'p> {
    pub parts: &'p Parts,
    staged: Option<(StagedListeners, Plugins, AccessFiles)>,
    pub pid_file: Option<PidFile>,
    /// Time from which clients are refused, once the node has begun to wait for the cluster.
    pub refuse_at: Option<Instant>,
}

impl<'p> StartingListeners<'p> {
    pub fn new(parts: &'p Parts) -> Self {
        StartingListeners {
            parts,
            staged: None,
            pid_file: None,
            refuse_at: None,
        }
    }

    /// Prepares the listeners of a configuration without opening them.
    pub fn stage(
        &mut self,
        config: &Config,
        Prepared { plugins, files, .. }: &Prepared,
    ) -> Result<(), Error> {
        let staged = self
            .parts
            .listeners
            .borrow()
            .prepare_listeners(config, plugins, files)?;
        self.staged = Some((staged, plugins.clone(), files.clone()));
        Ok(())
    }

    /// Opens the staged listeners, if there are any.
    pub fn open(&mut self, config: &Config) -> Result<(), Error> {
        let Some((staged, plugins, files)) = self.staged.take() else {
            return Ok(());
        };
        // Write the PID file before the listeners are logged, because scripts wait for these log lines and expect the
        // file to exist.
        if self.pid_file.is_none() {
            self.pid_file = config.pid_file.as_deref().and_then(PidFile::create_or_warn);
        }
        let mut listeners = self.parts.listeners.borrow_mut();
        listeners.apply(config, staged, plugins, files)?;
        listeners.log_anonymous(config);
        Ok(())
    }
}
