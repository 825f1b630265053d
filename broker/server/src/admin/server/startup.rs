//! Startup of the broker, during which the admin server already answers health checks.

use std::cell::OnceCell;
use std::rc::Rc;
use std::sync::Arc;

use tokio::task::spawn_local;

use crate::admin::clients::bans;
use crate::admin::context::Admin;
use crate::admin::overview::{alarm_checks, exchange, sampling};
use crate::storage::RestoreProgress;

/// State of the broker's startup. The admin server uses it to answer requests while the store is still being read.
#[derive(Default)]
pub struct Startup {
    progress: Arc<RestoreProgress>,
    admin: OnceCell<Rc<Admin>>,
}

impl Startup {
    /// Returns the progress of reading the store at startup.
    pub fn progress(&self) -> &Arc<RestoreProgress> {
        &self.progress
    }

    /// Marks the broker as started, and accepts MQTT on the admin address. Starts to sample statistics for the
    /// dashboard, to check for alarms, and to synchronize history and bans with other nodes. Must be called once.
    pub fn finish(&self, admin: Rc<Admin>) {
        admin.mqtt_endpoint.set_tokens(&admin.tokens.accepted());
        spawn_local(bans::sync_from_nodes(admin.clone()));
        spawn_local(sampling::run(admin.clone()));
        spawn_local(exchange::run(admin.clone()));
        spawn_local(alarm_checks::run(admin.clone()));
        let is_first = self.admin.set(admin).is_ok();
        debug_assert!(is_first, "the broker starts only once");
    }

    /// Returns the running broker, or a message with the progress of its startup.
    pub fn admin(&self) -> Result<&Rc<Admin>, String> {
        let starting = || {
            let percent = self.progress.percent();
            format!("starting: {percent} % of data_dir read")
        };
        self.admin.get().ok_or_else(starting)
    }
}
